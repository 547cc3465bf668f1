/*
 * read_wait.c: how far this node's tables must have come before a snapshot counts, and waiting for it.
 *
 * A strong read is one ReadIndex round that began after the read arrived (Ongaro's thesis, 6.4): a round that was confirmed earlier would be a
 * lease in disguise. All sessions that wait at that moment share it (read_index.h). It asks for the data groups that they read from, and for no others.
 *
 * Later reads of a transaction often need no round of their own (read_rounds.c).
 *
 * A bounded read needs no round while this node is known to show what was acknowledged nodedb.max_staleness ago (node/freshness.h). Else it is a strong one, which gives up after
 * nodedb.staleness_wait.
 *
 * Data groups may be added meanwhile (node_add_groups()). A round does not ask for those that this node made after it began, and what is applied when it is over may have placed tables there: who
 * reads from all groups then asks again. A table in a group is never seen before read_groups() counts the group (raft_worker/requests.c).
 *
 * Invariants:
 * 1. A round counts for a request only when it began after the request was made: read_done >= its number.
 * 2. What is compared with read_seen is a lower bound of every snapshot of the running transaction: sampled at the end of the one before, after
 *    its commit moved the turnstile; watermarks move after visibility.
 * 3. Nobody waits here while the applier, or a bulk applier in its turn, waits, directly or behind another waiter, for a lock of ours: PostgreSQL's deadlock detector does not
 *    see that this session waits for the applier.
 */
#include "read_internal.h"

#include "state/member/membership.h"
#include "placement.h"
#include "read_partial.h"
#include "state/replica/replicas.h"
#include "state/replica/routes.h"
#include "state/commit/read_index.h"
#include "shmem.h"
#include "state/commit/slow_commits.h"
#include "bulk.h"
#include "wait.h"

#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

uint64	   *read_seen = NULL;
uint64	   *read_token = NULL;
uint64	   *read_sampled = NULL;

static uint64 *target = NULL;	/* of the wait under way, as the next */
static int	timeout_ms = 0;

void
read_prepare(void)
{
	uint64	   *all;

	if (read_seen != NULL)
		return;
	/* Process life: read_end_of_transaction() must not allocate. */
	all = MemoryContextAllocZero(TopMemoryContext, sizeof(uint64) * nodedb_shared->max_groups * 4);
	read_token = all + nodedb_shared->max_groups;
	read_sampled = read_token + nodedb_shared->max_groups;
	target = read_sampled + nodedb_shared->max_groups;
	read_seen = all;
}

uint32
read_groups(void)
{
	return pg_atomic_read_u32(&nodedb_shared->n_groups);
}

void
read_end_of_transaction(void)
{
	uint32		n;

	read_gaps_between_transactions();
	if (read_seen == NULL)
		return;
	n = read_groups();
	for (NdGroupId g = 1; g < n; g++)
		read_seen[g] = nodedb_watermark(g);
}

bool
read_groups_within(const ReadGroups *part, const ReadGroups *whole)
{
	return whole->all || (!part->all && bms_is_subset(part->some, whole->some));
}

bool
read_groups_have(const ReadGroups *groups, NdGroupId group)
{
	return groups->all ? group != ND_GROUP_META : bms_is_member((int) group, groups->some);
}

static bool
beyond_seen(const uint64 *wanted)
{
	uint32		n = read_groups();

	for (NdGroupId g = 1; g < n; g++)
		if (wanted[g] > read_seen[g])
			return true;
	return false;
}

bool
read_sample(void)
{
	uint32		n = read_groups();

	read_prepare();
	for (NdGroupId g = 1; g < n; g++)
		read_sampled[g] = nodedb_watermark(g);
	return beyond_seen(read_sampled);
}

bool
read_wanted(void)
{
	if (nodedb_read_consistency == READ_LOCAL)
		return false;
	/* A member without its log asks like any member, and check_applying() raises the error. */
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE && !membership_log_is_lost())
		return false;
	read_prepare();
	return nodedb_read_consistency >= READ_BOUNDED || beyond_seen(read_token);
}

/* ---- who waits for us? ---- */

static bool
hold_against(const LOCKTAG *tag, LOCKMODE wanted)
{
	for (LOCKMODE mode = 1; mode <= MaxLockMode; mode++)
		if (DoLockModesConflict(mode, wanted) && pg_holds_lock(tag, mode))
			return true;
	return false;
}

static bool
stands_at_a_lock(PGPROC *proc)
{
	return proc != NULL && proc->waitLock != NULL;
}

