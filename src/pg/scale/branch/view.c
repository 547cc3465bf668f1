/*
 * view.c: keeps a branch's snapshots for the views of its coordinator (view.h).
 *
 * A snapshot is dropped at the first request that no longer lists its view. The tuple IDs that were
 * read under it stay valid, because serve.c holds back VACUUM for the whole transaction.
 *
 * A branch can lend a materialized cluster snapshot to another one, whose coordinator has imported
 * it (session/read_export.c). The loan is valid until the lender's transaction ends.
 *
 * Invariants:
 * 1. A snapshot shows only groups that were ready here before it was taken, and have stayed so.
 * 2. A borrowed snapshot's xmin is installed while the lender's still protects it.
 */
#include "scale/branch/view.h"

#include "placement.h"
#include "scale/remote/view.h"
#include "state/replica/replicas.h"
#include "session/read_internal.h"
#include "session/read_view.h"
#include "shmem.h"

#include "access/xact.h"
#include "libpq/pqformat.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

typedef struct KeptSnapshot
{
	uint32 view_id;
	uint64 change_count; /* replicas_change_count() before it was taken */
	Bitmapset *groups;
	Snapshot snapshot;
	ClusterSnapshot *cluster; /* or NULL */
	bool is_borrowed;
} KeptSnapshot;

/* The start of a loan, before the groups and the snapshot. Only the node that made it reads it. */
typedef struct LoanHeader
{
	NdNodeId node;
	uint32 incarnation;
	uint64 change_count;
	VirtualTransactionId lender;
} LoanHeader;

/* In TopTransactionContext. The snapshots are registered with TopTransactionResourceOwner. */
static List *kept_snapshots;

void branch_view_forget(void)
{
	kept_snapshots = NIL;
}

/* Read the list of the views in use, and drop the snapshots of all others. */
static void drop_unused(StringInfo request)
{
	List *in_use = NIL;
	ListCell *cell;

	for (uint32 count = pq_getmsgint(request, 4); count > 0; count--)
		in_use = lappend_oid(in_use, pq_getmsgint(request, 4));
	foreach (cell, kept_snapshots)
	{
		KeptSnapshot *kept = lfirst(cell);

		if (list_member_oid(in_use, kept->view_id))
			continue;
		kept_snapshots = foreach_delete_current(kept_snapshots, cell);
		UnregisterSnapshotFromOwner(kept->snapshot, TopTransactionResourceOwner);
		if (kept->cluster != NULL)
			cluster_snapshot_release(kept->cluster);
		bms_free(kept->groups);
		pfree(kept);
	}
	list_free(in_use);
}

static KeptSnapshot *add_kept(const KeptSnapshot *from)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	KeptSnapshot *kept = palloc(sizeof(*kept));

	*kept = *from;
	kept->groups = bms_copy(from->groups);
	kept_snapshots = lappend(kept_snapshots, kept);
	MemoryContextSwitchTo(caller);
	return kept;
}

static KeptSnapshot *find_kept(uint32 view_id, const Bitmapset *groups)
{
	ListCell *cell;

	foreach (cell, kept_snapshots)
	{
		KeptSnapshot *kept = lfirst(cell);

		if (kept->view_id == view_id && bms_is_subset(groups, kept->groups))
			return kept;
	}
	return NULL;
}

static KeptSnapshot *take_snapshot(StringInfo request, KeptSnapshot *made, int timeout_ms)
{
	ReadMode mode = (ReadMode) pq_getmsgbyte(request);
	NdNodeId expected_node = pq_getmsgint(request, 4);
	int staleness_ms = (int) pq_getmsgint(request, 4);
	uint64 required[ENTRY_GROUPS_MAX + 1];
	uint64 gap_clock;
	int group = -1;

	made->groups = remote_view_receive_groups(request);
	while ((group = bms_next_member(made->groups, group)) >= 0)
	{
		required[group] = (uint64) pq_getmsgint64(request);
		if ((uint32) group >= read_groups() || replicas_group_is_remote((NdGroupId) group))
			made->groups = bms_del_member(made->groups, group);
	}
	/* The coordinator knows only what the node that it meant to ask has applied. */
	if (expected_node != nodedb_shared->self)
		mode = READ_MODE_ROUND;
	read_wait_in_mode(made->groups, mode, staleness_ms, timeout_ms);
	for (group = -1; (group = bms_next_member(made->groups, group)) >= 0;)
		(void) read_wait_index((NdGroupId) group, required[group], false);
	do
	{
		gap_clock = read_gaps_await(&(ReadGroups){.some = made->groups});
		made->snapshot = GetLatestSnapshot();
	} while (read_gaps_since(&(ReadGroups){.some = made->groups}, gap_clock));
	if (made->view_id == 0)
		return made;
	made->snapshot = RegisterSnapshotOnOwner(made->snapshot, TopTransactionResourceOwner);
	return add_kept(made);
}

