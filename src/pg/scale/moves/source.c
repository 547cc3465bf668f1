/*
 * source.c: a ready replica's end of a move. It runs in a branch, and sends one table's rows.
 *
 * Requests begin with u8 MoveRequest and u32 group. Numbers are in network byte order, a position is
 * two u64, and a name is u32 length and bytes.
 *
 *   ALIGN  position                   ->  position: the watermarks, once they have passed that one
 *   OPEN   position, schema, table    ->  u64 scan ID, position that the rows show, u64 heap bytes
 *   ROWS   u64 scan ID                ->  u8 last, u64 heap bytes read, u64 index delivered in
 *                                         group 1, and 'I' records of table 0 (capture/writeset.h)
 *
 * Invariants:
 * 1. All rows come from one snapshot, which is taken after the table is locked. The ledger, read
 *    under that snapshot, says which entries they show.
 * 2. A scan ID is valid only in the transaction that opened it, so no other replica can continue it.
 */
#include "moves_internal.h"

#include "capture/compressed.h"
#include "capture/writeset_internal.h"
#include "state/member/damage.h"
#include "operate/compare/ties.h"
#include "placement.h"
#include "stop_event.h"
#include "util/rights.h"
#include "wait.h"

#include "access/heapam.h"
#include "access/table.h"
#include "catalog/namespace.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/bufmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define REPLY_BYTES (1024 * 1024)
#define REPLY_BLOCKS 4096 /* limits the time of a request in a table with few live rows */

static struct
{
	LocalTransactionId lxid;
	uint64 id;
	Oid relid;
	Snapshot snapshot;
	BlockNumber end;
	BlockNumber block; /* the next row is in this block or a later one */
	OffsetNumber sent; /* the last row of `block` that has been sent, or 0 */
} scan;

/* ---- messages ---- */

void moves__put_position(StringInfo message, MovePosition position)
{
	pq_sendint64(message, position.group_index);
	pq_sendint64(message, position.schema_index);
}

MovePosition moves__get_position(StringInfo message)
{
	MovePosition position;

	position.group_index = pq_getmsgint64(message);
	position.schema_index = pq_getmsgint64(message);
	return position;
}

int moves__begin_record(StringInfo body, char op)
{
	int start = body->len;

	appendStringInfoSpaces(body, sizeof(uint32));
	appendStringInfoChar(body, op);
	return start;
}

void moves__end_record(StringInfo body, int start)
{
	uint32 len = body->len - start - sizeof(uint32);

	for (int i = 0; i < 4; i++)
		body->data[start + i] = (char) (len >> (8 * i));
}

void moves__put_varint(StringInfo body, uint64 value)
{
	for (; value >= 0x80; value >>= 7)
		appendStringInfoChar(body, (char) (value | 0x80));
	appendStringInfoChar(body, (char) value);
}

void moves__put_bytes(StringInfo body, const char *data, Size len)
{
	moves__put_varint(body, len);
	appendBinaryStringInfo(body, data, (int) len);
}

static char *get_name(StringInfo request)
{
	int len = (int) pq_getmsgint(request, 4);

	return pnstrdup(pq_getmsgbytes(request, len), len);
}

/* ---- rows ---- */

static void put_value(StringInfo body, StoredRow *row, Column *column, Datum value, uint8 flags)
{
	char scratch[8];
	const char *data;
	Size len;

	flags |= value_encode_column(column, value, row, VALUE_FOR_PEER, scratch, &data, &len);
	appendStringInfoChar(body, (char) flags);
	moves__put_bytes(body, data, len);
}

static void put_row(StringInfo body, Relation rel, RelationInfo *info, TupleTableSlot *slot)
{
	StoredRow row = {.rel = rel};
	int start = moves__begin_record(body, 'I');

	slot_getallattrs(slot);
	moves__put_varint(body, 0);
	moves__put_varint(body, info->n_columns);
	for (int i = 0; i < info->n_columns; i++)
	{
		int at = info->columns[i].attnum - 1;
		uint8 flags = i == 0 ? compressed_default_method() << VALUE_DEFAULT_METHOD_SHIFT : 0;

		if (slot->tts_isnull[at])
			appendStringInfoChar(body, (char) (VALUE_NULL | flags));
		else
			put_value(body, &row, &info->columns[i], slot->tts_values[at], flags);
	}
	moves__end_record(body, start);
}

