/*
 * global_index.h: lets schema changes create global keys (capture/global_keys.h), and validates them.
 */
#ifndef NODEDB_DDL_GLOBAL_INDEX_H
#define NODEDB_DDL_GLOBAL_INDEX_H

#include "hooks.h"

/* ---- global_index.c ---- */

/* Replaces bthandler(). */
extern Datum global_index_btree_handler(PG_FUNCTION_ARGS);
extern UtilityHook global_index_utility;
extern ExecutorHook global_index_executor;
extern PlannerHook global_index_plan;
extern ObjectAccessHook global_index_object_access;

/* ---- global_index_check.c ---- */

struct DdlCommand;
/* At the origin, after the command: raises 23505 if a key that it has affected has a duplicate. */
extern void global_index_validate(const struct DdlCommand *c);
/* The same for one key, concurrently with writes. The transaction must have no snapshot yet. */
extern void global_index_validate_unlocked(Oid index);
/* The same, for which this keeps writers out until the transaction ends. */
extern void global_index_validate_locked(Oid index);
/* Raises an error if CREATE UNIQUE INDEX CONCURRENTLY has not finished this index. */
extern void global_index_refuse_pending(Oid index);

/* ---- global_index_pending.c ---- */

typedef struct PendingKey
{
	Oid table;
	const char *columns; /* what follows the table's name in the definition */
	Oid index;
} PendingKey;

/* Step 1, after the indexes of the shards were adopted. It sets key->index. */
extern void global_index_create_pending(PendingKey *key, const char *name);
/* Steps 2 and 3. The caller is outside a transaction. */
extern void global_index_finish_pending(const PendingKey *key, const char *name);
/* In this node's catalogs, make a partitioned index pending, or a pending one valid. */
extern void global_index_advance(Oid index);

#endif
