/*
 * wait_graph.c: what the processes of this node wait for, and which processes here block others
 * (wait_graph.h). The guard does this because it takes every lock partition, which the raft worker
 * must never wait for.
 *
 * Invariants:
 * 1. A process has one wait. A wait for a cluster lock hides the heavyweight waits that it makes.
 * 2. The applier and the queue workers never appear. A process that they block waits for the owner
 *    of the table lock that they serve.
 * 3. Edges name a branch's coordinator instead of the branch, because they are one transaction.
 *    A bulk applier that prepares a schema change counts as a branch of its origin.
 */
#include "wait_graph.h"

#include "bulk.h"
#include "lending.h"
#include "locks/holders.h"
#include "locks/shared.h"
#include "locks/waiting.h"
#include "state/member/cluster_version.h"
#include "state/worker/database_workers.h"
#include "parallel.h"
#include "scale/remote/link_port.h"
#include "shmem.h"
#include "visit_branches.h"

#include "miscadmin.h"
#include "storage/procarray.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

/* Check early, because on one server a holder of the table would pass the request at once. */
#define TABLE_CHECK_FROM_MS 20
#define CHECK_AGAIN_MS 1000
#define GRANT_AGAIN_MS 1
#define UPGRADE_CHECK_MS 100
#define YIELD_CHECK_MS 100

/* When each process's current wait is to be checked next. */
typedef struct CheckSchedule
{
	uint64 wait_id;
	long due_ms;
} CheckSchedule;

static CheckSchedule *schedules; /* by slot; lives as long as the guard */

typedef struct Collection
{
	LockData *data;
	SharedVisit *visits;
	uint32 visit_count;
} Collection;

/* ---- waits ---- */

static bool is_applier(int pid)
{
	return database_workers_is_applier(pid) || parallel_is_worker(pid);
}

/* A builder names its table where other processes name a row (lock_waiting_note_row()). */
static bool is_index_builder(const LockSpec *last_row)
{
	return last_row->table != 0 && locks_is_table_mode(last_row->mode);
}

/* A reader's branch can deadlock with the sharding of its table, while all writers wait. */
static bool is_branch_behind_upgrade(PGPROC *proc)
{
	const LOCK *lock = *(LOCK *volatile *) &proc->waitLock;
	SharedVisit visit;
	NdNodeId node;
	int pid;

	if (lock == NULL || !link_find_coordinator(proc->pid, &node, &pid))
		return false;
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (lock_shared_visit(i, &visit) && visit.note.upgrades && visit.state != VISIT_LEFT &&
			visit.relid == lock->tag.locktag_field2)
			return proc->waitLockMode == AccessShareLock;
	return false;
}

/* Read a process's wait, except its age and a heavyweight lock's target. False if it has none. */
static bool read_wait(PGPROC *proc, LockWait *wait, LockSpec *last_row)
{
	int number = pg_backend(proc);
	int pid = proc->pid;
	LockSlot *slot;

	if (pid == 0 || number < 0 || number >= MaxBackends || is_applier(pid))
		return false;
	slot = &lock_slots[number];
	*wait = (LockWait){0};
	*last_row = (LockSpec){0};
	SpinLockAcquire(&slot->lock);
	if (slot->wait_pid == pid)
	{
		*wait = slot->wait;
		*last_row = slot->last_row;
	}
	SpinLockRelease(&slot->lock);
	if (wait->id == 0)
		*wait = (LockWait){.id = proc->waitLock != NULL ? pg_atomic_read_u64(&proc->waitStart) : 0,
						   .timeout_ms = wait->timeout_ms};
	wait->pid = (uint32) pid;
	if (wait->timeout_ms == 0)
		wait->timeout_ms = (uint32) DeadlockTimeout;
	if (is_branch_behind_upgrade(proc))
		wait->timeout_ms = Min(wait->timeout_ms, UPGRADE_CHECK_MS);
	return wait->id != 0;
}

