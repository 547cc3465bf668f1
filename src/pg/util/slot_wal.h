/*
 * slot_wal.h: how much WAL this node keeps for the consumers of its replication slots.
 */
#ifndef NODEDB_SLOT_WAL_H
#define NODEDB_SLOT_WAL_H

#include "compat.h"

#include "replication/slot.h"

/* MB; 0: no limit. A slot of the cluster that keeps more is given up (decoding/slot_sync.c). */
extern int nodedb_slot_keep;

/* Bytes; 0: nothing, or no slot any more. */
extern uint64 slot_wal(ReplicationSlot *slot);
/* Of the slot that keeps most, of any kind; its name. */
extern uint64 slot_wal_most(NameData *name);

#endif
