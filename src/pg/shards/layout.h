/*
 * layout.h: which hash values each shard of a table has, and which data group stores it.
 *
 * Shards follow linear hashing. A table with n shards has a base modulus M, with M <= n < 2M. The
 * first n - M shards have been split once more, so they and the last n - M have modulus 2M. A
 * shard's number is always its remainder.
 */
#ifndef NODEDB_SHARDS_LAYOUT_H
#define NODEDB_SHARDS_LAYOUT_H

#include "shards.h"

static inline int layout_base_modulus(const Sharding *layout)
{
	return layout->modulus > 0 ? layout->modulus : Max(layout->n_shards, 1);
}

static inline int layout_shard_modulus(int shard_count, int base, int shard)
{
	return shard < shard_count - base || shard >= base ? 2 * base : base;
}

static inline int layout_shard_of_hash(int shard_count, int base, uint64 hash)
{
	int shard = (int) (hash % (2 * (uint64) base));

	return shard < shard_count ? shard : shard - base;
}

/* The base modulus of a table that is partitioned by hash, or 0 if its bounds are not a layout. */
extern int layout_modulus_of_table(Relation rel);
/* The table's present layout. An unsharded table has no column and no shards. Locks the table. */
extern Sharding layout_of_table(Oid relid);
/* Identifies a layout and its key, in the same way on all nodes. */
extern uint64 layout_checksum(const Sharding *layout);
/* Whether the tables' shards with equal numbers have the same bounds and groups. */
extern bool layout_is_same(const Sharding *a, const Sharding *b);

/* Whether each node that stores a new shard already has all its rows. */
extern bool layout_is_in_place(const Sharding *wanted);
/* Choose the most even layout of as many shards that is in place. Returns false if there is none. */
extern bool layout_fit_in_place(Sharding *wanted);

/* The other sharded tables that have this layout, and a distribution column of the same type. */
extern List *layout_find_colocated(const Sharding *layout);

#endif
