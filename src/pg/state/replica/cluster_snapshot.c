/*
 * cluster_snapshot.c: takes, keeps and encodes cluster snapshots in a backend (cluster_snapshot.h).
 *
 * Invariant: every reference on a shared place belongs to an object in `kept`, and the end of the
 * transaction releases them all. An exiting process aborts its transaction.
 */
#include "cluster_snapshot_internal.h"

#include "routes.h"
#include "state/member/databases.h"
#include "state/member/serving.h"
#include "shmem.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"
#include "wait.h"

#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#define RETRY_MS 20

SnapshotTable *cluster_snapshot_table;
NodeSnapshot *cluster_snapshot_results;
SnapshotUser *cluster_snapshot_users;

static dlist_head kept = DLIST_STATIC_INIT(kept);
static SnapshotUser *own_user;
static Oid own_database;

static int place_count(void)
{
	return 2 * MaxBackends + 64;
}

static Size table_size(void)
{
	return MAXALIGN(offsetof(SnapshotTable, places) + sizeof(SnapshotPlace) * place_count());
}

Size cluster_snapshot_shmem_size(void)
{
	return table_size() + sizeof(NodeSnapshot) * place_count() + sizeof(SnapshotUser) * MaxBackends;
}

void cluster_snapshot_shmem_init(void *at, bool found)
{
	SnapshotTable *table = at;

	cluster_snapshot_table = table;
	cluster_snapshot_results = (NodeSnapshot *) ((char *) at + table_size());
	cluster_snapshot_users = (SnapshotUser *) (cluster_snapshot_results + place_count());
	if (found)
		return;
	memset(cluster_snapshot_users, 0, sizeof(SnapshotUser) * MaxBackends);
	memset(table, 0, table_size());
	pg_atomic_init_u32(&table->changed, 0);
	SpinLockInit(&table->lock);
	table->gathering = -1;
	for (int i = 0; i < place_count(); i++)
		ConditionVariableInit(&table->places[i].taken);
}

/* ---- references ---- */

/* The caller holds the table's lock. */
static void publish_user(void)
{
	dlist_iter iter;

	own_user->oldest = 0;
	own_user->database = own_database;
	own_user->pid = MyProcPid;
	dlist_foreach (iter, &kept)
	{
		int place = dlist_container(ClusterSnapshot, link, iter.cur)->place;
		uint64 number = place >= 0 ? cluster_snapshot_table->places[place].number : 0;

		if (number != 0 && (own_user->oldest == 0 || number < own_user->oldest))
			own_user->oldest = number;
	}
}

CallStatus cluster_snapshot_serve_user(CallRequest *call, NdBuf *reply)
{
	Oid database = nd_read_u32(&call->body);
	uint64 number = nd_read_u64(&call->body);
	int pid = 0;

	if (call->body.failed)
		return CALL_UNSUPPORTED;
	SpinLockAcquire(&cluster_snapshot_table->lock);
	number = Min(number, cluster_snapshot_table->last_number);
	for (int i = 0; pid == 0 && i < MaxBackends; i++)
	{
		const SnapshotUser *user = &cluster_snapshot_users[i];

		if (user->oldest != 0 && user->oldest <= number && user->database == database)
			pid = user->pid;
	}
	SpinLockRelease(&cluster_snapshot_table->lock);
	nd_buf_u32(reply, (uint32) pid);
	nd_buf_u64(reply, number);
	return CALL_OK;
}

static void drop_reference(ClusterSnapshot *snapshot)
{
	SnapshotTable *table = cluster_snapshot_table;

	if (snapshot->place < 0)
		return;
	SpinLockAcquire(&table->lock);
	table->places[snapshot->place].references--;
	snapshot->place = -1;
	publish_user();
	SpinLockRelease(&table->lock);
	pg_atomic_write_u32(&table->changed, 1); /* the next tick is early enough */
}

void cluster_snapshot_release(ClusterSnapshot *snapshot)
{
	drop_reference(snapshot);
	dlist_delete(&snapshot->link);
	pfree(snapshot);
}