static long age_ms(const LockWait *wait, TimestampTz now)
{
	return (long) Min(Max(0, (now - (TimestampTz) wait->id) / 1000), PG_INT32_MAX);
}

static long next_due_ms(const LockWait *wait, long age)
{
	long next = age + Min(CHECK_AGAIN_MS, Max(UPGRADE_CHECK_MS, (long) wait->timeout_ms));

	if (wait->kind == LOCK_WAIT_TABLE)
		next = Min(next, Max(TABLE_CHECK_FROM_MS, 2 * age));
	/* A cycle must be found before PostgreSQL's own detector fails its other member. */
	if (wait->timeout_ms == LOCKS_YIELDING)
		next = Min(next, age + YIELD_CHECK_MS);
	return age < wait->timeout_ms ? Min(next, wait->timeout_ms) : next;
}

/*
 * A yielding wait asks for a check early, so that it fails before PostgreSQL's detector picks another
 * victim. That detector cannot see LOCK_WAIT_OTHER, so such a wait leaves the check to the others.
 * An index builder yields too, but may wait for hours, so only its first check is early.
 */
static long first_due_ms(const LockWait *wait, const LockSpec *last_row)
{
	if (is_index_builder(last_row))
		return TABLE_CHECK_FROM_MS;
	if (wait->kind == LOCK_WAIT_TABLE ||
		(wait->timeout_ms == LOCKS_YIELDING && wait->kind != LOCK_WAIT_OTHER))
		return next_due_ms(wait, 0);
	return wait->timeout_ms;
}

static long request_deadlock_checks(long longest_ms)
{
	TimestampTz now = GetCurrentTimestamp();
	bool due = false;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		PGPROC *proc = &ProcGlobal->allProcs[i];
		CheckSchedule *schedule;
		LockSpec last_row;
		LockWait wait;
		long age;

		if (!visit_branches_let_pass(proc))
			longest_ms = Min(longest_ms, GRANT_AGAIN_MS);
		if (!read_wait(proc, &wait, &last_row))
			continue;
		if (wait.kind == LOCK_WAIT_ROW && !lock_holders_end_wait(proc))
			longest_ms = Min(longest_ms, GRANT_AGAIN_MS);
		schedule = &schedules[Max(0, pg_backend(proc))];
		age = age_ms(&wait, now);
		if (schedule->wait_id != wait.id)
			*schedule = (CheckSchedule){wait.id, first_due_ms(&wait, &last_row)};
		if (age >= schedule->due_ms)
		{
			due = true;
			schedule->due_ms = next_due_ms(&wait, age);
		}
		longest_ms = Min(longest_ms, schedule->due_ms - age);
	}
	if (due)
	{
		pg_atomic_write_u32(&lock_shared->check_wanted, 1);
		nodedb_wake(&nodedb_shared->raft_latch);
	}
	return longest_ms;
}

/* ---- edges ---- */

/* If the process is a branch, this replaces it by its coordinator and returns true. */
static bool name_coordinator(NdNodeId *node, uint32 *pid)
{
	NdNodeId coordinator_node;
	int coordinator_pid;

	if (*node != nodedb_shared->self ||
		(!link_find_coordinator((int) *pid, &coordinator_node, &coordinator_pid) &&
		 !bulk_find_origin((int) *pid, &coordinator_node, &coordinator_pid)))
		return false;
	*node = coordinator_node;
	*pid = (uint32) coordinator_pid;
	return true;
}

static void add_edge(LockEdge edge)
{
	bool waiter_is_branch = name_coordinator(&edge.waiter_node, &edge.waiter_pid);

	if (edge.flags != LOCKS_EDGE_BRANCH)
		(void) name_coordinator(&edge.blocker_node, &edge.blocker_pid);
	else if (!waiter_is_branch)
		return;
	if (lock_shared->edge_count < lengthof(lock_shared->edges))
		lock_shared->edges[lock_shared->edge_count++] = edge;
}

