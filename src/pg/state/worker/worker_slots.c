/*
 * worker_slots.c: adds nodedb.reserved_workers and nodedb.max_branches to max_worker_processes.
 *
 * The addition is made in the setting's check hook, which PostgreSQL calls whenever it reads a
 * value. If the library only overrode the value at startup, every reload would find a different
 * value in the configuration file and ask for a restart.
 */
#include "nodedb.h"

#include "util/setting_lookup.h"
#include "worker_slots.h"

#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/guc.h"

#define SETTING "max_worker_processes"
#define SPARE_SLOTS 8

static const struct config_int *setting = NULL;
static GucIntCheckHook previous_check = NULL;

int worker_slots_branches_max(void)
{
	return nodedb_max_branches < 0 ? MaxConnections : nodedb_max_branches;
}

int worker_slots_for_branches(void)
{
	return nodedb_reserved_workers == 0 ? 0 : worker_slots_branches_max();
}

static bool add_reserved_workers(int *value, void **extra, GucSource source)
{
	*value = Min(*value + nodedb_reserved_workers + worker_slots_for_branches(), setting->max);
	return previous_check == NULL || previous_check(value, extra, source);
}

void worker_slots_reserve(void)
{
	struct config_int *found = (struct config_int *) setting_lookup(SETTING);

	setting = found;
	previous_check = found->check_hook;
	found->check_hook = add_reserved_workers;
	/* A value with the source "default" would be reset without a call of the check hook. */
	SetConfigOption(SETTING, psprintf("%d", max_worker_processes), PGC_POSTMASTER,
					Max(found->gen.source, PGC_S_DYNAMIC_DEFAULT));
}

int worker_slots_for_optional(void)
{
	int running = 0;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];

		/* In PostgreSQL 15, proc->pid keeps its value after the process has exited. */
		running += proc->procLatch.owner_pid != 0 &&
				   proc->procgloballist == &ProcGlobal->bgworkerFreeProcs;
	}
	return max_worker_processes - SPARE_SLOTS - running;
}
