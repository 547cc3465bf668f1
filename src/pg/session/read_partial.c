/*
 * read_partial.c: chooses a statement's view when groups can be remote (read_view.h).
 *
 * In READ COMMITTED, a query that reads
 * - only local groups waits as in any cluster (read.c);
 * - groups of one other node leaves the wait and the snapshot to the branch there;
 * - those and reference tables does the same, if one fragment has all of its scans;
 * - on several nodes, or through a function that may read anything, takes a cluster snapshot.
 *
 * REPEATABLE READ and SERIALIZABLE take a cluster snapshot at their first query. A query that brings
 * a newer snapshot, as a foreign key's does, is then treated as in READ COMMITTED.
 *
 * Invariants:
 * 1. No query reads a group under a snapshot whose view does not show it (read_view_check()).
 * 2. If the transaction may have updated or deleted a row on another node, a foreign key's query
 *    is a strong read that began after the change, at every level. The lock on a parent row makes
 *    only the parent's node catch up, so another node could still lack a new child. A search for
 *    children may ignore changes to tables that the searched table does not reference
 *    (read_cascade.c).
 * 3. A transaction has a part in every group that a foreign key's query has read, even if it found
 *    no row there. Otherwise a snapshot could show the deletion of a parent without the earlier
 *    deletion of its child, and a dump or VALIDATE CONSTRAINT would find an orphan. A check in a
 *    reference table is exempt, because the changes of that table have a part in every group.
 * 4. No query reads this node's reference tables under a view of another node.
 */
#include "read_partial.h"

#include "commit_internal.h"
#include "read_internal.h"
#include "reference.h"

#include "capture/parts.h"
#include "capture/writeset.h"
#include "placement.h"
#include "scale/remote/read_spread.h"
#include "scale/remote/remote.h"
#include "scale/remote/view.h"
#include "scale/remote/write_queue.h"
#include "state/commit/schema_version.h"
#include "state/replica/replicas.h"
#include "shmem.h"

#include "access/sysattr.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "optimizer/optimizer.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/snapmgr.h"

static ReadView *transaction_view; /* valid only in the transaction transaction_lxid */
static LocalTransactionId transaction_lxid = InvalidLocalTransactionId;
static bool references_were_refused; /* by a replica, in this session */

ReadView *read_partial_transaction_view(void)
{
	return transaction_lxid == pg_lxid(MyProc) && IsTransactionState() ? transaction_view : NULL;
}

void read_partial_set_transaction_view(ReadView *view)
{
	view->starter = NULL; /* its hold passes to the transaction */
	GetTransactionSnapshot()->speculativeToken = view->id;
	transaction_view = view;
	transaction_lxid = pg_lxid(MyProc);
}

/* ---- groups and nodes ---- */

static ReadView *create_view(const void *starter, const ReadGroups *groups, ReadDemand demand)
{
	ReadView *view = read_view_create(starter);
	MemoryContext caller = MemoryContextSwitchTo(view->memory);

	view->all_groups = groups->all;
	view->groups = bms_copy(groups->some);
	view->local = read_view_local_groups(view);
	view->demand = demand;
	MemoryContextSwitchTo(caller);
	return view;
}

/* The node on which all these groups are read, READ_MANY_NODES, or 0 if there are none. */
static NdNodeId node_of(const Bitmapset *groups)
{
	NdNodeId node = 0;
	int group = -1;

	/* If possible, places are chosen after a cluster snapshot, among the nodes that have it. */
	while ((group = bms_next_member(groups, group)) >= 0)
		if (!replicas_group_is_remote((NdGroupId) group))
			node = nodedb_shared->self;
	for (group = -1; (group = bms_next_member(groups, group)) >= 0;)
	{
		if (!replicas_group_is_remote((NdGroupId) group))
			continue;
		if (node == 0)
			node = remote_live_place((NdGroupId) group);
		else if (node == nodedb_shared->self || node != remote_live_place((NdGroupId) group))
			return READ_MANY_NODES;
	}
	return node;
}

