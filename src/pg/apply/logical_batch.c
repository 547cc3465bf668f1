/*
 * logical_batch.c: looks for anything that could decode this server's WAL (logical_batch.h).
 *
 * From PostgreSQL 16 on, a standby can have logical slots that this server does not see. So physical
 * slots and walsenders count too.
 */
#include "logical_batch.h"

#include "access/xlog.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"

static bool has_slot(void)
{
	bool found = false;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; !found && i < max_replication_slots; i++)
		found = ReplicationSlotCtl->replication_slots[i].in_use;
	LWLockRelease(ReplicationSlotControlLock);
	return found;
}

static bool has_walsender(void)
{
	for (int i = 0; i < max_wal_senders; i++)
		if (((volatile WalSnd *) &WalSndCtl->walsnds[i])->pid != 0)
			return true;
	return false;
}

bool logical_batch_is_allowed(void)
{
	return !XLogLogicalInfoActive() || !(has_slot() || has_walsender());
}
