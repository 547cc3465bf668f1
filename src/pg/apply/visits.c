/*
 * visits.c: locks tables on this node for transactions of the whole cluster (visits.h). A "visit"
 * is this node's part of one cluster-wide table lock request, and its "owner" is the transaction
 * that made the request.
 *
 * The applier holds the strong lock itself, because it has to replay the owner's transaction. But
 * it must not wait for that lock, because the sessions in its way may be waiting for the applier.
 * If the table is busy:
 *
 * 1. The applier *pins* the table with ROW EXCLUSIVE. PostgreSQL lets a holder pass any waiter.
 * 2. A *queue worker* waits for the strong lock, so that later statements queue behind it. On the
 *    origin's node the owner's backend does that itself.
 * 3. When the last other holder is gone, the applier takes the strong lock ahead of the queue. On
 *    the origin's node it gives up the pin instead, once the request is ready.
 *
 * Invariants:
 * 1. No queue worker, and no owner whose request is not ready, waits while the table is unpinned.
 * 2. The applier waits for a lock here for PASS_BRANCHES_MS at most, and the guard aborts nobody for it.
 * 3. Branches share the lock with the applier (visit_branches.h).
 * 4. A visit waits only for holders, never for other waiters, so deadlock checks see all its waits.
 */
#include "visits.h"

#include "bulk_yield.h"
#include "lending.h"
#include "visit_branches.h"

#include "state/worker/background.h"
#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "ddl/ddl.h"
#include "locks/shared.h"
#include "locks/tables.h"
#include "locks/waiting.h"
#include "state/replica/replicas.h"
#include "scope.h"
#include "shmem.h"
#include "util/subtransaction.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/procarray.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define BLOCKED_MS 5
#define PASS_BRANCHES_MS 20 /* the guard has to run meanwhile */
#define BRANCHES_MAX 64
#define EAGER_POLL_MS 1
#define EAGER_FOR_MS 100 /* most transactions that are in the way end sooner */
#define POLL_MS 10

/* The applier's local state for the shared visit with the same array index. */
typedef struct HeldVisit
{
	bool looked_up;
	bool pinned;
	bool locked;
	bool lent; /* a bulk applier may hold the table too */
	bool shared_with_branch;
	LockVisitId id;
	bool finished; /* nothing is left to do until the visit ends */
	LOCKTAG tag;
	LOCKMODE mode;
	BackgroundWorkerHandle *queue_worker;
} HeldVisit;

static HeldVisit held[LOCK_VISITS];
static bool any_held;
static bool locks_lost;
static bool unfinished = true; /* a new applier looks at what its predecessor has left */
static int serving = -1;	   /* the visit that an error would be about */
static TimestampTz changed_at;
static uint32 changes_seen;
static bool any_visit; /* as of the last pass */

/* Copies a visit. Returns false if the place is free, or belongs to another database's applier. */
static bool read_visit(uint32 i, SharedVisit *shared)
{
	return lock_shared_visit(i, shared) && shared->note.database == databases_current_id();
}

/* ---- the queue worker ---- */

typedef struct QueueRequest
{
	LOCKTAG tag;
	LOCKMODE mode;
	uint32 position;
} QueueRequest;

StaticAssertDecl(sizeof(QueueRequest) <= BGW_EXTRALEN, "a request fits into bgw_extra");

static void set_queue_state(uint32 i, bool starting, int pid)
{
	SpinLockAcquire(&lock_shared->visit_lock);
	lock_shared->visits[i].queue_starting = starting;
	lock_shared->visits[i].queue_pid = pid;
	SpinLockRelease(&lock_shared->visit_lock);
}

void nodedb_queue_worker_main(Oid database, MemoryContext context)
{
	QueueRequest request;

	memcpy(&request, MyBgworkerEntry->bgw_extra, sizeof(request));
	set_queue_state(request.position, false, MyProcPid);
	StartTransactionCommand();
	pgstat_report_activity(STATE_RUNNING, "waiting for a table lock of another node");
	(void) LockAcquire(&request.tag, request.mode, false, false);
}

