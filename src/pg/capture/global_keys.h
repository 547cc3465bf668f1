/*
 * global_keys.h: describes the unique indexes that no single shard can enforce.
 *
 * A *global key* is a unique index of a hash-partitioned table that lacks a column of the partition
 * key. Nothing else marks it. scale/keys/README.md explains how it is enforced.
 *
 * Invariants:
 * 1. A description stays in memory until the transaction ends, even if it becomes outdated.
 * 2. Equal values of a key have the same hash in all shards and on all nodes.
 */
#ifndef NODEDB_CAPTURE_GLOBAL_KEYS_H
#define NODEDB_CAPTURE_GLOBAL_KEYS_H

#include "writeset_internal.h"

typedef struct GlobalKey
{
	Oid table;
	Oid index;
	uint64 table_hash;
	bool is_outdated;
	bool is_valid;
	bool is_pending; /* the indexes of the shards are not unique yet (ddl/global_index_pending.c) */
	bool is_deferrable;
	TupleDesc columns;
	int shard_count;
	Oid *shards;					/* in the order of the table's PartitionDesc */
	Oid *shard_indexes;				/* InvalidOid where no index has been attached yet */
	const struct RowFormat *format; /* set by scale/keys, in the memory of this structure */
} GlobalKey;

/* One shard's part of a global key. */
typedef struct ShardKey
{
	GlobalKey *key;
	KeyIndex *index;
} ShardKey;

/* The GlobalKeys of any table. */
extern List *global_keys_of_table(Oid relid);
/* Returns NULL if the index has been dropped, or is no global key. */
extern GlobalKey *global_keys_find(Oid index);
/* The ShardKeys of any table. */
extern List *global_keys_of_shard(Relation rel);

/* Raises an error if this unique index could not be enforced across shards. */
extern void global_keys_check_index(Oid index);

/* From parts.c: add a read to the part in group 1, to be certified from `base` at the latest. */
extern void parts_add_search(uint64 hash, uint8 mode, uint64 base);
/* That base, or PG_UINT64_MAX if the transaction has no such read. */
extern uint64 parts_search_base(void);
/* From writeset_relation.c: a KeyIndex whose hashes depend only on the seed, or NULL. */
extern KeyIndex *relation_key_index(Relation rel, Relation index, uint64 seed, MemoryContext cx);
/*
 * From writeset_keys.c: the row's values in an index, which last until the next evaluation. Returns
 * false if they could conflict with no other row's.
 */
extern bool keys_index_values(Relation rel, KeyIndex *key, TupleTableSlot *row, Datum *values,
							  bool *nulls);

#endif
