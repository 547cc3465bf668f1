/*
 * sql_reader.c: PostgreSQL's SQL functions that read and advance a slot, for cluster-wide slots.
 *
 * A call reads the same stream as a walsender (entries.h), and confirms it in the same way
 * (consumers.h). So consecutive calls can run on different nodes, and alternate with streaming.
 *
 * Invariants:
 * 1. With the same limits, a call that consumes covers what a call that peeks has shown, on any node.
 * 2. A call confirms only after it has read everything, so an error in it consumes nothing.
 * 3. The local slot never passes a tentative confirmation. It never moves into a batch either, whose
 *    numbers it would change (merge.h).
 */
#include "barrier.h"
#include "consumers.h"
#include "current_lsn.h"
#include "entries.h"
#include "merge.h"
#include "shmem.h"
#include "state/member/serving.h"
#include "state/worker/workers.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"
#include "util/position.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xlogutils.h"
#include "catalog/pg_type_d.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "replication/logical.h"
#include "replication/slot.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/pg_lsn.h"
#include "utils/resowner.h"

#define BARRIER_POLL_MS 2
#define NO_LIMIT PG_UINT64_MAX

/* For ../redirect/redirect.c. */
extern Datum slots_advance(PG_FUNCTION_ARGS);
extern Datum slots_get_changes(PG_FUNCTION_ARGS);
extern Datum slots_get_binary_changes(PG_FUNCTION_ARGS);
extern Datum slots_peek_changes(PG_FUNCTION_ARGS);
extern Datum slots_peek_binary_changes(PG_FUNCTION_ARGS);

typedef struct Reading
{
	const char *slot;
	uint64 made;	 /* see slots.h */
	XLogRecPtr upto; /* the argument: a position of any kind, or 0 */
	bool consumes;
	bool is_binary;
	List *options;
	ReturnSetInfo *result; /* NULL if the call only advances the slot */
	int64 rows;
	int64 rows_max;
	uint64 entry_max;
	XLogRecPtr lsn_max; /* no commit that starts at or after it is read */
	XLogRecPtr end_lsn; /* decoding ends here, or with the batch that is open here */
} Reading;

static Reading reading;

/* ---- limits ---- */

/*
 * Whether pg_current_wal_lsn() or its like can have returned the LSN on this node, since the slot's
 * start. A plain LSN does not name its node, so this is the only defense against that of another.
 */
static bool is_local_lsn(XLogRecPtr lsn, XLogRecPtr end)
{
	ReadLocalXLogPageNoWaitPrivate state = {0};
	XLogReaderState *reader;
	bool is_record;

	if (lsn < MyReplicationSlot->data.restart_lsn)
		return false;
	if (lsn >= end)
		return lsn == end || (end % XLOG_BLCKSZ == 0 && lsn <= end + SizeOfXLogLongPHD);
	if (lsn % XLOG_BLCKSZ == 0)
		return true;
	reader = XLogReaderAllocate(wal_segment_size, NULL,
								XL_ROUTINE(.page_read = read_local_xlog_page_no_wait,
										   .segment_open = wal_segment_open,
										   .segment_close = wal_segment_close),
								&state);
	if (reader == NULL)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	is_record = XLogFindNextRecord(reader, lsn) == lsn;
	XLogReaderFree(reader);
	return is_record;
}

static void set_limits(void)
{
	XLogRecPtr upto = reading.upto;

	reading.end_lsn = current_lsn_flush();
	reading.entry_max = reading.lsn_max = NO_LIMIT;
	/* People write FF/FFFFFFFF or the like for "everything". */
	if (upto == InvalidXLogRecPtr ||
		(!position_says_row(upto) && (uint32) upto == PG_UINT32_MAX && upto > reading.end_lsn))
		return;
	if (position_says_row(upto))
		reading.entry_max = position_entry_of_row(upto);
	else if (position_says_log(upto) && position_entry(upto) <= barrier_watermark_sum())
		reading.entry_max = position_entry(upto);
	else if (is_local_lsn(upto - (upto % 8 == 1), reading.end_lsn)) /* or the byte after one */
		reading.lsn_max = reading.end_lsn = Min(upto, reading.end_lsn);
	else
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("%X/%X is not a position of replication slot \"%s\" on this node",
						LSN_FORMAT_ARGS(upto), reading.slot),
				 errdetail("It is outdated, or an LSN of another node, which could skip changes."),
				 errhint("Pass NULL, an LSN that the slot has returned, or a result of "
						 "pg_current_wal_lsn() on the same node.")));
}

static bool accepts_entry(uint64 entry, XLogRecPtr lsn)
{
	return entry <= reading.entry_max && lsn < reading.lsn_max && reading.rows < reading.rows_max;
}

/* ---- decoding ---- */

static void clear_output(LogicalDecodingContext *ctx, XLogRecPtr lsn, TransactionId xid, bool last)
{
	resetStringInfo(ctx->out);
}

