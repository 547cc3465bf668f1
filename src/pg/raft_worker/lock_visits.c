/*
 * lock_visits.c: hands the cluster's table locks to the applier, and reports its progress.
 *
 * Invariant: a node that cannot lock a table does not hold up the cluster. If it is stuck or sick,
 * if its applier has not begun with a visit within the origin's patience, or if there is no room for
 * the visit, the node reports it as locked. The guard then ends whatever blocks the owner's commit here.
 */
#include "lock_host.h"

#include "state/worker/database_workers.h"
#include "state/replica/routes.h"
#include "state/applier/stuck.h"
#include "worker.h"

#include "nodes/pg_list.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

/* For the shared visit with the same position: when to stop waiting for the applier. */
static uint64 deadline_ms[LOCK_VISITS];
static uint64 left_ms[LOCK_VISITS];
static bool unreported[LOCK_VISITS];
static uint32 unreported_count;
static uint64 clock_ms;
static uint64 checked_ms;
static List *skipped = NIL; /* LockVisitId to report at once; in TopMemoryContext */

/* A visit without a note, which only announces a bulk removal (locks/removals.c). */
typedef struct Removal
{
	LockVisitId id;
	pg_atomic_uint64 *end;
} Removal;

static List *removals = NIL; /* in TopMemoryContext */

static bool is_same_visit(LockVisitId a, LockVisitId b)
{
	return a.node == b.node && a.owner == b.owner && a.number == b.number;
}

static void wake_applier(Oid database)
{
	pg_write_barrier();
	if (OidIsValid(database))
		nodedb_shared->several_databases = true;
	pg_atomic_fetch_add_u32(&lock_shared->visits_changed, 1);
	applier_is_awaited();
	database_workers_wake_applier(database);
}

/* Only this process writes IDs and claims slots, so it can read both without the lock. */
static int find_visit(LockVisitId id)
{
	for (int i = (int) pg_atomic_read_u32(&lock_shared->visit_end) - 1; i >= 0; i--)
	{
		const SharedVisit *visit = &lock_shared->visits[i];

		if (visit->state != VISIT_FREE && visit->state != VISIT_LEFT &&
			is_same_visit(visit->id, id))
			return i;
	}
	return -1;
}

static int find_free_slot(void)
{
	uint32 end = pg_atomic_read_u32(&lock_shared->visit_end);

	for (uint32 i = 0; i < end; i++)
		if (*(volatile LockVisitState *) &lock_shared->visits[i].state == VISIT_FREE)
			return (int) i;
	if (end == LOCK_VISITS)
		return -1;
	pg_atomic_write_u32(&lock_shared->visit_end, end + 1);
	return (int) end;
}

static void set_state(int i, LockVisitState state, uint64 index)
{
	SpinLockAcquire(&lock_shared->visit_lock);
	lock_shared->visits[i].state = state;
	lock_shared->visits[i].index = index;
	SpinLockRelease(&lock_shared->visit_lock);
	wake_applier(lock_shared->visits[i].note.database);
}

static void set_unreported(int i, bool value)
{
	unreported_count += (int) value - (int) unreported[i];
	unreported[i] = value;
}

static void skip_visit(LockVisitId id)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	LockVisitId *copy = palloc(sizeof(id));

	*copy = id;
	skipped = lappend(skipped, copy);
	MemoryContextSwitchTo(caller);
}

/* A visit proves that a leader has the request, so report it to the owner's backend as queued. */
static void notify_owner(LockVisitId id)
{
	for (uint32 slot = 0; slot < nodedb_shared->n_slots; slot++)
	{
		const LockReply *last = &lock_slots[slot].reply;

		if (nodedb_slots[slot].pid == (int) locks_owner_pid(id.owner) &&
			(last->owner != id.owner || last->number < id.number || last->result >= LOCKS_QUEUED))
			lock_host_reply(slot, &(LockReply){id.owner, id.number, LOCKS_QUEUED});
	}
}

/*
 * Some commands withdraw their request before the patience ends, and ask again. The patience
 * therefore counts from the end of the oldest visit that the applier has not noticed at all.
 */
static uint64 applier_absent_since_ms(Oid database)
{
	uint64 since_ms = clock_ms;
	SharedVisit visit;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (left_ms[i] < since_ms && lock_shared_visit(i, &visit) && visit.state == VISIT_LEFT &&
			visit.progress == VISIT_UNSEEN && visit.note.database == database)
			since_ms = left_ms[i];
	return since_ms;
}

