/*
 * snapshot_host.c: runs the rounds that backends ask for, and publishes this replica's holds
 * (snapshot_host.h).
 */
#include "snapshot_host.h"

#include "state/replica/replicas.h"
#include "state/replica/cluster_snapshot_internal.h"
#include "state/commit/order_gaps.h"
#include "state/replica/snapshot_history.h"

#define RELEASES_MAX 64 /* collected under the spinlock at a time */

static NodeSnapshots *snapshots;

static void begin_hold(void *ctx, SnapshotHold *hold)
{
	snapshot_history_begin_hold(hold);
	applier_is_awaited();
}

static bool is_ready(void *ctx, NdGroupId group)
{
	return replicas_local_state(group) == REPLICA_READY &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING;
}

static void publish_result(void *ctx, uint64_t number, const NodeSnapshot *snapshot)
{
	SnapshotTable *table = cluster_snapshot_table;

	/* Only this process changes a place while it is TAKING. */
	for (int i = 0; i < table->n_used; i++)
	{
		SnapshotPlace *place = &table->places[i];

		if (place->state != SNAPSHOT_TAKING || place->number != number)
			continue;
		if (snapshot != NULL)
			cluster_snapshot_results[i] = *snapshot;
		SpinLockAcquire(&table->lock);
		place->state = snapshot != NULL ? SNAPSHOT_OPEN : SNAPSHOT_FAILED;
		SpinLockRelease(&table->lock);
		ConditionVariableBroadcast(&place->taken);
		return;
	}
}

void snapshot_host_start(void)
{
	SnapshotHost host = {.begin_hold = begin_hold, .is_ready = is_ready, .taken = publish_result};

	snapshots = node_snapshots_create(rw.node, &host);
	if (snapshots == NULL)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
}

static void release_unreferenced(void)
{
	SnapshotTable *table = cluster_snapshot_table;
	uint64 numbers[RELEASES_MAX];
	int count;

	do
	{
		count = 0;
		SpinLockAcquire(&table->lock);
		for (int i = 0; i < table->n_used && count < RELEASES_MAX; i++)
		{
			SnapshotPlace *place = &table->places[i];

			if (place->state < SNAPSHOT_TAKING || place->references > 0)
				continue;
			place->state = SNAPSHOT_FREE;
			numbers[count++] = place->number;
		}
		SpinLockRelease(&table->lock);
		for (int i = 0; i < count; i++)
			node_snapshots_release(snapshots, numbers[i]);
	} while (count == RELEASES_MAX);
}

static void begin_round(void)
{
	SnapshotTable *table = cluster_snapshot_table;
	SnapshotPlace *place = NULL;

	SpinLockAcquire(&table->lock);
	if (table->gathering >= 0)
	{
		place = &table->places[table->gathering];
		place->state = SNAPSHOT_TAKING;
		table->gathering = -1;
	}
	SpinLockRelease(&table->lock);
	if (place == NULL)
		return;
	if (node_snapshots_take(snapshots, place->number, &place->groups) != ND_OK)
		publish_result(NULL, place->number, NULL);
	pg_atomic_write_u32(&table->changed, 1); /* its backends may have given up already */
}

static void publish_holds(void)
{
	const SnapshotHold *oldest;

	while ((oldest = node_snapshots_oldest_hold(snapshots)) != NULL &&
		   snapshot_history_has_overrun(oldest))
		node_snapshots_drop_oldest_hold(snapshots);
	snapshot_history_set_oldest(oldest);
	for (NdGroupId group = 2; oldest != NULL && group < raft_worker_groups(); group++)
		if (replicas_local_state(group) != REPLICA_READY)
			snapshot_history_note_unready(group);
}

bool snapshot_host_turn(void)
{
	pg_atomic_uint32 *changed = &cluster_snapshot_table->changed;
	bool sent = node_snapshots_work(snapshots);

	if (pg_atomic_read_u32(changed) != 0 && node_snapshots_can_take(snapshots))
	{
		(void) pg_atomic_exchange_u32(changed, 0);
		release_unreferenced();
		begin_round();
		sent |= node_snapshots_work(snapshots);
	}
	publish_holds();
	order_gaps_close_filled();
	return sent;
}

/* Returns false if the entry cannot be delivered yet. */
static bool open_gaps(const NodeDelivery *d)
{
	EntryPredecessor missing[ENTRY_GROUPS_MAX];
	uint32 count = node_missing_predecessors(rw.node, d, missing);

	for (uint32 i = 0; i < count; i++)
		if (!order_gaps_open(missing[i].group, missing[i].index))
			return false;
	return true;
}

NdStatus snapshot_host_deliver(void *ctx, const NodeDelivery *d)
{
	if (!open_gaps(d))
		return ND_BUSY;
	/* The record must exist when the watermark moves. A delivery that is repeated adds a copy. */
	if (d->has_header && d->header.kind == ENTRY_OUTCOME && d->verdict.kind != VERDICT_REPEATED)
	{
		snapshot_history_note_outcome(d->group, d->header.decision, d->index);
		for (uint32 i = 0; i < d->n_parts; i++)
			if (d->parts[i].group != d->group)
				snapshot_history_note_outcome(d->parts[i].group, d->header.decision,
											  d->parts[i].index);
	}
	return requests_deliver(ctx, d);
}