bool wait_graph_holds_conflicting(const LockInstanceData *lock, LOCKMODE wanted)
{
	for (LOCKMODE mode = 1; mode <= MaxLockMode; mode++)
		if ((lock->holdMask & LOCKBIT_ON(mode)) && DoLockModesConflict(mode, wanted))
			return true;
	return false;
}

static bool is_on_table(const LockInstanceData *lock, const SharedVisit *visit)
{
	Oid database =
		OidIsValid(visit->note.database) ? visit->note.database : nodedb_shared->home_database;

	return lock->locktag.locktag_type == LOCKTAG_RELATION &&
		   lock->locktag.locktag_field1 == database && lock->locktag.locktag_field2 == visit->relid;
}

static bool is_queue_worker(const Collection *c, int pid)
{
	for (uint32 i = 0; i < c->visit_count; i++)
		if (c->visits[i].queue_pid == pid)
			return true;
	return false;
}

static bool visit_blocks(const SharedVisit *visit, const LockInstanceData *waiter)
{
	return is_on_table(waiter, visit) && visit->state != VISIT_INACTIVE &&
		   visit->state != VISIT_LEFT &&
		   DoLockModesConflict(lock_shared_table_mode(visit->spec.mode), waiter->waitLockMode);
}

static const LockInstanceData *awaited_lock(const Collection *c, int pid)
{
	for (int i = 0; i < c->data->nelements; i++)
		if (c->data->locks[i].pid == pid && c->data->locks[i].waitLockMode != NoLock)
			return &c->data->locks[i];
	return NULL;
}

static bool owner_is_behind(const Collection *c, const SharedVisit *visit,
							const LockInstanceData *waiter)
{
	const LockInstanceData *lock = awaited_lock(c, (int) locks_owner_pid(visit->id.owner));

	return visit->id.node == nodedb_shared->self && lock != NULL && is_on_table(lock, visit) &&
		   lock->holdMask == 0 && lock->waitStart > waiter->waitStart;
}

/* Such an upgrade waits only until its own request is ready (would_block_ready_owner()). */
static bool has_passed(const Collection *c, const SharedVisit *visit,
					   const LockInstanceData *waiter)
{
	if (!wait_graph_holds_conflicting(waiter, lock_shared_table_mode(visit->spec.mode)))
		return false;
	for (const SharedVisit *own = c->visits; own < c->visits + c->visit_count; own++)
		if (own->id.node == nodedb_shared->self &&
			locks_owner_pid(own->id.owner) == (uint32) waiter->pid &&
			(own->state == VISIT_ACTIVE || own->state == VISIT_COMPLETE) &&
			is_on_table(waiter, own) &&
			lock_shared_table_mode(own->spec.mode) == waiter->waitLockMode)
			return true;
	return false;
}

/* Returns the table's hash if some visit has it, and otherwise 0. */
static uint64 add_edges_to_visits(const Collection *c, const LockInstanceData *waiter)
{
	uint64 table = 0;

	for (uint32 i = 0; i < c->visit_count; i++)
	{
		const SharedVisit *visit = &c->visits[i];

		if (!is_on_table(waiter, visit))
			continue;
		table = visit->spec.table;
		if (visit_blocks(visit, waiter) && !owner_is_behind(c, visit, waiter) &&
			!has_passed(c, visit, waiter))
			add_edge((LockEdge){.waiter_node = nodedb_shared->self,
								.waiter_pid = (uint32) waiter->leaderPid,
								.blocker_node = visit->id.node,
								.blocker_pid = locks_owner_pid(visit->id.owner),
								.blocker_number = visit->id.number});
	}
	return table;
}

