/*
 * entries.c: maps decoded transactions to log entries, using their marks in the WAL (wal_mark.h).
 *
 * PostgreSQL has a table with a decode function for each kind of WAL record. The walsender wraps
 * four of them. It therefore knows a transaction's entry before any of it is sent, and can skip
 * the transaction as if the consumer had filtered its origin.
 *
 * With several data groups, an "entry" in this file is a transaction's number in the merged order
 * (merge.h).
 *
 * Invariants:
 * 1. Every node sends the entries in the same order, so one entry index describes what a consumer
 *    has received.
 * 2. `last` is never ahead of what was sent. Every entry up to it either precedes the walsender's
 *    WAL position or was received by the consumer before this stream.
 * 3. A transaction without a mark is node-local. It is not streamed, because no other node could
 *    stream it.
 * 4. After SQL functions have moved a slot, its first batch may be incomplete, and so has no valid
 *    numbers. Its transactions repeat the stream's start position, which confirms none of them.
 */
#include "entries.h"

#include "barrier.h"
#include "placement.h"
#include "lsn_map.h"
#include "merge.h"
#include "util/hash_table.h"
#include "util/position.h"
#include "shmem.h"
#include "slots.h"
#include "state/commit/wal_mark.h"

#include "access/rmgr.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "miscadmin.h"
#include "replication/decode.h"
#include "replication/logical.h"
#include "replication/message.h"
#include "replication/slot.h"
#include "replication/snapbuild.h"
#include "replication/walsender_private.h"

typedef void (*Decode)(LogicalDecodingContext *ctx, XLogRecordBuffer *buf);

typedef struct MarkedTransaction
{
	TransactionId xid;
	int count;
	WalMark *marks; /* in TopMemoryContext, until the transaction's end is decoded */
} MarkedTransaction;

static Decode decode_xlog;
static Decode decode_xact;
static Decode decode_message;
static Decode decode_standby;
static OutputPluginCallbacks plugin; /* the original ones */
static bool shows_node_positions;	 /* during a call of an SQL function */
static HTAB *marked;				 /* transactions with a mark that have not ended */

static struct
{
	bool active;
	bool merges;				 /* it uses barriers */
	bool is_in_incomplete_batch; /* invariant 4 */
	uint64 barrier_number;		 /* of the batch that is being sent */
	uint64 done;				 /* last entry received before this stream */
	uint64 last;				 /* invariant 2 */
	uint64 sent;				 /* last entry that had changes to send */
	uint64 current;				 /* entry being sent, or 0 */
	XLogRecPtr end;				 /* end of its commit record */
	XLogRecPtr change;
	int changes;
	int messages;
	LsnMapPoint ahead; /* an applied entry, and an LSN after it that is not yet sent */
	LsnMap lsn_map;	   /* entries that were sent */
} stream;

XLogRecPtr entries_lsn(uint64 entry)
{
	if (entry >= stream.last && merge_first_lsn() == InvalidXLogRecPtr &&
		!stream.is_in_incomplete_batch)
		return MyWalSnd->sentPtr;
	return lsn_map_find(&stream.lsn_map, entry);
}

void entries_request_barrier(void)
{
	if (stream.current == 0 && merge_last_lsn() != InvalidXLogRecPtr)
		barrier_request(merge_last_lsn());
}

uint64 entries_sent(void)
{
	return stream.sent;
}

/* ---- positions that are sent to the consumer ---- */

XLogRecPtr entries_position(XLogRecPtr lsn)
{
	stream.messages += stream.current != 0;
	if (lsn == InvalidXLogRecPtr)
		return lsn;
	if (stream.current == 0)
		return position_of_log(stream.last, POSITION_END);
	if (lsn >= stream.end)
		return position_of_log(stream.current, POSITION_END);
	if (lsn != stream.change)
		stream.changes++;
	stream.change = lsn;
	return position_of_log(stream.current,
						   POSITION_FIRST_CHANGE +
							   stream.changes % (POSITION_LAST_CHANGE - POSITION_FIRST_CHANGE + 1));
}

