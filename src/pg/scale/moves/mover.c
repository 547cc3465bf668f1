/*
 * mover.c: the background worker "nodedb replica mover", which takes each data group's rows from
 * their current phase to the one that the driver wants (README.md).
 *
 * Each step is one transaction. The groups take turns, so one that fails does not delay the others.
 *
 * Invariants:
 * 1. The mover remembers nothing that it needs. It can exit at any time, and the raft worker starts
 *    another one.
 * 2. It decides only from a placement that was published after its own last change of a phase.
 */
#include "moves_internal.h"

#include "apply/replay.h"
#include "apply/replay_steps.h"
#include "state/replica/automatic_moves.h"
#include "capture/writeset.h"
#include "state/member/databases.h"
#include "state/replica/held_rows.h"
#include "state/worker/background.h"
#include "stop_event.h"
#include "transaction_end.h"

#include "access/xact.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define POLL_MS 20
#define IDLE_MS 2000
#define LOCK_WAIT_MS 50
#define LOCK_WAIT_MS_MAX 1000
#define RETRY_MS_MAX 4000
#define DISK_FULL_RETRY_MS 60000
#define QUIET_FAILURES 10  /* so many failures of a transient kind are not logged */
#define QUIET_LOCK_WAITS 3 /* so many failures to get a lock do not count as a stuck move */

typedef struct GroupWork
{
	int failures; /* since the last step that succeeded */
	int last_sqlerrcode;
	Oid resume_after; /* MoveTask.resume_after of the previous step */
	TimestampTz retry_at;
	MoveStarvation starvation;
	List *databases_done;
	MovePhase phase;   /* to which databases_done belongs */
	bool counted;	   /* the progress has the totals */
	bool has_marks;	   /* it is ready, but the marks remain */
	bool disk_is_full; /* the attempt is given up */
	uint64 free_bytes; /* when the attempt began; 0: not known */
} GroupWork;

static GroupWork groups[ENTRY_GROUPS_MAX + 1];
static MoveTask task;
static TimestampTz progressed_at = 0; /* in any group */

/* ---- schema changes of this node's sessions ---- */

void moves_at_xact(XactEvent event)
{
	if (event != XACT_EVENT_PRE_COMMIT || apply_active || !writeset_has_utility())
		return;
	held_rows_begin_schema_change();
	held_rows_end_schema_change(true);
}

/* ---- steps ---- */

static void forget_done_databases(GroupWork *work)
{
	list_free(work->databases_done);
	work->databases_done = NIL;
}

/* The applier can change a phase too. */
static void follow_phase(GroupWork *work)
{
	MovePhase phase = move_phase(task.group);

	if (work->phase != phase)
		forget_done_databases(work);
	work->phase = phase;
}

/*
 * Returns true once the function has nothing left to do in any database. Databases can be created and
 * dropped between two calls.
 */
static bool run_in_next_database(GroupWork *work, void (*run)(MoveTask *task))
{
	ListCell *cell;

	foreach (cell, databases_list())
	{
		MemoryContext caller;

		if (list_member_oid(work->databases_done, lfirst_oid(cell)))
			continue;
		task.run = run;
		task.resume_after = work->resume_after;
		moves__run_task(lfirst_oid(cell), &task);
		work->resume_after = task.done ? InvalidOid : task.resume_after;
		caller = MemoryContextSwitchTo(TopMemoryContext);
		if (task.done)
			work->databases_done = lappend_oid(work->databases_done, lfirst_oid(cell));
		MemoryContextSwitchTo(caller);
		return false;
	}
	return true;
}

static void count_tables(void)
{
	List *databases = databases_list();
	MoveProgress progress;
	ListCell *cell;

	move_progress_get(task.group, &progress);
	progress.is_counted = true;
	progress.tables_done = progress.tables_total = 0;
	progress.bytes_done = progress.bytes_total = 0;
	task.run = moves__list_tables;
	foreach (cell, databases)
		do
		{
			moves__run_task(lfirst_oid(cell), &task);
			progress.tables_total += task.count;
			progress.tables_done += task.marked_count;
			progress.bytes_total += task.bytes;
			progress.bytes_done += task.marked_bytes;
		} while (!task.done);
	move_progress_set(task.group, &progress);
}

/* A transaction ID never repeats, even after a crash, once a commit with it has been flushed. */
static uint64 new_attempt(void)
{
	return U64FromFullTransactionId(GetTopFullTransactionId());
}