/* The waiter's edge to the visit stands for such a process, and lets a cycle end without a victim. */
static bool serves_a_visit(const Collection *c, int pid, const LockInstanceData *waiter)
{
	for (uint32 i = 0; i < c->visit_count; i++)
		if (c->visits[i].id.node == nodedb_shared->self &&
			locks_owner_pid(c->visits[i].id.owner) == (uint32) pid &&
			visit_blocks(&c->visits[i], waiter))
			return true;
	return is_applier(pid) || is_queue_worker(c, pid);
}

/* The applier lends such a process the lock even if others are ahead of it (lending.h). */
static bool passes_queue(const Collection *c, const LockInstanceData *waiter)
{
	NdNodeId node = nodedb_shared->self;
	uint32 pid = (uint32) waiter->leaderPid;

	if (!name_coordinator(&node, &pid))
		return false;
	for (const SharedVisit *visit = c->visits; visit < c->visits + c->visit_count; visit++)
		if (visit->state == VISIT_ACTIVE && visit->progress == VISIT_LOCKED &&
			is_on_table(waiter, visit) && visit->id.node == node &&
			locks_owner_pid(visit->id.owner) == pid)
			return true;
	return false;
}

/* Passing the queue ends a cycle only for a waiter that no holder blocks, not even the applier. */
static uint8 flags_of_queue_edges(const Collection *c, const LockInstanceData *waiter)
{
	for (int i = 0; i < c->data->nelements; i++)
	{
		const LockInstanceData *other = &c->data->locks[i];

		if (other->leaderPid != waiter->leaderPid &&
			memcmp(&other->locktag, &waiter->locktag, sizeof(LOCKTAG)) == 0 &&
			wait_graph_holds_conflicting(other, waiter->waitLockMode))
			return LOCKS_EDGE_ENDING;
	}
	return LOCKS_EDGE_COARSE;
}

/* PostgreSQL does not show the order of a queue. It is nearly always that of the start times. */
static void add_edges_to_processes(const Collection *c, const LockInstanceData *waiter)
{
	uint8 queue_flags = flags_of_queue_edges(c, waiter);

	for (int i = 0; i < c->data->nelements; i++)
	{
		const LockInstanceData *other = &c->data->locks[i];
		bool holds;
		bool ahead;

		if (other->leaderPid == waiter->leaderPid || other->pid == 0 || is_applier(other->pid) ||
			memcmp(&other->locktag, &waiter->locktag, sizeof(LOCKTAG)) != 0)
			continue;
		holds = wait_graph_holds_conflicting(other, waiter->waitLockMode);
		ahead = other->waitLockMode != NoLock && other->waitStart < waiter->waitStart &&
				other->locktag.locktag_type == LOCKTAG_RELATION &&
				DoLockModesConflict(other->waitLockMode, waiter->waitLockMode) &&
				!wait_graph_holds_conflicting(waiter, other->waitLockMode) &&
				!serves_a_visit(c, other->pid, waiter) && !passes_queue(c, waiter);
		if (holds || ahead)
			add_edge((LockEdge){.waiter_node = nodedb_shared->self,
								.waiter_pid = (uint32) waiter->leaderPid,
								.blocker_node = nodedb_shared->self,
								.blocker_pid = (uint32) other->leaderPid,
								.flags = holds ? LOCKS_EDGE_LOCAL : queue_flags});
	}
}

/* The owner of a table lock request waits for every holder here, at each stage of the request. */
static void add_edges_of_visit(const Collection *c, const SharedVisit *visit)
{
	if (visit->state == VISIT_LEFT || visit->progress > VISIT_WAITING || !OidIsValid(visit->relid))
		return;
	/* nodedb.locks does not show the wait before later statements queue behind it. */
	if (visit->queue_starting ||
		(visit->queue_pid != 0 && awaited_lock(c, visit->queue_pid) == NULL))
		return;
	for (int i = 0; i < c->data->nelements; i++)
	{
		const LockInstanceData *holder = &c->data->locks[i];

		if (is_on_table(holder, visit) && holder->pid != 0 && !is_applier(holder->pid) &&
			!is_queue_worker(c, holder->pid) &&
			wait_graph_holds_conflicting(holder, lock_shared_table_mode(visit->spec.mode)))
			add_edge((LockEdge){.waiter_node = visit->id.node,
								.waiter_pid = locks_owner_pid(visit->id.owner),
								.blocker_node = nodedb_shared->self,
								.blocker_pid = (uint32) holder->leaderPid});
	}
}

