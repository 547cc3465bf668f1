/*
 * merge.c: holds back decoded transactions until a barrier, and sorts them (merge.h).
 *
 * PostgreSQL does two things at a commit record: it makes the transaction's catalog changes visible
 * to later WAL records, and it sends the transaction. Only the second step is delayed.
 */
#include "merge.h"

#include "placement.h"
#include "row_order.h"

#include "miscadmin.h"
#include "replication/logical.h"
#include "replication/snapbuild.h"
#include "storage/standbydefs.h"
#include "utils/inval.h"
#include "utils/memutils.h"

typedef struct HeldPart
{
	NdGroupId group;
	HeldTransaction *transaction;
	struct HeldPart *next; /* in its group */
} HeldPart;

struct HeldTransaction
{
	TransactionId xid;
	ReorderBufferTXN *txn; /* or NULL if it has no changes to decode */
	bool keeps_schema;
	XLogRecPtr commit_lsn;
	TimestampTz commit_time;
	RepOriginId origin;
	XLogRecPtr origin_lsn;
	uint64 catalog_version; /* at its commit record */
	int blocked_count;		/* of the parts that are not first in their group */
	int part_count;
	HeldPart parts[FLEXIBLE_ARRAY_MEMBER];
};

static MemoryContext batch_context = NULL;

static struct
{
	HeldPart *first[ENTRY_GROUPS_MAX + 1];
	HeldPart *last[ENTRY_GROUPS_MAX + 1];
	uint64 count;
	XLogRecPtr first_lsn;
	XLogRecPtr last_lsn;
	TransactionId oldest_running; /* from the batch's last record of running transactions */
} batch;

/* Increases with every decoded commit that has changed the catalogs. */
static uint64 catalog_version = 0;
/* The version under which the caches may have been filled. */
static uint64 cached_version = 0;

void merge_begin(void)
{
	if (batch_context == NULL)
		batch_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb stream batch", ALLOCSET_DEFAULT_SIZES);
	MemoryContextReset(batch_context);
	memset(&batch, 0, sizeof(batch));
}

XLogRecPtr merge_first_lsn(void)
{
	return batch.first_lsn;
}

XLogRecPtr merge_last_lsn(void)
{
	return batch.last_lsn;
}

XLogRecPtr merge_commit_lsn(const HeldTransaction *held)
{
	return held->commit_lsn;
}

void merge_note_catalog_change(void)
{
	catalog_version++;
}

/* ---- holding back ---- */

static void publish_catalog_changes(LogicalDecodingContext *ctx, XLogRecordBuffer *buf,
									const xl_xact_parsed_commit *commit)
{
	TransactionId xid = XLogRecGetXid(buf->record);

	pg_snapbuild_commit(ctx->snapshot_builder, buf->origptr, xid, commit);
	for (int i = 0; i < commit->nsubxacts; i++)
		ReorderBufferCommitChild(ctx->reorder, xid, commit->subxacts[i], buf->origptr, buf->endptr);
}

/*
 * PostgreSQL passes the catalog snapshot of each later commit to all transactions that have not
 * ended, except prepared ones. Postponed rows (row_order.h) must not be decoded with such a snapshot.
 */
static ReorderBufferTXN *freeze_snapshot(ReorderBuffer *buffer, TransactionId xid)
{
	/* No public function returns a transaction, but this one leaves it in a cache. */
	if (!ReorderBufferXidHasBaseSnapshot(buffer, xid))
		return NULL;
	if (buffer->by_txn_last_xid != xid)
		elog(ERROR, "nodedb: could not find the decoded transaction %u", xid);
	buffer->by_txn_last_txn->txn_flags |= RBTXN_IS_PREPARED;
	return buffer->by_txn_last_txn;
}

static void append_part(HeldTransaction *held, const WalMark *mark)
{
	HeldPart *part = &held->parts[held->part_count++];

	if (mark->group < PLACEMENT_DEFAULT || mark->group > ENTRY_GROUPS_MAX)
		elog(ERROR, "nodedb: the WAL names data group %u", mark->group);
	*part = (HeldPart){.group = mark->group, .transaction = held};
	if (batch.first[part->group] == NULL)
		batch.first[part->group] = part;
	else
	{
		batch.last[part->group]->next = part;
		held->blocked_count++;
	}
	batch.last[part->group] = part;
}