void cluster_snapshot_drop_holds(void)
{
	dlist_iter iter;

	dlist_foreach (iter, &kept)
		drop_reference(dlist_container(ClusterSnapshot, link, iter.cur));
}

/* The objects stay valid for other callbacks, and go with the transaction's memory. */
static void release_all(void *arg)
{
	while (!dlist_is_empty(&kept))
		drop_reference(dlist_container(ClusterSnapshot, link, dlist_pop_head_node(&kept)));
	*(bool *) arg = false;
}

static ClusterSnapshot *new_snapshot(void)
{
	static bool registered = false;
	static MemoryContextCallback callback = {.func = release_all, .arg = &registered};
	ClusterSnapshot *snapshot = MemoryContextAllocZero(TopTransactionContext, sizeof(*snapshot));

	if (!registered)
		MemoryContextRegisterResetCallback(TopTransactionContext, &callback);
	registered = true;
	own_user = &cluster_snapshot_users[pg_backend(MyProc)];
	own_database = databases_current_id();
	snapshot->place = -1;
	dlist_push_head(&kept, &snapshot->link);
	return snapshot;
}

/* ---- taking ---- */

static void join_next_round(ClusterSnapshot *snapshot, const SnapshotGroups *groups)
{
	SnapshotTable *table = cluster_snapshot_table;

	SpinLockAcquire(&table->lock);
	for (int i = 0; table->gathering < 0 && i < place_count(); i++)
	{
		SnapshotPlace *place = &table->places[i];

		if (place->state != SNAPSHOT_FREE)
			continue;
		place->state = SNAPSHOT_GATHERING;
		place->number = ++table->last_number;
		place->groups = (SnapshotGroups){0};
		table->gathering = i;
		table->n_used = Max(table->n_used, i + 1);
	}
	snapshot->place = table->gathering;
	if (snapshot->place >= 0)
	{
		SnapshotPlace *place = &table->places[snapshot->place];

		place->references++;
		publish_user();
		for (size_t i = 0; i < sizeof(groups->bits); i++)
			place->groups.bits[i] |= groups->bits[i];
	}
	SpinLockRelease(&table->lock);
	pg_atomic_write_u32(&table->changed, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}

/* Returns false if the round has failed, or is not over at the deadline. */
static bool wait_for_round(ClusterSnapshot *snapshot, uint64 deadline_ms)
{
	SnapshotPlace *place = &cluster_snapshot_table->places[snapshot->place];
	SnapshotPlaceState state;

	ConditionVariablePrepareToSleep(&place->taken);
	for (;;)
	{
		uint64 now_ms = monotonic_ms();

		SpinLockAcquire(&cluster_snapshot_table->lock);
		state = place->state;
		SpinLockRelease(&cluster_snapshot_table->lock);
		if (state >= SNAPSHOT_OPEN || now_ms >= deadline_ms)
			break;
		check_applying();
		(void) ConditionVariableTimedSleep(&place->taken, (long) Min(deadline_ms - now_ms, 1000),
										   wait_events[WAIT_READ_ROUND]);
	}
	ConditionVariableCancelSleep();
	if (state == SNAPSHOT_OPEN)
		snapshot->data = cluster_snapshot_results[snapshot->place];
	return state == SNAPSHOT_OPEN;
}

static NdGroupId first_uncovered(const ClusterSnapshot *snapshot, const Bitmapset *groups)
{
	for (int group = -1; (group = bms_next_member(groups, group)) >= 0;)
		if (!cluster_snapshot_covers(snapshot, group))
			return group;
	return 0;
}

pg_noreturn static void raise_not_taken(bool table_is_full, NdGroupId unconfirmed, int timeout_ms)
{
	if (table_is_full)
		ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
						errmsg("too many cluster snapshots are open on this node"),
						errdetail("The limit is %d.", place_count()),
						errhint("Close some cursors, or increase max_connections.")));
	ereport(
		ERROR,
		(errcode(ERRCODE_CANNOT_CONNECT_NOW),
		 unconfirmed != 0
			 ? errmsg("could not take a snapshot of data group %u within %d ms", unconfirmed,
					  timeout_ms)
			 : errmsg("could not take a snapshot of several data groups within %d ms", timeout_ms),
		 unconfirmed != 0
			 ? errdetail("The group's leader and a majority of its replicas did not respond.")
		 : serving_lacks_sequencer()
			 ? errdetail("A majority of the sequencer's members did not respond.")
			 : errdetail("A majority of the cluster's voters did not respond."),
		 errhint("See nodedb.status(), and retry when the nodes are available.")));
}

