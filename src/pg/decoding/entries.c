/*
 * entries.c: maps decoded transactions to log entries, using their marks in the WAL (wal_mark.h).
 *
 * PostgreSQL has a table with a decode function for each kind of WAL record. This file wraps
 * four of them. It therefore knows a transaction's entry before any of it is sent, and can skip
 * the transaction as if the consumer had filtered its origin.
 *
 * With several data groups, an "entry" in this file is a transaction's number in the merged order
 * (merge.h).
 *
 * Invariants:
 * 1. Every node sends the entries in the same order, so one entry index describes what a consumer
 *    has received.
 * 2. `last` is never ahead of what was sent. Every entry up to it either precedes the reader's
 *    WAL position or was received by the consumer before this stream.
 * 3. A transaction without a mark is node-local. It is not streamed, because no other node could
 *    stream it.
 * 4. Once a limit has refused an entry, nothing more is sent or counted.
 */
#include "entries.h"

#include "barrier.h"
#include "callbacks.h"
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
static HTAB *marked; /* transactions with a mark that have not ended */

static struct
{
	bool active;
	bool merges;		/* it uses barriers */
	EntryLimit accepts; /* of an SQL function, or NULL in a walsender */
	bool is_stopped;	/* invariant 4 */
	uint64 done;		/* last entry received before this stream */
	uint64 last;		/* invariant 2 */
	uint64 sent;		/* last entry that had changes to send */
	uint64 current;		/* entry being sent, or 0 */
	XLogRecPtr end;		/* end of its commit record */
	XLogRecPtr change;	/* LSN of its last message */
	uint64 changes;		/* its messages that have got a position of their own */
	LsnMapPoint ahead;	/* an applied entry, and an LSN after it that is not yet sent */
	LsnMap lsn_map;		/* entries that were sent */
} stream;

XLogRecPtr entries_lsn(uint64 entry, XLogRecPtr reached)
{
	if (entry >= stream.last && merge_first_lsn() == InvalidXLogRecPtr && !stream.is_stopped)
		return reached;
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

uint64 entries_last(void)
{
	return Max(stream.last, stream.current);
}

bool entries_are_stopped(void)
{
	return stream.is_stopped;
}

/* ---- positions that are sent to the consumer ---- */

static bool is_sql(void)
{
	return stream.accepts != NULL;
}

static XLogRecPtr end_position(uint64 entry)
{
	return is_sql() ? position_after_rows(entry) : position_of_log(entry, POSITION_END);
}

/* What `changes` will be after a message with this LSN. */
static uint64 count_change(XLogRecPtr lsn)
{
	return stream.changes + (is_sql() || lsn != stream.change);
}

static XLogRecPtr change_position(uint64 count)
{
	const int places = POSITION_LAST_CHANGE - POSITION_FIRST_CHANGE + 1;

	if (is_sql())
		return position_of_row(stream.current, count);
	return position_of_log(stream.current, POSITION_FIRST_CHANGE + count % places);
}

XLogRecPtr entries_position(XLogRecPtr lsn)
{
	if (lsn == InvalidXLogRecPtr)
		return lsn;
	if (stream.current == 0)
		return end_position(stream.last);
	if (lsn >= stream.end)
		return end_position(stream.current);
	stream.changes = count_change(lsn);
	stream.change = lsn;
	return change_position(stream.changes);
}

XLogRecPtr entries_commit(void)
{
	if (stream.current == 0)
		return end_position(stream.last);
	if (is_sql())
		return end_position(stream.current) - 1;
	return position_of_log(stream.current, POSITION_COMMIT);
}

void entries_note_change(void)
{
	stream.sent = Max(stream.sent, stream.current);
}

XLogRecPtr entries_end_of_commit(void)
{
	return end_position(entries_last());
}

XLogRecPtr entries_next_position(XLogRecPtr lsn)
{
	return change_position(count_change(lsn));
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

	if (!ctx->fast_forward)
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
	if (stream.active && (stream.merges || is_sql()))
		ctx->streaming = false;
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
	if (!is_sql() && position_of_log(entry, POSITION_END) > lsn)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the WAL position of this node is lower than the log position"),
						errhint("Later commits advance the WAL position. Connect to another "
								"node, or try again later.")));
	stream.current = entry;
	stream.end = buf->endptr;
	stream.change = InvalidXLogRecPtr;
	stream.changes = 0;
}

/* `lsn` is where its commit record starts. */
static bool is_within_limit(uint64 entry, XLogRecPtr lsn)
{
	if (is_sql() && entry > stream.done && !stream.accepts(entry, lsn))
		stream.is_stopped = true;
	return !stream.is_stopped;
}

static void end_entry(uint64 entry)
{
	stream.current = 0;
	stream.last = Max(stream.last, entry);
}

static void decode_commit_of_one_group(LogicalDecodingContext *ctx, XLogRecordBuffer *buf,
									   const MarkedTransaction *transaction)
{
	uint64 entry = transaction == NULL ? 0 : transaction->marks[transaction->count - 1].index;
	bool counts = entry != 0 && is_within_limit(entry, buf->origptr);

	if (counts && entry > stream.done)
	{
		begin_entry(entry, buf->endptr, buf);
		decode_xact(ctx, buf);
	}
	else
		decode_without_sending(decode_xact, ctx, buf);
	if (!counts)
		return;
	end_entry(entry);
	lsn_map_note(&stream.lsn_map, entry, buf->endptr);
}

static void send_held(HeldTransaction *held, uint64 entry, LogicalDecodingContext *ctx,
					  XLogRecordBuffer *buf)
{
	bool counts = is_within_limit(entry, merge_commit_lsn(held));
	bool sends = counts && entry > stream.done && !ctx->fast_forward;

	if (sends)
		begin_entry(entry, merge_first_lsn(), buf);
	merge_replay(held, sends, ctx, buf);
	if (counts)
		end_entry(entry);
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
	merge_release(ctx, buf, barrier_number, send_held);
	if (!stream.is_stopped)
		lsn_map_note(&stream.lsn_map, barrier_number, buf->endptr);
}

static void decode_xact_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	TransactionId xid = XLogRecGetXid(buf->record);

	if (stream.active)
		callbacks_wrap(ctx, is_sql());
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

/*
 * Only transactional messages are replicated (notify/messages.c). PostgreSQL sorts a message by its
 * record's end, but other changes by their start. A tie could give nodes different orders.
 */
static void decode_message_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	XLogRecordBuffer untied = *buf;

	untied.endptr--;
	if (!stream.active)
		decode_message(ctx, buf);
	else if (((xl_logical_message *) XLogRecGetData(buf->record))->transactional)
		decode_message(ctx, &untied);
	else
		decode_without_sending(decode_message, ctx, buf);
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

void entries_begin(uint64 done, bool merges, EntryLimit accepts)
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
	stream.accepts = accepts;
	stream.active = true;
}

void entries_end(void)
{
	stream.active = false;
}
