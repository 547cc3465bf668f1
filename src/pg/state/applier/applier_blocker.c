/*
 * applier_blocker.c: finds a lock holder that stops the applier (applier_blocker.h).
 */
#include "applier_blocker.h"

#include "shmem.h"

#include "replication/syncrep.h"
#include "storage/procarray.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

#define BLOCKED_MS 5000

bool applier_is_blocked(int *pid)
{
	PGPROC *applier = nodedb_replaying_applier();
	int home_applier = nodedb_shared->applier_pgprocno;
	TimestampTz since;
	ArrayType *pids;

	if (applier == NULL && home_applier >= 0)
		applier = &ProcGlobal->allProcs[home_applier];
	if (applier == NULL || applier->waitLock == NULL)
		return false;
	since = (TimestampTz) pg_atomic_read_u64(&applier->waitStart);
	if (since == 0 || !TimestampDifferenceExceeds(since, GetCurrentTimestamp(), BLOCKED_MS))
		return false;
	pids = DatumGetArrayTypeP(DirectFunctionCall1(pg_blocking_pids, Int32GetDatum(applier->pid)));
	for (int i = 0; i < ArrayGetNItems(ARR_NDIM(pids), ARR_DIMS(pids)); i++)
	{
		const PGPROC *holder;

		*pid = ((int32 *) ARR_DATA_PTR(pids))[i];
		holder = BackendPidGetProc(*pid);
		if (*pid == 0 || (holder != NULL && holder->syncRepState == SYNC_REP_WAITING))
			return true;
	}
	return false;
}
