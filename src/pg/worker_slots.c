/*
 * worker_slots.c: adds nodedb.reserved_workers to max_worker_processes (worker_slots.h).
 *
 * The addition is made in the setting's check hook, which PostgreSQL calls whenever it reads a
 * value. If the library only overrode the value at startup, every reload would find a different
 * value in the configuration file and ask for a restart.
 */
#include "compat.h"

#include "util/setting_lookup.h"
#include "worker_slots.h"

#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/guc.h"

#define SETTING "max_worker_processes"
#define SPARE_SLOTS 8

static int reserved_workers = 40;
static const struct config_int *setting = NULL;
static GucIntCheckHook previous_check = NULL;

static bool add_reserved_workers(int *value, void **extra, GucSource source)
{
	*value = Min(*value + reserved_workers, setting->max);
	return previous_check == NULL || previous_check(value, extra, source);
}

void worker_slots_reserve(void)
{
	struct config_int *found = (struct config_int *) setting_lookup(SETTING);

	DefineCustomIntVariable(
		"nodedb.reserved_workers",
		"Sets how many background worker slots nodedb adds to max_worker_processes.",
		"nodedb runs a few workers permanently, and starts others for large transactions, index "
		"builds and node copies. Each additional replicated database uses up to three while it is "
		"active. With too few slots, the databases take turns, which is slower. SHOW "
		"max_worker_processes reports the sum. A physical standby or a point-in-time recovery "
		"needs at least that sum, so set max_worker_processes to it if such a server does not "
		"load nodedb 0.6.",
		&reserved_workers, 40, 0, 10000, PGC_POSTMASTER, 0, NULL, NULL, NULL);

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