static void take_snapshot(ClusterSnapshot *snapshot, const Bitmapset *required,
						  const SnapshotGroups *groups, int timeout_ms)
{
	uint64 deadline_ms = monotonic_ms() + timeout_ms;
	NdGroupId unconfirmed = 0;

	for (;;)
	{
		bool table_is_full;

		join_next_round(snapshot, groups);
		table_is_full = snapshot->place < 0;
		if (!table_is_full && wait_for_round(snapshot, deadline_ms))
		{
			unconfirmed = first_uncovered(snapshot, required);
			if (unconfirmed == 0)
				return;
			if (routes_is_unavailable(unconfirmed))
				routes_raise_unavailable(unconfirmed);
		}
		drop_reference(snapshot);
		if (monotonic_ms() + RETRY_MS >= deadline_ms)
			raise_not_taken(table_is_full, unconfirmed, timeout_ms);
		latch_sleep(RETRY_MS, wait_events[WAIT_READ_ROUND]);
	}
}

ClusterSnapshot *cluster_snapshot_take(const Bitmapset *required, bool all_groups, int timeout_ms)
{
	ClusterSnapshot *snapshot = new_snapshot();
	SnapshotGroups groups = {0};

	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
		if (all_groups || bms_is_member((int) group, required))
			snapshot_groups_add(&groups, group);
	PG_TRY();
	{
		take_snapshot(snapshot, required, &groups, timeout_ms);
	}
	PG_CATCH();
	{
		/* The transaction may continue from a savepoint. */
		ConditionVariableCancelSleep();
		cluster_snapshot_release(snapshot);
		PG_RE_THROW();
	}
	PG_END_TRY();
	return snapshot;
}

ClusterSnapshot *cluster_snapshot_import(uint64 number)
{
	SnapshotTable *table = cluster_snapshot_table;
	ClusterSnapshot *snapshot = new_snapshot();

	SpinLockAcquire(&table->lock);
	for (int i = 0; snapshot->place < 0 && i < table->n_used; i++)
	{
		SnapshotPlace *place = &table->places[i];

		if (place->number == number && place->state == SNAPSHOT_OPEN && place->references > 0)
		{
			place->references++;
			snapshot->place = i;
			publish_user();
		}
	}
	SpinLockRelease(&table->lock);
	if (snapshot->place < 0)
	{
		cluster_snapshot_release(snapshot);
		return NULL;
	}
	snapshot->data = cluster_snapshot_results[snapshot->place];
	return snapshot;
}

/* ---- encoding ---- */

void cluster_snapshot_encode(StringInfo out, const ClusterSnapshot *snapshot)
{
	const NodeSnapshot *data = &snapshot->data;

	pq_sendint64(out, data->number);
	pq_sendint16(out, data->n_groups);
	pq_sendint16(out, data->n_holders);
	for (const SnapshotHolder *h = data->holders; h < data->holders + data->n_holders; h++)
	{
		pq_sendint32(out, h->hold != 0 ? h->node : 0);
		if (h->hold == 0)
			continue;
		pq_sendint32(out, h->incarnation);
		pq_sendint64(out, h->hold);
		pq_sendint64(out, h->ticket);
	}
	for (NdGroupId group = 1; group <= data->n_groups; group++)
	{
		if (data->cuts[group].index == 0)
			continue;
		pq_sendint16(out, group);
		pq_sendint64(out, data->cuts[group].index);
		pq_sendint64(out, data->cuts[group].decision);
		pq_sendint64(out, data->cuts[group].holders);
	}
	pq_sendint16(out, 0);
}

