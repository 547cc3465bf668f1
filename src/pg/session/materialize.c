/*
 * materialize.c: materializes a cluster snapshot on this node (cluster_snapshot.h).
 *
 * The result is a current snapshot in which the transactions of later entries count as running.
 *
 * Invariants:
 * 1. The groups are applied first, then the current snapshot is taken, and then the history is read.
 *    So the snapshot has every ticket that it must show, and the history every one that it must hide.
 * 2. The hold is checked last, together with the installation of the xmin.
 * 3. In the process that took the snapshot, the visible writers of node-local tables are a prefix of
 *    their commit order. Branches read no such tables.
 */
#include "state/replica/cluster_snapshot_internal.h"

#include "local_writers.h"
#include "locks/waiting.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "state/member/mailbox.h"
#include "state/replica/replicas.h"
#include "read_internal.h"
#include "shmem.h"
#include "state/replica/snapshot_history.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"
#include "wait.h"

#include "access/transam.h"
#include "miscadmin.h"
#include "storage/procarray.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

#define POLL_MS 100
#define ASK_MS 1000
#define RUNNING_XIDS_MAX 1024 /* visibility checks search the list linearly */

/* The transactions that count as running. */
typedef struct Running
{
	TransactionId *xids;
	int count;
	bool have_subxacts;
} Running;

static const SnapshotHolder *find_own_hold(const ClusterSnapshot *snapshot)
{
	for (uint32 i = 0; i < snapshot->data.n_holders; i++)
	{
		const SnapshotHolder *holder = &snapshot->data.holders[i];

		if (holder->node == nodedb_shared->self && holder->hold != 0 &&
			holder->incarnation == nodedb_shared->incarnation)
			return holder;
	}
	return NULL;
}

static bool can_show(const ClusterSnapshot *snapshot, const SnapshotHolder *holder, NdGroupId group)
{
	return cluster_snapshot_held_by(snapshot, group, holder->node) &&
		   replicas_local_state(group) == REPLICA_READY &&
		   snapshot_history_was_ready(holder, group);
}

static MaterializeResult why_not_held(const SnapshotHolder *holder)
{
	return snapshot_history_is_lost(holder) ? MATERIALIZE_TOO_OLD : MATERIALIZE_NOT_HELD;
}

/* Makes the index exact if its OUTCOME has arrived. Returns false if that record is overwritten. */
static bool resolve_index(NodeSnapshot *data, const SnapshotHolder *holder, NdGroupId group)
{
	SnapshotCut *cut = &data->cuts[group];
	uint64 index;

	if (cut->decision == DECISION_OF_FENCE && nodedb_watermark(1) >= data->cuts[1].index &&
		!snapshot_history_find_decision(holder, 1, data->cuts[1].index, &cut->decision))
		return false;
	if (cut->decision == 0 || cut->decision == DECISION_OF_FENCE)
		return true;
	if (!snapshot_history_find_outcome(holder, group, cut->decision, &index))
		return false;
	if (index != 0)
	{
		cut->index = Max(cut->index, index);
		cut->decision = 0;
	}
	return true;
}

static MaterializeResult wait_for_group(ClusterSnapshot *snapshot, const SnapshotHolder *holder,
										NdGroupId group, int timeout_ms)
{
	SnapshotCut *cut = &snapshot->data.cuts[group];
	uint64 deadline_ms = monotonic_ms() + timeout_ms;

	for (;;)
	{
		uint64 watermark = nodedb_watermark(group);

		if (!can_show(snapshot, holder, group))
			return MATERIALIZE_NOT_HELD;
		if (!snapshot_history_is_held(holder))
			return why_not_held(holder);
		if (!resolve_index(&snapshot->data, holder, group))
			return MATERIALIZE_TOO_OLD;
		if (cut->decision == 0 && watermark >= cut->index)
			break;
		if (monotonic_ms() >= deadline_ms)
			ereport(
				ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("could not read data group %u within %d ms", group, timeout_ms),
				 errdetail("Node %u has not applied all transactions of the snapshot.",
						   holder->node),
				 errhint("Retry the transaction. If the error persists, see nodedb.status().")));
		nodedb_wake(&nodedb_shared->applier_latch);
		if (!wait_watermark_briefly(group, Max(cut->index, watermark + 1), POLL_MS) &&
			read_in_the_way())
			read_raise_in_the_way();
	}
	wait_watermark(group, cut->index, timeout_ms); /* for the invalidations of a schema change */
	return MATERIALIZE_OK;
}

