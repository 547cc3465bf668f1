/*
 * read_cluster.c: gives a view its cluster snapshot, and this node's part of it (read_partial.h).
 */
#include "read_partial.h"

#include "read_internal.h"

#include "commit.h"
#include "scale/remote/remote.h"
#include "state/replica/replicas.h"
#include "state/member/serving.h"
#include "shmem.h"
#include "stop_event.h"
#include "util/monotonic.h"

#include "miscadmin.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

/* The levels that need no quorum must keep working for local tables on a node that has none. */
bool read_cluster_is_possible(ReadDemand demand)
{
	if (!replicas_are_partial() || remote_tables_empty > 0)
		return false;
	return demand.level >= READ_BOUNDED || (serving_check().ready && !serving_lacks_sequencer());
}

/* Returns false if a lock of this transaction is in the applier's way, and `lets_go` is set. */
static bool take_and_await(ReadView *view, const Bitmapset *required, bool lets_go)
{
	const ReadGroups groups = {.all = view->all_groups, .some = view->groups};
	bool is_fenced = read_fences(&groups);
	Bitmapset *local;
	int group = -1;

	/* Replicas find the fence by its index in group 1, even if the statement reads nothing there. */
	if (is_fenced)
		required = bms_add_member(bms_copy(required), 1);
	session_check_doomed();
	read_order_note_node(READ_MANY_NODES);
	view->cluster = cluster_snapshot_take(required, view->all_groups, nodedb_commit_timeout);
	if (is_fenced)
	{
		if (read_fence(lets_go) == READ_IN_THE_WAY)
			return false;
		cluster_snapshot_move_to_fence(view->cluster, read_fence_index());
		(void) commit_fence_leave();
		return true;
	}
	local = read_view_local_groups(view);
	while ((group = bms_next_member(local, group)) >= 0)
		if (!read_wait_index((NdGroupId) group,
							 cluster_snapshot_index(view->cluster, (NdGroupId) group), lets_go))
			return false;
	bms_free(local);
	return true;
}

/* Set view->snapshot to this node's part of the cluster snapshot, unless it has no groups here. */
static MaterializeResult materialize_here(ReadView *view)
{
	MemoryContext caller = MemoryContextSwitchTo(view->memory);
	MaterializeResult result;
	Snapshot snapshot;
	int group = -1;

	view->local = read_view_local_groups(view);
	/* A group that has arrived since fails only the queries that read it. */
	while ((group = bms_next_member(view->local, group)) >= 0)
		if (!cluster_snapshot_held_by(view->cluster, (NdGroupId) group, nodedb_shared->self))
			view->local = bms_del_member(view->local, group);
	MemoryContextSwitchTo(caller);
	if (bms_is_empty(view->local))
		return MATERIALIZE_OK;
	result = cluster_snapshot_materialize(view->cluster, view->local, nodedb_commit_timeout,
										  &snapshot, NULL);
	if (result != MATERIALIZE_OK)
		return result;
	view->snapshot = read_snapshot_copy(snapshot, view->memory);
	UnregisterSnapshotFromOwner(snapshot, TopTransactionResourceOwner);
	return MATERIALIZE_OK;
}

/* A node that has just started names no replicas in its own round until its peers have answered. */
static bool is_too_early(const ReadView *view, const Bitmapset *required)
{
	for (int group = -1; (group = bms_next_member(required, group)) >= 0;)
		if (!replicas_group_is_remote((NdGroupId) group) &&
			!cluster_snapshot_held_by(view->cluster, (NdGroupId) group, nodedb_shared->self))
			return true;
	return false;
}

bool read_cluster_take(ReadView *view, const Bitmapset *required, bool lets_go)
{
	uint64 deadline_ms = monotonic_ms() + nodedb_commit_timeout;
	bool is_starting = !pg_atomic_read_u32(&nodedb_shared->caught_up);

	while (take_and_await(view, required, lets_go))
	{
		MaterializeResult result;

		STOP_EVENT("snapshot-taken");
		if (is_starting && is_too_early(view, required) && monotonic_ms() < deadline_ms)
			pg_usleep(READ_POLL_MS * 1000);
		else if ((result = materialize_here(view)) == MATERIALIZE_OK)
			return true;
		else if (result != MATERIALIZE_OUT_OF_ORDER || monotonic_ms() >= deadline_ms)
			cluster_snapshot_raise(result, (NdGroupId) bms_next_member(view->local, -1));
		CHECK_FOR_INTERRUPTS();
		cluster_snapshot_release(view->cluster);
		view->cluster = NULL;
	}
	return false;
}