static void lend_snapshot(const KeptSnapshot *kept, StringInfo reply)
{
	LoanHeader header = {.node = nodedb_shared->self,
						 .incarnation = nodedb_shared->incarnation,
						 .change_count = kept->change_count};
	TransactionId own = GetTopTransactionIdIfAny();
	int len = (int) EstimateSnapshotSpace(kept->snapshot);

	/* A snapshot does not list its own transaction, which a borrower would then take for aborted. */
	if (TransactionIdIsValid(own) && TransactionIdPrecedes(own, kept->snapshot->xmax))
		return;
	GET_VXID_FROM_PGPROC(header.lender, *MyProc);
	pq_sendbytes(reply, (const char *) &header, sizeof(header));
	remote_view_send_groups(reply, kept->groups);
	enlargeStringInfo(reply, len);
	SerializeSnapshot(kept->snapshot, reply->data + reply->len);
	reply->len += len;
}

static bool borrow_snapshot(StringInfo loan, const Bitmapset *groups, KeptSnapshot *made)
{
	LoanHeader header;
	Snapshot snapshot;

	pq_copymsgbytes(loan, (char *) &header, sizeof(header));
	/* A request can be repeated at another node. */
	if (header.node != nodedb_shared->self || header.incarnation != nodedb_shared->incarnation)
		return false;
	made->groups = remote_view_receive_groups(loan);
	if (!bms_is_subset(groups, made->groups))
		return false;
	snapshot = RestoreSnapshot(loan->data + loan->cursor);
	if (TransactionIdPrecedes(snapshot->xmin, MyProc->xmin) &&
		!ProcArrayInstallImportedXmin(snapshot->xmin, &header.lender))
	{
		pfree(snapshot);
		return false;
	}
	made->snapshot = RegisterSnapshotOnOwner(snapshot, TopTransactionResourceOwner);
	made->change_count = header.change_count;
	made->is_borrowed = true;
	return true;
}

static StringInfoData read_section(StringInfo request)
{
	int len = (int) pq_getmsgint(request, 4);

	return (StringInfoData){.data = (char *) pq_getmsgbytes(request, len), .len = len};
}

static KeptSnapshot *materialize(StringInfo request, const Bitmapset *groups, KeptSnapshot *made,
								 int timeout_ms, bool may_fail)
{
	StringInfoData bytes = read_section(request);
	StringInfoData loan = read_section(request);
	KeptSnapshot *kept = find_kept(made->view_id, groups);
	MaterializeResult result;

	if (kept != NULL)
		return kept;
	made->cluster = cluster_snapshot_decode(&bytes);
	if (loan.len > 0 && borrow_snapshot(&loan, groups, made))
		return add_kept(made);
	result = cluster_snapshot_materialize(made->cluster, groups, timeout_ms, &made->snapshot,
										  &made->groups);
	if (result != MATERIALIZE_OK && may_fail)
	{
		cluster_snapshot_release(made->cluster);
		return NULL;
	}
	if (result != MATERIALIZE_OK)
		cluster_snapshot_raise(result, (NdGroupId) bms_next_member(groups, -1));
	return add_kept(made);
}

static void raise_lost_snapshot(int group)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access because the snapshot of group %d was lost", group),
			 errdetail("The node on which the statement began to read the group is no longer "
					   "serving it."),
			 errhint("Retry the transaction.")));
}

/* With `may_fail`, the result has no snapshot if this node cannot show all the groups. */
static KeptSnapshot decode_view(StringInfo request, const Bitmapset *groups, bool may_fail)
{
	KeptSnapshot made = {.change_count = replicas_change_count()};
	KeptSnapshot *kept;
	ViewKind kind;
	int timeout_ms;
	int group = -1;

	drop_unused(request);
	kind = (ViewKind) pq_getmsgbyte(request);
	made.view_id = pq_getmsgint(request, 4);
	timeout_ms = (int) pq_getmsgint(request, 4);
	if (kind == VIEW_CLUSTER)
		kept = materialize(request, groups, &made, timeout_ms, may_fail);
	else if (kind == VIEW_EXISTING)
		kept = find_kept(made.view_id, groups);
	else
		kept = take_snapshot(request, &made, timeout_ms);
	if (may_fail && kind != VIEW_EXISTING && (kept == NULL || !bms_is_subset(groups, kept->groups)))
		return (KeptSnapshot){0};
	if (kept == NULL)
		raise_lost_snapshot(bms_next_member(groups, -1));
	while ((group = bms_next_member(groups, group)) >= 0)
		if (!bms_is_member(group, kept->groups) ||
			replicas_changed_at((NdGroupId) group) > kept->change_count)
			read_view_raise_moved((NdGroupId) group);
	return *kept;
}

Snapshot branch_view_decode(StringInfo request, NdGroupId group, bool with_references)
{
	Bitmapset *groups = bms_make_singleton((int) group);
	Snapshot snapshot;

	if (with_references)
		groups = bms_add_member(groups, PLACEMENT_DEFAULT);
	snapshot = decode_view(request, groups, with_references).snapshot;
	bms_free(groups);
	return snapshot;
}

void branch_view_serve(StringInfo request, StringInfo reply)
{
	Bitmapset *groups = remote_view_receive_groups(request);
	KeptSnapshot kept = decode_view(request, groups, false);
	const ClusterSnapshot *cluster = kept.cluster;
	int group = -1;

	while ((group = bms_next_member(groups, group)) >= 0)
		pq_sendint64(reply,
					 cluster != NULL ? cluster_snapshot_index(cluster, (NdGroupId) group) : 0);
	if (cluster != NULL && !kept.is_borrowed)
		lend_snapshot(&kept, reply);
}