static bool queue_worker_runs(HeldVisit *visit)
{
	if (visit->queue_worker != NULL && !worker_is_running(&visit->queue_worker))
		set_queue_state((uint32) (visit - held), false, 0);
	return visit->queue_worker != NULL;
}

/* Without a free worker the applier only polls, and later statements can overtake the request. */
static void start_queue_worker(uint32 i)
{
	QueueRequest request = {held[i].tag, held[i].mode, i};

	if (queue_worker_runs(&held[i]) || database_workers->starved)
		return;
	set_queue_state(i, true, 0);
	if (!worker_start_with(WORKER_LOCK_QUEUE, InvalidOid, &request, sizeof(request),
						   &held[i].queue_worker))
		set_queue_state(i, false, 0);
}

static void stop_queue_worker(HeldVisit *visit)
{
	if (!queue_worker_runs(visit))
		return;
	TerminateBackgroundWorker(visit->queue_worker);
	(void) WaitForBackgroundWorkerShutdown(visit->queue_worker);
	(void) queue_worker_runs(visit);
}

/* ---- the owner's backend, on its own node ---- */

static bool is_own(const SharedVisit *shared)
{
	return shared->id.node == nodedb_shared->self;
}

static PGPROC *owner_process(const SharedVisit *shared)
{
	PGPROC *proc = BackendPidGetProc((int) locks_owner_pid(shared->id.owner));

	return proc != NULL && pg_backend(proc) >= 0 ? proc : NULL;
}

/* Report the pin's state. If the pin is released too early, a queued owner restarts its wait. */
static void notify_owner(const SharedVisit *shared, bool pinned, bool too_early)
{
	PGPROC *proc = owner_process(shared);
	LockSlot *slot;
	LockWait wait;

	if (proc == NULL)
		return;
	slot = &lock_slots[pg_backend(proc)];
	SpinLockAcquire(&slot->lock);
	if (pinned ||
		(slot->pinned_owner == shared->id.owner && slot->pinned_number == shared->id.number))
	{
		slot->pinned_owner = shared->id.owner;
		slot->pinned_number = pinned ? shared->id.number : 0;
	}
	wait = slot->wait;
	SpinLockRelease(&slot->lock);
	if (too_early && wait.id != 0 && wait.kind == LOCK_WAIT_TABLE &&
		wait.number == shared->id.number)
		lock_waiting_interrupt(proc, wait.id, LOCKS_RESTART);
	SetLatch(&proc->procLatch);
}

/* ---- locks ---- */

static bool try_lock(const HeldVisit *visit, LOCKMODE mode)
{
	bool got = LockAcquire(&visit->tag, mode, true, true) != LOCKACQUIRE_NOT_AVAIL;

	any_held |= got;
	return got;
}

/*
 * A schema change can go ahead without this node's lock, for example while the node stalls. There is
 * then nothing to lend to its bulk applier, which must not wait for a pin.
 */
static bool would_block_bulk_applier(const HeldVisit *visit)
{
	return lending_is_awaited(&visit->tag, RowExclusiveLock) &&
		   table_locks_local_mode(visit->tag.locktag_field2) <= RowExclusiveLock;
}

/*
 * The pin for one request must not block another that is ready. Either both are for SHARE, or the
 * other is an upgrade that has passed. That one first takes its place ahead of the other waiters.
 */
static bool would_block_ready_owner(const HeldVisit *visit)
{
	SharedVisit other;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (held[i].finished && held[i].mode >= ShareLock &&
			held[i].tag.locktag_field2 == visit->tag.locktag_field2 && read_visit(i, &other) &&
			other.state == VISIT_COMPLETE &&
			(!DoLockModesConflict(held[i].mode, visit->mode) ||
			 lending_is_queued(owner_process(&other), &visit->tag)))
			return true;
	return false;
}