static void return_row(LogicalDecodingContext *ctx, XLogRecPtr lsn, TransactionId xid, bool last)
{
	text *data = cstring_to_text_with_len(ctx->out->data, ctx->out->len); /* or bytea */

	tuplestore_putvalues(reading.result->setResult, reading.result->setDesc,
						 (Datum[]){LSNGetDatum(entries_position(lsn)), TransactionIdGetDatum(xid),
								   PointerGetDatum(data)},
						 (bool[]){false, false, false});
	pfree(data);
	reading.rows++;
}

/* A transaction before the end is held back, and the WAL that follows may not have its barrier. */
static void await_wal_after(XLogRecPtr lsn, uint64 *deadline_ms)
{
	if (*deadline_ms == 0)
		*deadline_ms = monotonic_ms() + nodedb_commit_timeout;
	entries_request_barrier();
	while (GetFlushRecPtr(NULL) <= lsn)
	{
		if (monotonic_ms() >= *deadline_ms)
			ereport(ERROR,
					(errcode(ERRCODE_CANNOT_CONNECT_NOW),
					 errmsg("could not order the latest changes of replication slot \"%s\"",
							reading.slot),
					 errdetail("A data group has no majority, or no background worker was free."),
					 errhint("Nothing was consumed. Check nodedb.status(), and try again.")));
		latch_sleep(BARRIER_POLL_MS, PG_WAIT_EXTENSION);
		entries_request_barrier();
	}
}

/* Returns the LSN up to which the WAL was decoded. */
static XLogRecPtr decode_to_limit(LogicalDecodingContext *ctx)
{
	XLogReaderState *wal = ctx->reader;
	uint64 deadline_ms = 0;
	char *problem = NULL;

	XLogBeginRead(wal, MyReplicationSlot->data.restart_lsn);
	while (!entries_are_stopped() && accepts_entry(entries_last() + 1, InvalidXLogRecPtr))
	{
		CHECK_FOR_INTERRUPTS();
		if (wal->EndRecPtr >= reading.end_lsn)
		{
			if (merge_first_lsn() == InvalidXLogRecPtr || merge_first_lsn() >= reading.end_lsn)
				break;
			await_wal_after(wal->EndRecPtr, &deadline_ms);
		}
		if (XLogReadRecord(wal, &problem) != NULL)
			LogicalDecodingProcessRecord(ctx, wal);
		else if (problem != NULL)
			elog(ERROR, "could not read the WAL of replication slot \"%s\": %s", reading.slot,
				 problem);
	}
	return wal->EndRecPtr;
}

static void confirm_stream(XLogRecPtr reached)
{
	uint64 last = entries_last();
	XLogRecPtr lsn;

	/* A statement that writes has taken a command ID, but gets an XID only with its first row. */
	CommandCounterIncrement();
	if (reading.rows > 0 && GetCurrentCommandId(false) != FirstCommandId)
		(void) GetTopTransactionId();
	/* Without a plugin, no entry is known to be empty. */
	consumers_confirm_in_sql((Confirmation){last, reading.result != NULL ? entries_sent() : last},
							 reading.rows > 0 || TransactionIdIsValid(GetTopTransactionIdIfAny()));
	lsn = entries_lsn(consumers_confirmed(reading.slot, reading.made).entry, reached);
	if (lsn < MyReplicationSlot->data.confirmed_flush)
		return;
	LogicalConfirmReceivedLocation(lsn);
	ReplicationSlotMarkDirty();
}

static void refuse_missing_changes(void)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("replication slot \"%s\" lacks changes on this node", reading.slot),
					errdetail("This node has received the slot later than the other nodes, and the "
							  "earlier changes have not been consumed."),
					errhint("Use another node, or create the slot again and resynchronize the "
							"consumer.")));
}

/* The slot is looked up after it was acquired, because it may have been replaced until then. */
static void begin_stream(void)
{
	ClusterSlot slot;
	uint64 done;

	slots_find_for_consumer(reading.slot, &slot);
	if (!slot.is_here)
		refuse_missing_changes();
	if (!slot.uses_barriers && slots_need_barriers())
		slots_refuse_added_groups(reading.slot);
	reading.made = slot.made;
	done = consumers_begin(&slot, reading.consumes);
	if (done < slot.begins)
		refuse_missing_changes();
	entries_begin(done, slot.uses_barriers, accepts_entry);
}

static void read_acquired_slot(void)
{
	LogicalDecodingContext *ctx;
	XLogRecPtr reached;

	begin_stream();
	ctx = CreateDecodingContext(InvalidXLogRecPtr, reading.options, reading.result == NULL,
								XL_ROUTINE(.page_read = read_local_xlog_page,
										   .segment_open = wal_segment_open,
										   .segment_close = wal_segment_close),
								clear_output, return_row, NULL);
	if (reading.result != NULL && !reading.is_binary &&
		ctx->options.output_type != OUTPUT_PLUGIN_TEXTUAL_OUTPUT)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("logical decoding output plugin \"%s\" produces binary output",
							   NameStr(MyReplicationSlot->data.plugin)),
						errhint("Use the function for binary changes.")));
	set_limits();
	InvalidateSystemCaches(); /* decoding sees the catalogs of the past */
	reached = decode_to_limit(ctx);
	FreeDecodingContext(ctx);
	if (reading.consumes)
		confirm_stream(reached);
}