static Bitmapset *applied_groups(ClusterSnapshot *snapshot, const SnapshotHolder *holder)
{
	Bitmapset *applied = NULL;

	for (NdGroupId group = 1; group <= snapshot->data.n_groups; group++)
	{
		SnapshotCut *cut = &snapshot->data.cuts[group];

		if (can_show(snapshot, holder, group) && resolve_index(&snapshot->data, holder, group) &&
			cut->decision == 0 && nodedb_watermark(group) >= cut->index)
			applied = bms_add_member(applied, (int) group);
	}
	return applied;
}

/*
 * Decide which records to hide. A hidden ticket can have a part in a group that is not shown exactly.
 * That group's later tickets are then hidden too, or a row could appear in two versions.
 *
 * Returns the number of records up to the last one that must be visible.
 */
static uint32 choose_hidden(const NodeSnapshot *data, const Bitmapset *exact,
							const HistoryCommit *commits, uint32 count, bool *hidden)
{
	SnapshotGroups ended = {0};
	uint32 needed = 0;

	for (uint32 first = 0, end = 0; first < count; first = end)
	{
		bool hide = false;
		bool show = false;

		for (; end < count && commits[end].ticket == commits[first].ticket; end++)
		{
			NdGroupId group = commits[end].group;

			if (!bms_is_member((int) group, exact))
				hide |= snapshot_groups_contain(&ended, group);
			else if (commits[end].index > data->cuts[group].index)
				hide = true;
			else
				show = true;
		}
		if (hide && show)
			elog(ERROR,
				 "cluster snapshot divides the transaction at entry " UINT64_FORMAT " of group %u",
				 commits[first].index, commits[first].group);
		for (uint32 i = first; i < end; i++)
		{
			hidden[i] = hide;
			if (hide)
				snapshot_groups_add(&ended, commits[i].group);
		}
		if (show)
			needed = end;
	}
	return needed;
}

static void add_running(Running *running, TransactionId xid, TransactionId xmax)
{
	if (TransactionIdPrecedes(xid, xmax) &&
		(running->count == 0 || running->xids[running->count - 1] != xid))
		running->xids[running->count++] = xid;
}

static void list_running(const SnapshotData *current, const HistoryCommit *commits, uint32 count,
						 const bool *hidden, Running *running)
{
	running->count = 0;
	for (uint32 i = 0; i < current->xcnt; i++)
		add_running(running, current->xip[i], current->xmax);
	for (uint32 i = 0; i < count; i++)
	{
		if (!hidden[i])
			continue;
		add_running(running, commits[i].xid, current->xmax);
		running->have_subxacts |= commits[i].has_subxacts;
	}
}

static bool lists_xid(const Running *running, TransactionId xid)
{
	for (int i = 0; i < running->count; i++)
		if (running->xids[i] == xid)
			return true;
	return false;
}

static bool has_ticket(const HistoryCommit *commits, uint32 count, TransactionId xid)
{
	while (count > 0)
		if (commits[--count].xid == xid)
			return true;
	return false;
}

/*
 * Invariant 3. No transaction that committed before `turn` is hidden. Returns false if a writer
 * that would have to be hidden has a ticket that the snapshot shows.
 */
static bool hide_local_writers(Snapshot current, TransactionId xmax, const HistoryCommit *commits,
							   uint32 count, uint64 turn, Running *running)
{
	uint32 writer_count;
	LocalWriter *writers = local_writers_since(turn, &writer_count);
	bool hiding = false;
	uint32 at;

	if (writers == NULL)
		return false;
	running->xids =
		repalloc(running->xids, sizeof(TransactionId) * (running->count + writer_count + 1));
	for (at = 0; at < writer_count; at++)
	{
		TransactionId xid = writers[at].xid;

		if (XidInMVCCSnapshot(xid, current))
			continue;
		if (!TransactionIdPrecedes(xid, xmax) || lists_xid(running, xid))
			hiding = true;
		else if (hiding && has_ticket(commits, count, xid))
			break;
		else if (hiding)
		{
			add_running(running, xid, xmax);
			running->have_subxacts |= writers[at].has_subxacts;
		}
	}
	pfree(writers);
	return at == writer_count;
}