static NdNodeId node_of_query(const QueryDesc *query, const Bitmapset *groups)
{
	if (IsolationUsesXactSnapshot() || query->operation != CMD_SELECT || references_were_refused ||
		bms_num_members(groups) != 2 || !bms_is_member(PLACEMENT_DEFAULT, groups) ||
		!remote_view_plan_sends_references(query->plannedstmt))
		return node_of(groups);
	/* At every level, the branch shows the reference rows that the session has seen or locked here. */
	if (read_bug != READ_BUG_NO_WAIT)
		remote_require(PLACEMENT_DEFAULT, commit_base(PLACEMENT_DEFAULT));
	return node_of(bms_del_member(bms_copy(groups), PLACEMENT_DEFAULT));
}

void read_partial_before_local_references(Snapshot snapshot)
{
	const ReadView *view = read_view_of(snapshot);

	if (view == NULL || view->node == 0)
		return;
	references_were_refused = true;
	ereport(
		ERROR,
		(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
		 errmsg("could not serialize access because node %u could not run the query", view->node),
		 errdetail("The query reads a reference table, and its snapshot covers only that node. "
				   "This session's next snapshots will cover both nodes."),
		 errhint("Retry the transaction.")));
}

static Bitmapset *groups_of_query(QueryDesc *query)
{
	ReadGroups groups;
	int group = -1;

	(void) read_plan_groups(query, &groups);
	while (remote_tables_empty > 0 && (group = bms_next_member(groups.some, group)) >= 0)
		if (replicas_group_is_remote((NdGroupId) group))
			groups.some = bms_del_member(groups.some, group);
	return groups.some;
}

/* Whether a query can read under the view that its snapshot already has. */
static bool suffices(const ReadView *view, Bitmapset *groups, bool must_read)
{
	const ReadGroups some = {.some = groups};

	if (view->all_groups || (bms_is_empty(groups) && !must_read))
		return true;
	if (must_read || !bms_is_subset(groups, view->groups) ||
		(view->node != 0 && bms_is_member(PLACEMENT_DEFAULT, groups)))
		return false;
	/* A statement on local groups may have skipped its wait (read_change.c). */
	return view->node != 0 || view->cluster != NULL || IsolationUsesXactSnapshot() ||
		   view->demand.level < READ_STRONG || read_has_waited(&some);
}

static void check_groups(const ReadView *view, const Bitmapset *groups)
{
	int group = -1;

	while ((group = bms_next_member(groups, group)) >= 0)
		read_view_check(view, (NdGroupId) group);
}

/* The transaction's snapshot was taken while every node had every group, or was imported. */
static void check_groups_without_view(const Bitmapset *groups)
{
	int group = -1;

	while ((group = bms_next_member(groups, group)) >= 0)
		if (replicas_group_is_remote((NdGroupId) group) ||
			replicas_changed_at((NdGroupId) group) > read_view_changes_seen())
			read_view_raise_moved((NdGroupId) group);
}

static void check_transaction_groups(const Bitmapset *groups)
{
	if (read_partial_transaction_view() != NULL)
		check_groups(transaction_view, groups);
	else
		check_groups_without_view(groups);
}

/* ---- READ COMMITTED, and queries with a newer snapshot than their transaction's ---- */

/* Triggers that a cascade fires run in the same security context, which is harmless here. */
static bool is_of_foreign_key(const QueryDesc *query)
{
	return InNoForceRLSOperation() && query->dest->mydest == DestSPI;
}

static bool may_update_or_delete(const PlannedStmt *plan)
{
	return plan->hasModifyingCTE ||
		   (plan->commandType != CMD_SELECT &&
			(plan->commandType != CMD_INSERT || read_upsert_in_plan(plan)));
}

static ReadDemand demand_of(const QueryDesc *query, NdNodeId node)
{
	ReadDemand demand = {.level = (ReadConsistency) nodedb_read_consistency};
	bool of_foreign_key = is_of_foreign_key(query);

	/* A newer snapshot than the transaction's must show at least what that one does. */
	if (IsolationUsesXactSnapshot())
		demand.level = of_foreign_key ? READ_SESSION : READ_STRONG;
	/* A stale check could report a violation. On this node it is repeated instead (read.c). */
	if (of_foreign_key && demand.level == READ_TRANSACTION && node != nodedb_shared->self)
		demand.level = READ_STRONG;
	demand.after_changes = of_foreign_key && read_order_changed_elsewhere(node);
	return demand;
}

