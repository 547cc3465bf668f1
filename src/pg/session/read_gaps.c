/*
 * read_gaps.c: keeps queries from reading a group under a snapshot that was taken while the group had
 * a gap in the order of a session's commits (order_gaps.h).
 *
 * A query first waits for the gaps in its groups to close, and gets a newer snapshot if that is
 * possible. Its final snapshot is then checked, because a gap can open at any moment.
 *
 * Invariants:
 * 1. A query waits and fails only for the local groups in its plan. The queries of its functions and
 *    triggers are checked when they start.
 * 2. A cluster snapshot needs no check, because it contains the predecessors of its entries. An
 *    imported snapshot was checked for all groups when it was exported.
 * 3. nodedb's own local queries ignore gaps (internal.c). A node copy needs them, and may be the only
 *    way to close the gap.
 */
#include "read_internal.h"

#include "read_view.h"

#include "state/replica/replicas.h"
#include "state/replica/routes.h"
#include "state/commit/order_gaps.h"
#include "shmem.h"
#include "wait.h"
#include "util/latch_sleep.h"
#include "util/rights.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

/* The gap clock before the running transaction took any snapshot. */
static uint64 clock_seen;

/* Valid only in the transaction `lxid`, and in its TopTransactionContext. */
static struct
{
	LocalTransactionId lxid;
	uint64 clock;	   /* the gap clock before the snapshot was last renewed */
	Snapshot snapshot; /* READ COMMITTED: a copy of that snapshot, not registered */
	Bitmapset *gaps;   /* REPEATABLE READ: the groups that the transaction cannot read */
} current;

void read_gaps_between_transactions(void)
{
	clock_seen = order_gaps_clock();
}

bool read_gaps_are_possible(void)
{
	if (order_gaps_latest() <= clock_seen ||
		pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		return false;
	if (current.lxid != pg_lxid(MyProc))
	{
		memset(&current, 0, sizeof(current));
		current.lxid = pg_lxid(MyProc);
	}
	return true;
}

static bool reads_here(const ReadGroups *groups, NdGroupId group)
{
	return read_groups_have(groups, group) && !replicas_group_is_remote(group);
}

static bool find_checked_groups(QueryDesc *query, ReadGroups *groups)
{
	if (nodedb_read_consistency == READ_LOCAL && rights_are_nodedbs())
		return false;
	return read_plan_groups(query, groups);
}

/* ---- waiting ---- */

static void await_group(NdGroupId group)
{
	int timeout_ms =
		nodedb_read_consistency == READ_BOUNDED ? nodedb_staleness_wait : nodedb_commit_timeout;
	TimestampTz began = GetCurrentTimestamp();

	while (order_gaps_closed_at(group) == ORDER_GAP_OPEN)
	{
		check_applying();
		if (routes_is_unavailable(group))
			routes_raise_unavailable(group);
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), timeout_ms))
			ereport(
				ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("data group %u has not caught up on this node within %d ms", group,
						timeout_ms),
				 errdetail("This node has applied a session's commit in another group, and "
						   "lacks that session's earlier commit in this group."),
				 errhint("Wait, or use another node. See nodedb.groups for the group's state.")));
		latch_sleep(READ_POLL_MS, wait_events[WAIT_READ_APPLIED]);
		if (read_in_the_way())
			read_raise_in_the_way();
	}
}

uint64 read_gaps_await(const ReadGroups *groups)
{
	for (NdGroupId group = 1; group < read_groups() && read_gaps_are_possible(); group++)
		if (reads_here(groups, group))
			await_group(group);
	pg_read_barrier();
	return order_gaps_clock();
}

bool read_gaps_since(const ReadGroups *groups, uint64 clock)
{
	for (NdGroupId group = 1; group < read_groups() && order_gaps_latest() > clock; group++)
		if (reads_here(groups, group) && order_gaps_closed_at(group) > clock)
			return read_gaps_are_possible();
	return false;
}

static uint64 await_query(QueryDesc *query)
{
	ReadGroups groups = {0};

	if (query != NULL && !find_checked_groups(query, &groups))
		groups = (ReadGroups){0};
	return read_gaps_await(&groups);
}

/* ---- snapshots ---- */

static bool follows_renewal(Snapshot snapshot)
{
	return current.snapshot != NULL && !read_snapshot_shows_more(current.snapshot, snapshot);
}

void read_gaps_before_statement(QueryDesc *query)
{
	uint64 clock;

	/* A snapshot with a mark or a view is shared with queries that have already run. */
	if (!read_gaps_are_possible() || IsolationUsesXactSnapshot() || IsInParallelMode() ||
		query->snapshot->speculativeToken != 0 || !read_is_renewable(query))
		return;
	clock = await_query(query);
	if (clock == clock_seen || (clock == current.clock && follows_renewal(query->snapshot)))
		return;
	read_replace_snapshot(query, NULL);
	current.snapshot = read_snapshot_copy(query->snapshot, TopTransactionContext);
	current.clock = clock;
}

bool read_gaps_before_transaction(QueryDesc *query)
{
	if (!read_gaps_are_possible())
		return false;
	current.clock = await_query(query);
	return current.clock != clock_seen;
}

void read_gaps_settle_transaction(bool is_renewed)
{
	MemoryContext caller;

	if (!read_gaps_are_possible())
		return;
	caller = MemoryContextSwitchTo(TopTransactionContext);
	/* A node that is starting has not counted its groups yet. */
	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
		if (order_gaps_closed_at(group) > Max(clock_seen, is_renewed ? current.clock : 0))
			current.gaps = bms_add_member(current.gaps, (int) group);
	MemoryContextSwitchTo(caller);
}

/* ---- checks ---- */

static bool has_gap(Snapshot snapshot, NdGroupId group)
{
	uint64 closed_at = order_gaps_closed_at(group);

	if (IsolationUsesXactSnapshot())
		return bms_is_member((int) group, current.gaps);
	return closed_at > clock_seen && (closed_at > current.clock || !follows_renewal(snapshot));
}

void read_gaps_check(Snapshot snapshot, const ReadGroups *groups)
{
	const ReadView *view;

	if (!read_gaps_are_possible() ||
		((view = read_view_of(snapshot)) != NULL && view->cluster != NULL))
		return;
	for (NdGroupId group = 1; group < read_groups(); group++)
	{
		if (!reads_here(groups, group) || !has_gap(snapshot, group))
			continue;
		/* A retry can succeed only after this wait. */
		await_group(group);
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access because data group %u was lagging on this node",
						group),
				 errdetail("The snapshot may contain a session's commit without that session's "
						   "earlier commit in this group."),
				 errhint("Retry the transaction.")));
	}
}

void read_gaps_check_query(QueryDesc *query)
{
	ReadGroups groups;

	if (read_gaps_are_possible() && find_checked_groups(query, &groups))
		read_gaps_check(query->snapshot, &groups);
}

void read_gaps_before_copy(const ReadGroups *groups)
{
	const ReadView *view = read_view_of(GetActiveSnapshot());
	uint32 token = GetActiveSnapshot()->speculativeToken;

	if (IsolationUsesXactSnapshot())
		read_gaps_check(GetActiveSnapshot(), groups);
	if (IsolationUsesXactSnapshot() || (view != NULL && view->cluster != NULL))
		return;
	for (uint64 clock = clock_seen; read_gaps_since(groups, clock);)
	{
		clock = read_gaps_await(groups);
		read_renew_active_snapshot();
		GetActiveSnapshot()->speculativeToken = token;
	}
}
