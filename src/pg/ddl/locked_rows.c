/*
 * locked_rows.c: the source and the sink of the rows that a schema change copies (locked_rows.h).
 *
 * Invariants:
 * 1. The caller's lock keeps writers out, so the latest snapshot shows all rows, whatever the
 *    transaction's isolation level is.
 * 2. A saved or written row is formed again. It has the values of columns that were added later,
 *    and nothing of dropped columns.
 */
#include "locked_rows.h"

#include "access/detoast.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* ---- the source ---- */

static MemoryContext create_row_context(void)
{
	return AllocSetContextCreate(CurrentMemoryContext, "nodedb locked row", ALLOCSET_DEFAULT_SIZES);
}

static void visit_row(MemoryContext context, TupleTableSlot *row, RowVisitor visit, void *arg)
{
	MemoryContext caller = MemoryContextSwitchTo(context);

	CHECK_FOR_INTERRUPTS();
	visit(row, arg);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(context);
}

static void read_rows(Relation rel, TupleDesc columns, Snapshot shown, RowVisitor visit, void *arg)
{
	MemoryContext context = create_row_context();
	Snapshot snapshot = RegisterSnapshot(shown);
	TupleTableSlot *slot = MakeSingleTupleTableSlot(columns, table_slot_callbacks(rel));
	TableScanDesc scan = table_beginscan_strat(rel, snapshot, 0, NULL, true, false);

	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
		visit_row(context, slot, visit, arg);
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	MemoryContextDelete(context);
}

void locked_rows_read_as(Relation rel, TupleDesc columns, RowVisitor visit, void *arg)
{
	read_rows(rel, columns, GetLatestSnapshot(), visit, arg);
}

void locked_rows_read_under(Relation rel, Snapshot snapshot, RowVisitor visit, void *arg)
{
	read_rows(rel, RelationGetDescr(rel), snapshot, visit, arg);
}

void locked_rows_read(Relation rel, RowVisitor visit, void *arg)
{
	locked_rows_read_as(rel, RelationGetDescr(rel), visit, arg);
}

static TupleDesc live_columns(TupleDesc all)
{
	TupleDesc live;
	int n = 0;

	for (int i = 0; i < all->natts; i++)
		n += !TupleDescAttr(all, i)->attisdropped;
	live = CreateTemplateTupleDesc(n);
	n = 0;
	for (int i = 0; i < all->natts; i++)
		if (!TupleDescAttr(all, i)->attisdropped)
			TupleDescCopyEntry(live, (AttrNumber) ++n, all, (AttrNumber) (i + 1));
	return live;
}

/* Values are fetched from the TOAST table, because it may be gone when they are needed. */
static void save_row(TupleTableSlot *slot, void *arg)
{
	const SavedRows *rows = arg;
	TupleDesc all = slot->tts_tupleDescriptor;
	Datum *values = palloc(all->natts * sizeof(Datum));
	bool *nulls = palloc(all->natts * sizeof(bool));
	int n = 0;

	slot_getallattrs(slot);
	for (int i = 0; i < all->natts; i++)
	{
		if (TupleDescAttr(all, i)->attisdropped)
			continue;
		values[n] = slot->tts_values[i];
		nulls[n] = slot->tts_isnull[i];
		if (!nulls[n] && TupleDescAttr(all, i)->attlen == -1)
			values[n] = PointerGetDatum(
				detoast_external_attr((struct varlena *) DatumGetPointer(values[n])));
		n++;
	}
	tuplestore_putvalues(rows->store, rows->columns, values, nulls);
}

SavedRows locked_rows_save(Relation rel)
{
	SavedRows rows = {live_columns(RelationGetDescr(rel)),
					  tuplestore_begin_heap(false, false, work_mem)};

	locked_rows_read(rel, save_row, &rows);
	return rows;
}

void locked_rows_read_saved(const SavedRows *rows, RowVisitor visit, void *arg)
{
	MemoryContext context = create_row_context();
	TupleTableSlot *slot = MakeSingleTupleTableSlot(rows->columns, &TTSOpsMinimalTuple);

	while (tuplestore_gettupleslot(rows->store, true, false, slot))
		visit_row(context, slot, visit, arg);
	ExecDropSingleTupleTableSlot(slot);
	tuplestore_end(rows->store);
	MemoryContextDelete(context);
}

/* ---- the sink ---- */

RowSink locked_rows_open_sink(Oid relid, TupleDesc columns)
{
	Relation rel = table_open(relid, AccessExclusiveLock);

	return (RowSink){.rel = rel,
					 .sources = pg_attrmap_by_name(columns, RelationGetDescr(rel)),
					 .bulk = GetBulkInsertState(),
					 .command = GetCurrentCommandId(true),
					 .options = TABLE_INSERT_SKIP_FSM | TABLE_INSERT_NO_LOGICAL};
}

void locked_rows_put(RowSink *sink, const Datum *values, const bool *nulls)
{
	TupleDesc desc = RelationGetDescr(sink->rel);
	Datum *own_values = palloc(desc->natts * sizeof(Datum));
	bool *own_nulls = palloc(desc->natts * sizeof(bool));

	for (int i = 0; i < desc->natts; i++)
	{
		AttrNumber source = sink->sources->attnums[i];

		own_nulls[i] = source == InvalidAttrNumber || nulls[source - 1];
		own_values[i] = own_nulls[i] ? (Datum) 0 : values[source - 1];
	}
	heap_insert(sink->rel, heap_form_tuple(desc, own_values, own_nulls), sink->command,
				sink->options, sink->bulk);
	sink->row_count++;
}

void locked_rows_close_sink(RowSink *sink)
{
	FreeBulkInsertState(sink->bulk);
	free_attrmap(sink->sources);
	table_close(sink->rel, NoLock);
}