static void begin_removal(const LockVisit *visit)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	Removal *removal = palloc(sizeof(Removal));

	*removal = (Removal){visit->id, lock_shared_removal(visit->spec.table)};
	removals = lappend(removals, removal);
	pg_atomic_write_u64(removal->end, DT_NOEND);
	MemoryContextSwitchTo(caller);
}

static void end_removal(LockVisitId id)
{
	pg_atomic_uint64 *end = NULL;
	ListCell *cell;

	foreach (cell, removals)
	{
		Removal *removal = lfirst(cell);

		if (!is_same_visit(removal->id, id))
			continue;
		end = removal->end;
		removals = foreach_delete_current(removals, cell);
		pfree(removal);
	}
	foreach (cell, removals)
		if (((Removal *) lfirst(cell))->end == end)
			return;
	if (end != NULL)
		pg_atomic_write_u64(end, (uint64) GetCurrentTimestamp());
}

void lock_visits_begin(void *ctx, const LockVisit *visit)
{
	SharedVisit shared = {.state = VISIT_INACTIVE, .id = visit->id, .spec = visit->spec};
	bool own = visit->id.node == nodedb_shared->self;
	int i = find_visit(visit->id);

	if (visit->note_len == 0)
		begin_removal(visit);
	else if (own)
		notify_owner(visit->id);
	if (i < 0 && lock_shared_decode_note(visit->note, visit->note_len, &shared.note) &&
		(i = find_free_slot()) >= 0)
	{
		SpinLockAcquire(&lock_shared->visit_lock);
		lock_shared->visits[i] = shared;
		SpinLockRelease(&lock_shared->visit_lock);
	}
	if (i < 0)
	{
		if (visit->active && !own)
			skip_visit(visit->id);
		return;
	}
	deadline_ms[i] = applier_absent_since_ms(lock_shared->visits[i].note.database) +
					 lock_shared->visits[i].note.patience_ms;
	set_unreported(i, visit->active && !own);
	set_state(i, visit->active ? VISIT_ACTIVE : VISIT_INACTIVE, 0);
}

void lock_visits_leave(void *ctx, LockVisitId id, uint64_t index)
{
	int i = find_visit(id);

	end_removal(id);
	if (i < 0)
		return;
	set_unreported(i, false);
	left_ms[i] = clock_ms;
	set_state(i, VISIT_LEFT, index);
}

void lock_visits_complete(LockOwnerId owner, uint32 number, uint64 index)
{
	int i = find_visit((LockVisitId){owner, nodedb_shared->self, number});

	if (i >= 0)
		set_state(i, VISIT_COMPLETE, index);
}

static bool report_visit(uint32 i)
{
	bool applies = pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
				   !stuck_now() && !lock_yield_is_on();
	SharedVisit visit;

	if (!lock_shared_visit(i, &visit) || (visit.progress == VISIT_WAITING && applies) ||
		(visit.progress == VISIT_UNSEEN && applies && clock_ms < deadline_ms[i]))
		return false;
	set_unreported((int) i, false);
	/*
	 * The writers that the applier has waited for were delivered before they committed, unless the
	 * group is remote. Its replicas cannot report those, because a branch ends before its commit.
	 */
	locks_visited(lock_service, visit.id, visit.progress != VISIT_REFUSED,
				  Max(pg_atomic_read_u64(&nodedb_groups[visit.note.group].delivered),
					  routes_own_commit(visit.note.group)));
	return true;
}

int lock_visits_awaited_applier(int first_pid)
{
	SharedVisit visit;
	int found = 0;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (unreported[i] && lock_shared_visit(i, &visit) && visit.progress == VISIT_WAITING)
		{
			int pid = database_workers_applier_pid(visit.note.database);

			if (pid != 0 && pid >= first_pid && (found == 0 || pid < found))
				found = pid;
		}
	return found;
}

bool lock_visits_turn(uint64 now_ms)
{
	bool reported = skipped != NIL;
	ListCell *cell;

	clock_ms = now_ms;
	foreach (cell, skipped)
		locks_visited(lock_service, *(LockVisitId *) lfirst(cell), true, 0);
	list_free_deep(skipped);
	skipped = NIL;
	if (unreported_count == 0 || (pg_atomic_exchange_u32(&lock_shared->progress_changed, 0) == 0 &&
								  now_ms < checked_ms + TICK_MS))
		return reported;
	checked_ms = now_ms;
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (unreported[i])
			reported |= report_visit(i);
	return reported;
}