/* A cursor shows the rows as they were when it was opened, however late it is fetched from. */
static bool opens_cursor(const QueryDesc *query)
{
	return ActivePortal != NULL && ActivePortal->status == PORTAL_DEFINED &&
		   ActivePortal->name[0] != '\0' && query->operation == CMD_SELECT;
}

/* Wait for local groups if read.c would not. Returns whether it has taken a round. */
static bool wait_for_order(const ReadView *view)
{
	read_order_note_node(nodedb_shared->self);
	if (!view->demand.after_changes &&
		(view->demand.level >= READ_STRONG || IsolationUsesXactSnapshot()))
		return false;
	if (read_order_choose(view->local, nodedb_shared->self, view->demand) < READ_MODE_LEASED)
		return false;
	read_wait_in_mode(view->local, READ_MODE_ROUND, 0, nodedb_commit_timeout);
	return true;
}

static void read_here(QueryDesc *query, const ReadView *view)
{
	const ReadGroups groups = {.all = view->all_groups, .some = view->groups};
	bool has_waited = wait_for_order(view);

	/* The snapshot can be older than the table locks, and so than a replica's arrival. */
	if (has_waited || view->demand.after_changes || read_view_locality_changed() ||
		(view->demand.level < READ_STRONG && !IsolationUsesXactSnapshot()))
		read_replace_snapshot(query, NULL);
	if (IsolationUsesXactSnapshot())
		return;
	if (has_waited && !read_fences(&groups))
	{
		read_snapshot_keep(query->snapshot);
		read_mark_waited(&groups);
	}
	else
		read_before_statement(query, view->all_groups);
}

/* Returns NULL if the query is to be planned again (read_again.c). */
static ReadView *choose_view(QueryDesc *query, Bitmapset *some, NdNodeId node, bool all)
{
	const ReadGroups groups = {.all = all, .some = some};
	ReadView *view = create_view(query, &groups, demand_of(query, node));
	bool is_remote = node != 0 && node != nodedb_shared->self;

	if (node == READ_MANY_NODES || (is_remote && (all || read_fences(&groups))) ||
		(all && read_cluster_is_possible(view->demand)))
	{
		if (!read_cluster_take(view, some, read_may_let_go(query)))
		{
			read_view_let_go(view, query);
			read_again_later(query);
			return NULL;
		}
		if (view->snapshot != NULL)
			read_replace_snapshot(query, view->snapshot);
	}
	else if (is_remote)
		view->node = node;
	else if (node != 0 || all)
		read_here(query, view);
	return view;
}

static ReadView *share_or_choose_view(QueryDesc *query, Bitmapset *groups, NdNodeId node)
{
	uint64 schema_index = schema_version_get().applied;
	ReadView *view = read_cascade_share(query, groups);

	if (view == NULL && (view = choose_view(query, groups, node, false)) != NULL)
		read_cascade_keep(query, view, schema_index);
	return view;
}

/*
 * The query runs under the snapshot of an outer one, which did not expect it to read these groups.
 * All such queries of that statement share one newer snapshot.
 */
static ReadView *use_stand_in(QueryDesc *query, ReadView *outer, Bitmapset *groups, NdNodeId node)
{
	ReadView *view = outer != NULL ? outer->stand_in : NULL;

	if (view != NULL)
	{
		read_replace_snapshot(query, view->snapshot);
		return view;
	}
	/* The query must have a snapshot of its own, because the view's ID is written into it. */
	read_replace_snapshot(query, NULL);
	view = choose_view(query, groups, node, true);
	if (view != NULL && outer != NULL)
	{
		if (view->snapshot == NULL)
			view->snapshot = read_snapshot_copy(query->snapshot, view->memory);
		outer->stand_in = view;
		view->hold_count++;
	}
	return view;
}

/* A query without tables holds a STABLE function's snapshot. This view only keeps the stand-in. */
static ReadView *create_function_view(QueryDesc *query)
{
	const ReadGroups none = {0};
	ReadView *view = create_view(query, &none, demand_of(query, 0));

	query->snapshot->speculativeToken = view->id;
	read_stable_keep(view, query->snapshot);
	read_view_let_go(view, query);
	return view;
}