/*
 * PostgreSQL copies a transaction snapshot into arrays of a fixed size. A list that is too long for
 * `xip` goes into the much larger `subxip`, as on a standby. Returns false if it fits neither.
 */
static bool set_running(SnapshotData *result, const Running *running)
{
	if (TransactionIdPrecedes(result->xmax, result->xmin))
		result->xmin = result->xmax;
	for (int i = 0; i < running->count; i++)
		if (TransactionIdPrecedes(running->xids[i], result->xmin))
			result->xmin = running->xids[i];
	if (running->count > GetMaxSnapshotXidCount())
	{
		result->takenDuringRecovery = true;
		result->suboverflowed |= running->have_subxacts || result->subxcnt > 0;
		result->xcnt = 0;
		result->subxip = running->xids;
		result->subxcnt = running->count;
		return running->count <= GetMaxSnapshotSubxidCount();
	}
	result->xip = running->xids;
	result->xcnt = running->count;
	/* This makes visibility checks find a subtransaction's parent in pg_subtrans. */
	result->suboverflowed |= running->have_subxacts;
	if (result->suboverflowed)
		result->subxcnt = 0;
	return true;
}

static MaterializeResult build_snapshot(const ClusterSnapshot *snapshot,
										const SnapshotHolder *holder, const Bitmapset *exact,
										Snapshot *result)
{
	static SnapshotData current = {SNAPSHOT_MVCC}; /* GetSnapshotData() allocates its arrays once */
	SnapshotData built = *GetSnapshotData(&current);
	MaterializeResult outcome = MATERIALIZE_OK;
	Running running = {0};
	uint32 count;
	uint32 needed;
	uint32 first_hidden = 0;
	HistoryCommit *commits = snapshot_history_read(holder, &count);
	bool *hidden;

	if (commits == NULL)
		return MATERIALIZE_TOO_OLD;
	hidden = palloc(count + 1);
	running.xids = palloc(sizeof(TransactionId) * (built.xcnt + count + 1));
	needed = choose_hidden(&snapshot->data, exact, commits, count, hidden);
	list_running(&built, commits, count, hidden, &running);
	while (first_hidden < count && !hidden[first_hidden])
		first_hidden++;
	if (running.count > RUNNING_XIDS_MAX && needed < count)
	{
		/* Hide everything after the last needed ticket, most of it by lowering xmax. */
		uint32 last_needed = needed > 0 ? needed - 1 : 0;
		TransactionId xmax = commits[last_needed].next_xid;

		first_hidden = Min(first_hidden, last_needed);
		memset(hidden + needed, true, count - needed);
		if (TransactionIdPrecedes(xmax, built.xmax))
			built.xmax = xmax;
		list_running(&built, commits, count, hidden, &running);
	}
	if (first_hidden < count)
		pg_backdate_snapshot(&built, commits[first_hidden].time);
	if (first_hidden < count && snapshot->place >= 0 &&
		!hide_local_writers(&current, built.xmax, commits, count, commits[first_hidden].ticket,
							&running))
		outcome = MATERIALIZE_OUT_OF_ORDER;
	else if (!set_running(&built, &running))
		outcome = MATERIALIZE_TOO_OLD;
	else if (!snapshot_history_install_xmin(holder, built.xmin))
		outcome = why_not_held(holder);
	else
		*result = RegisterSnapshotOnOwner(&built, TopTransactionResourceOwner);
	pfree(running.xids);
	pfree(hidden);
	pfree(commits);
	return outcome;
}

MaterializeResult cluster_snapshot_materialize(ClusterSnapshot *snapshot, const Bitmapset *groups,
											   int timeout_ms, Snapshot *result, Bitmapset **shown)
{
	const SnapshotHolder *holder = find_own_hold(snapshot);
	MaterializeResult outcome = holder != NULL ? MATERIALIZE_OK : MATERIALIZE_NOT_HELD;
	Bitmapset *exact;

	for (int group = -1; (group = bms_next_member(groups, group)) >= 0;)
	{
		cluster_snapshot_require(snapshot, group);
		if (outcome == MATERIALIZE_OK)
			outcome = wait_for_group(snapshot, holder, group, timeout_ms);
	}
	if (outcome != MATERIALIZE_OK)
		return outcome;
	exact = applied_groups(snapshot, holder);
	outcome = bms_is_subset(groups, exact) ? build_snapshot(snapshot, holder, exact, result)
										   : MATERIALIZE_NOT_HELD;
	if (outcome == MATERIALIZE_OK && shown != NULL)
		*shown = exact;
	else
		bms_free(exact);
	return outcome;
}