static bool may_pin(const HeldVisit *visit)
{
	return !would_block_bulk_applier(visit) && !would_block_ready_owner(visit);
}

static bool try_pin(HeldVisit *visit)
{
	if (!visit->pinned && visit->mode >= ShareLock && may_pin(visit))
		visit->pinned = try_lock(visit, RowExclusiveLock);
	return visit->pinned;
}

static void release_pin(HeldVisit *visit)
{
	if (visit->pinned)
		(void) LockRelease(&visit->tag, RowExclusiveLock, true);
	visit->pinned = false;
}

static void wait_for_lock(void *arg)
{
	const HeldVisit *visit = arg;

	(void) LockAcquire(&visit->tag, visit->mode, true, false);
	CHECK_FOR_INTERRUPTS(); /* the timeout may have expired as the lock was granted */
}

static void note_try(bool has_begun)
{
	LockSlot *slot = &lock_slots[pg_backend(MyProc)];

	SpinLockAcquire(&slot->lock);
	slot->trying_pid = has_begun ? MyProcPid : 0;
	slot->tries_ended += !has_begun;
	SpinLockRelease(&slot->lock);
}

bool visits_is_trying(const PGPROC *proc, uint32 *tries_ended)
{
	LockSlot *slot = &lock_slots[pg_backend(proc)];
	bool is_trying;

	SpinLockAcquire(&slot->lock);
	is_trying = slot->trying_pid == proc->pid;
	*tries_ended = slot->tries_ended;
	SpinLockRelease(&slot->lock);
	return is_trying;
}

static bool wait_briefly(HeldVisit *visit, int timeout_ms)
{
	bool got;

	LockTimeout = timeout_ms;
	note_try(true);
	got = subtransaction_try(wait_for_lock, subtransaction_is_lock_failure, visit);
	note_try(false);
	LockTimeout = 0;
	/*
	 * The lock can be granted in spite of the error, and the rollback releases no session lock. It is
	 * useless then, because PostgreSQL has already reopened the fast path for weak locks.
	 */
	if (!got && pg_holds_lock(&visit->tag, visit->mode))
		(void) LockRelease(&visit->tag, visit->mode, true);
	any_held |= got;
	return got;
}

/* The guard grants the lock in spite of all waiters, and of the owner's branches. */
static bool try_with_guard(HeldVisit *visit)
{
	visit_branches_pass(&visit->id);
	PG_TRY();
	{
		visit->shared_with_branch = wait_briefly(visit, PASS_BRANCHES_MS);
	}
	PG_FINALLY();
	{
		visit_branches_pass(NULL);
	}
	PG_END_TRY();
	return visit->shared_with_branch;
}

/* Before PostgreSQL 17, only a request that is willing to wait can pass the queue. */
static bool try_to_pass_queue(HeldVisit *visit)
{
	bool is_pinned = try_pin(visit);
	int holder_count;

	(void) GetLockConflicts(&visit->tag, visit->mode, &holder_count);
	return holder_count == 0 &&
		   ((is_pinned && wait_briefly(visit, BLOCKED_MS)) || try_with_guard(visit));
}

/* ---- one visit ---- */