/* For a relation that no visit names, the key is its database ID and its OID on this node. */
static void describe_heavyweight_wait(LockWait *wait, const LockInstanceData *lock, uint64 table,
									  const LockSpec *last_row)
{
	LockTagType type = (LockTagType) lock->locktag.locktag_type;
	bool on_row =
		type == LOCKTAG_TUPLE || type == LOCKTAG_TRANSACTION || type == LOCKTAG_SPECULATIVE_TOKEN;
	bool builds_index = is_index_builder(last_row);

	wait->kind = LOCK_WAIT_OTHER;
	wait->mode = lock_shared_key_mode(lock->waitLockMode);
	if (type == LOCKTAG_RELATION)
	{
		wait->kind = LOCK_WAIT_TABLE;
		wait->table = table;
		wait->key = lock->locktag.locktag_field2;
		if (lock->locktag.locktag_field1 != nodedb_shared->home_database)
			wait->key |= (uint64) lock->locktag.locktag_field1 << 32;
		if (!OidIsValid(lock->locktag.locktag_field1))
			wait->key = 0;
	}
	else if (type == LOCKTAG_ADVISORY && lock->locktag.locktag_field4 <= 2)
		wait->kind = LOCK_WAIT_ADVISORY;
	else if (type == LOCKTAG_ADVISORY && lock->locktag.locktag_field4 == LOCK_SCHEMA_QUEUE_FIELD4)
		wait->kind = LOCK_WAIT_RESERVATION;
	else if (last_row->table != 0 && (builds_index ? type == LOCKTAG_VIRTUALTRANSACTION : on_row))
	{
		wait->kind = builds_index ? LOCK_WAIT_TABLE : LOCK_WAIT_ROW;
		/* A builder begins again after a deadlock, whereas a client would get the error. */
		if (builds_index && cluster_runs_0_7())
			wait->timeout_ms = LOCKS_YIELDING;
		wait->mode = last_row->mode;
		wait->table = last_row->table;
		wait->key = last_row->key;
	}
}

/* Whether the process works for a command that strengthens its table locks (locks/upgrade.h). */
static bool serves_an_upgrade(const Collection *c, uint32 pid)
{
	NdNodeId node = nodedb_shared->self;

	(void) name_coordinator(&node, &pid);
	for (const SharedVisit *visit = c->visits; visit < c->visits + c->visit_count; visit++)
		if (visit->note.upgrades && visit->state != VISIT_LEFT && visit->id.node == node &&
			locks_owner_pid(visit->id.owner) == pid)
			return true;
	return false;
}

/* See lock_waiting_for_process(). */
static void add_edge_to_named_blocker(PGPROC *proc, const LockWait *wait)
{
	LockSlot *slot = &lock_slots[Max(0, pg_backend(proc))];
	LockEdge edge = {.waiter_node = nodedb_shared->self, .waiter_pid = wait->pid};

	SpinLockAcquire(&slot->lock);
	edge.blocker_node = slot->blocker_node;
	edge.blocker_pid = slot->wait.id == wait->id ? slot->blocker_pid : 0;
	SpinLockRelease(&slot->lock);
	if (edge.blocker_pid != 0)
		add_edge(edge);
}