static uint32 read_at_most(StringInfo in, uint32 limit)
{
	uint32 value = pq_getmsgint(in, 2);

	if (value > limit)
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("invalid cluster snapshot")));
	return value;
}

ClusterSnapshot *cluster_snapshot_decode(StringInfo in)
{
	ClusterSnapshot *snapshot = new_snapshot();
	NodeSnapshot *data = &snapshot->data;
	NdGroupId group;

	data->number = pq_getmsgint64(in);
	data->n_groups = read_at_most(in, ENTRY_GROUPS_MAX);
	data->n_holders = read_at_most(in, SNAPSHOT_NODES_MAX);
	for (SnapshotHolder *h = data->holders; h < data->holders + data->n_holders; h++)
	{
		h->node = pq_getmsgint(in, 4);
		if (h->node == 0)
			continue;
		h->incarnation = pq_getmsgint(in, 4);
		h->hold = pq_getmsgint64(in);
		h->ticket = pq_getmsgint64(in);
	}
	while ((group = read_at_most(in, data->n_groups)) != 0)
	{
		data->cuts[group].index = pq_getmsgint64(in);
		data->cuts[group].decision = pq_getmsgint64(in);
		data->cuts[group].holders = pq_getmsgint64(in);
	}
	return snapshot;
}

/* ---- contents ---- */

uint64 cluster_snapshot_number(const ClusterSnapshot *snapshot)
{
	return snapshot->data.number;
}

bool cluster_snapshot_covers(const ClusterSnapshot *snapshot, NdGroupId group)
{
	return group <= snapshot->data.n_groups && snapshot->data.cuts[group].index != 0;
}

void cluster_snapshot_require(const ClusterSnapshot *snapshot, NdGroupId group)
{
	if (group > snapshot->data.n_groups)
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not read data group %u in this snapshot", group),
						errdetail("The group was added after the snapshot was taken."),
						errhint("Retry the transaction.")));
	if (cluster_snapshot_covers(snapshot, group))
		return;
	/* The group may only have been electing a leader, and applications retry after 40001. */
	cluster_snapshot_release(
		cluster_snapshot_take(bms_make_singleton((int) group), false, nodedb_commit_timeout));
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not read data group %u in this snapshot", group),
					errdetail("The group's leader and a majority of its replicas did not respond "
							  "when the snapshot was taken."),
					errhint("Retry the transaction.")));
}

bool cluster_snapshot_held_by(const ClusterSnapshot *snapshot, NdGroupId group, NdNodeId node)
{
	if (!cluster_snapshot_covers(snapshot, group))
		return false;
	for (uint32 i = 0; i < snapshot->data.n_holders; i++)
		if (snapshot->data.holders[i].node == node)
			return (snapshot->data.cuts[group].holders >> i & 1) != 0;
	return false;
}

uint64 cluster_snapshot_index(const ClusterSnapshot *snapshot, NdGroupId group)
{
	cluster_snapshot_require(snapshot, group);
	return snapshot->data.cuts[group].decision == 0 ? snapshot->data.cuts[group].index : 0;
}

void cluster_snapshot_set_index(ClusterSnapshot *snapshot, NdGroupId group, uint64 index)
{
	cluster_snapshot_require(snapshot, group);
	if (index < snapshot->data.cuts[group].index)
		elog(ERROR, "index " UINT64_FORMAT " of group %u precedes its snapshot", index, group);
	snapshot->data.cuts[group].index = index;
	snapshot->data.cuts[group].decision = 0;
}

void cluster_snapshot_move_to_fence(ClusterSnapshot *snapshot, uint64 index)
{
	cluster_snapshot_set_index(snapshot, 1, index);
	for (NdGroupId group = 2; group <= snapshot->data.n_groups; group++)
		if (cluster_snapshot_covers(snapshot, group))
			snapshot->data.cuts[group].decision = DECISION_OF_FENCE;
}
