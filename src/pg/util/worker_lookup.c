/*
 * worker_lookup.c: finds a background worker that another process has started (worker_lookup.h).
 *
 * A lease worker can exit before the workers that it has started. Its successor has no handles for
 * them, and must not start them a second time.
 */
#include "worker_lookup.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "storage/proc.h"

bool worker_is_connected(const char *type)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];
		int pid = proc->pid;
		const char *found;

		if (pid == 0 || proc->databaseId != MyDatabaseId)
			continue;
		found = GetBackgroundWorkerTypeByPid(pid);
		if (found != NULL && strcmp(found, type) == 0)
			return true;
	}
	return false;
}
