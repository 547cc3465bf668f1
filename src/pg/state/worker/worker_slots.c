/*
 * worker_slots.c: adds nodedb.reserved_workers and nodedb.max_branches to max_worker_processes.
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
static int max_branches = -1;
static const struct config_int *setting = NULL;
static GucIntCheckHook previous_check = NULL;

int worker_slots_branches_max(void)
{
	return max_branches < 0 ? MaxConnections : max_branches;
}

int worker_slots_for_branches(void)
{
	return reserved_workers == 0 ? 0 : worker_slots_branches_max();
}

static bool add_reserved_workers(int *value, void **extra, GucSource source)
{
	*value = Min(*value + reserved_workers + worker_slots_for_branches(), setting->max);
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
		"max_worker_processes reports the sum, which includes nodedb.max_branches. A physical "
		"standby or a point-in-time recovery "
		"needs at least that sum, so set max_worker_processes to it if such a server does not "
		"load nodedb 0.6.",
		&reserved_workers, 40, 0, 10000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"nodedb.max_branches",
		"Sets how many transactions of other nodes can use this node's rows at once.",
		"With a replication factor, a transaction that needs rows of another node occupies one "
		"background worker there until it ends. If none is free, it waits for "
		"nodedb.commit_timeout and then fails. -1 means max_connections. With 0, other nodes use "
		"other replicas, also as the source of a move. nodedb adds this many "
		"slots to max_worker_processes, unless nodedb.reserved_workers is 0.",
		&max_branches, -1, -1, 100000, PGC_POSTMASTER, 0, NULL, NULL, NULL);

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
