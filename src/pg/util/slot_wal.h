/*
 * slot_wal.h: how much WAL this node retains for its replication slots.
 */
#ifndef NODEDB_SLOT_WAL_H
#define NODEDB_SLOT_WAL_H

#include "compat.h"

#include "replication/slot.h"

/*
 * In MB, or 0 for no limit. A cluster-wide slot that retains more WAL is dropped on this node
 * (decoding/slot_sync.c).
 */
extern int nodedb_slot_keep;

/* Return the bytes of WAL that the slot retains, or 0 if it has no restart position. */
extern uint64 slot_wal(ReplicationSlot *slot);
/* Return the most bytes of WAL that any slot retains, and that slot's name. */
extern uint64 slot_wal_most(NameData *name);

#endif