static void leave_ready(GroupWork *work, const NodeGroupReplicas *replicas)
{
	bool urgent = replicas->rows_stale || !replicas->has_log;

	if (replicas->rows_stale || !replicas->rows_wanted)
		moves__make_remote(&task, MOVE_DROPPING, urgent);
	else if (replicas->rows_blocking)
	{
		task.attempt = new_attempt();
		moves__make_remote(&task, MOVE_LOADING, true);
	}
	work->has_marks = false;
}

/* The new files of an emptied table's indexes need space before the old files are deleted. */
static void make_room_for_dropping(GroupWork *work)
{
	List *databases = databases_list();
	ListCell *cell;

	task.run = moves__shrink_tables;
	foreach (cell, databases)
		moves__run_task(lfirst_oid(cell), &task);
	work->last_sqlerrcode = 0;
}

static void wait_for_open_tickets(void)
{
	uint64 end = pg_atomic_read_u64(&nodedb_shared->tickets_end);

	while (pg_atomic_read_u64(&nodedb_shared->turn) < end)
	{
		moves__check_attempt(task.group);
		background_sleep(1);
	}
}

static void continue_loading(GroupWork *work, const NodeGroupReplicas *replicas)
{
	if (!work->counted)
	{
		count_tables();
		work->counted = true;
	}
	else if (!run_in_next_database(work, moves__load_next_table))
		return;
	else if (replicas->in_step && !replicas->rows_blocking)
	{
		wait_for_open_tickets();
		work->has_marks = work->counted = moves__make_local(&task);
		forget_done_databases(work);
	}
	else
		work->retry_at = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), POLL_MS);
}

static void run_step(GroupWork *work)
{
	NdGroupId group = task.group;
	MovePhase phase = move_phase(group);
	NodeGroupReplicas replicas;
	bool wanted;

	follow_phase(work);
	replicas_get(group, &replicas);
	wanted = replicas.rows_wanted && !replicas.rows_stale;
	task.is_starved =
		phase != MOVE_READY && replicas.rows_wanted &&
		(work->last_sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE || work->starvation.since != 0) &&
		moves__is_starved(&work->starvation, group);
	if (phase == MOVE_READY && move_is_needed(group))
		leave_ready(work, &replicas);
	else if (phase == MOVE_READY)
		work->has_marks = work->has_marks && !run_in_next_database(work, moves__unmark_tables);
	else if (phase == MOVE_DROPPING && work->last_sqlerrcode == ERRCODE_DISK_FULL)
		make_room_for_dropping(work);
	else if (phase == MOVE_DROPPING)
	{
		if (run_in_next_database(work, moves__empty_next_table))
			move_state_store(group, MOVE_ABSENT, 0);
	}
	else if (phase == MOVE_ABSENT)
	{
		if (wanted && replicas.has_log)
			move_state_store(group, MOVE_ALIGNING, 0);
		work->counted = work->disk_is_full = false;
		work->free_bytes = automatic_moves_free_bytes();
	}
	else if (!wanted || work->disk_is_full)
		move_state_store(group, MOVE_DROPPING, 0);
	else if (!replicas.has_log) /* as after a restart, until the driver has read the placement */
		work->retry_at = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), POLL_MS);
	else if (phase == MOVE_ALIGNING)
	{
		moves__align(&task);
		move_progress_set(group, &(MoveProgress){0});
		move_state_store(group, MOVE_LOADING, new_attempt());
	}
	else
		continue_loading(work, &replicas);
}

static void run_step_transaction(void)
{
	background_begin();
	run_step(&groups[task.group]);
	background_commit();
}

/* ---- results ---- */

static void show_error(NdGroupId group, const char *message)
{
	MoveProgress progress;

	move_progress_get(group, &progress);
	strlcpy(progress.error, message,
			pg_mbcliplen(message, (int) strlen(message), MOVE_ERROR_BYTES - 1) + 1);
	progress.blocked_pid =
		groups[group].last_sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE ? MyProcPid : 0;
	if (move_phase(group) != MOVE_LOADING)
		progress.source = 0;
	move_progress_set(group, &progress);
}

/* Schema changes, busy tables and failovers cause these. */
static bool is_transient(const ErrorData *error)
{
	int category = ERRCODE_TO_CATEGORY(error->sqlerrcode);

	return error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE ||
		   category == ERRCODE_TRANSACTION_ROLLBACK || category == ERRCODE_OPERATOR_INTERVENTION;
}

