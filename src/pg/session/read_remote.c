/*
 * read_remote.c: describes a view to a branch (remote/view.h).
 *
 * A view of one node costs no request of its own. Its first request makes the branch wait and take
 * the snapshot, and later ones name it.
 *
 * Invariants:
 * 1. Only a view's first request can create its snapshot. A branch that has replaced a lost one
 *    therefore raises 40001 instead of showing the statement a second state.
 * 2. Every request lists the views that are still in use, so a branch keeps a bounded number.
 */
#include "read_internal.h"
#include "read_partial.h"

#include "locks/shown.h"
#include "placement.h"
#include "scale/remote/remote.h"
#include "scale/remote/view.h"
#include "state/replica/replicas.h"
#include "shmem.h"

#include "access/xact.h"
#include "libpq/pqformat.h"
#include "tcop/pquery.h"
#include "utils/snapmgr.h"

static void send_header(StringInfo out, ViewKind kind, uint32 id)
{
	dlist_head *views = read_view_list();
	uint32 sent_count = 0;
	dlist_iter iter;

	dlist_foreach (iter, views)
	{
		sent_count += dlist_container(ReadView, link, iter.cur)->is_sent;
	}
	pq_sendint32(out, sent_count);
	dlist_foreach (iter, views)
	{
		const ReadView *view = dlist_container(ReadView, link, iter.cur);

		if (view->is_sent)
			pq_sendint32(out, view->id);
	}
	pq_sendbyte(out, kind);
	pq_sendint32(out, id);
	pq_sendint32(out, (uint32) nodedb_commit_timeout);
}

static void send_wait(StringInfo out, ReadMode mode, NdNodeId node, const Bitmapset *groups)
{
	int group = -1;

	pq_sendbyte(out, mode);
	pq_sendint32(out, node);
	pq_sendint32(out, (uint32) nodedb_max_staleness);
	remote_view_send_groups(out, groups);
	/* These cover the session's tokens and its own commits. */
	read_prepare();
	while ((group = bms_next_member(groups, group)) >= 0)
		pq_sendint64(out, read_token[group]);
}

static void encode_cluster_view(StringInfo out, ReadView *view, NdGroupId group)
{
	const SnapshotLoan *loan =
		view->loans != NIL ? read_export_find_loan(view, group, remote_place(group)) : NULL;
	StringInfoData bytes;

	view->is_sent = true;
	send_header(out, VIEW_CLUSTER, view->id);
	initStringInfo(&bytes);
	cluster_snapshot_encode(&bytes, view->cluster);
	pq_sendint32(out, (uint32) bytes.len);
	pq_sendbytes(out, bytes.data, bytes.len);
	pfree(bytes.data);
	pq_sendint32(out, loan != NULL ? (uint32) loan->len : 0);
	if (loan != NULL)
		pq_sendbytes(out, loan->bytes, loan->len);
}

static void encode_node_view(StringInfo out, ReadView *view, NdNodeId node)
{
	bool is_first = !view->is_sent;

	/* A row lock can show a newer row than the snapshot, so every request counts as a read. */
	read_order_note_node(node);
	view->is_sent = true;
	send_header(out, is_first ? VIEW_NEW : VIEW_EXISTING, view->id);
	if (is_first)
		send_wait(out, read_order_choose(view->groups, node, view->demand), node, view->groups);
}

/* The branch waits as it would for `view`, which may be NULL, but needs no earlier snapshot. */
static void encode_passing_view(StringInfo out, NdGroupId group, const ReadView *view)
{
	ReadMode mode = READ_MODE_ROUND;
	NdNodeId node = remote_place(group);
	Bitmapset *one = bms_make_singleton((int) group);

	read_order_note_node(node);
	if (view != NULL)
	{
		ReadDemand demand = view->demand;

		if (demand.level == READ_TRANSACTION)
			demand.level = READ_STRONG;
		mode = read_order_choose(one, node, demand);
	}
	send_header(out, VIEW_PASSING, 0);
	send_wait(out, mode, node, one);
	bms_free(one);
}

static void encode_view(StringInfo out, NdGroupId group, ReadView *view)
{
	/* An INSERT looks for duplicates in shards that its plan does not name. */
	if (view == NULL || !read_view_includes(view, group))
	{
		encode_passing_view(out, group, view);
		return;
	}
	read_view_check(view, group);
	if (view->cluster != NULL)
		encode_cluster_view(out, view, group);
	else
		encode_node_view(out, view, remote_place(group));
}

static void encode_snapshot(StringInfo request, NdGroupId group, Snapshot snapshot)
{
	/* The statement's own snapshot may be too old by now, or lost with a branch. */
	if (snapshot == &remote_view_current_rows)
		encode_passing_view(request, group,
							ActiveSnapshotSet() ? read_view_of(GetActiveSnapshot()) : NULL);
	else
		encode_view(request, group, read_view_of(snapshot));
}