static void read_slot(void)
{
	/* Each decoded transaction runs in a subtransaction, whose end replaces these. */
	MemoryContext caller = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;

	CheckLogicalDecodingRequirements();
	slots_await_earlier_commits();
	consumers_acquire_slot(reading.slot);
	PG_TRY();
	{
		read_acquired_slot();
	}
	PG_FINALLY();
	{
		entries_end();
		InvalidateSystemCaches();
		if (MyReplicationSlot != NULL)
			ReplicationSlotRelease();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(caller);
	CurrentResourceOwner = owner;
}

/* ---- the functions ---- */

/* Otherwise PostgreSQL's function runs, also for a node's own slot with a cluster-wide name. */
static bool names_cluster_slot(FunctionCallInfo fcinfo)
{
	ClusterSlot slot;

	CheckSlotPermissions();
	entries_end(); /* a walsender can run SQL after its stream */
	if (PG_ARGISNULL(0) || RecoveryInProgress() || worker_own_kind() == WORKER_SLOTS)
		return false;
	slots_find_for_consumer(NameStr(*PG_GETARG_NAME(0)), &slot);
	return slot.is_here || slot.is_being_made;
}

/* Returns false unless the array consists of names and values. */
static bool parse_options(ArrayType *array, List **options)
{
	Datum *texts;
	int count;

	if (ARR_NDIM(array) > 1 || array_contains_nulls(array))
		return false;
	deconstruct_array(array, TEXTOID, -1, false, TYPALIGN_INT, &texts, NULL, &count);
	for (int i = 1; i < count; i += 2)
		*options =
			lappend(*options, makeDefElem(TextDatumGetCString(texts[i - 1]),
										  (Node *) makeString(TextDatumGetCString(texts[i])), -1));
	return count % 2 == 0;
}

/* PostgreSQL reads only flushed WAL, and replicated commits do not wait for a flush. */
static void flush_earlier_commits(void)
{
	if (RecoveryInProgress() || worker_own_kind() == WORKER_SLOTS)
		return;
	if (serving_check().ready)
		slots_await_earlier_commits();
	(void) current_lsn_flush();
}

static Datum read_changes(FunctionCallInfo fcinfo, PGFunction original, bool consumes, bool binary)
{
	int32 rows_max = PG_ARGISNULL(2) ? 0 : PG_GETARG_INT32(2);
	List *options = NIL;

	/* PostgreSQL's function reports invalid options before it reads anything. */
	if (!names_cluster_slot(fcinfo) || PG_ARGISNULL(3) ||
		!parse_options(PG_GETARG_ARRAYTYPE_P(3), &options))
	{
		flush_earlier_commits();
		return original(fcinfo);
	}
	InitMaterializedSRF(fcinfo, 0);
	reading = (Reading){.slot = NameStr(*PG_GETARG_NAME(0)),
						.upto = PG_ARGISNULL(1) ? InvalidXLogRecPtr : PG_GETARG_LSN(1),
						.consumes = consumes,
						.is_binary = binary,
						.options = options,
						.result = (ReturnSetInfo *) fcinfo->resultinfo,
						.rows_max = rows_max != 0 ? rows_max : PG_INT64_MAX};
	read_slot();
	return (Datum) 0;
}

Datum slots_advance(PG_FUNCTION_ARGS)
{
	XLogRecPtr upto = PG_GETARG_LSN(1);
	TupleDesc row;

	if (!names_cluster_slot(fcinfo) || upto == InvalidXLogRecPtr)
		return pg_replication_slot_advance(fcinfo);
	reading = (Reading){.slot = NameStr(*PG_GETARG_NAME(0)),
						.upto = upto,
						.consumes = true,
						.rows_max = PG_INT64_MAX};
	read_slot();
	if (reading.entry_max != NO_LIMIT && reading.entry_max > entries_last())
		upto = position_after_rows(entries_last());
	if (get_call_result_type(fcinfo, NULL, &row) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "nodedb: pg_replication_slot_advance() must return a row");
	return HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(row),
											 (Datum[]){PG_GETARG_DATUM(0), LSNGetDatum(upto)},
											 (bool[]){false, false}));
}

Datum slots_get_changes(PG_FUNCTION_ARGS)
{
	return read_changes(fcinfo, pg_logical_slot_get_changes, true, false);
}

Datum slots_get_binary_changes(PG_FUNCTION_ARGS)
{
	return read_changes(fcinfo, pg_logical_slot_get_binary_changes, true, true);
}

Datum slots_peek_changes(PG_FUNCTION_ARGS)
{
	return read_changes(fcinfo, pg_logical_slot_peek_changes, false, false);
}

Datum slots_peek_binary_changes(PG_FUNCTION_ARGS)
{
	return read_changes(fcinfo, pg_logical_slot_peek_binary_changes, false, true);
}
