/*
 * parallel_worker.c: a parallel applier, the background worker that replays runs (parallel.h).
 *
 * Invariants:
 * 1. A ticket is replayed only after its dependency has passed the turnstile.
 * 2. A run commits only at its turn, together with its ledger rows, and advances the turnstile.
 * 3. No lock wait lasts longer than its short lock_timeout, and all other waits are for earlier tickets.
 *    So a run cannot be part of a lasting deadlock, and the guard does not have to free it.
 * 4. An error means nothing. The run and all later ones roll back, and the applier takes over.
 * 5. The worker counts as busy until its transaction has ended, even when it exits.
 */
#include "parallel_internal.h"

#include "apply.h"
#include "hooks.h"
#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "state/commit/ledger.h"
#include "logical_batch.h"
#include "apply/prefetch.h"
#include "replay.h"
#include "replay_steps.h"
#include "state/worker/background.h"
#include "state/commit/notifications.h"
#include "stop_event.h"
#include "state/commit/turnstile.h"
#include "state/commit/voided.h"
#include "transaction_end.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#include <time.h>

#define POLL_MS 1000

static ParallelWorker *me = NULL;
static Oid my_database; /* database ID */
static Run run;
static bool committing = false;
static bool committed = false;
static uint64 serial_since_us; /* processor time at which the run's serial part began, or 0 */

pg_noreturn static void give_up(const char *reason)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE), errmsg_internal("%s", reason)));
}

/*
 * An index function that is declared immutable can still read a table. No key orders it after the
 * transactions that wrote the rows, so it must run in log order.
 */
void parallel_applier_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	if (me != NULL && query->plannedstmt->relationOids != NIL)
		give_up("a function of an index reads a table");
	executor_next(query, call);
}

/* ---- waiting ---- */

static void check_run_is_wanted(void)
{
	CHECK_FOR_INTERRUPTS();
	if (run.first >= pg_atomic_read_u64(&parallel_shared->limit))
		give_up("an earlier transaction has to be applied again");
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED)
		give_up("this node has stopped applying the replicated log");
}

static void wait_until_passed(uint64 ticket)
{
	ConditionVariablePrepareToSleep(&nodedb_shared->applied_cv);
	while (pg_atomic_read_u64(&nodedb_shared->turn) <= ticket)
	{
		check_run_is_wanted();
		(void) ConditionVariableTimedSleep(&nodedb_shared->applied_cv, POLL_MS, PG_WAIT_EXTENSION);
	}
	ConditionVariableCancelSleep();
}

static uint64 processor_time_us(void)
{
	struct timespec now = {0};

	(void) clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
	return (uint64) now.tv_sec * 1000000 + (uint64) now.tv_nsec / 1000;
}

static void begin_serial_part(void)
{
	if (serial_since_us == 0)
		serial_since_us = processor_time_us();
}

/* ---- one run ---- */

static void report_run(void)
{
	pgstat_report_activity(STATE_RUNNING,
						   psprintf("applying tickets " UINT64_FORMAT " to " UINT64_FORMAT,
									run.first, run.first + run.n - 1));
}

static bool check_part(const NodedbPart *part, const EntryHeader *header)
{
	if (voided_cover(part->group, part->index, header->base, header->honours))
		give_up("the transaction has been voided");
	return true;
}

static void replay_step(const RunStep *step, ApplyTables *tables)
{
	const NodedbTicket *t = &nodedb_tickets[step->ticket % TICKETS];

	check_run_is_wanted();
	if (pg_atomic_read_u64(&nodedb_shared->turn) <= step->dependency)
	{
		pgstat_report_activity(STATE_RUNNING, "waiting for an earlier transaction");
		wait_until_passed(step->dependency);
		report_run();
	}
	pg_read_barrier();
	if (step->dependency != 0 && step->dependency >= run.previous_first)
		begin_serial_part();
	notifications_transaction();
	prefetch_before_ticket(step->ticket);
	for (uint32 i = 0; i < t->n_parts; i++)
	{
		CommandCounterIncrement();
		replay_part(ticket_part(t, i), tables, check_part);
	}
	prefetch_after_ticket();
}

static void commit_run(void)
{
	uint64 first = run.first;

	check_run_is_wanted();
	if (run.n > 1 && !logical_batch_is_allowed())
		give_up("a logical replication slot has been created");
	InvalidateCatalogSnapshot();
	if (my_database != DATABASE_ID_HOME && !databases_is_marked(my_database))
		give_up("the database has been dropped");
	STOP_EVENT("run-commit");
	notifications_write();
	committing = true;
	pg_atomic_write_u64(&nodedb_shared->applier_committing, first);
	CommitTransactionCommand();
	/* The next run may be committing already. */
	pg_atomic_compare_exchange_u64(&nodedb_shared->applier_committing, &first, 0);
}