/* Only the columns, because relation_entry_full() would also look into index expressions. */
static RelationInfo describe_columns(Relation rel)
{
	TupleDesc desc = RelationGetDescr(rel);
	RelationInfo info = {.columns = palloc0(Max(desc->natts, 1) * sizeof(Column))};

	for (int i = 0; i < desc->natts; i++)
	{
		Column *column = &info.columns[info.n_columns];

		if (TupleDescAttr(desc, i)->attisdropped)
			continue;
		column->attnum = TupleDescAttr(desc, i)->attnum;
		value_type_init(&column->type, TupleDescAttr(desc, i)->atttypid, CurrentMemoryContext);
		info.settings = Max(info.settings, column->type.settings);
		info.n_columns++;
	}
	return info;
}

static void put_rows(StringInfo body, Relation rel)
{
	MemoryContext caller = CurrentMemoryContext;
	MemoryContext row_context =
		AllocSetContextCreate(caller, "nodedb moved row", ALLOCSET_DEFAULT_SIZES);
	BlockNumber count = Min(REPLY_BLOCKS, scan.end - scan.block);
	BlockNumber end = scan.block + count;
	RelationInfo info = describe_columns(rel);
	int level = value_settings_begin(info.settings);
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	TableScanDesc rows = table_beginscan_strat(rel, scan.snapshot, 0, NULL, true, false);
	/* VACUUM may have cut off empty blocks, and the scan would then wrap around. */
	BlockNumber existing = ((HeapScanDesc) rows)->rs_nblocks;

	if (scan.block < existing)
		heap_setscanlimits(rows, scan.block, Min(count, existing - scan.block));
	for (bool more = scan.block < existing; more && body->len < REPLY_BYTES;)
	{
		CHECK_FOR_INTERRUPTS();
		more = table_scan_getnextslot(rows, ForwardScanDirection, slot);
		if (!more || (ItemPointerGetBlockNumber(&slot->tts_tid) == scan.block &&
					  ItemPointerGetOffsetNumber(&slot->tts_tid) <= scan.sent))
			continue;
		MemoryContextSwitchTo(row_context);
		put_row(body, rel, &info, slot);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(row_context);
		scan.block = ItemPointerGetBlockNumber(&slot->tts_tid);
		scan.sent = ItemPointerGetOffsetNumber(&slot->tts_tid);
	}
	if (body->len < REPLY_BYTES)
	{
		scan.block = end;
		scan.sent = InvalidOffsetNumber;
	}
	table_endscan(rows);
	ExecDropSingleTupleTableSlot(slot);
	value_settings_end(level);
	MemoryContextDelete(row_context);
}

/* ---- requests ---- */

pg_noreturn static void raise_changed(NdGroupId group)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("the source of data group %u, or one of its tables, has changed", group)));
}

static void wait_for_position(NdGroupId group, MovePosition position)
{
	if (replicas_group_is_remote(group))
		raise_changed(group);
	wait_watermark(group, position.group_index, nodedb_commit_timeout);
	wait_watermark(PLACEMENT_DEFAULT, position.schema_index, nodedb_commit_timeout);
}