/* The applier, or the bulk applier that has its turn. */
static bool
turn_stands_at_a_lock(void)
{
	if (stands_at_a_lock(nodedb_replaying_applier()))
		return true;
	for (int i = 0; i < bulk_count(); i++)
		if (pg_atomic_read_u32(&nodedb_bulks[i].state) == BULK_TURN && stands_at_a_lock(BackendPidGetProc(nodedb_bulks[i].pid)))
			return true;
	return false;
}

/*
 * Is the applier stopped at a lock while somebody waits for one of ours? That somebody need not be the applier: it queues behind earlier waiters.
 * LockHasWaitersRelation() does not serve: it crashes on fast-path locks.
 */
bool
read_in_the_way(void)
{
	if (!turn_stands_at_a_lock())
		return false;
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		PGPROC	   *proc = &ProcGlobal->allProcs[i];
		LOCK	   *lock = *(LOCK *volatile *) &proc->waitLock;
		LOCKTAG		tag;
		LOCKMODE	wanted;
		LWLock	   *partition;
		bool		waits;

		if (lock == NULL || proc == MyProc)
			continue;
		/* The lock may be gone by now and its memory in use for another: a guess, confirmed below. */
		tag = lock->tag;
		partition = LockHashPartitionLock(LockTagHashCode(&tag));
		LWLockAcquire(partition, LW_SHARED);
		waits = proc->waitLock == lock && memcmp(&lock->tag, &tag, sizeof(tag)) == 0;
		wanted = proc->waitLockMode;
		LWLockRelease(partition);
		if (waits && hold_against(&tag, wanted))
			return true;
	}
	return false;
}

void
read_raise_in_the_way(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access due to a concurrent change replicated from another node"),
			 errdetail("The statement was waiting for changes from another node, which are blocked by a lock that this transaction holds."),
			 errhint("Retry the transaction.")));
}

/* ---- waiting ---- */

static TimestampTz
begin_wait(int ms)
{
	read_prepare();
	timeout_ms = ms;
	return TimestampTzPlusMilliseconds(GetCurrentTimestamp(), ms);
}

static long
ms_left(TimestampTz end)
{
	return TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);
}

bool
read_groups_are_unknown(void)
{
	return pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_STARTING;
}