void merge_hold(LogicalDecodingContext *ctx, XLogRecordBuffer *buf,
				const xl_xact_parsed_commit *commit, const WalMark *marks, int mark_count)
{
	HeldTransaction *held = MemoryContextAllocZero(
		batch_context, offsetof(HeldTransaction, parts) + mark_count * sizeof(HeldPart));
	bool has_origin = (commit->xinfo & XACT_XINFO_HAS_ORIGIN) != 0;

	publish_catalog_changes(ctx, buf, commit);
	held->xid = XLogRecGetXid(buf->record);
	held->txn = freeze_snapshot(ctx->reorder, held->xid);
	held->keeps_schema = marks[0].keeps_schema;
	held->commit_lsn = marks[0].is_barrier ? InvalidXLogRecPtr : buf->origptr;
	held->commit_time = has_origin ? commit->origin_timestamp : commit->xact_time;
	held->origin = XLogRecGetOrigin(buf->record);
	held->origin_lsn = has_origin ? commit->origin_lsn : InvalidXLogRecPtr;
	/* Its own catalog changes, such as those of CLUSTER, may concern another group's tables. */
	catalog_version += commit->nmsgs > 0;
	held->catalog_version = catalog_version;
	catalog_version += commit->nmsgs > 0;
	for (int i = 0; i < mark_count; i++)
		append_part(held, &marks[i]);
	if (batch.count++ == 0)
		batch.first_lsn = buf->origptr;
	batch.last_lsn = buf->endptr;
}

/* PostgreSQL would take the held transactions for remains of a crash, and discard them. */
bool merge_decode_running(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	xl_running_xacts *running;

	if (batch.count == 0 || (XLogRecGetInfo(buf->record) & ~XLR_INFO_MASK) != XLOG_RUNNING_XACTS)
		return false;
	running = (xl_running_xacts *) XLogRecGetData(buf->record);
	SnapBuildProcessRunningXacts(ctx->snapshot_builder, buf->origptr, running);
	batch.oldest_running = running->oldestRunningXid;
	return true;
}

/* ---- releasing ---- */

/*
 * A node-local change, such as VACUUM FULL, invalidated the caches when its commit was decoded. An
 * older transaction that is replayed afterwards fills them with entries from before that change.
 */
static void use_catalog_version(uint64 version)
{
	if (version != cached_version)
		InvalidateSystemCaches();
	cached_version = version;
}

static bool is_filtered(LogicalDecodingContext *ctx, RepOriginId origin)
{
	return ctx->callbacks.filter_by_origin_cb != NULL && filter_by_origin_cb_wrapper(ctx, origin);
}

void merge_replay(HeldTransaction *held, bool sends, LogicalDecodingContext *ctx,
				  XLogRecordBuffer *buf)
{
	if (held->txn != NULL)
		held->txn->txn_flags &= ~RBTXN_IS_PREPARED;
	if (!sends || is_filtered(ctx, held->origin))
	{
		ReorderBufferForget(ctx->reorder, held->xid, buf->origptr);
		return;
	}
	use_catalog_version(held->catalog_version);
	row_order_begin(ctx->reorder,
					held->part_count > 1 && held->keeps_schema ? held->parts[0].group : 0);
	ReorderBufferCommit(ctx->reorder, held->xid, buf->origptr, buf->endptr, held->commit_time,
						held->origin, held->origin_lsn);
}

/* One exists, because the transaction that this node committed first is never blocked. */
static HeldTransaction *take_next(void)
{
	HeldTransaction *next = NULL;

	for (NdGroupId group = PLACEMENT_DEFAULT; next == NULL && group <= ENTRY_GROUPS_MAX; group++)
		if (batch.first[group] != NULL && batch.first[group]->transaction->blocked_count == 0)
			next = batch.first[group]->transaction;
	if (next == NULL)
		elog(ERROR, "nodedb: the transactions of a stream batch wait for each other");
	for (int i = 0; i < next->part_count; i++)
	{
		HeldPart *following = next->parts[i].next;

		batch.first[next->parts[i].group] = following;
		if (following != NULL)
			following->transaction->blocked_count--;
	}
	return next;
}

void merge_release(LogicalDecodingContext *ctx, XLogRecordBuffer *buf, uint64 barrier_number,
				   MergeVisit visit)
{
	for (uint64 left = batch.count; left > 0; left--)
	{
		CHECK_FOR_INTERRUPTS();
		visit(take_next(), barrier_number - (left - 1), ctx, buf);
	}
	if (TransactionIdIsValid(batch.oldest_running))
		ReorderBufferAbortOld(ctx->reorder, batch.oldest_running);
	UpdateDecodingStats(ctx);
	merge_begin();
}