/* Every node has group 1. */
static bool has_all_groups(NdNodeId node, const Bitmapset *groups)
{
	for (int group = PLACEMENT_DEFAULT; (group = bms_next_member(groups, group)) >= 0;)
	{
		NdNodeId nodes[RAFT_MEMBERS_MAX];
		uint32 count = replicas_ready_nodes((NdGroupId) group, nodes);

		while (count > 0 && nodes[count - 1] != node)
			count--;
		if (count == 0)
			return false;
	}
	return true;
}

static bool can_use_node(NdGroupId group, NdNodeId node)
{
	dlist_iter iter;

	dlist_foreach (iter, read_view_list())
	{
		const ReadView *view = dlist_container(ReadView, link, iter.cur);
		const ClusterSnapshot *cluster = view->cluster;

		/* The groups of a view of one node can only move together. */
		if (view->node != 0 && bms_is_member((int) group, view->groups) &&
			!has_all_groups(node, view->groups))
			return false;
		/* The other replicas may have committed too much since. */
		if (read_export_find_loan(view, group, 0) != NULL &&
			read_export_find_loan(view, group, node) == NULL)
			return false;
		if (cluster != NULL && cluster_snapshot_covers(cluster, group) &&
			!cluster_snapshot_held_by(cluster, group, node))
			return false;
	}
	return true;
}

void read_remote_init(void)
{
	remote_view_source =
		(RemoteViewSource){.encode = encode_snapshot,
						   .can_use = can_use_node,
						   .before_local_references = read_partial_before_local_references};
	remote_blocks_others = lock_shown_blocks_others;
}

/*
 * The plan of the unnamed portal, and so its view, can last until the client's next statement. But
 * once it has returned all rows, it never runs again.
 */
void read_remote_after_run(QueryDesc *query, uint64 row_limit)
{
	const ReadView *own = read_view_of(query->snapshot);
	dlist_iter iter;

	if (!replicas_lack_groups() || !IsTransactionBlock() || IsolationUsesXactSnapshot() ||
		query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE ||
		ActivePortal == NULL || ActivePortal->queryDesc != query || ActivePortal->name[0] != '\0' ||
		(row_limit != 0 && query->estate->es_processed >= row_limit))
		return;
	dlist_foreach (iter, read_view_list())
		if (dlist_container(ReadView, link, iter.cur) != own || own->hold_count > 1)
			return;
	remote_park_branches();
}

/* ---- requests of their own ---- */

/*
 * A request is a set of groups and a view. The reply has a 64-bit index, or 0, for each group, and
 * then perhaps a loan of the snapshot.
 */
static void pin_at_one_place(ReadView *view, const Bitmapset *groups)
{
	int group = bms_next_member(groups, -1);
	StringInfoData request;
	StringInfo reply;
	MemoryContext caller;

	initStringInfo(&request);
	remote_view_send_groups(&request, groups);
	encode_view(&request, (NdGroupId) group, view);
	reply = remote_call((NdGroupId) group, REMOTE_SERVICE_SNAPSHOT, &request, false);
	pfree(request.data);
	for (; group >= 0; group = bms_next_member(groups, group))
	{
		uint64 index = (uint64) pq_getmsgint64(reply);

		if (view->cluster != NULL && index != 0)
			cluster_snapshot_set_index(view->cluster, (NdGroupId) group, index);
	}
	read_export_lend(view, remote_place((NdGroupId) bms_next_member(groups, -1)), groups, reply);
	caller = MemoryContextSwitchTo(view->memory);
	view->pinned = bms_add_members(view->pinned, groups);
	MemoryContextSwitchTo(caller);
}

void read_remote_pin(ReadView *view, const Bitmapset *groups)
{
	for (;;)
	{
		Bitmapset *together = NULL;
		NdNodeId node = 0;
		int group = -1;

		while ((group = bms_next_member(groups, group)) >= 0)
		{
			if (!replicas_group_is_remote((NdGroupId) group) || bms_is_member(group, view->pinned))
				continue;
			if (node == 0)
				node = remote_place((NdGroupId) group);
			if (remote_place((NdGroupId) group) == node)
				together = bms_add_member(together, group);
		}
		if (together == NULL)
			return;
		pin_at_one_place(view, together);
		bms_free(together);
	}
}

void read_remote_wait(NdGroupId group, ReadDemand demand)
{
	Bitmapset *one = bms_make_singleton((int) group);
	NdNodeId node = remote_place(group);
	StringInfoData request;
	ReadMode mode;

	read_order_note_node(node);
	mode = read_order_choose(one, node, demand);
	if (mode != READ_MODE_NONE)
	{
		initStringInfo(&request);
		remote_view_send_groups(&request, one);
		send_header(&request, VIEW_PASSING, 0);
		send_wait(&request, mode, node, one);
		(void) remote_call(group, REMOTE_SERVICE_SNAPSHOT, &request, false);
		pfree(request.data);
	}
	bms_free(one);
}