void
read_await_groups(void)
{
	TimestampTz end = begin_wait(nodedb_read_consistency == READ_BOUNDED ? nodedb_staleness_wait : nodedb_commit_timeout);

	while (read_groups_are_unknown())
	{
		if (ms_left(end) <= 0)
			ereport(ERROR,
					(errcode(ERRCODE_CANNOT_CONNECT_NOW),
					 errmsg("this node is starting: its replicated log is not ready yet"),
					 errhint("See nodedb.status(). Wait, or use another node.")));
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, READ_POLL_MS, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	pg_read_barrier();
	if (read_groups() == 0)
		check_applying();
}

/* `group` is the first one that has not answered, or -1. */
static void
raise_no_majority(int group)
{
	const char *nodes = group < 0 ? "the cluster's nodes" : psprintf("the nodes of group %d", group);

	ereport(ERROR,
			(errcode(ERRCODE_CANNOT_CONNECT_NOW),
			 errmsg("could not confirm within %d ms that this node's data is up to date", timeout_ms),
			 nodedb_read_consistency == READ_BOUNDED
			 ? errdetail("The data may be older than nodedb.max_staleness (%d ms), and no majority of %s has answered.", nodedb_max_staleness, nodes)
			 : errdetail("No majority of %s has answered.", nodes),
			 errhint("Wait, use another node, or set nodedb.read_consistency to \"local\" to read an older state.")));
}

/* One read round over these groups of the first n, a new one unless it was asked for; fills target. */
static void
confirm(const ReadGroups *groups, uint32 n, const ReadIndexRequest *asked, TimestampTz end)
{
	ReadIndexRequest request;
	ReadIndexState state;
	uint32		ends;

	slow_commits_read(READ_ROUND);
	if (asked != NULL)
		request = *asked;
	else
		read_index_ask(&request, n, groups->all, groups->some);
	while ((state = read_index_poll(&request, n, target, &ends)) != READ_INDEX_DONE)
	{
		long		left = ms_left(end);
		int			missing = state == READ_INDEX_FAILED ? read_index_unanswered(&request, n) : -1;

		check_applying();
		CHECK_FOR_INTERRUPTS();
		if (missing > 0 && routes_is_unavailable((NdGroupId) missing))
			routes_raise_unavailable((NdGroupId) missing);
		if (left <= 0)
			raise_no_majority(read_index_unanswered(&request, n));
		/* It failed before our own deadline, or the worker that had it is gone: again, but only after a sleep. */
		if (!read_index_sleep(&request, ends, (int) Min(left, READ_POLL_MS)) && state == READ_INDEX_FAILED)
			read_index_ask(&request, n, groups->all, groups->some);
	}
	slow_commits_read(READ_GOES_ON);
	for (NdGroupId g = 0; g < n; g++)
		if (read_groups_have(groups, g))
			read_rounds_note(g, target[g], asked == NULL);
		else
			target[g] = 0;
}

/* Does a lease of this node answer for these groups of the first n? Then it fills target. A node that is quarantined may have rows that no other node has: it has to ask, and fails. */
static bool
leased(const ReadGroups *groups, uint32 n)
{
	return nodedb_read_consistency == READ_LEASED && pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		read_index_leased(n, groups->all, groups->some, target);
}

/* Is what this node shows of them young enough for a bounded read? Then it fills target. A node that is quarantined cannot tell. */
static bool
fresh(const ReadGroups *groups, uint32 n)
{
	return nodedb_read_consistency == READ_BOUNDED && pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		read_index_fresh(n, groups->all, groups->some, (uint64) nodedb_max_staleness * 1000, target);
}

/* Of session tokens, which weaker levels than the strong ones need not cover. */
static void
add_token(const ReadGroups *groups, uint32 n)
{
	ReadIndexRequest nobody_waits;
	bool		behind = false;

	for (NdGroupId g = 1; g < n; g++)
		if (read_groups_have(groups, g))
		{
			target[g] = Max(target[g], read_token[g]);
			behind |= nodedb_watermark(g) < read_token[g];
		}
	/* So the leader and the applier hear that somebody waits here. */
	if (behind)
		read_index_ask(&nobody_waits, n, groups->all, groups->some);
}

/* False when we are in the way. The wait also ends if the replica leaves this node, which the caller or read_view_check() notices. */
static bool
wait_applied(NdGroupId group, TimestampTz end)
{
	if (nodedb_watermark(group) >= target[group])
		return true;
	slow_commits_read(READ_APPLIED);
	ConditionVariablePrepareToSleep(&nodedb_shared->applied_cv);
	while (nodedb_watermark(group) < target[group] && !replicas_group_is_remote(group))
	{
		long		left = ms_left(end);

		check_applying();
		if (left <= 0)
		{
			ConditionVariableCancelSleep();
			ereport(ERROR,
					(errcode(ERRCODE_CANNOT_CONNECT_NOW),
					 errmsg("this node has not caught up with the cluster within %d ms", timeout_ms),
					 errdetail("Group %u is applied up to entry " UINT64_FORMAT ", but entry " UINT64_FORMAT " is required.",
							   group, nodedb_watermark(group), target[group]),
					 errhint("Wait, use another node, or set nodedb.read_consistency to \"local\" to read an older state.")));
		}
		if (ConditionVariableTimedSleep(&nodedb_shared->applied_cv, Min(left, READ_POLL_MS), wait_events[WAIT_READ_APPLIED]) && read_in_the_way())
		{
			ConditionVariableCancelSleep();
			slow_commits_read(READ_GOES_ON);
			return false;
		}
	}
	ConditionVariableCancelSleep();
	slow_commits_read(READ_GOES_ON);
	return true;
}

/* Those of the first n groups that this node reads itself. A branch waits for the others. */
static ReadGroups
local_groups(const ReadGroups *groups, uint32 n)
{
	ReadGroups	local = {0};

	if (!replicas_are_partial())
		return *groups;
	for (NdGroupId g = 1; g < n; g++)
		if (read_groups_have(groups, g) && !replicas_group_is_remote(g))
			local.some = bms_add_member(local.some, (int) g);
	return local;
}

ReadWait
read_wait(const ReadGroups *wanted, bool lets_go)
{
	TimestampTz end = begin_wait(nodedb_read_consistency == READ_BOUNDED ? nodedb_staleness_wait : nodedb_commit_timeout);
	uint32		n;
	uint64		moves;

	session_check_doomed();
	/* Without groups there would be nothing to wait for. */
	if (nodedb_read_consistency >= READ_BOUNDED && read_groups() == 0)
		read_await_groups();
	do
	{
		ReadGroups	local;
		const ReadGroups *groups = &local;

		n = read_groups();
		moves = replicas_change_count();
		local = local_groups(wanted, n);
		if (nodedb_read_consistency < READ_BOUNDED || (!local.all && local.some == NULL))
			memset(target, 0, sizeof(uint64) * n);
		else if (!leased(groups, n) && !fresh(groups, n) && !read_rounds_reuse(groups, n, target))
			confirm(groups, n, NULL, end);
		if (nodedb_read_consistency < READ_STRONG)
			add_token(groups, n);
		for (NdGroupId g = 1; g < n; g++)
			if (!wait_applied(g, end))
			{
				if (!lets_go)
					read_raise_in_the_way();
				return READ_IN_THE_WAY;
			}
	} while ((wanted->all && read_groups() > n) || replicas_change_count() != moves);
	return beyond_seen(target) || read_bug == READ_BUG_ALWAYS_RENEW ? READ_RENEW : READ_SEEN;
}

void
read_wait_in_mode(const Bitmapset *some, ReadMode mode, int staleness_ms, int wait_ms)
{
	const ReadGroups groups = {.some = unconstify(Bitmapset *, some)};
	TimestampTz end = begin_wait(wait_ms);
	uint32		n = read_groups();
	bool		running = pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING;

	if (mode == READ_MODE_NONE || bms_is_empty(some))
		return;
	if (!(running && mode == READ_MODE_LEASED && read_index_leased(n, false, some, target)) &&
		!(running && mode == READ_MODE_BOUNDED && read_index_fresh(n, false, some, (uint64) staleness_ms * 1000, target)))
		confirm(&groups, n, NULL, end);
	for (NdGroupId g = 1; g < n; g++)
		if (!wait_applied(g, end))
			read_raise_in_the_way();
}

bool
read_wait_index(NdGroupId group, uint64 index, bool lets_go)
{
	TimestampTz end = begin_wait(nodedb_commit_timeout);

	target[group] = index;
	if (wait_applied(group, end))
		return true;
	if (!lets_go)
		read_raise_in_the_way();
	return false;
}

/* Returns until when the caller may go on waiting. */
static TimestampTz
confirm_one(NdGroupId group, const ReadIndexRequest *asked)
{
	const ReadGroups one = {.some = bms_make_singleton((int) group)};
	TimestampTz end = begin_wait(nodedb_commit_timeout);

	confirm(&one, group + 1, asked, end);
	return end;
}

bool
read_leased(NdGroupId group)
{
	const ReadGroups one = {.some = bms_make_singleton((int) group)};

	read_prepare();
	return leased(&one, group + 1);
}

void
read_confirm(NdGroupId group, const ReadIndexRequest *asked)
{
	(void) confirm_one(group, asked);
}

void
read_wait_asked(NdGroupId group, const ReadIndexRequest *asked)
{
	if (!wait_applied(group, confirm_one(group, asked)))
		read_raise_in_the_way();
	if (nodedb_watermark(group) < target[group])
		read_view_raise_moved(group);
}

void
read_confirm_groups(const ReadGroups *groups)
{
	confirm(groups, read_groups(), NULL, begin_wait(nodedb_commit_timeout));
}

void
read_know(NdGroupId group)
{
	if (!replicas_group_is_remote(group) && !wait_applied(group, confirm_one(group, NULL)))
		read_raise_in_the_way();
	if (replicas_group_is_remote(group))
	{
		read_order_note_lock();	/* so that no earlier round counts */
		read_remote_wait(group, (ReadDemand) {.level = READ_STRONG});
	}
}

void
read_await_group(NdGroupId group)
{
	ReadGroups	one = {.some = bms_make_singleton((int) group)};

	if (read_wanted())
		(void) read_wait(&one, false);
	bms_free(one.some);
}

void
read_know_groups(void)
{
	read_know(ND_GROUP_META);
}

void
read_know_local_groups(void)
{
	ReadGroups	local;
	TimestampTz end;
	uint32		n;

	read_know_groups();
	n = read_groups();
	local = local_groups(&(ReadGroups) {.all = true}, n);
	end = begin_wait(nodedb_commit_timeout);
	confirm(&local, n, NULL, end);
	for (NdGroupId g = 1; g < n; g++)
		if (!wait_applied(g, end))
			read_raise_in_the_way();
}

void
read_know_schema(void)
{
	read_know(PLACEMENT_DEFAULT);	/* every schema change has a part there */
	read_schema_accept();
}
