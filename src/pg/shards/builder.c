/*
 * builder.c: the background worker "nodedb shard builder": prepares, on this node, the files of a table's future shards, follows the writers, and hands over (online.h).
 *
 * What can go wrong, and what is left then:
 *   an error, a schema change of the table that the guard or the builder itself makes way for   rolled back; it begins anew, up to TRIES times, then the session is told
 *   it is ended                                             rolled back by PostgreSQL; the lease worker starts it again while its row is there
 *   the server crashes                                      the files are left: the next start drops them (files.c)
 *   its session gives up, dies, or its node does            the row is removed, the lease worker ends the builder: rolled back
 *   the switcher fails between YIELDED and the commit       the builder sees that the transaction is over: rolled back, it begins anew
 *   the switcher fails behind the builder's commit          the hidden tables are there, with names that say so: dropped when the switcher's transaction is over, by this builder or, after
 *                                                           a crash, by the next; the switcher, when it tries again, copies under the lock
 *   the node is away, or joins later                        it copies at the schema change's place in the log
 */
#include "shards.h"
#include "online.h"
#include "queue.h"
#include "locks/upgrade.h"
#include "locks/waiting.h"
#include "state/member/cluster_version.h"
#include "state/replica/move_state.h"
#include "state/replica/replicas.h"
#include "state/worker/background.h"

#include "util/database_state.h"
#include "util/rights.h"
#include "state/member/databases.h"
#include "state/worker/database_workers.h"
#include "state/worker/worker_session.h"
#include "shmem.h"
#include "stop_event.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/lmgr.h"
#include "storage/procarray.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define TRIES 5
#define FEW_CHANGES 1000		/* a pass that found no more is as near as it gets */
#define PASSES_MAX 20			/* ... or it does not get nearer */
#define PASS_EVERY_MS 500		/* while the others are waited for */
#define SHORT_PASS_MS 100
#define WRITE_BACK_AFTER "256kB"
#define POLL_MS 50
#define READY_POLL_MS 10		/* clients queue behind the switch until the builder notices it */

/* ---- shared state ---- */

static void
init_state(void *state)
{
	SpinLockInit(&((ShardsShared *) state)->lock);
}

static DatabaseStates states = {sizeof(ShardsShared), init_state};

Size
ddl_shards_shmem_size(void)
{
	return database_states_size(&states);
}

void
ddl_shards_shmem_init(void *at, bool found)
{
	database_states_init(&states, at, found);
}

ShardsShared *
ddl_shards_state(void)
{
	return database_state(&states);
}

void
ddl_shards_set_phase(ShardsPhase phase)
{
	SpinLockAcquire(&shards_shared->lock);
	shards_shared->phase = phase;
	SpinLockRelease(&shards_shared->lock);
	database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
}

static bool
is_unwanted(void)
{
	bool		unwanted;

	SpinLockAcquire(&shards_shared->lock);
	unwanted = shards_shared->unwanted;
	SpinLockRelease(&shards_shared->lock);
	return unwanted;
}

static XLogRecPtr committed = InvalidXLogRecPtr;

/* A commit that a crash would undo leaves files that nobody knows as well. */
static void
forget_files(void)
{
	if (committed != InvalidXLogRecPtr)
		XLogFlush(committed);
	ddl_shards_files_forget();
}

static void
at_exit(int code, Datum arg)
{
	SpinLockAcquire(&shards_shared->lock);
	shards_shared->pid = 0;
	if (shards_shared->phase != SHARDS_FAILED && shards_shared->phase != SHARDS_DONE)
		shards_shared->phase = SHARDS_IDLE;
	SpinLockRelease(&shards_shared->lock);
	database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
	forget_files();
}

static void
sleep_ms(long ms)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms, PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

/* ---- what a switch left that failed behind the builder's commit, or a crash ---- */

