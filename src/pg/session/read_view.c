/*
 * read_view.c: creates views, and frees them when no query uses them (read_view.h).
 *
 * PostgreSQL has no hook for the end of a snapshot. So a view is held by each started plan whose
 * snapshot names it, and by the transaction in REPEATABLE READ and SERIALIZABLE. Each request tells
 * the branch which views are left (read_remote.c).
 *
 * Invariants:
 * 1. No view outlives its transaction, and a session does not use an ID twice before 2^32 others.
 * 2. A snapshot can outlive its view. It then counts as a snapshot without one.
 */
#include "read_view.h"

#include "read_internal.h"

#include "state/replica/replicas.h"
#include "shmem.h"
#include "transaction_end.h"

#include "access/xact.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

static dlist_head views = DLIST_STATIC_INIT(views); /* below TopTransactionContext */
static uint32 newest_id;
static uint64 changes_seen;
static bool had_views;

bool read_view_locality_changed(void)
{
	return replicas_change_count() != changes_seen;
}

uint64 read_view_changes_seen(void)
{
	return changes_seen;
}

bool read_view_is_needed(void)
{
	/* A session that has read elsewhere keeps needing read_order.c after the factor is removed. */
	return (replicas_are_partial() || had_views || read_view_locality_changed()) &&
		   read_groups() > 2;
}

void read_view_require(void)
{
	had_views = true;
}

void read_view_session_starts(void)
{
	changes_seen = replicas_change_count();
	read_order_session_starts();
	read_gaps_between_transactions();
}

ReadView *read_view_find(uint32 id)
{
	dlist_iter iter;

	dlist_reverse_foreach(iter, &views)
	{
		ReadView *view = dlist_container(ReadView, link, iter.cur);

		if (view->id == id)
			return view;
	}
	return NULL;
}

ReadView *read_view_of(Snapshot snapshot)
{
	return snapshot != NULL && IsMVCCSnapshot(snapshot) ? read_view_find(snapshot->speculativeToken)
														: NULL;
}

dlist_head *read_view_list(void)
{
	return &views;
}

ReadView *read_view_create(const void *starter)
{
	MemoryContext memory =
		AllocSetContextCreate(TopTransactionContext, "nodedb view", ALLOCSET_SMALL_SIZES);
	ReadView *view = MemoryContextAllocZero(memory, sizeof(*view));

	do
		newest_id++;
	while (newest_id == 0 || newest_id == READ_HAS_WAITED || newest_id == READ_NEEDS_ALL_GROUPS);
	view->id = newest_id;
	view->memory = memory;
	view->hold_count = 1;
	view->starter = starter;
	view->starter_subxact = GetCurrentSubTransactionId();
	view->group_count = read_groups();
	view->change_count = replicas_change_count();
	view->demand.level = (ReadConsistency) nodedb_read_consistency;
	dlist_push_tail(&views, &view->link);
	had_views = true;
	return view;
}

static void release_view(ReadView *view)
{
	ReadView *stand_in = view->stand_in;

	if (--view->hold_count > 0)
		return;
	if (view->cluster != NULL)
		cluster_snapshot_release(view->cluster);
	dlist_delete(&view->link);
	MemoryContextDelete(view->memory);
	if (stand_in != NULL)
		release_view(stand_in);
}

void read_view_let_go(ReadView *view, const void *starter)
{
	if (view->starter != starter)
		return;
	view->starter = NULL;
	release_view(view);
}

void read_view_release(uint32 id)
{
	ReadView *view = read_view_find(id);

	if (view != NULL)
		release_view(view);
}

/* The plan can be freed after its transaction has ended, so it knows only the ID. */
static void plan_is_freed(void *id)
{
	read_view_release((uint32) (uintptr_t) id);
}

void read_view_started(QueryDesc *query)
{
	ReadView *view = read_view_of(query->snapshot);
	MemoryContextCallback *callback;

	if (view == NULL)
		return;
	callback = MemoryContextAllocZero(query->estate->es_query_cxt, sizeof(*callback));
	callback->func = plan_is_freed;
	callback->arg = (void *) (uintptr_t) view->id;
	MemoryContextRegisterResetCallback(query->estate->es_query_cxt, callback);
	view->hold_count++;
	read_view_let_go(view, query);
}

/* ---- what a view can show ---- */

bool read_view_includes(const ReadView *view, NdGroupId group)
{
	return view->all_groups || bms_is_member((int) group, view->groups);
}

Bitmapset *read_view_local_groups(const ReadView *view)
{
	Bitmapset *local = NULL;

	for (NdGroupId group = 1; group < view->group_count; group++)
		if (read_view_includes(view, group) && !replicas_group_is_remote(group) &&
			(view->cluster == NULL || cluster_snapshot_covers(view->cluster, group)))
			local = bms_add_member(local, (int) group);
	return local;
}

void read_view_raise_moved(NdGroupId group)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access because the rows of group %u have moved", group),
			 errdetail("The snapshot was taken before a replica of the group was added to a node "
					   "or removed from it."),
			 errhint("Retry the transaction.")));
}

void read_view_check(const ReadView *view, NdGroupId group)
{
	bool is_remote = replicas_group_is_remote(group);
	bool has_moved = replicas_changed_at(group) > view->change_count;

	if (group >= view->group_count)
		read_view_raise_moved(group);
	if (view->cluster != NULL)
		cluster_snapshot_require(view->cluster, group);
	if (is_remote && (view->cluster != NULL || view->node != 0))
		return;
	if (is_remote && !has_moved)
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("could not read group %u, which is stored on other nodes", group),
				 errdetail("This node was not ready when the snapshot was taken, so the snapshot "
						   "covers only the groups that this node stores."),
				 errhint("Retry the transaction, or use another node.")));
	if (has_moved || !bms_is_member((int) group, view->local))
		read_view_raise_moved(group);
}

/* ---- the ends of transactions ---- */

void read_view_at_xact(XactEvent event)
{
	if (nodedb_shared == NULL ||
		(event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT && event != XACT_EVENT_PREPARE))
		return;
	dlist_init(&views);
	if (event == XACT_EVENT_ABORT)
	{
		read_order_note_abort();
		cluster_snapshot_drop_holds();
	}
	changes_seen = replicas_change_count();
}

void read_view_at_subxact(SubXactEvent event, SubTransactionId mine)
{
	dlist_iter iter;

	if (event != SUBXACT_EVENT_ABORT_SUB || nodedb_shared == NULL)
		return;
	read_order_note_abort();
	for (;;)
	{
		ReadView *abandoned = NULL;

		dlist_foreach (iter, &views)
		{
			ReadView *view = dlist_container(ReadView, link, iter.cur);

			if (view->starter != NULL && view->starter_subxact >= mine)
				abandoned = view;
		}
		if (abandoned == NULL)
			return;
		read_view_let_go(abandoned, abandoned->starter);
	}
}
