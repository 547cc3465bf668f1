/*
 * housekeeping.c: the background worker "nodedb leases", the node's one process for transactions of its
 * own: what each of them does stands with its subject.
 *
 *   at once            leases of sequences, and sequences that are set (sequence/lease.c)
 *   when rows changed  this node's builders of indexes and shards are started
 *   about once a minute  old idempotency keys go, the other nodes are told which extensions, roles and
 *                      traits there are here, the ledger is pruned
 *
 * Invariant: nothing here waits for a lock longer than a moment: sessions wait for leases.
 */
#include "housekeeping.h"

#include "shared/background.h"
#include "compare/compare.h"
#include "ddl/ddl.h"
#include "ddl/roles.h"
#include "ledger.h"
#include "repair/repair.h"
#include "sequence/sequence.h"
#include "session/idempotency.h"
#include "shmem.h"
#include "shared/node_properties.h"

#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define MEMBER_POLL_MS 200
#define IDLE_MS 60000
#define RETRY_FIRST_MS 2
#define RETRY_LAST_MS 100
#define CHORE_RETRY_MS 1000

typedef bool (*Chore)(void); /* in a transaction; false: not all is done, again soon */

static bool pruning = false; /* the ledger: begun, and not at its end */

PGDLLEXPORT void nodedb_lease_worker_main(Datum arg);

static bool in_transaction(void *arg)
{
	bool done;

	background_begin();
	done = (*(Chore *) arg)();
	background_commit();
	return done;
}

/* False: not all is done, or an error, which is logged. */
static bool chore(Chore what, MemoryContext context)
{
	return background_try(in_transaction, &what, context);
}

static bool prune_ledger(void)
{
	pruning = false; /* after an error it is begun anew with the other chores */
	pruning = !ledger_prune();
	return true;
}

/* False: not all is done. */
static bool each_minute(MemoryContext context)
{
	bool done;

	pgstat_report_activity(STATE_RUNNING,
						   "removing expired idempotency keys and publishing this node's "
						   "extensions and roles");
	done = chore(idempotency_prune, context);
	done &= chore(ddl_publish_extensions, context);
	done &= chore(node_properties_publish, context);
	done &= chore(ddl_publish_roles, context);
	pruning = true;
	return done;
}

/* A node that takes no part, or no more, has nothing to do, and errors would fill the log. */
static void wait_for_membership(void)
{
	while (nodedb_shared == NULL ||
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		background_sleep(MEMBER_POLL_MS);
}

void nodedb_lease_worker_main(Datum arg)
{
	MemoryContext context;
	bool kept = true;
	bool builds = true; /* what was begun before this start goes on */
	TimestampTz chores_due = 0;
	long retry_ms = RETRY_FIRST_MS;

	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	wait_for_membership();
	background_connect(nodedb_database);
	background_settings();
	sequence_work_begin();
	context = AllocSetContextCreate(TopMemoryContext, "nodedb leases", ALLOCSET_DEFAULT_SIZES);

	for (;;)
	{
		SequenceWork sequences;

		wait_for_membership();
		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		CHECK_FOR_INTERRUPTS();
		pgstat_report_activity(STATE_RUNNING, "allocating sequence ranges");
		sequences = sequence_work(context);
		builds |= ddl_builds_changed();
		if (chores_due <= GetCurrentTimestamp())
		{
			kept = each_minute(context);
			builds = true; /* their sessions may be gone */
			chores_due =
				TimestampTzPlusMilliseconds(GetCurrentTimestamp(), kept ? IDLE_MS : CHORE_RETRY_MS);
		}
		if (builds)
		{
			builds = !chore(ddl_start_builder, context);
			builds |= !chore(ddl_mind_shards, context);
			builds |= !chore(compare_mind, context);
			builds |= !chore(repair_start_if_needed, context);
		}
		if (pruning)
		{
			(void) chore(prune_ledger, context);
			sequences.done |= pruning;
		}
		(void) pgstat_report_stat(false);
		pgstat_report_activity(STATE_IDLE, NULL);

		retry_ms = sequences.open > 0 ? Min(RETRY_LAST_MS, retry_ms * 2) : RETRY_FIRST_MS;
		/*
		 * A commit waits on the same latch and may have taken the wake-up for a question that was
		 * asked meanwhile: sleep only after a round that had nothing to do.
		 */
		if (sequences.done)
			continue;
		if (sequences.open > 0)
			background_sleep(retry_ms +
							 MyProcPid % retry_ms); /* nodes that met once should not meet again */
		else
			background_sleep(sequences.late || !kept || builds ? CHORE_RETRY_MS : IDLE_MS);
	}
}

void housekeeping_register(void)
{
	background_register("nodedb leases", "nodedb", "nodedb_lease_worker_main", true);
}