void cluster_snapshot_raise(MaterializeResult result, NdGroupId group)
{
	if (result == MATERIALIZE_TOO_OLD)
		ereport(ERROR,
				(errcode(MAKE_SQLSTATE('7', '2', '0', '0', '0')), errmsg("snapshot too old"),
				 errdetail("Too many transactions have committed between this snapshot and its "
						   "first read of data group %u.",
						   group),
				 errhint("Read or lock the tables earlier in the transaction, or increase "
						 "nodedb.snapshot_history.")));
	if (result == MATERIALIZE_OUT_OF_ORDER)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not take a consistent snapshot of node-local and replicated tables"),
				 errdetail("Concurrent transactions kept changing both kinds of table."),
				 errhint("Retry the transaction.")));
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not read data group %u in this snapshot", group),
					errdetail("The replica was unavailable when the snapshot was taken, or has "
							  "restarted or moved since."),
					errhint("Retry the transaction.")));
}

/* ---- concurrent index builds ---- */

/* A node on which a process of this database may keep an older snapshot. */
typedef struct Asker
{
	NdNodeId node;
	uint32 pid;	   /* 0: it has not answered */
	uint64 number; /* of its newest snapshot when it first answered */
} Asker;

static uint32 list_askers(Asker *askers)
{
	uint32 count = 0;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (!nodedb_shared->members[i].witness)
			askers[count++] =
				(Asker){.node = nodedb_shared->members[i].node, .number = PG_UINT64_MAX};
	LWLockRelease(nodedb_shared->status_lock);
	return count;
}

static bool may_have_user(Asker *asker)
{
	NodeCall call = {.command = CALL_SNAPSHOT_USER,
					 .node = asker->node,
					 .timeout_ms = ASK_MS,
					 .needs_connection = true};
	NdBuf *request = mailbox_begin();
	NdReader reply;

	nd_buf_u32(request, databases_current_id());
	nd_buf_u64(request, asker->number);
	asker->pid = 0;
	if (!cluster_runs_0_7() || mailbox_call(call, false, &reply) != NULL ||
		nd_reader_left(&reply) < sizeof(uint32) + sizeof(uint64))
		return true;
	asker->pid = nd_read_u32(&reply);
	asker->number = nd_read_u64(&reply);
	return asker->pid != 0;
}

static void begin_wait_for(const Asker *blocker)
{
	const LockSlot *slot = &lock_slots[pg_backend(MyProc)];
	bool is_builder = locks_is_table_mode(slot->last_row.mode);
	LockSpec index = is_builder ? slot->last_row : (LockSpec){0};
	/* A builder begins again after a deadlock, whereas a client would get the error. */
	bool yields = is_builder && cluster_runs_0_7();

	lock_waiting_for_process((LockWait){.kind = LOCK_WAIT_TABLE,
										.mode = KEY_REL_SHARE_UPDATE_EXCLUSIVE,
										.table = index.table,
										.key = index.key,
										.timeout_ms = yields ? LOCKS_YIELDING : 0},
							 blocker->node, blocker->pid);
}

/* A hold names no process or database, so this asks the nodes. The holds of a silent one expire. */
void cluster_snapshot_wait_for_older(void)
{
	SnapshotHolder newest = {.hold = snapshot_history_newest_hold()};
	Asker askers[lengthof(nodedb_shared->members)];
	uint32 count = list_askers(askers);

	while (snapshot_history_is_held(&newest))
	{
		const Asker *blocker = askers;
		uint32 left = 0;

		for (uint32 i = 0; i < count; i++)
			if (may_have_user(&askers[i]))
				askers[left++] = askers[i];
		count = left;
		if (count == 0)
			break;
		while (blocker->pid == 0 && blocker < &askers[count - 1])
			blocker++;
		begin_wait_for(blocker);
		(void) lock_waiting_check();
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
	lock_waiting_end();
}