/* Of the system columns, only tableoid is the same on every replica. */
static bool names_system_column(const PlannedStmt *plan)
{
	ListCell *cell;

	foreach (cell, pg_plan_rights(plan))
	{
		const pg_wanted_rights *table = lfirst(cell);

		if (table->relid < FirstNormalObjectId)
			continue;
		for (int column = SelfItemPointerAttributeNumber; column > TableOidAttributeNumber;
			 column--)
			if (bms_is_member(column - FirstLowInvalidHeapAttributeNumber, table->selectedCols))
				return true;
	}
	return false;
}

static void send_queued_changes(Bitmapset *some, bool may_read_all)
{
	const ReadGroups groups = {.some = some};
	int group;

	if (!may_read_all && bms_get_singleton_member(some, &group) && !read_fences(&groups))
		write_queue_before_snapshot((NdGroupId) group);
	else if (may_read_all || !bms_is_empty(some))
		write_queue_before_snapshot(0);
}

void read_partial_before_query(QueryDesc *query, bool must_read)
{
	ReadView *view = read_view_of(query->snapshot);
	Bitmapset *groups = groups_of_query(query);
	bool changes = may_update_or_delete(query->plannedstmt) && !bms_is_empty(groups);
	bool is_of_function = query->snapshot->speculativeToken == READ_NEEDS_ALL_GROUPS &&
						  (must_read || !bms_is_empty(groups));
	NdNodeId node = 0;

	must_read |= is_of_function;
	read_cascade_before_query();
	read_spread_before_query(query, !must_read && !bms_is_empty(groups));
	if (names_system_column(query->plannedstmt))
		remote_show_tids();
	if (is_of_foreign_key(query) && replicas_are_partial() &&
		!OidIsValid(reference_checked_table(query)))
		parts_include_groups(groups);
	/* A branch costs about as much to open as a parallel worker to start. */
	if (query->operation == CMD_SELECT && !bms_is_empty(groups) &&
		query->plannedstmt->planTree->total_cost > parallel_setup_cost)
		remote_spread_places();
	if (IsolationUsesXactSnapshot() && read_partial_transaction_view() == NULL)
	{
		check_groups_without_view(groups);
		return;
	}
	if (view == NULL || !suffices(view, groups, must_read))
	{
		bool is_shared = !IsolationUsesXactSnapshot() &&
						 (!read_is_renewable(query) || (view != NULL && view->stand_in != NULL));

		/* An INSERT needs a view only to keep the stand-in of the functions that it calls. */
		if (bms_is_empty(groups) && !must_read &&
			(is_shared || query->plannedstmt->resultRelations == NIL))
			return;
		send_queued_changes(groups, is_shared || must_read);
		node = is_shared || must_read ? node_of(groups) : node_of_query(query, groups);
		/* Its caller may use the snapshot again, without meaning this view. */
		if (IsolationUsesXactSnapshot())
			read_replace_snapshot(query, query->snapshot);
		if (is_of_function && is_shared)
			view = create_function_view(query);
		if (is_shared)
			view = use_stand_in(query, view, groups, node);
		else if (must_read)
			view = choose_view(query, groups, node, true);
		else
			view = share_or_choose_view(query, groups, node);
		if (view == NULL)
			return;
		query->snapshot->speculativeToken = view->id;
		if (is_of_function && !is_shared)
			read_stable_keep(view, query->snapshot);
	}
	check_groups(view, groups);
	if (query->crosscheck_snapshot != InvalidSnapshot && IsolationUsesXactSnapshot())
		check_transaction_groups(groups);
	if (changes)
		read_order_note_change(node != 0 ? node : node_of(groups));
	if (opens_cursor(query))
		read_remote_pin(view, groups);
}

void read_partial_before_upsert(NdGroupId group)
{
	ReadDemand demand = {.level = (ReadConsistency) nodedb_read_consistency};
	Bitmapset *one = bms_make_singleton((int) group);
	ReadView *view = read_partial_transaction_view();
	NdNodeId node = node_of(one);

	read_order_note_change(node);
	if (IsolationUsesXactSnapshot())
	{
		/* The search must find at least the rows that the transaction's snapshot shows. */
		check_transaction_groups(one);
		if (view != NULL)
			read_remote_pin(view, one);
	}
	else if (node == nodedb_shared->self) /* a remote search carries the statement's view */
	{
		ReadView here = {.local = one, .demand = demand};

		(void) wait_for_order(&here);
	}
	bms_free(one);
}

