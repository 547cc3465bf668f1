/*
 * shard_tid.h: the ctids that clients see in a sharded table.
 *
 * All shards store their rows under the same tuple IDs. A client sees a *numbered* ctid instead, whose
 * offset also holds the shard's remainder. Remainders that do not fit continue in the highest bits of
 * the block number.
 *
 * Invariants:
 * 1. No two rows of a sharded table have the same numbered ctid, and no stored row has one.
 * 2. Numbering keeps the order of a shard's rows.
 * 3. In the first SHARD_TID_SHARDS_PER_PAGE shards, it also keeps the page.
 */
#ifndef NODEDB_SHARD_TID_H
#define NODEDB_SHARD_TID_H

#include "postgres.h"

#include "access/htup_details.h"

/* This is above the round numbers that clients use for the end of a page, except for 65535. */
#define SHARD_TID_FIRST_OFFSET 0x8001
#define SHARD_TID_SHARDS_PER_PAGE ((PG_UINT16_MAX - SHARD_TID_FIRST_OFFSET) / MaxHeapTuplesPerPage)

/* Whether the current statement sees numbered ctids. */
extern bool shard_tid_is_enabled(void);
extern bool shard_tid_is_numbered(const ItemPointerData *tid);
/* Returns the tuple ID unchanged unless the relation is a shard. */
extern ItemPointerData shard_tid_number(Oid relid, ItemPointerData stored);
/* The reverse. The ctid of another shard becomes one that no row has. */
extern ItemPointerData shard_tid_stored(Oid relid, ItemPointerData shown);

#endif