static void add_process(const Collection *c, PGPROC *proc, TimestampTz now)
{
	const LockInstanceData *lock;
	LockSpec last_row;
	LockWait wait;

	if (!read_wait(proc, &wait, &last_row) || is_queue_worker(c, (int) wait.pid) ||
		lock_shared->wait_count == lengthof(lock_shared->waits))
		return;
	lock = awaited_lock(c, (int) wait.pid);
	/* The lock table was read a moment before the process, which may have moved on since. */
	if (wait.kind == 0 && (lock == NULL || (uint64) lock->waitStart != wait.id))
		return;
	if (lock != NULL)
	{
		uint64 table = add_edges_to_visits(c, lock);

		add_edges_to_processes(c, lock);
		/* While it still waits for the cluster's locks, such a command backs off by itself. */
		if (wait.kind == 0 && serves_an_upgrade(c, wait.pid))
			wait.timeout_ms = LOCKS_PREFERRED;
		if (wait.kind == 0)
			describe_heavyweight_wait(&wait, lock, table, &last_row);
	}
	add_edge((LockEdge){.waiter_node = nodedb_shared->self,
						.waiter_pid = wait.pid,
						.blocker_node = nodedb_shared->self,
						.blocker_pid = wait.pid,
						.flags = LOCKS_EDGE_BRANCH});
	add_edge_to_named_blocker(proc, &wait);
	wait.age_ms = (uint32) age_ms(&wait, now);
	lock_shared->waits[lock_shared->wait_count++] = wait;
}

static void collect_waits(void)
{
	uint32 end = pg_atomic_read_u32(&lock_shared->visit_end);
	Collection c = {.visits = palloc((end + 1) * sizeof(SharedVisit))};
	TimestampTz now;

	for (uint32 i = 0; i < end; i++)
		c.visit_count += lock_shared_visit(i, &c.visits[c.visit_count]);
	c.data = GetLockStatusData();
	now = GetCurrentTimestamp();
	lock_shared->wait_count = lock_shared->edge_count = 0;
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
		add_process(&c, &ProcGlobal->allProcs[i], now);
	for (uint32 i = 0; i < c.visit_count; i++)
		add_edges_of_visit(&c, &c.visits[i]);
}

/* ---- the guard's turn ---- */

/* PostgreSQL's own detector reorders a table's queue in the same way. */
static void pass_table_queue(PGPROC *proc)
{
	const LOCK *lock = *(LOCK *volatile *) &proc->waitLock;
	LOCKTAG tag;

	if (lock == NULL)
		return;
	tag = lock->tag;
	(void) lending_pass_queue(proc, &tag);
}

static void carry_out_verdicts(void)
{
	uint32 begin = pg_atomic_read_u32(&lock_shared->verdict_begin);
	uint32 end = pg_atomic_read_u32(&lock_shared->verdict_end);

	pg_read_barrier();
	for (; begin != end; begin++)
	{
		SharedVerdict verdict = lock_shared->verdicts[begin % LOCK_VERDICTS];
		PGPROC *proc = BackendPidGetProc(verdict.pid);

		if (proc != NULL)
			lock_waiting_interrupt(proc, verdict.wait_id, verdict.verdict);
		if (proc != NULL && verdict.verdict == LOCKS_PASS)
			pass_table_queue(proc);
		pg_atomic_write_u32(&lock_shared->verdict_begin, begin + 1);
	}
}

long wait_graph_serve(long longest_ms)
{
	uint32 asked = pg_atomic_read_u32(&lock_shared->collect_asked);

	if (schedules == NULL)
		schedules = MemoryContextAllocZero(TopMemoryContext, MaxBackends * sizeof(CheckSchedule));
	carry_out_verdicts();
	if (asked != pg_atomic_read_u32(&lock_shared->collect_done))
	{
		collect_waits();
		pg_write_barrier();
		pg_atomic_write_u32(&lock_shared->collect_done, asked);
		nodedb_wake(&nodedb_shared->raft_latch);
	}
	return lock_shared_enabled() ? request_deadlock_checks(longest_ms) : longest_ms;
}
