/*
 * entries.c: follows the decoding of a stream through the marks that commits have in WAL (wal_mark.h).
 *
 * PostgreSQL has a table of functions that decode each kind of record. This process puts its own in
 * front of three of them. So it knows the entry of a transaction before anything of it is sent, and
 * can have PostgreSQL pass by a transaction as if the consumer had filtered its origin.
 *
 * Invariants:
 * 1. Entries of the default data group are committed in their order, on every node. So one number says
 *    what a consumer has.
 * 2. `last` is never ahead of what was sent: everything up to it lies in front of the place in WAL that
 *    the walsender has reached, or the consumer had it before.
 * 3. A transaction without a mark is of this node alone. It is not in the stream: on no other node would
 *    it be.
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
	uint64 done;	/* the consumer had it before */
	uint64 last;	/* invariant 2 */
	uint64 sent;	/* ... and was of interest */
	uint64 current; /* being sent; 0: none */
	XLogRecPtr end; /* of its commit */
	XLogRecPtr change;
	int changes;
	int messages;
	Place ahead;   /* applied here before the WAL came to this place, which is not reached yet */
	Places places; /* that were sent */
} stream;

XLogRecPtr entries_lsn(uint64 entry)
{
	return entry >= stream.last ? MyWalSnd->sentPtr : lsn_map_find(&stream.places, entry);
}

uint64 entries_sent(void)
{
	return stream.sent;
}

/* ---- what the consumer is told ---- */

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

/* Entries without a commit move it, too: else a consumer would seem to lag. */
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
			lsn_map_note(&stream.places, stream.last, reached);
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

static bool is_not_for_anybody(LogicalDecodingContext *ctx, RepOriginId origin)
{
	return true;
}

static void pass_by(Decode decode, LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	LogicalDecodeFilterByOriginCB filter = ctx->callbacks.filter_by_origin_cb;

	ctx->callbacks.filter_by_origin_cb = is_not_for_anybody;
	decode(ctx, buf);
	ctx->callbacks.filter_by_origin_cb = filter;
}

static void look_for_mark(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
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

/* 0: no entry brought the transaction. */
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
	/* Some plugins tell of the beginning and the end of a transaction without anything in it. */
	if (stream.messages > 2)
		stream.sent = entry;
}

static void look_at_end(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	uint64 entry;

	switch (stream.active ? XLogRecGetInfo(buf->record) & XLOG_XACT_OPMASK : XLOG_XACT_ASSIGNMENT)
	{
		case XLOG_XACT_COMMIT:
			entry = take_mark(XLogRecGetXid(buf->record));
			if (entry > stream.done)
				send_entry(entry, ctx, buf);
			else
				pass_by(decode_xact, ctx, buf);
			if (entry > stream.last)
				stream.last = entry;
			if (entry != 0)
				lsn_map_note(&stream.places, entry, buf->endptr);
			break;
		case XLOG_XACT_PREPARE:
		case XLOG_XACT_COMMIT_PREPARED:
			pass_by(decode_xact, ctx, buf);
			break;
		case XLOG_XACT_ABORT:
			(void) take_mark(XLogRecGetXid(buf->record));
			decode_xact(ctx, buf);
			break;
		default:
			decode_xact(ctx, buf);
	}
}

/* pg_logical_emit_message() has effect on its own node alone. */
static void look_at_message(LogicalDecodingContext *ctx, XLogRecordBuffer *buf)
{
	if (stream.active)
		pass_by(decode_message, ctx, buf);
	else
		decode_message(ctx, buf);
}

/* ---- a stream ---- */

static void stand_in_front(void)
{
	HASHCTL ctl = {.keysize = sizeof(TransactionId),
				   .entrysize = sizeof(MarkedTransaction),
				   .hcxt = TopMemoryContext};

	marked = hash_create("nodedb: entries of transactions", 256, &ctl,
						 HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	decode_xlog = RmgrTable[RM_XLOG_ID].rm_decode;
	decode_xact = RmgrTable[RM_XACT_ID].rm_decode;
	decode_message = RmgrTable[RM_LOGICALMSG_ID].rm_decode;
	RmgrTable[RM_XLOG_ID].rm_decode = look_for_mark;
	RmgrTable[RM_XACT_ID].rm_decode = look_at_end;
	RmgrTable[RM_LOGICALMSG_ID].rm_decode = look_at_message;
}

void entries_begin(uint64 done)
{
	if (marked == NULL)
		stand_in_front();
	memset(&stream, 0, sizeof(stream));
	stream.done = stream.last = done;
	stream.active = true;
}

void entries_end(void)
{
	stream.active = false;
}