static void note_failure(GroupWork *work, const ErrorData *error)
{
	bool is_loading = move_replica_state(move_phase(task.group)) == REPLICA_COPYING;
	int64 pause_ms = Min(RETRY_MS_MAX, 2 * task.lock_wait_ms << Min(work->failures / 4, 8));

	work->failures++;
	work->last_sqlerrcode = error->sqlerrcode;
	work->counted = false;
	work->disk_is_full |=
		is_loading && error->sqlerrcode == ERRCODE_DISK_FULL && moves__has_source(task.group);
	if (work->disk_is_full)
		automatic_moves_note_too_little(Max(work->free_bytes, automatic_moves_free_bytes()) + 1);
	work->retry_at = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), pause_ms);
	if (error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE || work->failures > QUIET_LOCK_WAITS)
		show_error(task.group, error->message);
	ereport(is_transient(error) && work->failures % QUIET_FAILURES != 0 ? DEBUG1 : LOG,
			(errmsg("nodedb: could not %s the rows of data group %u, will retry: %s",
					is_loading ? "load" : "drop", task.group, error->message),
			 error->detail != NULL ? errdetail_internal("%s", error->detail) : 0));
}

static void note_new_phase(GroupWork *work, MovePhase old)
{
	MovePhase phase = move_phase(task.group);

	follow_phase(work);
	if (phase == MOVE_ABSENT && work->disk_is_full)
		work->retry_at = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), DISK_FULL_RETRY_MS);
	if (phase == MOVE_READY)
		automatic_moves_note_too_little(0);
	if (phase == MOVE_READY)
		ereport(LOG, (errmsg("nodedb: this node's replica of data group %u is ready", task.group)));
	else if (phase == MOVE_ALIGNING)
		ereport(LOG, (errmsg("nodedb: loading the rows of data group %u", task.group)));
	else if (phase == MOVE_DROPPING)
		ereport(LOG, (errmsg("nodedb: dropping the rows of data group %u", task.group)));
	STOP_EVENT("move-phase");
}

static void take_step(NdGroupId group, MemoryContext context)
{
	GroupWork *work = &groups[group];
	MovePhase old = move_phase(group);
	ErrorData *error;

	task = (MoveTask){
		.group = group,
		.attempt = pg_atomic_read_u64(&move_shared->groups[group].attempt),
		.lock_wait_ms = Min(LOCK_WAIT_MS_MAX, LOCK_WAIT_MS * (1 + work->failures)),
		.has_other_work =
			!TimestampDifferenceExceeds(progressed_at, GetCurrentTimestamp(), IDLE_MS),
		.last_sqlerrcode = work->last_sqlerrcode,
	};
	pgstat_report_activity(STATE_RUNNING, psprintf("moving the rows of data group %u", group));
	error = replay_try(run_step_transaction, context);
	MemoryContextSwitchTo(context);
	held_rows_loading = InvalidOid;
	moves__stop_journal();
	if (error != NULL)
	{
		note_failure(work, error);
		return;
	}
	/* The steps that lead back to a failed one must not reset its backoff. */
	if (move_phase(group) != old || task.made_progress)
	{
		progressed_at = GetCurrentTimestamp();
		work->failures = work->last_sqlerrcode = 0;
		moves__forget_starvation(&work->starvation);
		if (!work->disk_is_full)
			show_error(group, "");
	}
	if (move_phase(group) != old)
		note_new_phase(work, old);
}

/* Returns true if any group has work left. Sleeps if none could take a step. */
static bool serve_groups(MemoryContext context)
{
	bool has_work = false;
	bool has_stepped = false;

	for (NdGroupId group = 2; group < pg_atomic_read_u32(&nodedb_shared->n_groups); group++)
	{
		move_await_raft_worker(&move_shared->changes_seen,
							   pg_atomic_read_u32(&move_shared->changes));
		if (!move_is_needed(group) && !groups[group].has_marks)
			continue;
		has_work = true;
		if (GetCurrentTimestamp() < groups[group].retry_at)
			continue;
		take_step(group, context);
		MemoryContextReset(context);
		has_stepped = true;
	}
	background_report_statistics();
	if (!has_stepped)
		pgstat_report_activity(STATE_IDLE, NULL);
	background_sleep(has_stepped ? 0 : POLL_MS);
	return has_work;
}

void nodedb_mover_main(Oid database, MemoryContext context)
{
	TimestampTz busy_at = GetCurrentTimestamp();

	replay_init();
	MemoryContextSwitchTo(context);
	HOLD_CANCEL_INTERRUPTS(); /* see replay_try() */
	while (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   !TimestampDifferenceExceeds(busy_at, GetCurrentTimestamp(), IDLE_MS))
		if (serve_groups(context))
			busy_at = GetCurrentTimestamp();
}