XLogRecPtr entries_commit(void)
{
	if (stream.current == 0)
		return position_of_log(stream.last, POSITION_END);
	return position_of_log(stream.current, POSITION_COMMIT);
}

/* Entries without a commit advance the position too, or the consumer would appear to lag. */
XLogRecPtr entries_progress(void)
{
	XLogRecPtr reached = MyWalSnd->sentPtr;

	if (stream.merges)
		return position_of_log(stream.last, POSITION_END);
	if (stream.ahead.lsn == InvalidXLogRecPtr)
	{
		stream.ahead.entry = nodedb_watermark(PLACEMENT_DEFAULT);
		pg_memory_barrier();
		stream.ahead.lsn = GetXLogInsertRecPtr();
	}
	if (reached >= stream.ahead.lsn)
	{
		if (stream.ahead.entry > stream.last)
		{
			stream.last = stream.ahead.entry;
			lsn_map_note(&stream.lsn_map, stream.last, reached);
		}
		stream.ahead.lsn = InvalidXLogRecPtr;
	}
	return position_of_log(stream.last, POSITION_END);
}

uint64 entries_had(uint64 entry)
{
	if (entry < stream.last)
		return entry;
	(void) entries_progress();
	return Max(entry, stream.last);
}

/* ---- decoding ---- */

static bool filter_every_origin(LogicalDecodingContext *ctx, RepOriginId origin)
{
	return true;
}

static void decode_without_sending(Decode decode, LogicalDecodingContext *ctx,
								   XLogRecordBuffer *buf)
{
	LogicalDecodeFilterByOriginCB filter = ctx->callbacks.filter_by_origin_cb;

	ctx->callbacks.filter_by_origin_cb = filter_every_origin;
	decode(ctx, buf);
	ctx->callbacks.filter_by_origin_cb = filter;
}

/*
 * A transaction that is sent while it is running could not be held back. The first record that a
 * slot decodes is of one of the wrapped kinds.
 */
static void prevent_early_sending(LogicalDecodingContext *ctx)
{
	if (stream.active && stream.merges)
		ctx->streaming = false;
}

static void call_with_positions(LogicalDecodingContext *ctx, ReorderBufferTXN *txn, bool commits)
{
	XLogRecPtr final_lsn = txn->final_lsn;
	XLogRecPtr end_lsn = txn->end_lsn;

	txn->final_lsn =
		shows_node_positions ? position_of_node(final_lsn, nodedb_shared->self) : entries_commit();
	txn->end_lsn = shows_node_positions ? position_of_node(end_lsn, nodedb_shared->self)
										: position_of_log(stream.current, POSITION_END);
	PG_TRY();
	{
		if (commits)
			plugin.commit_cb(ctx, txn, txn->final_lsn);
		else
			plugin.begin_cb(ctx, txn);
	}
	PG_FINALLY();
	{
		txn->final_lsn = final_lsn;
		txn->end_lsn = end_lsn;
	}
	PG_END_TRY();
}

static void begin_in_plugin(LogicalDecodingContext *ctx, ReorderBufferTXN *txn)
{
	call_with_positions(ctx, txn, false);
}

static void commit_in_plugin(LogicalDecodingContext *ctx, ReorderBufferTXN *txn, XLogRecPtr lsn)
{
	call_with_positions(ctx, txn, true);
}

/*
 * A plugin can print a transaction's LSNs, which its consumer then confirms. In a stream, those of
 * pgoutput are rewritten in its messages instead (walsender.c).
 */
static void show_positions_to_plugin(LogicalDecodingContext *ctx)
{
	bool is_wanted = shows_node_positions ||
					 (stream.active && strcmp(NameStr(ctx->slot->data.plugin), "pgoutput") != 0);

	if (!is_wanted || ctx->callbacks.begin_cb == begin_in_plugin)
		return;
	plugin = ctx->callbacks;
	ctx->callbacks.begin_cb = begin_in_plugin;
	ctx->callbacks.commit_cb = commit_in_plugin;
}