static void replay_run(void)
{
	ApplyTables *tables;

	serial_since_us = 0;
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	report_run();
	STOP_EVENT("run-read");
	ledger_insert_tickets(run.first, run.n);
	tables = apply_tables_begin();
	for (uint32 i = 0; i < run.n; i++)
		replay_step(&run.steps[i], tables);
	apply_tables_end(tables);
	STOP_EVENT("run-replayed");
	do
		check_run_is_wanted();
	while (!turnstile_wait(run.first, run.n, POLL_MS, PG_WAIT_EXTENSION));
	begin_serial_part();
	commit_run();
}

void parallel_applier_at_xact(XactEvent event)
{
	ParallelCounters *counters = &parallel_shared->counters;
	uint64 first = run.first;

	if (event == XACT_EVENT_COMMIT && committing)
	{
		committing = false;
		committed = true;
		pg_atomic_fetch_add_u64(&nodedb_shared->commits_applied, run.n);
		pg_atomic_fetch_add_u64(&counters->applied, run.n);
		notifications_publish();
		nodedb_advance(first, run.n);
		pg_atomic_fetch_add_u64(&counters->serial_us,
								(int64) (processor_time_us() - serial_since_us));
	}
	else if (event == XACT_EVENT_ABORT && me != NULL)
	{
		if (committing)
			pg_atomic_compare_exchange_u64(&nodedb_shared->applier_committing, &first, 0);
		committing = false;
		notifications_forget();
	}
}

static bool take_run(void)
{
	ParallelShared *s = parallel_shared;

	SpinLockAcquire(&s->lock);
	if (s->taken < s->queued && s->database == my_database)
	{
		const Run *next = &s->queue[s->taken++ % PARALLEL_WORKERS_MAX];

		memcpy(&run, next, offsetof(Run, steps) + next->n * sizeof(RunStep));
		me->busy = true;
	}
	SpinLockRelease(&s->lock);
	committed = false;
	return me->busy;
}

/* Call this after the run's transaction has ended. */
static void end_run(void)
{
	if (!committed)
		parallel__lower_limit(run.first);
	SpinLockAcquire(&parallel_shared->lock);
	me->busy = false;
	SpinLockRelease(&parallel_shared->lock);
	nodedb_wake_replaying_applier();
}

static void replay_or_give_up(MemoryContext context)
{
	ErrorData *error = replay_try(replay_run, context);

	if (error != NULL)
		ereport(DEBUG1, (errmsg("nodedb: could not apply tickets " UINT64_FORMAT
								" to " UINT64_FORMAT " in parallel: %s",
								run.first, run.first + run.n - 1, error->message)));
	end_run();
}

/* ---- the process ---- */

static void detach(int code, Datum arg)
{
	/* PostgreSQL would roll back only after this callback. */
	AbortOutOfAnyTransaction();
	if (me->busy)
		end_run();
	SpinLockAcquire(&parallel_shared->lock);
	*me = (ParallelWorker){0};
	SpinLockRelease(&parallel_shared->lock);
	nodedb_wake_replaying_applier();
}

static void attach(void)
{
	SpinLockAcquire(&parallel_shared->lock);
	for (int i = 0; me == NULL && i < PARALLEL_SLOTS; i++)
		if (parallel_shared->workers[i].pid == 0)
		{
			me = &parallel_shared->workers[i];
			*me = (ParallelWorker){.pid = MyProcPid, .database = my_database, .latch = MyLatch};
		}
	SpinLockRelease(&parallel_shared->lock);
	if (me == NULL)
		proc_exit(0);
	before_shmem_exit(detach, (Datum) 0);
	nodedb_wake_replaying_applier();
}

static void wait_for_run(TimestampTz idle_since)
{
	int events;

	if (database_workers->starved ||
		(!parallel__is_forced() &&
		 TimestampDifferenceExceeds(idle_since, GetCurrentTimestamp(), DATABASE_WORKER_IDLE_MS)))
		proc_exit(0);
	pgstat_report_activity(STATE_IDLE, NULL);
	events = WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
					   PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	if (events & WL_TIMEOUT)
		(void) pgstat_report_stat(true);
}

void nodedb_parallel_applier_main(Oid database, MemoryContext context)
{
	TimestampTz idle_since = GetCurrentTimestamp();

	my_database = database;
	replay_init();
	apply_ahead = true;
	HOLD_CANCEL_INTERRUPTS(); /* between two runs, a cancel would end the process */
	attach();

	for (;;)
	{
		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		CHECK_FOR_INTERRUPTS();
		background_reload_config();
		if (!take_run())
		{
			wait_for_run(idle_since);
			continue;
		}
		replay_or_give_up(context);
		(void) pgstat_report_stat(false); /* autovacuum needs the counts */
		idle_since = GetCurrentTimestamp();
	}
}