/* ---- the snapshot of a transaction ---- */

bool read_partial_wants_cluster_snapshot(QueryDesc *query)
{
	NdNodeId node;

	if (read_cluster_is_possible((ReadDemand){.level = nodedb_read_consistency}))
		return true;
	node = query != NULL ? node_of(groups_of_query(query)) : 0;
	return node != 0 && node != nodedb_shared->self;
}

void read_partial_settle_locally(QueryDesc *query, uint64 change_count, bool is_alone)
{
	const ReadGroups all = READ_ALL_GROUPS;
	ReadView *view = create_view(&transaction_view, &all, (ReadDemand){0});

	view->change_count = change_count;
	read_partial_set_transaction_view(view);
	read_snapshot_install(query, NULL, view->id);
	if (is_alone)
		read_snapshot_install_active(NULL, view->id);
}

bool read_partial_settle(QueryDesc *query)
{
	const ReadGroups all = READ_ALL_GROUPS;
	/* First, so that this snapshot's xmin is below every transaction that the new one hides. */
	bool is_alone = !FirstSnapshotSet || read_renew_transaction(query);
	Snapshot own = GetTransactionSnapshot();
	ReadView *view = create_view(&transaction_view, &all, (ReadDemand){0});

	if (!read_cluster_take(view, query != NULL ? groups_of_query(query) : NULL,
						   query != NULL && read_may_let_go(query)))
	{
		read_view_let_go(view, &transaction_view);
		return false;
	}
	if (!is_alone && view->snapshot != NULL && read_snapshot_shows_more(view->snapshot, own))
		read_raise_old_snapshot();
	read_partial_set_transaction_view(view);
	read_snapshot_install(query, view->snapshot, view->id);
	if (is_alone)
		read_snapshot_install_active(view->snapshot, view->id);
	return true;
}

bool read_partial_serial_base(NdGroupId group, uint64 *index)
{
	ReadView *view = read_partial_transaction_view();

	if (view == NULL || view->cluster == NULL)
	{
		if (replicas_group_is_remote(group))
			read_view_raise_moved(group);
		return false;
	}
	read_view_check(view, group);
	if (cluster_snapshot_index(view->cluster, group) == 0)
		read_remote_pin(view, bms_make_singleton((int) group));
	*index = cluster_snapshot_index(view->cluster, group);
	return true;
}

/* ---- utility statements ---- */

ReadView *read_partial_before_copy(const void *starter, NdGroupId group)
{
	const ReadGroups one = {.some = bms_make_singleton((int) group)};
	ReadView *view;

	if (IsolationUsesXactSnapshot())
	{
		check_transaction_groups(one.some);
		return NULL;
	}
	view = create_view(starter, &one, (ReadDemand){.level = nodedb_read_consistency});
	if (replicas_group_is_remote(group))
		view->node = remote_place(group);
	else
	{
		(void) wait_for_order(view);
		if (read_wanted() && !read_has_waited(&one))
		{
			(void) read_wait(&one, false);
			read_snapshot_keep(GetTransactionSnapshot());
			read_mark_waited(&one);
		}
		read_renew_active_snapshot();
	}
	GetActiveSnapshot()->speculativeToken = view->id;
	return view;
}

/* pg_dump locks its tables first and reads them much later, when a replica could not go back. */
void read_partial_after_lock(const LockStmt *lock)
{
	ReadView *view = read_partial_transaction_view();
	Bitmapset *groups = NULL;
	ListCell *named;
	ListCell *cell;

	if (view == NULL || view->cluster == NULL)
		return;
	foreach (named, lock->relations)
	{
		Oid relid = RangeVarGetRelid(lfirst_node(RangeVar, named), NoLock, false);

		foreach (cell, find_all_inheritors(relid, NoLock, NULL))
			if (nodedb_relid_is_distributed(lfirst_oid(cell)) &&
				cluster_snapshot_covers(view->cluster, writeset_group(lfirst_oid(cell))))
				groups = bms_add_member(groups, (int) writeset_group(lfirst_oid(cell)));
	}
	read_remote_pin(view, groups);
}
