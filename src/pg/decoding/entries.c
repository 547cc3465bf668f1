/*
 * entries.c: maps decoded transactions to log entries, using their marks in the WAL (wal_mark.h).
 *
 * PostgreSQL has a table with a decode function for each kind of WAL record. The walsender wraps
 * three of them. It therefore knows a transaction's entry before any of it is sent, and can skip
 * the transaction as if the consumer had filtered its origin.
 *
 * Invariants:
 * 1. Every node commits the entries of the default data group in log order, so one entry index
 *    describes what a consumer has received.
 * 2. `last` is never ahead of what was sent. Every entry up to it either precedes the walsender's
 *    WAL position or was received by the consumer before this stream.
 * 3. A transaction without a mark is node-local. It is not streamed, because no other node could
 *    stream it.
 */
#include "entries.h"

#include "placement.h"
#include "lsn_map.h"
#include "util/position.h"
#include "shmem.h"
#include "wal_mark.h"

#include "access/rmgr.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "replication/decode.h"
#include "replication/logical.h"
#include "replication/walsender_private.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

typedef void (*Decode)(LogicalDecodingContext *ctx, XLogRecordBuffer *buf);

typedef struct MarkedTransaction
{
	TransactionId xid;
	uint64 entry;
} MarkedTransaction;

static Decode decode_xlog;
static Decode decode_xact;
static Decode decode_message;
static HTAB *marked; /* transactions with a mark that have not ended */

static struct
{
	bool active;
	uint64 done;	/* last entry received before this stream */
	uint64 last;	/* invariant 2 */
	uint64 sent;	/* last entry that had changes to send */
	uint64 current; /* entry being sent, or 0 */
	XLogRecPtr end; /* end of its commit record */
	XLogRecPtr change;
	int changes;
	int messages;
	LsnMapPoint ahead; /* an applied entry, and an LSN after it that is not yet sent */
	LsnMap lsn_map;	   /* entries that were sent */
} stream;

XLogRecPtr entries_lsn(uint64 entry)
{
	return entry >= stream.last ? MyWalSnd->sentPtr : lsn_map_find(&stream.lsn_map, entry);
}

uint64 entries_sent(void)
{
	return stream.sent;
}

/* ---- positions that are sent to the consumer ---- */

XLogRecPtr entries_position(XLogRecPtr lsn)
{
	if (lsn == InvalidXLogRecPtr)
		return lsn;
	if (stream.current == 0)
		return position_of_log(stream.last, POSITION_END);
	stream.messages++;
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

static void decode_xlog_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	TransactionId xid = XLogRecGetXid(buf->record);
	NdGroupId group;
	uint64 entry;

	if (stream.active && wal_mark_read(buf->record, &group, &entry))
	{
		if (group != PLACEMENT_DEFAULT)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("cannot stream with log positions: data group %u has changes, "
								   "but log positions cover only data group %u",
								   group, PLACEMENT_DEFAULT)));
		((MarkedTransaction *) hash_search(marked, &xid, HASH_ENTER, NULL))->entry = entry;
	}
	decode_xlog(ctx, buf);
}

/* Remove and return the transaction's entry index, or 0 if it has no mark. */
static uint64 take_mark(TransactionId xid)
{
	MarkedTransaction *found = hash_search(marked, &xid, HASH_REMOVE, NULL);

	return found == NULL ? 0 : found->entry;
}

static void send_entry(uint64 entry, LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	if (position_of_log(entry, POSITION_END) > buf->endptr)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the WAL position of this node is lower than the log position"),
						errhint("Later commits advance the WAL position. Connect to another "
								"node, or try again later.")));
	stream.current = entry;
	stream.end = buf->endptr;
	stream.messages = 0;
	stream.changes = 0;
	decode_xact(ctx, buf);
	stream.current = 0;
	/* Some plugins send BEGIN and COMMIT even for an empty transaction. */
	if (stream.messages > 2)
		stream.sent = entry;
}

static void decode_xact_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	uint64 entry;

	switch (stream.active ? XLogRecGetInfo(buf->record) & XLOG_XACT_OPMASK : XLOG_XACT_ASSIGNMENT)
	{
		case XLOG_XACT_COMMIT:
			entry = take_mark(XLogRecGetXid(buf->record));
			if (entry > stream.done)
				send_entry(entry, ctx, buf);
			else
				decode_without_sending(decode_xact, ctx, buf);
			if (entry > stream.last)
				stream.last = entry;
			if (entry != 0)
				lsn_map_note(&stream.lsn_map, entry, buf->endptr);
			break;
		case XLOG_XACT_PREPARE:
		case XLOG_XACT_COMMIT_PREPARED:
			decode_without_sending(decode_xact, ctx, buf);
			break;
		case XLOG_XACT_ABORT:
			(void) take_mark(XLogRecGetXid(buf->record));
			decode_xact(ctx, buf);
			break;
		default:
			decode_xact(ctx, buf);
	}
}

/* Messages from pg_logical_emit_message() are node-local, so they are not streamed. */
static void decode_message_record(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	if (stream.active)
		decode_without_sending(decode_message, ctx, buf);
	else
		decode_message(ctx, buf);
}

/* ---- a stream ---- */

static void install_decode_wrappers(void)
{
	HASHCTL ctl = {.keysize = sizeof(TransactionId),
				   .entrysize = sizeof(MarkedTransaction),
				   .hcxt = TopMemoryContext};

	marked = hash_create("nodedb: entries of transactions", 256, &ctl,
						 HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	decode_xlog = RmgrTable[RM_XLOG_ID].rm_decode;
	decode_xact = RmgrTable[RM_XACT_ID].rm_decode;
	decode_message = RmgrTable[RM_LOGICALMSG_ID].rm_decode;
	RmgrTable[RM_XLOG_ID].rm_decode = decode_xlog_record;
	RmgrTable[RM_XACT_ID].rm_decode = decode_xact_record;
	RmgrTable[RM_LOGICALMSG_ID].rm_decode = decode_message_record;
}

void entries_begin(uint64 done)
{
	if (marked == NULL)
		install_decode_wrappers();
	memset(&stream, 0, sizeof(stream));
	stream.done = stream.last = done;
	stream.active = true;
}

void entries_end(void)
{
	stream.active = false;
}