static void
drop_leftovers(void)
{
	Relation	catalog;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;
	List	   *found = NIL;
	int			shards;
	int			files;
	ListCell   *lc;

	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	catalog = table_open(RelationRelationId, AccessShareLock);
	ScanKeyInit(&key, Anum_pg_class_relnamespace, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(nodedb_schema_oid()));
	scan = systable_beginscan(catalog, InvalidOid, false, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(tuple);

		if (form->relkind == RELKIND_RELATION && strncmp(NameStr(form->relname), SHARDS_PREFIX, strlen(SHARDS_PREFIX)) == 0)
			found = lappend_oid(found, form->oid);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	foreach(lc, found)
	{
		ObjectAddress object;

		LockRelationOid(lfirst_oid(lc), AccessExclusiveLock);
		ObjectAddressSet(object, RelationRelationId, lfirst_oid(lc));
		performDeletion(&object, DROP_RESTRICT, PERFORM_DELETION_INTERNAL | PERFORM_DELETION_QUIETLY);
	}
	shards = list_length(found);	/* the commit frees the list */
	files = ddl_shards_files_drop();
	PopActiveSnapshot();
	CommitTransactionCommand();
	if (shards > 0 || files > 0)
		ereport(LOG, (errmsg("nodedb: dropped %d unused prepared shards and %d files left by a crash", shards, files)));
}

/* ---- the switch ---- */

bool
ddl_shards_switch_waits(void)
{
	return ddl_shards_are_prepared() && lock_upgrade_excludes_readers(shards_shared->job.schema, shards_shared->job.table);
}

/* Is somebody there who asks for the table's lock, or has it? */
static bool
switcher_is_there(TransactionId *xid)
{
	int			pid;
	int			procno;
	LocalTransactionId lxid;
	PGPROC	   *proc;

	SpinLockAcquire(&shards_shared->lock);
	pid = shards_shared->switcher_pid;
	procno = shards_shared->switcher_pgprocno;
	lxid = shards_shared->switcher_lxid;
	*xid = shards_shared->switcher_xid;
	SpinLockRelease(&shards_shared->lock);
	if (pid == 0)
		return false;
	proc = &ProcGlobal->allProcs[procno];
	if (proc->pid == pid && *(volatile LocalTransactionId *) &pg_lxid(proc) == lxid)
		return true;
	SpinLockAcquire(&shards_shared->lock);
	if (shards_shared->switcher_pid == pid && shards_shared->switcher_lxid == lxid)
		shards_shared->switcher_pid = 0;
	SpinLockRelease(&shards_shared->lock);
	return false;
}

static void
wake_switcher(void)
{
	int			procno = -1;

	SpinLockAcquire(&shards_shared->lock);
	if (shards_shared->switcher_pid != 0)
		procno = shards_shared->switcher_pgprocno;
	SpinLockRelease(&shards_shared->lock);
	if (procno >= 0)
		SetLatch(&ProcGlobal->allProcs[procno].procLatch);
}

/* Returns when the copy is committed and whoever wanted it is done. */
static void
hand_over(ShardsCopy *c)
{
	TransactionId xid;

	ddl_shards_copy_unlock(c);
	ddl_shards_set_phase(SHARDS_YIELDED);
	wake_switcher();
	do
	{
		if (!switcher_is_there(&xid))
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("the schema change that was to use the prepared shards failed")));
		sleep_ms(TransactionIdIsValid(xid) ? 0 : POLL_MS);
	} while (!TransactionIdIsValid(xid));
	lock_waiting_end();
	ddl_shards_copy_check(c);
	STOP_EVENT("shards-locked");
	(void) ddl_shards_copy_pass(c);
	ddl_shards_copy_end(c);
	/* After a cancel the builder would drop the tables that the switch is about to take. */
	HOLD_CANCEL_INTERRUPTS();
	CommitTransactionCommand();
	committed = XactLastCommitEnd;
	ddl_shards_set_phase(SHARDS_DONE);
	wake_switcher();
	StartTransactionCommand();
	XactLockTableWait(xid, NULL, NULL, XLTW_None);
	CommitTransactionCommand();
	QueryCancelPending = false;
	RESUME_CANCEL_INTERRUPTS();
}

/* ---- building ---- */

static void
check_wanted(void)
{
	CHECK_FOR_INTERRUPTS();
	if (is_unwanted())
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED), errmsg("the prepared shards are no longer needed")));
}

static void
report_blocker(const ShardsCopy *c, TimestampTz *blocked_since)
{
	MemoryContext work = AllocSetContextCreate(CurrentMemoryContext, "nodedb blockers", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(work);
	int			pid = ddl_shards_find_blocker(ddl_shards_copy_relid(c), blocked_since);
	const char *message = pid == 0 ? "" : psprintf("waiting for the transaction of process %d", pid);

	SpinLockAcquire(&shards_shared->lock);
	strlcpy(shards_shared->message, message, sizeof(shards_shared->message));
	SpinLockRelease(&shards_shared->lock);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(work);
}

/* Runs a pass, and returns whether it was short enough to run under the lock. */
static bool
run_short_pass(ShardsCopy *c)
{
	TimestampTz began = GetCurrentTimestamp();

	return ddl_shards_copy_pass(c) <= FEW_CHANGES && !TimestampDifferenceExceeds(began, GetCurrentTimestamp(), SHORT_PASS_MS);
}

static void
follow(ShardsCopy *c)
{
	TimestampTz due = 0;
	TimestampTz blocked_since = 0;
	TransactionId xid;

	for (int passes = 0; !run_short_pass(c) && passes < PASSES_MAX; passes++)
	{
		check_wanted();
		shards_shared->passes = passes + 2;
	}
	XLogFlush(GetXLogWriteRecPtr());
	report_blocker(c, &blocked_since);
	ddl_shards_set_phase(SHARDS_READY);
	while (!switcher_is_there(&xid))
	{
		check_wanted();
		if (ddl_shards_switch_waits())
			ddl_shards_copy_unlock(c);
		else if (ddl_shards_copy_try_lock(c) && due <= GetCurrentTimestamp())
		{
			/* A pause after a long pass would make the next one longer, and that may be the last. */
			if (run_short_pass(c))
				due = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), PASS_EVERY_MS);
			report_blocker(c, &blocked_since);
		}
		sleep_ms(READY_POLL_MS);
	}
}