static MovePosition read_ledger(NdGroupId group, Snapshot snapshot)
{
	Relation ledger = table_open(get_relname_relid("ledger", nodedb_schema_oid()), AccessShareLock);
	TableScanDesc rows = table_beginscan(ledger, snapshot, 0, NULL);
	MovePosition shown = {0};
	HeapTuple row;

	while ((row = heap_getnext(rows, ForwardScanDirection)) != NULL)
	{
		bool isnull;
		int32 of = DatumGetInt32(heap_getattr(row, 1, RelationGetDescr(ledger), &isnull));
		uint64 index = DatumGetInt64(heap_getattr(row, 2, RelationGetDescr(ledger), &isnull));

		if (of == (int32) group)
			shown.group_index = Max(shown.group_index, index);
		else if (of == PLACEMENT_DEFAULT)
			shown.schema_index = Max(shown.schema_index, index);
	}
	table_endscan(rows);
	table_close(ledger, AccessShareLock);
	return shown;
}

static void serve_align(NdGroupId group, StringInfo request, StringInfo reply)
{
	wait_for_position(group, moves__get_position(request));
	moves__put_position(reply, (MovePosition){nodedb_watermark_exact(group),
											  nodedb_watermark_exact(PLACEMENT_DEFAULT)});
	if (replicas_group_is_remote(group))
		raise_changed(group);
}

static void serve_open(NdGroupId group, StringInfo request, StringInfo reply)
{
	MovePosition required = moves__get_position(request);
	char *schema = get_name(request);
	RangeVar *name = makeRangeVar(schema, get_name(request), -1);
	Relation rel;

	wait_for_position(group, required);
	rel = table_openrv_extended(name, AccessShareLock, true);
	if (rel == NULL || rel->rd_rel->relkind != RELKIND_RELATION || !nodedb_is_distributed(rel) ||
		placement_group(RelationGetRelid(rel)) != group || replicas_group_is_remote(group))
		raise_changed(group);
	damage_check_access(rel);
	ties_refuse_source(RelationGetRelid(rel));
	scan.snapshot = RegisterSnapshotOnOwner(GetLatestSnapshot(), TopTransactionResourceOwner);
	scan.lxid = pg_lxid(MyProc);
	scan.id = (uint64) nodedb_shared->self << 48 ^ (uint64) GetCurrentTimestamp();
	scan.relid = RelationGetRelid(rel);
	scan.end = RelationGetNumberOfBlocks(rel);
	scan.block = 0;
	scan.sent = InvalidOffsetNumber;
	table_close(rel, NoLock);
	pq_sendint64(reply, scan.id);
	moves__put_position(reply, read_ledger(group, scan.snapshot));
	pq_sendint64(reply, (uint64) scan.end * BLCKSZ);
}

static void serve_rows(NdGroupId group, StringInfo request, StringInfo reply)
{
	StringInfoData body;
	Relation rel;
	Rights caller;

	if ((uint64) pq_getmsgint64(request) != scan.id || scan.lxid != pg_lxid(MyProc))
		raise_changed(group);
	STOP_EVENT("move-source");
	initStringInfo(&body);
	rel = table_open(scan.relid, AccessShareLock);
	PushActiveSnapshot(scan.snapshot);
	caller = rights_of_role(rel->rd_rel->relowner, RIGHTS_OWN_PATH);
	put_rows(&body, rel);
	rights_back(&caller);
	PopActiveSnapshot();
	table_close(rel, NoLock);
	pq_sendbyte(reply, scan.block == scan.end);
	pq_sendint64(reply, (uint64) scan.block * BLCKSZ);
	pq_sendint64(reply, pg_atomic_read_u64(&nodedb_groups[PLACEMENT_DEFAULT].delivered));
	appendBinaryStringInfo(reply, body.data, body.len);
	pfree(body.data);
}

void moves_serve_copy(StringInfo request, StringInfo reply)
{
	int kind = pq_getmsgbyte(request);
	NdGroupId group = pq_getmsgint(request, 4);

	if (group == 0 || group > placement_groups() || !superuser())
		raise_changed(group);
	if (kind == MOVE_REQUEST_ALIGN)
		serve_align(group, request, reply);
	else if (kind == MOVE_REQUEST_OPEN)
		serve_open(group, request, reply);
	else if (kind == MOVE_REQUEST_ROWS)
		serve_rows(group, request, reply);
	else
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION),
						errmsg("invalid request %d for the rows of a replica", kind)));
}