static void add_mark(TransactionId xid, const WalMark *mark)
{
	bool found;
	MarkedTransaction *transaction = hash_search(marked, &xid, HASH_ENTER, &found);

	if (found)
		transaction->marks =
			repalloc(transaction->marks, (transaction->count + 1) * sizeof(WalMark));
	else
	{
		transaction->count = 0;
		transaction->marks = MemoryContextAlloc(TopMemoryContext, sizeof(WalMark));
	}
	transaction->marks[transaction->count++] = *mark;
}

static void forget_marks(TransactionId xid)
{
	MarkedTransaction *found = hash_search(marked, &xid, HASH_REMOVE, NULL);

	if (found != NULL)
		pfree(found->marks);
}

static void decode_xlog_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	WalMark mark;

	prevent_early_sending(ctx);
	if (stream.active && wal_mark_read(buf->record, &mark))
	{
		if (mark.group != PLACEMENT_DEFAULT && !stream.merges)
			slots_refuse_added_groups(NameStr(MyReplicationSlot->data.name));
		add_mark(XLogRecGetXid(buf->record), &mark);
	}
	decode_xlog(ctx, buf);
}

/* `lsn` is the LSN from which a consumer would have to continue if it lacked the entry. */
static void begin_entry(uint64 entry, XLogRecPtr lsn, const XLogRecordBuffer *buf)
{
	if (position_of_log(entry, POSITION_END) > lsn)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the WAL position of this node is lower than the log position"),
						errhint("Later commits advance the WAL position. Connect to another "
								"node, or try again later.")));
	stream.current = entry;
	stream.end = buf->endptr;
	stream.messages = 0;
	stream.changes = 0;
}

static void end_entry(void)
{
	/* Some plugins send BEGIN and COMMIT even for an empty transaction. */
	if (stream.messages > 2)
		stream.sent = stream.current;
	stream.current = 0;
}

static void decode_commit_of_one_group(LogicalDecodingContext *ctx, XLogRecordBuffer *buf,
									   const MarkedTransaction *transaction)
{
	uint64 entry = transaction == NULL ? 0 : transaction->marks[transaction->count - 1].index;

	if (entry > stream.done)
	{
		begin_entry(entry, buf->endptr, buf);
		decode_xact(ctx, buf);
		end_entry();
	}
	else
		decode_without_sending(decode_xact, ctx, buf);
	stream.last = Max(stream.last, entry);
	if (entry != 0)
		lsn_map_note(&stream.lsn_map, entry, buf->endptr);
}

static void send_held(HeldTransaction *held, uint64 entry, LogicalDecodingContext *ctx,
					  XLogRecordBuffer *buf)
{
	bool sends = entry > stream.done;

	if (stream.is_in_incomplete_batch && entry < stream.barrier_number)
	{
		sends = stream.barrier_number > stream.done;
		entry = stream.done;
	}
	if (sends)
		begin_entry(entry, merge_first_lsn(), buf);
	merge_replay(held, sends, ctx, buf);
	if (sends)
		end_entry();
	stream.last = Max(stream.last, entry);
}

static void decode_commit_of_several_groups(LogicalDecodingContext *ctx, XLogRecordBuffer *buf,
											const MarkedTransaction *transaction)
{
	xl_xact_parsed_commit commit;
	uint64 barrier_number = 0;

	ParseCommitRecord(XLogRecGetInfo(buf->record), (xl_xact_commit *) XLogRecGetData(buf->record),
					  &commit);
	if (transaction == NULL || commit.dbId != MyDatabaseId ||
		SnapBuildXactNeedsSkip(ctx->snapshot_builder, buf->origptr))
	{
		decode_without_sending(decode_xact, ctx, buf);
		if (commit.nmsgs > 0)
			merge_note_catalog_change();
		return;
	}
	merge_hold(ctx, buf, &commit, transaction->marks, transaction->count);
	if (!transaction->marks[0].is_barrier)
		return;
	for (int i = 0; i < transaction->count; i++)
		barrier_number += transaction->marks[i].index;
	stream.barrier_number = barrier_number;
	merge_release(ctx, buf, barrier_number, send_held);
	stream.is_in_incomplete_batch = false;
	lsn_map_note(&stream.lsn_map, barrier_number, buf->endptr);
}