/* A concurrent index build can wait for this transaction, which ends only with the session's schema change. */
static void
begin_wait_for_session(const ShardsJob *job)
{
	char	   *at;
	NdNodeId	node = (NdNodeId) strtoul(job->session, &at, 10);

	(void) strtoul(at + 1, &at, 10);	/* the incarnation */
	lock_waiting_for_process((LockWait) {.kind = LOCK_WAIT_OTHER, .mode = KEY_REL_SHARE, .timeout_ms = LOCKS_PREFERRED}, node, (uint32) strtoul(at + 1, NULL, 10));
}

static void
build(const ShardsJob *job)
{
	ShardsCopy *c;
	int64		estimate;

	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	ddl_shards_adopt_session(job);
	SetConfigOption("backend_flush_after", WRITE_BACK_AFTER, PGC_SUSET, PGC_S_SESSION);	/* see pace_writes() in copy.c */
	c = ddl_shards_copy_begin(job);
	estimate = (int64) ddl_shards_copy_estimate(c);
	PopActiveSnapshot();
	SpinLockAcquire(&shards_shared->lock);
	shards_shared->relid = ddl_shards_copy_relid(c);
	shards_shared->rows = 0;
	shards_shared->rows_estimated = estimate;
	shards_shared->passes = 0;
	SpinLockRelease(&shards_shared->lock);
	ddl_shards_set_phase(ddl_shards_copy_sorts(c) ? SHARDS_SORTING : SHARDS_COPYING);
	shards_shared->rows = ddl_shards_copy_pass(c);
	shards_shared->passes = 1;
	ddl_shards_set_phase(SHARDS_INDEXING);
	STOP_EVENT("shards-copied");
	check_wanted();
	ddl_shards_copy_index(c);
	ddl_shards_set_phase(SHARDS_FOLLOWING);
	/* From here on the builder waits for the schema change, which enforces its own timeout. */
	SetConfigOption("lock_timeout", "0", PGC_SUSET, PGC_S_SESSION);
	if (cluster_runs_0_7())
		begin_wait_for_session(job);
	follow(c);
	hand_over(c);
}

/* Returns false if the caller should retry. An attempt that has blocked a replica's move is never the last. */
static bool
try_build(const ShardsJob *job, MemoryContext context, bool last, bool *blocked_move)
{
	volatile bool done = true;

	PG_TRY();
	{
		build(job);
	}
	PG_CATCH();
	{
		ErrorData  *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		if (!is_unwanted())
			EmitErrorReport();
		FlushErrorState();
		*blocked_move = IsTransactionOrTransactionBlock() && move_is_blocked_by_self();
		AbortCurrentTransaction();
		forget_files();
		MemoryContextSwitchTo(context);
		error->message = worker_session_failure(error);
		done = (last && !*blocked_move) || WORKER_SESSION_HIT_LIMIT(error->sqlerrcode);
		SpinLockAcquire(&shards_shared->lock);
		if (shards_shared->phase != SHARDS_DONE)
			shards_shared->phase = done ? SHARDS_FAILED : SHARDS_STARTING;
		done = done || shards_shared->unwanted || shards_shared->phase == SHARDS_DONE;
		strlcpy(shards_shared->message,
				shards_shared->gives_way && error->sqlerrcode == ERRCODE_QUERY_CANCELED ? "other schema changes of the table have interrupted the copy" : error->message,
				sizeof(shards_shared->message));
		shards_shared->gives_way = false;
		shards_shared->relid = InvalidOid;
		SpinLockRelease(&shards_shared->lock);
		wake_switcher();
	}
	PG_END_TRY();
	worker_session_forget();
	MemoryContextSwitchTo(context);
	return done;
}

void
nodedb_shard_builder_main(Oid database, MemoryContext context)
{
	ShardsJob	job;
	bool		first;
	bool		blocked_move = false;
	uint64		moves = replicas_change_count();

	if (MyBgworkerEntry->bgw_extra[0] != '\0')
	{
		shard_queue_resume(MyBgworkerEntry->bgw_extra);
		return;
	}
	SpinLockAcquire(&shards_shared->lock);
	first = shards_shared->pid == 0;
	if (first)
	{
		shards_shared->pid = MyProcPid;
		shards_shared->pgprocno = pg_procno(MyProc);
	}
	job = shards_shared->job;
	SpinLockRelease(&shards_shared->lock);
	if (!first)
		proc_exit(0);
	before_shmem_exit(at_exit, (Datum) 0);
	MemoryContextSwitchTo(context);
	drop_leftovers();
	if (job.session[0] != '\0')
	{
		pgstat_report_activity(STATE_RUNNING, psprintf("preparing shards of table \"%s.%s\"", job.schema, job.table));
		for (int tries = 1; !try_build(&job, context, tries == TRIES, &blocked_move); tries++)
		{
			MemoryContextReset(context);
			sleep_ms(100);
			if (blocked_move || moves != replicas_change_count())
				tries = 0;		/* it has given way to the mover */
			moves = replicas_change_count();
		}
		/* The switch has dropped the files of remote shards, which must not count as left by a crash. */
		forget_files();
		drop_leftovers();
	}
}
