/*
 * value_tokens.h: gives an OID that names no object the same identity on every node.
 *
 * A stored regclass outlives its table, and then has a different number on each node. A user or a
 * dump can also store a number that names nothing here, but is an object's OID on another node. Such
 * values can be keys, so they must stay distinct and must still find their rows. They therefore
 * travel as *tokens*, and each node maps a token to an OID of its own:
 *
 * - The token of a dropped object is a hash. It maps to the OID that the object had on the node.
 * - The token of any other number is that number. It maps to itself if the node has no other use for
 *   that OID.
 * - Any other token maps to a *stand-in*, which is an unused OID that the node chooses.
 * - If a number has a stand-in, the OID with that number gets a token like a dropped object's.
 */
#ifndef NODEDB_VALUE_TOKENS_H
#define NODEDB_VALUE_TOKENS_H

#include "value_objects.h"

#include "storage/lock.h"

/* A transaction that uses a recorded OID shares the lock of that OID's partition until it ends. */
#define VALUE_TOKENS_PARTITIONS 32

static inline int value_tokens_partition(Oid object)
{
	/* Recent drops, which applications are most likely to use, share a partition. */
	return (int) ((object / 1024) % VALUE_TOKENS_PARTITIONS);
}

static inline bool value_token_is_number(uint64 token)
{
	return token <= PG_UINT32_MAX;
}

/* The token that was assigned to this OID, or 0 if there is none. */
extern uint64 value_tokens_find(const NameCatalog *catalog, Oid object);
/* The token that storing this OID would use, or 0 if that is its number and needs no mapping. */
extern uint64 value_tokens_of_missing(const NameCatalog *catalog, Oid object);
/* The token of an OID that names no object, for a new row. This node maps it back to the OID. */
extern uint64 value_tokens_store(const NameCatalog *catalog, Oid object);
/* Make an OID stand for a token, although a node-local object has it. */
extern void value_tokens_claim(const NameCatalog *catalog, Oid object);
/* This node's OID for a token. With `keeps_number`, a number gets no new stand-in. */
extern Oid value_tokens_resolve(const NameCatalog *catalog, uint64 token, bool keeps_number);
/* Assign a token to an object that is being dropped. `hash` must be the same on every node. */
extern uint64 value_tokens_record_drop(const NameCatalog *catalog, Oid object, uint64 hash);
/* Raises 40001 if the OID counter has given a new object an OID that stands for a token. */
extern void value_tokens_check_new_object(const NameCatalog *catalog, Oid object);

/* ---- for ddl/token_sweep.c; these concern the current database, and therefore no role ---- */

typedef struct RecordedToken
{
	Oid catalog;
	Oid object;
	uint64 token;
} RecordedToken;

extern LOCKTAG value_tokens_lock_tag(int partition);
/* Returns a list of RecordedToken. */
extern List *value_tokens_list(void);
/* The caller has locked the OID's partition exclusively. */
extern void value_tokens_remove(const RecordedToken *recorded);
/* How many tokens the last sweep has found in use. */
extern uint64 value_tokens_used_count(void);
extern void value_tokens_set_used_count(uint64 count);

#endif
