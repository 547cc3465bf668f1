/*
 * housekeeping.c: the background worker "nodedb leases", which runs the node's own maintenance
 * transactions. Each task is implemented in the module that it belongs to.
 *
 * - On demand, it allocates sequence ranges and handles setval() (sequence/lease.c).
 * - When the tables that request them change, it starts this node's workers for index builds,
 *   sharding, comparison and repair.
 * - It copies the cluster's settings into this node's files (operate/settings).
 * - It starts the worker that repeats ANALYZE on all nodes, and analyzes sharded and remote tables.
 * - It starts the worker for scheduled backups.
 * - About once a minute, it removes expired idempotency keys, publishes this node's extensions,
 *   roles and node properties, and prunes the ledger.
 *
 * The home database's worker always runs. Another database's worker starts on demand, and runs the
 * periodic tasks only after that database has had commits (raft_worker/launcher.c).
 *
 * Invariant: no task waits for a lock for more than a moment, because sessions may be waiting for
 * sequence ranges.
 */
#include "state/worker/background.h"
#include "worker_tasks.h"
#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "ddl/database/database_cleanup.h"
#include "ddl/ddl.h"
#include "ddl/preexisting.h"
#include "ddl/role/roles.h"
#include "ddl/type_oids_report.h"
#include "operate/backup/backup.h"
#include "operate/settings/settings.h"
#include "state/commit/ledger.h"
#include "scale/remote/statistics.h"
#include "sequence/sequence.h"
#include "session/idempotency.h"
#include "shmem.h"
#include "state/member/node_properties.h"

#include "miscadmin.h"
#include "pgstat.h"
#include "storage/latch.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define IDLE_MS 60000
#define RETRY_FIRST_MS 2
#define RETRY_LAST_MS 100
#define TASK_RETRY_MS 1000

typedef bool (*Task)(void); /* runs in a transaction; false: call it again soon */

static bool pruning = false; /* pruning of the ledger is in progress */

static bool in_transaction(void *arg)
{
	bool done;

	background_begin();
	done = (*(Task *) arg)();
	background_commit();
	return done;
}

/* Returns false if work remains, or after an error, which is logged. */
static bool run_task(Task what, MemoryContext context)
{
	return background_try(in_transaction, &what, context);
}

static bool prune_ledger(void)
{
	pruning = false; /* after an error, pruning restarts with the periodic tasks */
	pruning = !ledger_prune();
	return true;
}

/* Returns false if work remains. */
static bool run_periodic_tasks(bool home, MemoryContext context)
{
	bool done;

	pgstat_report_activity(STATE_RUNNING,
						   "removing expired idempotency keys and publishing this node's "
						   "extensions and roles");
	done = run_task(idempotency_prune, context);
	done &= run_task(type_oids_publish, context);
	pruning = true;
	if (!home)
		return done;
	done &= run_task(ddl_publish_extensions, context);
	done &= run_task(node_properties_publish, context);
	done &= run_task(ddl_publish_roles, context);
	done &= run_task(database_cleanup_start, context);
	done &= run_task(preexisting_publish, context);
	return done;
}

void nodedb_lease_worker_main(Oid database, MemoryContext context)
{
	bool home = database == DATABASE_ID_HOME;
	bool tasks_done = true;
	bool builds = true; /* resume builds that began before this start */
	TimestampTz tasks_due = home ? 0 : DT_NOEND;
	long retry_ms = RETRY_FIRST_MS;
	uint32 requests = 0;

	database_worker_attach(WORKER_LEASES, database);
	sequence_work_begin();

	for (;;)
	{
		SequenceWork sequences;
		bool unfinished;
		long sleep_ms;
		long statistics_ms;

		requests |= database_worker_take_requests();
		worker_await_membership();
		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		CHECK_FOR_INTERRUPTS();
		unfinished = home && !settings_sync(context);
		unfinished |= home && !backup_start_if_needed();
		pgstat_report_activity(STATE_RUNNING, "allocating sequence ranges");
		sequences = sequence_work(context);
		builds |= (requests & DATABASE_WORK_BUILDS) != 0;
		if ((requests & DATABASE_WORK_PERIODIC) != 0 || tasks_due <= GetCurrentTimestamp())
		{
			tasks_done = run_periodic_tasks(home, context);
			builds = true; /* their sessions may be gone */
			tasks_due = TimestampTzPlusMilliseconds(GetCurrentTimestamp(),
													tasks_done ? IDLE_MS : TASK_RETRY_MS);
			if (tasks_done && !home)
				tasks_due = DT_NOEND;
		}
		if (builds)
			builds = !worker_tasks_run(context);
		if (pruning)
		{
			(void) run_task(prune_ledger, context);
			sequences.done |= pruning;
		}
		background_report_statistics();
		pgstat_report_activity(STATE_IDLE, NULL);

		unfinished |= sequences.open > 0 || sequences.late || !tasks_done || builds || pruning;
		sleep_ms = database_worker_pause(!unfinished, false);
		statistics_ms = home ? statistics_worker_start_if_due(requests) : IDLE_MS;
		sleep_ms = Min(sleep_ms, statistics_ms);
		retry_ms = sequences.open > 0 ? Min(RETRY_LAST_MS, retry_ms * 2) : RETRY_FIRST_MS;
		/*
		 * A commit waits on the same latch and may have consumed the wakeup for a new request. So
		 * sleep only after an iteration that had nothing to do.
		 */
		requests = database_worker_take_requests();
		if (sequences.done || requests != 0 || (home && settings_sync_is_due()))
			continue;
		if (sequences.open > 0)
			background_sleep(retry_ms + MyProcPid % retry_ms); /* jitter */
		else
			background_sleep(unfinished ? TASK_RETRY_MS : Min(sleep_ms, IDLE_MS));
	}
}
