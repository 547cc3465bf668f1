/*
 * stream_order.h: refuses the changes of global keys that a change stream could show out of order.
 *
 * A replica applies a transaction group by group. If a value moves to another group, its stream can
 * therefore have the new row before the removal of the old one. A subscriber would then stop with a
 * duplicate, and a consumer that upserts would lose the row.
 *
 * Invariant: with wal_level = logical, no transaction adds a value that it has removed in another
 * group. Removals that a savepoint has undone still count.
 */
#ifndef NODEDB_KEYS_STREAM_ORDER_H
#define NODEDB_KEYS_STREAM_ORDER_H

#include "capture/global_keys.h"

/* `hash` is NULL if the value is unknown. */
extern void stream_order_note_removal(Relation shard, const GlobalKey *key, const uint64 *hash);
extern void stream_order_check_addition(Relation shard, const GlobalKey *key, uint64 hash);
/* Call this when the transaction ends. */
extern void stream_order_forget(void);

#endif
