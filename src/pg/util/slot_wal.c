/*
 * slot_wal.c: reads PostgreSQL's replication slots (slot_wal.h).
 */
#include "slot_wal.h"

#include "access/xlog.h"
#include "storage/lwlock.h"

int nodedb_slot_keep = 65536;

uint64 slot_wal(ReplicationSlot *slot)
{
	XLogRecPtr end = GetXLogInsertRecPtr();
	XLogRecPtr from;

	SpinLockAcquire(&slot->mutex);
	from = slot->data.restart_lsn;
	SpinLockRelease(&slot->mutex);
	return from == InvalidXLogRecPtr || from > end ? 0 : end - from;
}

uint64 slot_wal_most(NameData *name)
{
	uint64 most = 0;

	memset(name, 0, sizeof(*name));
	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];
		uint64 kept = slot->in_use ? slot_wal(slot) : 0;

		if (kept > most)
		{
			most = kept;
			*name = slot->data.name;
		}
	}
	LWLockRelease(ReplicationSlotControlLock);
	return most;
}