static void set_progress(uint32 i, LockVisitProgress progress)
{
	SharedVisit *shared = &lock_shared->visits[i];
	bool changes;

	SpinLockAcquire(&lock_shared->visit_lock);
	changes = shared->progress < progress;
	if (changes)
		shared->progress = progress;
	shared->relid = held[i].tag.locktag_field2;
	SpinLockRelease(&lock_shared->visit_lock);
	if (!changes || progress == VISIT_WAITING)
		return;
	pg_atomic_write_u32(&lock_shared->progress_changed, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}

/* A node-local object with the same name is not locked. */
static void look_up_table(uint32 i, const SharedVisit *shared)
{
	Oid schema = get_namespace_oid(shared->note.schema, true);
	Oid relid = OidIsValid(schema) ? get_relname_relid(shared->note.name, schema) : InvalidOid;

	if (OidIsValid(relid) && ddl_relation_scope(relid) != DDL_CLUSTER)
		relid = InvalidOid;
	SET_LOCKTAG_RELATION(held[i].tag, MyDatabaseId, relid);
	held[i].id = shared->id;
	held[i].mode = lock_shared_table_mode(shared->spec.mode);
	/* The table lock that an inactive visit waits for may rename or replace the table. */
	held[i].looked_up = shared->state != VISIT_INACTIVE;
	/* Such a lock outdates a shard builder's copy, unless it is for the switch to that copy. */
	if (held[i].looked_up && OidIsValid(relid) && held[i].mode == AccessExclusiveLock &&
		!(shared->note.upgrades && ddl_switch_is_prepared()))
		ddl_before_change(list_make1_oid(relid));
	set_progress(i, shared->state != VISIT_INACTIVE ? VISIT_WAITING : VISIT_UNSEEN);
}

static void serve_other_node(uint32 i, const SharedVisit *shared)
{
	HeldVisit *visit = &held[i];
	/* It may be replaying the owner's own rows, which must not make NOWAIT fail. */
	bool yields = bulk_yield_table(&visit->tag, visit->mode);

	if (visit->pinned && !may_pin(visit))
	{
		stop_queue_worker(visit);
		release_pin(visit);
	}
	if (shared->progress == VISIT_REFUSED || !OidIsValid(visit->tag.locktag_field2))
		visit->finished = true;
	else if (try_lock(visit, visit->mode))
		visit->locked = true;
	else if (yields)
		return;
	else if (visit_branches_alone_hold(visit->id, &visit->tag, visit->mode))
		visit->locked = try_with_guard(visit);
	else if ((shared->spec.flags & LOCKS_NOWAIT) && shared->progress != VISIT_LOCKED)
	{
		set_progress(i, VISIT_REFUSED);
		visit->finished = true;
	}
	else if (try_to_pass_queue(visit))
		visit->locked = true;
	else if (visit->pinned || visit->mode < ShareLock)
		start_queue_worker(i);
	visit->finished |= visit->locked;
	if (!visit->finished)
		return;
	set_progress(i, VISIT_LOCKED);
	stop_queue_worker(visit);
	release_pin(visit);
}

static void serve_own_node(uint32 i, const SharedVisit *shared)
{
	HeldVisit *visit = &held[i];
	bool ready = shared->state == VISIT_COMPLETE &&
				 lock_shared_table_is_current(shared->note.group, shared->index);
	bool nowait = (shared->spec.flags & LOCKS_NOWAIT) != 0;

	if (ready)
	{
		release_pin(visit);
		visit->finished = true;
		notify_owner(shared, true, false);
	}
	else if (visit->pinned && !may_pin(visit))
	{
		notify_owner(shared, false, true);
		release_pin(visit);
	}
	else if (!nowait && !visit->pinned && OidIsValid(visit->tag.locktag_field2) && try_pin(visit))
		notify_owner(shared, true, false);
}

/* The applier keeps the lock for the table's other visits, so nothing has waited for its sharers. */
static void hand_over_sharers(const HeldVisit *ended)
{
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (held[i].locked && held[i].tag.locktag_field2 == ended->tag.locktag_field2)
		{
			held[i].lent |= ended->lent;
			held[i].shared_with_branch |= ended->shared_with_branch;
		}
}

static void end_visit(uint32 i, const SharedVisit *shared)
{
	HeldVisit *visit = &held[i];

	if (visit->lent || visit->shared_with_branch)
		hand_over_sharers(visit);
	stop_queue_worker(visit);
	if (is_own(shared))
		notify_owner(shared, false, visit->pinned);
	release_pin(visit);
	if (visit->locked)
		(void) LockRelease(&visit->tag, visit->mode, true);
	*visit = (HeldVisit){0};
	SpinLockAcquire(&lock_shared->visit_lock);
	lock_shared->visits[i].state = VISIT_FREE;
	SpinLockRelease(&lock_shared->visit_lock);
}

/* Visits that end go first. Returns true if one of them waits for entries to be applied. */
static bool end_visits(uint32 end, uint64 *awaited_index)
{
	SharedVisit shared;

	*awaited_index = 0;
	for (uint32 i = 0; i < end; i++)
	{
		if (!read_visit(i, &shared) || shared.state != VISIT_LEFT)
			continue;
		if (!held[i].locked || nodedb_watermark(LOCKS_TABLE_GROUP) >= shared.index)
			end_visit(i, &shared);
		else
			*awaited_index = Max(*awaited_index, shared.index);
	}
	return *awaited_index != 0;
}

/* Returns true if the visit must be served again. */
static bool serve_visit(uint32 i, const SharedVisit *shared, bool earlier_commit_awaited)
{
	HeldVisit *visit = &held[i];

	if (!visit->looked_up)
	{
		/* The name means the right table only after the schema changes before it. */
		if (nodedb_watermark(LOCKS_TABLE_GROUP) < shared->note.schema_index ||
			earlier_commit_awaited)
			return true;
		look_up_table(i, shared);
	}
	if (shared->state == VISIT_INACTIVE)
		return false;
	if (is_own(shared))
		serve_own_node(i, shared);
	else
		serve_other_node(i, shared);
	return !visit->finished;
}

/* ---- all visits ---- */

void visits_note_abort(void)
{
	locks_lost |= any_held;
	any_held = false;
}

static void forget_lost_locks(uint32 end)
{
	SharedVisit shared;

	for (uint32 i = 0; i < end; i++)
	{
		if (!held[i].pinned && !held[i].locked)
			continue;
		stop_queue_worker(&held[i]);
		if (read_visit(i, &shared) && is_own(&shared))
			notify_owner(&shared, false, true);
		held[i].pinned = held[i].locked = held[i].finished = false;
	}
	locks_lost = false;
}

/* The owner continues as if this node did not answer. */
static void give_up_visit(uint32 i)
{
	SharedVisit shared;

	held[i].finished = true;
	stop_queue_worker(&held[i]);
	held[i].pinned = held[i].locked = false;
	set_progress(i, VISIT_LOCKED);
	if (read_visit(i, &shared) && is_own(&shared))
		notify_owner(&shared, false, true);
}

static void serve_all(void)
{
	uint32 end = pg_atomic_read_u32(&lock_shared->visit_end);
	SharedVisit shared;
	uint64 awaited_index;
	bool awaits;

	if (locks_lost)
		forget_lost_locks(end);
	StartTransactionCommand();
	unfinished = awaits = end_visits(end, &awaited_index);
	for (uint32 i = 0; i < end; i++)
		if (!held[i].finished && read_visit(i, &shared) && shared.state != VISIT_LEFT)
		{
			serving = (int) i;
			unfinished |= serve_visit(i, &shared, awaits);
			serving = -1;
		}
	any_visit = false;
	for (uint32 i = 0; i < end && !any_visit; i++)
		any_visit = read_visit(i, &shared);
	CommitTransactionCommand();
}

/* Returns true if a bulk applier may come to wait for one of the tables. */
static bool admit_bulk_appliers(void)
{
	bool holds = false;

	if (!any_held || !lending_is_wanted())
		return false;
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
	{
		HeldVisit *visit = &held[i];

		if (!visit->locked && !visit->pinned)
			continue;
		holds = true;
		visit->lent |= lending_admit(&visit->tag, visit->locked ? MaxLockMode : RowExclusiveLock);
	}
	return holds;
}

/* Returns when to look again, or -1. A process that starts to wait cannot wake the applier. */
static long admit_branches_and_mover(void)
{
	long sleep_ms = -1;

	if (!any_held || !replicas_are_partial())
		return -1;
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
	{
		HeldVisit *visit = &held[i];
		PGPROC *branches[BRANCHES_MAX];
		int count;

		if (!visit->locked && !visit->pinned)
			continue;
		lending_admit_mover(&visit->tag);
		visit->shared_with_branch |= visit_branches_admit_earlier(&visit->tag);
		if (!visit->locked)
			continue;
		count = visit_branches_find(visit->id, branches, BRANCHES_MAX);
		if (sleep_ms != EAGER_POLL_MS)
			sleep_ms = count > 0 ? EAGER_POLL_MS : POLL_MS;
		for (int k = 0; k < count; k++)
			if (branches[k]->waitLock != NULL && lending_pass_queue(branches[k], &visit->tag))
				visit->shared_with_branch = true;
	}
	return sleep_ms;
}

/*
 * The owner ends its branches before it proposes. While a branch has its link, the schema change is
 * therefore another transaction's, and cannot conflict with the owner's lock.
 */
static void await_ended_branches(const HeldVisit *visit)
{
	for (VirtualTransactionId *holder = GetLockConflicts(&visit->tag, visit->mode, NULL);
		 VirtualTransactionIdIsValid(*holder); holder++)
		if (!visit_branches_include(visit->id, holder))
			(void) VirtualXactLock(*holder, true);
}

bool visits_are_open(void)
{
	return any_visit;
}

bool visits_are_settled(uint32 *changes)
{
	*changes = changes_seen;
	return !any_visit && !unfinished;
}

bool visits_hold_locks(void)
{
	for (uint32 i = 0; any_held && i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (held[i].locked)
			return true;
	return false;
}

static void await_sharers(const HeldVisit *visit)
{
	if (visit->lent && visit->locked)
		lending_await_return(&visit->tag, visit->mode);
	else if (visit->shared_with_branch && visit->locked)
		await_ended_branches(visit);
}

void visits_before_schema_change(void)
{
	for (uint32 i = 0; any_held && i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		await_sharers(&held[i]);
}

void visits_before_emptying(Oid relid)
{
	for (uint32 i = 0; any_held && i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (held[i].tag.locktag_field2 == relid)
			await_sharers(&held[i]);
}

static long serve_changes(void)
{
	MemoryContext context = CurrentMemoryContext;
	uint32 changes = pg_atomic_read_u32(&lock_shared->visits_changed);
	bool changed = changes != changes_seen;

	changes_seen = changes;
	pg_read_barrier();
	if (!changed && !unfinished && !locks_lost)
		return -1;
	if (changed)
		changed_at = GetCurrentTimestamp();
	PG_TRY();
	{
		serve_all();
	}
	PG_CATCH();
	{
		/* For example, the server's lock table is full. */
		HOLD_INTERRUPTS();
		EmitErrorReport();
		FlushErrorState();
		AbortCurrentTransaction();
		RESUME_INTERRUPTS();
		LockTimeout = 0;
		note_try(false);
		unfinished = true;
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	if (serving >= 0)
		give_up_visit((uint32) serving);
	serving = -1;
	if (!unfinished)
		return -1;
	return TimestampDifferenceExceeds(changed_at, GetCurrentTimestamp(), EAGER_FOR_MS)
			   ? POLL_MS
			   : EAGER_POLL_MS;
}

long visits_serve(void)
{
	long sleep_ms = serve_changes();
	long branch_ms = admit_branches_and_mover();

	if (any_held)
		lending_serve_borrowers(admit_bulk_appliers);
	/* A wait for a lock or a worker may have consumed the wake-up for a newer change. */
	if (pg_atomic_read_u32(&lock_shared->visits_changed) != changes_seen)
		return 0;
	if (sleep_ms < 0 || (branch_ms >= 0 && branch_ms < sleep_ms))
		sleep_ms = branch_ms;
	return admit_bulk_appliers() ? EAGER_POLL_MS : sleep_ms;
}