static void decode_xact_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	TransactionId xid = XLogRecGetXid(buf->record);

	show_positions_to_plugin(ctx);
	switch (stream.active ? XLogRecGetInfo(buf->record) & XLOG_XACT_OPMASK : XLOG_XACT_ASSIGNMENT)
	{
		case XLOG_XACT_COMMIT:
			if (stream.merges)
				decode_commit_of_several_groups(ctx, buf,
												hash_search(marked, &xid, HASH_FIND, NULL));
			else
				decode_commit_of_one_group(ctx, buf, hash_search(marked, &xid, HASH_FIND, NULL));
			forget_marks(xid);
			break;
		case XLOG_XACT_PREPARE:
		case XLOG_XACT_COMMIT_PREPARED:
			decode_without_sending(decode_xact, ctx, buf);
			merge_note_catalog_change();
			break;
		case XLOG_XACT_ABORT:
			forget_marks(xid);
			decode_xact(ctx, buf);
			break;
		default:
			decode_xact(ctx, buf);
	}
}

static void decode_standby_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	prevent_early_sending(ctx);
	if (!stream.active || !merge_decode_running(ctx, buf))
		decode_standby(ctx, buf);
}

/* Only transactional messages are replicated (notify/messages.c). */
static void decode_message_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	if (stream.active && !((xl_logical_message *) XLogRecGetData(buf->record))->transactional)
		decode_without_sending(decode_message, ctx, buf);
	else
		decode_message(ctx, buf);
}

/* ---- a stream ---- */

static void install_decode_wrappers(void)
{
	marked = hash_table_create("nodedb: entries of transactions", 256, sizeof(TransactionId),
							   sizeof(MarkedTransaction), TopMemoryContext);
	decode_xlog = RmgrTable[RM_XLOG_ID].rm_decode;
	decode_xact = RmgrTable[RM_XACT_ID].rm_decode;
	decode_message = RmgrTable[RM_LOGICALMSG_ID].rm_decode;
	decode_standby = RmgrTable[RM_STANDBY_ID].rm_decode;
	RmgrTable[RM_STANDBY_ID].rm_decode = decode_standby_record;
	RmgrTable[RM_XLOG_ID].rm_decode = decode_xlog_record;
	RmgrTable[RM_XACT_ID].rm_decode = decode_xact_record;
	RmgrTable[RM_LOGICALMSG_ID].rm_decode = decode_message_record;
}

void entries_begin(uint64 done, bool merges)
{
	HASH_SEQ_STATUS scan;
	const MarkedTransaction *transaction;

	if (marked == NULL)
		install_decode_wrappers();
	/* This stream may read the marks of an earlier one again. */
	hash_seq_init(&scan, marked);
	while ((transaction = hash_seq_search(&scan)) != NULL)
		forget_marks(transaction->xid);
	merge_begin();
	memset(&stream, 0, sizeof(stream));
	stream.done = stream.last = done;
	stream.merges = merges;
	stream.is_in_incomplete_batch =
		merges && position_says_node(MyReplicationSlot->data.confirmed_flush);
	stream.active = true;
}

void entries_end(void)
{
	stream.active = false;
}

Datum entries_read_with_node_positions(PGFunction read, FunctionCallInfo fcinfo)
{
	volatile Datum result = (Datum) 0;

	if (marked == NULL)
		install_decode_wrappers();
	entries_end(); /* a walsender can run SQL after its stream */
	shows_node_positions = true;
	PG_TRY();
	{
		result = read(fcinfo);
	}
	PG_FINALLY();
	{
		shows_node_positions = false;
	}
	PG_END_TRY();
	return result;
}
