/*
 * apply_tuple.c: puts the rows of a body into a table: converts values, finds old versions, changes heap and indexes.
 *
 * Invariants:
 * 1. Heap's own routine and the index access methods are called directly: no trigger, CHECK, domain, rule or policy is looked at. The origin did.
 * 2. No index can keep a row out (apply_index.c). If the index that finds rows is set aside, they are found by scanning the table.
 * 3. A row still in doubt, of a local transaction that must lose, is waited for. docs/internals/rules.md, rule 8, makes the wait end.
 * 4. Exactly one row is found, by an index or byte for byte; none is damage. A table that is known to be damaged is the exception (apply_repair.c).
 */
#include "apply_fit.h"
#include "apply_internal.h"
#include "apply_repair.h"
#include "row_hints.h"
#include "similar_row.h"

#include "capture/lock_chain.h"
#include "operate/compare/compare.h"
#include "operate/settings/settings.h"
#include "largeobject/largeobject.h"
#include "state/replica/held_rows.h"
#include "state/applier/index_aside.h"
#include "state/replica/restore_point.h"
#include "sequence/sequence.h"
#include "state/commit/wal_mark.h"
#include "util/short_header.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/relation.h"
#include "access/relscan.h"
#include "access/stratnum.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "ddl/ddl.h"
#include "jobs/jobs.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/procarray.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* Not the table's routine, which is ours: nothing is captured here, whatever the table's access method is. */
static const TableAmRoutine *heap;

void apply_damaged(const ApplyTable *table, const char *what)
{
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
					errmsg("could not apply replicated changes to table \"%s.%s\": %s", table->schema, table->name, what)));
}

/* ---- open and close ---- */

/* Has it an entry for every row, under the values of plain columns? Its predicate is not evaluated, for it may need the origin's search path. */
static bool narrows(Relation index)
{
	if (!index->rd_index->indisunique || !index->rd_index->indisvalid || !heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL))
		return false;
	for (int i = 0; i < IndexRelationGetNumberOfKeyAttributes(index); i++)
		if (index->rd_index->indkey.values[i] <= 0)
			return false;
	return true;
}

/* The index that rows are found by; else one that leaves few rows to compare with an image, or NULL. */
static Relation search_index(ApplyTable *table)
{
	/* The list of indexes is what finds the primary key. */
	List	   *indexes = RelationGetIndexList(table->rel);
	Oid			identity = relation_identity_index(table->rel);
	Relation	found = NULL;
	ListCell   *lc;

	if (OidIsValid(identity))
		found = table->identity = index_open(identity, RowExclusiveLock);
	else
		foreach(lc, indexes)
		{
			found = index_open(lfirst_oid(lc), RowExclusiveLock);
			if (narrows(found) && !index_is_set_aside(found))
				break;
			index_close(found, RowExclusiveLock);
			found = NULL;
		}
	list_free(indexes);
	return found;
}

static void open_search(ApplyTable *table)
{
	Relation	index = table->index = search_index(table);

	if (index == NULL)
		return;
	table->n_keys = IndexRelationGetNumberOfKeyAttributes(index);
	for (int i = 0; i < table->n_keys; i++)
	{
		AttrNumber	attnum = index->rd_index->indkey.values[i];
		Oid			type = index->rd_opcintype[i];
		Oid			equality = get_opfamily_member(index->rd_opfamily[i], type, type, BTEqualStrategyNumber);

		if (!OidIsValid(equality))
			elog(ERROR, "missing equality operator of index \"%s\"", RelationGetRelationName(index));
		ScanKeyInit(&table->keys[i], i + 1, BTEqualStrategyNumber, get_opcode(equality), (Datum) 0);
		table->keys[i].sk_collation = index->rd_indcollation[i];
		for (int c = 0; c < table->n_columns; c++)
			if (table->columns[c].column.attnum == attnum)
				table->key_columns[i] = c;
	}
	if (!index_is_set_aside(index))
		table->scan = pg_index_beginscan(table->rel, index, &table->dirty, table->n_keys);
}

void apply_stop_searching(ApplyTable *table, Relation index)
{
	if (table->scan == NULL || RelationGetRelid(table->index) != RelationGetRelid(index))
		return;
	index_endscan(table->scan);
	table->scan = NULL;
}

/* Built-in types never change, so the process keeps their descriptions. */
static void describe_type(ValueType *type, Oid typid, MemoryContext cx)
{
	static ValueType built_in[61];
	ValueType  *known = &built_in[typid % lengthof(built_in)];

	if (known->base == typid)
	{
		*type = *known;
		return;
	}
	value_type_init(type, typid, cx);
	if (type->form == VALUE_RAW && type->base == typid)
		*known = *type;
}

static void open_columns(ApplyTable *table)
{
	TupleDesc	desc = RelationGetDescr(table->rel);
	uint64		n = 0;

	table->columns = palloc0(Max(table->n_columns, 1) * sizeof(ApplyColumn));
	table->settings = TEXT_PLAIN;
	for (int i = 0; i < desc->natts; i++)
	{
		Form_pg_attribute att = TupleDescAttr(desc, i);

		if (att->attisdropped)
			continue;
		if (n < table->n_columns)
		{
			table->columns[n].column.attnum = att->attnum;
			describe_type(&table->columns[n].column.type, att->atttypid, table->cx);
			table->settings = Max(table->settings, table->columns[n].column.type.settings);
		}
		n++;
	}
	if (n != table->n_columns)
		apply_damaged(table, psprintf("it has " UINT64_FORMAT " columns, but " UINT64_FORMAT " were expected", n, table->n_columns));
}

static void open_indexes(ApplyTable *table)
{
	apply_indexes_open(table);
	table->writable = true;
}

static void open_for_changes(ApplyTable *table)
{
	MemoryContext old = MemoryContextSwitchTo(table->cx);

	LockRelationOid(RelationGetRelid(table->rel), RowExclusiveLock);
	open_indexes(table);
	MemoryContextSwitchTo(old);
}

void apply_table_open(ApplyTable *table, bool writable)
{
	Oid			schema;
	Oid			relid;
	Relation	rel;
	MemoryContext old;

	if (table->rel != NULL)
	{
		open_for_changes(table);
		return;
	}
	schema = get_namespace_oid(table->schema, true);
	relid = OidIsValid(schema) ? get_relname_relid(table->name, schema) : InvalidOid;
	rel = OidIsValid(relid) ? try_relation_open(relid, writable ? RowExclusiveLock : RowShareLock) : NULL;
	if (rel == NULL)
		apply_damaged(table, "it does not exist");
	if (rel->rd_rel->relkind != RELKIND_RELATION && rel->rd_rel->relkind != RELKIND_MATVIEW)
		apply_damaged(table, "it is not an ordinary table");
	table->skipped = !held_rows_exist(rel);
	if (table->skipped && table->repairing)
		apply_damaged(table, "this node has no replica of its data group");
	if (table->skipped)
	{
		table->rel = rel;
		table->evaluates = false;
		table->writable = true;
		return;
	}
	table->cx = AllocSetContextCreate(CurrentMemoryContext, "nodedb apply table", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSetParent(table->cx, GetMemoryChunkContext(table));
	old = MemoryContextSwitchTo(table->cx);
	heap = GetHeapamTableAmRoutine();
	table->rel = rel;
	table->opening = apply_held_new_opening();
	table->evaluates = false;
	table->writable = false;	/* it may have been, before a command of the entry */
	table->near = 0;			/* a command of the entry may have made it shorter; while it is open, nobody can */
	table->hints = NULL;
	InitDirtySnapshot(table->dirty);
	table->sent = NULL;
	ItemPointerSetInvalid(&table->place);
	open_columns(table);
	apply_indexes_set_aside_condemned(table);
	table->estate = CreateExecutorState();
	table->result_rel = makeNode(ResultRelInfo);
	InitResultRelInfo(table->result_rel, rel, 0, NULL, 0);
	if (writable)
		open_indexes(table);
	table->found = table_slot_create(rel, &table->estate->es_tupleTable);
	table->changed = table_slot_create(rel, &table->estate->es_tupleTable);
	open_search(table);
	table->batch_cx = AllocSetContextCreate(table->cx, "nodedb apply batch", ALLOCSET_DEFAULT_SIZES);
	table->batch = palloc(APPLY_BATCH_ROWS * sizeof(TupleTableSlot *));
	table->batch_sent = palloc(APPLY_BATCH_ROWS * sizeof(NdReader *));
	table->n_batch = 0;
	table->n_batch_slots = 0;
	table->batch_bytes = 0;
	MemoryContextSwitchTo(old);
}

void apply_table_release_pins(ApplyTable *table)
{
	MemoryContext old;

	if (table->skipped)
		return;
	old = MemoryContextSwitchTo(table->cx);
	if (table->scan != NULL)
	{
		index_endscan(table->scan);
		table->scan = NULL;		/* in case the next call fails */
		table->scan = pg_index_beginscan(table->rel, table->index, &table->dirty, table->n_keys);
	}
	MemoryContextSwitchTo(old);
}

void apply_table_close(ApplyTable *table)
{
	if (table->skipped)
	{
		table_close(table->rel, NoLock);
		table->rel = NULL;
		return;
	}
	if (table->scan != NULL)
		index_endscan(table->scan);
	if (table->index != NULL)
		index_close(table->index, RowExclusiveLock);
	ExecResetTupleTable(table->estate->es_tupleTable, false);
	apply_indexes_close(table);
	FreeExecutorState(table->estate);
	table_close(table->rel, NoLock);
	MemoryContextDelete(table->cx);
	table->rel = NULL;
	table->index = NULL;
	table->identity = NULL;
	table->scan = NULL;
}

/* ---- values ---- */

static void check_form(ApplyTable *table, const Column *column, const WireValue *value)
{
	if (!value_form_fits(&column->type, value->form))
		apply_damaged(table, psprintf("column %d has a different type", column->attnum));
	if (value->form == VALUE_RAW && column->type.len > 0 && value->len != column->type.len)
		apply_damaged(table, psprintf("a value of column %d has the wrong length", column->attnum));
}

static Datum wire_datum(ApplyTable *table, ApplyColumn *column, const WireValue *value)
{
	Form_pg_attribute att = TupleDescAttr(RelationGetDescr(table->rel), column->column.attnum - 1);

	check_form(table, &column->column, value);
	if (value->form == VALUE_COMPRESSED)
		return compressed_decode(att, value->data, value->len);
	return short_header_restore(att, compressed_again(att, value_decode(&column->column.type, value->form, value->data, value->len), value->text_method));
}

void apply_fill_slot(ApplyTable *table, TupleTableSlot *slot, const WireValue *tuple, TupleTableSlot *base)
{
	int			level = value_settings_begin(table->settings);

	ExecClearTuple(slot);
	memset(slot->tts_isnull, true, RelationGetDescr(table->rel)->natts * sizeof(bool));
	for (uint64 i = 0; i < table->n_columns; i++)
	{
		int			at = table->columns[i].column.attnum - 1;

		if (tuple[i].form == VALUE_UNCHANGED)
		{
			if (base == NULL)
				apply_damaged(table, "a value is missing");
			slot->tts_values[at] = base->tts_values[at];
			slot->tts_isnull[at] = base->tts_isnull[at];
		}
		else if (tuple[i].form != VALUE_NULL)
		{
			slot->tts_values[at] = wire_datum(table, &table->columns[i], &tuple[i]);
			slot->tts_isnull[at] = false;
		}
	}
	ExecStoreVirtualTuple(slot);
	value_settings_end(level);
}

/* ---- insertion ---- */

bool apply_insert(ApplyTable *table, const WireValue *tuple)
{
	MemoryContext old;
	HeldRow		held;

	/* No other transaction can see the row, which is as good as any lock. */
	apply_held_find(table, tuple, &held);
	apply_held_remember(&held, LockTupleExclusive, NULL);
	table->batch_method = apply_default_method(table, tuple);
	if (table->n_batch == table->n_batch_slots)
	{
		old = MemoryContextSwitchTo(table->cx);
		table->batch[table->n_batch_slots++] = table_slot_create(table->rel, &table->estate->es_tupleTable);
		MemoryContextSwitchTo(old);
	}
	table->batch_sent[table->n_batch] = apply_index_take_values(table);
	if (table->batch_sent[table->n_batch] != NULL)
		table->batch_bytes += nd_reader_left(table->batch_sent[table->n_batch]);
	old = MemoryContextSwitchTo(table->batch_cx);
	rights_work_for(table->rel->rd_rel->relowner);
	apply_fill_slot(table, table->batch[table->n_batch++], tuple, NULL);
	rights_work_for(InvalidOid);
	MemoryContextSwitchTo(old);
	for (uint64 i = 0; i < table->n_columns; i++)
		table->batch_bytes += tuple[i].len;
	return table->n_batch == APPLY_BATCH_ROWS || table->batch_bytes >= APPLY_BATCH_BYTES;
}

Oid			apply_concurrently_refreshed = InvalidOid;

static void store_batch(ApplyTable *table)
{
	bool		one_by_one = table->n_batch == 1;
	/* As in PostgreSQL's REFRESH, older snapshots must see the new rows, because the old ones are gone. */
	bool		is_refreshed = table->rel->rd_rel->relkind == RELKIND_MATVIEW && table->rel->rd_newRelfilelocatorSubid != InvalidSubTransactionId;
	int			options = is_refreshed && RelationGetRelid(table->rel) != apply_concurrently_refreshed ? TABLE_INSERT_FROZEN : 0;

	for (int i = 0; i < table->n_batch; i++)
	{
		apply_remove_conflicts(table, table->batch[i], NULL);
		one_by_one = one_by_one || apply_fit_needs_toast(table->batch[i]);
	}
	if (XLogLogicalInfoActive() && (table->moving || is_refreshed || ddl_refills()))
		options |= TABLE_INSERT_NO_LOGICAL;
	if (one_by_one || (options & TABLE_INSERT_NO_LOGICAL))
		for (int i = 0; i < table->n_batch; i++)
			apply_fit_insert(table->rel, table->batch[i], options);
	else
		heap->multi_insert(table->rel, table->batch, table->n_batch, GetCurrentCommandId(true), options, NULL);
	for (int i = 0; i < table->n_batch; i++)
	{
		apply_insert_index_entries(table, table->batch[i], table->batch_sent[i], false, false);
		if (table->batch_sent[i] != NULL)
			pfree(table->batch_sent[i]);
		row_hints_note_stored(table, table->batch[i]);
		sequence_row_applied(table->rel, table->batch[i]);
		ddl_build_row_applied(table->rel);
		settings_row_applied(table->rel);
		cron_row_applied(table->rel);
		origins_row_applied(table->rel, table->batch[i], false);
		restore_point_row_applied(table->rel, table->batch[i]);
		compare_row_applied(table->rel, table->batch[i]);
		wal_mark_row_applied(table->rel);
	}
}

void apply_flush(ApplyTable *table)
{
	MemoryContext old = MemoryContextSwitchTo(table->batch_cx);
	int			level = compressed_use_default_method(table->batch_method);

	rights_work_for(table->rel->rd_rel->relowner);
	if (!largeobject_replay(table->rel, table->batch, table->n_batch))
		store_batch(table);
	rights_work_for(InvalidOid);
	value_settings_end(level);
	for (int i = 0; i < table->n_batch; i++)
		ExecClearTuple(table->batch[i]);
	MemoryContextSwitchTo(old);
	MemoryContextReset(table->batch_cx);
	table->n_batch = 0;
	table->batch_bytes = 0;
}

/* ---- search ---- */

/* The transaction that makes the row found last doubtful. */
static TransactionId doubtful_because(ApplyTable *table)
{
	return TransactionIdIsValid(table->dirty.xmin) ? table->dirty.xmin : table->dirty.xmax;
}

/* Values for the index scan. Only an image may hold nulls; equal bytes are equal for the index as well. */
static void set_keys(ApplyTable *table, const WireValue *search)
{
	for (int i = 0; i < table->n_keys; i++)
	{
		int			c = table->key_columns[i];
		ScanKey		key = &table->keys[i];

		if (search[c].form == VALUE_NULL && table->identity == NULL)
		{
			key->sk_flags |= SK_ISNULL | SK_SEARCHNULL;
			key->sk_argument = (Datum) 0;
			continue;
		}
		if (search[c].form < VALUE_RAW || search[c].form == VALUE_COMPRESSED)
			apply_damaged(table, "a key value is missing");
		key->sk_flags &= ~(SK_ISNULL | SK_SEARCHNULL);
		key->sk_argument = wire_datum(table, &table->columns[c], &search[c]);
	}
}

static void start_index_scan(ApplyTable *table)
{
	apply_index_use(INDEX_USE_SEARCH, table->rel, table->index);
	index_rescan(table->scan, table->keys, table->n_keys, NULL, 0);
	apply_index_use(INDEX_USE_NONE, NULL, NULL);
}

static bool next_of_index_scan(ApplyTable *table)
{
	bool		found;

	apply_index_use(INDEX_USE_SEARCH, table->rel, table->index);
	found = index_getnext_slot(table->scan, ForwardScanDirection, table->found);
	apply_index_use(INDEX_USE_NONE, NULL, NULL);
	return found;
}

/*
 * to_lock: a version that a transaction in doubt is changing is good enough, and better than the one that it makes: whether lock and change exclude each
 * other is heap's to say.
 */
static bool find_by_index(ApplyTable *table, const WireValue *search, bool to_lock)
{
	int			level = value_settings_begin(table->settings);

	set_keys(table, search);
	value_settings_end(level);
	for (;;)
	{
		bool		found;
		TransactionId doubt = InvalidTransactionId;
		MemoryContext old;

		/* The scan keeps what it allocates on the way (btree's killedItems): in the table's context, for the caller's is reset at every record. */
		old = MemoryContextSwitchTo(table->cx);
		start_index_scan(table);
		while ((found = next_of_index_scan(table)))
		{
			if (!to_lock)
				doubt = doubtful_because(table);
			else if (TransactionIdIsValid(table->dirty.xmin))
			{
				doubt = table->dirty.xmin;
				continue;
			}
			else
				doubt = InvalidTransactionId;
			break;
		}
		MemoryContextSwitchTo(old);
		if (!TransactionIdIsValid(doubt))
			return found;
		XactLockTableWait(doubt, NULL, NULL, XLTW_None);
		ExecClearTuple(table->found);
	}
}

/* partial: unchanged columns match any value. */
static bool image_matches(ApplyTable *table, const WireValue *search, bool partial)
{
	for (uint64 i = 0; i < table->n_columns; i++)
	{
		Column	   *column = &table->columns[i].column;
		int			at = column->attnum - 1;

		if (partial && search[i].form == VALUE_UNCHANGED)
			continue;
		if (table->found->tts_isnull[at] != (search[i].form == VALUE_NULL))
			return false;
		if (table->found->tts_isnull[at])
			continue;
		if (search[i].form == VALUE_COMPRESSED || !value_form_fits(&column->type, search[i].form))
			apply_damaged(table, psprintf("column %d has a different type", column->attnum));
		if (!value_matches(&column->type, table->found->tts_values[at], search[i].form, search[i].data, search[i].len))
			return false;
	}
	return true;
}

/* Would a change of the found row wait for a transaction that locks it without changing it? */
static bool found_is_locked(ApplyTable *table)
{
	HeapTupleHeader row = ExecFetchSlotHeapTuple(table->found, false, NULL)->t_data;
	TransactionId xmax = HeapTupleHeaderGetRawXmax(row);

	if ((row->t_infomask & HEAP_XMAX_INVALID) || !HEAP_XMAX_IS_LOCKED_ONLY(row->t_infomask))
		return false;
	if (row->t_infomask & HEAP_XMAX_IS_MULTI)
		return MultiXactIdIsRunning(xmax, true);
	return !TransactionIdIsCurrentTransactionId(xmax) && TransactionIdIsInProgress(xmax);
}

/* A scan of all rows that may equal an image: by an index that narrows it, where there is one; then `rows` is NULL. */
static void start_image_scan(ApplyTable *table, TableScanDesc rows)
{
	/* What a btree scan allocates on the way must live as long as the scan. */
	MemoryContext old = MemoryContextSwitchTo(table->cx);

	if (rows != NULL)
		table_rescan(rows, NULL);
	else
		start_index_scan(table);
	MemoryContextSwitchTo(old);
}

static bool next_of_image_scan(ApplyTable *table, TableScanDesc rows)
{
	MemoryContext old = MemoryContextSwitchTo(table->cx);
	bool		found = rows != NULL ? table_scan_getnextslot(rows, ForwardScanDirection, table->found) : next_of_index_scan(table);

	MemoryContextSwitchTo(old);
	return found;
}

static bool found_matches(ApplyTable *table, MemoryContext work, const WireValue *search, bool partial)
{
	MemoryContext caller = MemoryContextSwitchTo(work);
	bool		matches;

	CHECK_FOR_INTERRUPTS();
	slot_getallattrs(table->found);
	matches = image_matches(table, search, partial);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(work);
	return matches;
}

/* One pass. *doubt: a transaction that makes an equal row doubtful; *locked: an equal row that others lock was left alone. */
static bool search_image(ApplyTable *table, TableScanDesc scan, MemoryContext work, const WireValue *search, bool take_locked, TransactionId *doubt,
						 bool *locked)
{
	*doubt = InvalidTransactionId;
	*locked = false;
	while (next_of_image_scan(table, scan))
	{
		TransactionId in_doubt = doubtful_because(table);

		if (!found_matches(table, work, search, false))
			continue;
		if (TransactionIdIsValid(in_doubt))
			*doubt = in_doubt;
		else if (!take_locked && found_is_locked(table))
			*locked = true;
		else
			return true;
	}
	return false;
}

/*
 * Begins where the last row was found and goes once around the table: a statement that changes many rows mostly does so in the order in which they stand, here
 * as at its origin, and from the first block each search would pass all that were changed before.
 */
static TableScanDesc begin_rows(ApplyTable *table)
{
	TableScanDesc scan = table_beginscan_strat(table->rel, &table->dirty, 0, NULL, true, false);

	heap_setscanlimits(scan, table->near, InvalidBlockNumber);
	return scan;
}

/* The row that a branch on this node has changed, if it is still there. The branch may not have finished its rollback. */
static bool find_at_place(ApplyTable *table, MemoryContext work, const WireValue *search)
{
	ItemPointerData tid = table->place;

	ItemPointerSetInvalid(&table->place);
	if (!ItemPointerIsValid(&tid) || ItemPointerGetBlockNumber(&tid) >= RelationGetNumberOfBlocks(table->rel))
		return false;
	while (heap->tuple_fetch_row_version(table->rel, &tid, &table->dirty, table->found))
	{
		TransactionId doubt = doubtful_because(table);

		if (!found_matches(table, work, search, false))
			break;
		if (!TransactionIdIsValid(doubt))
			return true;
		ExecClearTuple(table->found);
		XactLockTableWait(doubt, NULL, NULL, XLTW_None);
	}
	return false;
}

typedef struct ImageSearch
{
	ApplyTable *table;
	MemoryContext work;
	const WireValue *image;
} ImageSearch;

static bool found_is_free_match(void *arg)
{
	ImageSearch *search = arg;

	return !TransactionIdIsValid(doubtful_because(search->table)) &&
		found_matches(search->table, search->work, search->image, false) && !found_is_locked(search->table);
}

/*
 * Of rows equal in all bytes any will do, for what is left is the same: one that nobody holds, or else one that is only locked; what is in doubt is waited for when
 * there is no other. A wait makes the guard end the holder's transaction, which has nothing to do with this entry when another row is free.
 */
static bool scan_for_image(ApplyTable *table, MemoryContext work, const WireValue *search)
{
	TableScanDesc scan = table->scan != NULL ? NULL : begin_rows(table);
	TransactionId doubt;
	bool		locked = false;
	bool		found;

	if (scan == NULL)
	{
		set_keys(table, search);
		start_image_scan(table, scan);
	}
	while (!(found = search_image(table, scan, work, search, locked, &doubt, &locked)) && (locked || TransactionIdIsValid(doubt)))
	{
		if (!locked)
			XactLockTableWait(doubt, NULL, NULL, XLTW_None);
		start_image_scan(table, scan);
	}
	if (scan != NULL)
		table_endscan(scan);
	return found;
}

/* Byte for byte, not by the types' equality: of numeric 1.0 and 1.00 every replica must take the same (failure scenario D10). */
static bool find_by_image(ApplyTable *table, const WireValue *search)
{
	MemoryContext work = AllocSetContextCreate(CurrentMemoryContext, "nodedb apply search", ALLOCSET_SMALL_SIZES);
	int			level = value_settings_begin(table->settings);
	bool		found = find_at_place(table, work, search);

	if (!found)
	{
		found = row_hints_find(table, search, found_is_free_match, &(ImageSearch){table, work, search}) ||
			scan_for_image(table, work, search);
		if (found)
			row_hints_note_found(table, ItemPointerGetBlockNumber(&table->found->tts_tid));
	}
	value_settings_end(level);
	MemoryContextDelete(work);
	return found;
}

/* The index may have been created after the origin locked the row, and then the record lacks its columns. */
static bool index_is_usable(const ApplyTable *table, const WireValue *search)
{
	if (table->scan == NULL)
		return false;
	for (int i = 0; i < table->n_keys; i++)
		if (search[table->key_columns[i]].form == VALUE_UNCHANGED)
			return false;
	return true;
}

/* One pass. *doubt: the transaction that is creating a matching version, if no other version matches. */
static bool search_unique(ApplyTable *table, TableScanDesc scan, MemoryContext work, const WireValue *search, TransactionId *doubt)
{
	*doubt = InvalidTransactionId;
	start_image_scan(table, scan);
	while (next_of_image_scan(table, scan))
	{
		if (!found_matches(table, work, search, true))
			continue;
		if (!TransactionIdIsValid(table->dirty.xmin))
			return true;
		*doubt = table->dirty.xmin;
	}
	return false;
}

/*
 * Find a row to lock by the columns of its unique indexes. As in find_by_index(), a version that a
 * local transaction is replacing will do, because heap decides whether the lock conflicts with that.
 */
static bool find_by_unique(ApplyTable *table, const WireValue *search)
{
	MemoryContext work = AllocSetContextCreate(CurrentMemoryContext, "nodedb apply search", ALLOCSET_SMALL_SIZES);
	TableScanDesc scan = index_is_usable(table, search) ? NULL : begin_rows(table);
	int			level = value_settings_begin(table->settings);
	TransactionId doubt;
	bool		found;

	if (scan == NULL)
		set_keys(table, search);
	while (!(found = search_unique(table, scan, work, search, &doubt)) && TransactionIdIsValid(doubt))
		XactLockTableWait(doubt, NULL, NULL, XLTW_None);
	value_settings_end(level);
	if (scan != NULL)
	{
		table_endscan(scan);
		if (found)
			table->near = ItemPointerGetBlockNumber(&table->found->tts_tid);
	}
	MemoryContextDelete(work);
	return found;
}

/* If the index is set aside, compare the key's bytes. Heap then waits for a change that is in doubt. */
static bool find_by_identity(ApplyTable *table, const WireValue *search, bool to_lock)
{
	WireValue  *key;

	if (table->scan != NULL)
		return find_by_index(table, search, to_lock);
	key = palloc(table->n_columns * sizeof(WireValue));
	for (uint64 i = 0; i < table->n_columns; i++)
		key[i] = (WireValue) {.form = VALUE_UNCHANGED};
	for (int i = 0; i < table->n_keys; i++)
	{
		key[table->key_columns[i]] = search[table->key_columns[i]];
		if (key[table->key_columns[i]].form == VALUE_UNCHANGED)
			apply_damaged(table, "a key value is missing");
	}
	return find_by_unique(table, key);
}

static bool find_row(ApplyTable *table, const WireValue *search, SearchForm form, bool to_lock)
{
	return form == SEARCH_IMAGE ? find_by_image(table, search) :
		form == SEARCH_UNIQUE ? find_by_unique(table, search) : table->identity != NULL && find_by_identity(table, search, to_lock);
}

/*
 * Nothing found is damage only where the caller says so: a scan under a dirty snapshot overlooks a row whose old version dies, by a commit, after
 * its new version went to a place that the scan has passed. At the turnstile no such commit is possible: what changed this row under an earlier
 * ticket is visible, and what changes it under a later one has to wait, in doubt, and is waited for. So an attempt that began there sees the
 * row, and applier.c believes none that began before.
 *
 * Returns false if the row was lost in a group recovery, so that its change is skipped.
 */
static bool find(ApplyTable *table, const WireValue *search, SearchForm form, HeldRow *held, bool to_lock, const char *op)
{
	const WireValue *similar;

	if (form == SEARCH_IDENTITY && ItemPointerIsValid(&held->tid) &&
		heap->tuple_fetch_row_version(table->rel, &held->tid, &table->dirty, table->found) && !TransactionIdIsValid(doubtful_because(table)))
		return true;
	if (find_row(table, search, form, to_lock))
		return true;
	similar = similar_row_find(table, search, form);
	if (similar != NULL && find_row(table, similar, form, to_lock))
		return true;
	if (apply_accept_lost_row(table))
		return false;
	if (!apply_supply_row(table, search) || !find_row(table, search, form, to_lock))
		apply_damaged(table, psprintf("could not find the row for %s", op));
	return true;
}

/* ---- update, delete, lock ---- */

/* false: a local transaction changed the row between search and change: search again. */
static bool changed_here(ApplyTable *table, TM_Result result, const char *op)
{
	switch (result)
	{
		case TM_Ok:
			return true;
		case TM_Updated:
		case TM_Deleted:
			return false;
		default:
			elog(ERROR, "unexpected state %d of a row of \"%s\" at %s", result, table->name, op);
	}
}

/* An unchanged identity travels expanded, but the origin's new row has it as it was stored. */
static void keep_stored_identity(ApplyTable *table)
{
	for (int i = 0; i < table->n_keys; i++)
	{
		const Column *column = &table->columns[table->key_columns[i]].column;
		int			at = column->attnum - 1;
		const char *stored = DatumGetPointer(table->found->tts_values[at]);

		if (column->type.len == -1 && !table->found->tts_isnull[at] && (VARATT_IS_EXTERNAL(stored) || VARATT_IS_COMPRESSED(stored)))
			table->changed->tts_values[at] = table->found->tts_values[at];
	}
}

/* heap_update() cannot hide a change from logical decoding. The new version may share TOAST values with the old one, so it comes first. */
static void replace_without_decoding(ApplyTable *table, const NdReader *sent)
{
	apply_fit_insert(table->rel, table->changed, TABLE_INSERT_NO_LOGICAL);
	if (apply_delete_without_identity(table->rel, &table->found->tts_tid) != TM_Ok)
		apply_damaged(table, "another transaction has changed a row that is being loaded");
	apply_insert_index_entries(table, table->changed, sent, false, false);
}

void apply_update(ApplyTable *table, const WireValue *search, SearchForm form, const WireValue *tuple)
{
	LockTupleMode mode = LockTupleExclusive;
	TU_UpdateIndexes update_indexes = (TU_UpdateIndexes) 0;
	bool		is_hot = false;
	TM_Result	result;
	HeldRow		held;
	NdReader   *sent = apply_index_take_values(table);
	int			level = compressed_use_default_method(apply_default_method(table, tuple));

	apply_held_find(table, search, &held);
	rights_work_for(table->rel->rd_rel->relowner);
	do
	{
		if (!find(table, search, form, &held, false, "update"))
		{
			rights_work_for(InvalidOid);
			value_settings_end(level);
			return;
		}
		slot_getallattrs(table->found);
		apply_fill_slot(table, table->changed, tuple, table->found);
		if (search == tuple)
			keep_stored_identity(table);
		apply_remove_conflicts(table, table->changed, &table->found->tts_tid);
		if (table->moving && XLogLogicalInfoActive())
		{
			replace_without_decoding(table, sent);
			break;
		}
		result = apply_fit_update(table->rel, &table->found->tts_tid, table->changed, &mode, &update_indexes);
		is_hot = !pg_changed_indexes(update_indexes) || pg_changed_summaries(update_indexes);
	} while (!changed_here(table, result, "update"));
	if (search == tuple)
		apply_held_remember(&held, mode, &table->changed->tts_tid);
	else
		apply_held_forget(&held);
	if (pg_changed_indexes(update_indexes))
		apply_insert_index_entries(table, table->changed, sent, true, pg_changed_summaries(update_indexes));
	if (table->evaluates)
		apply_index_check_update(table, sent, is_hot);
	if (sent != NULL)
		pfree(sent);
	row_hints_note_stored(table, table->changed);
	sequence_row_applied(table->rel, table->changed);
	ddl_build_row_applied(table->rel);
	settings_row_applied(table->rel);
	cron_row_applied(table->rel);
	subscription_row_applied(table->rel, table->changed);
	compare_row_applied(table->rel, table->changed);
	wal_mark_row_applied(table->rel);
	ExecClearTuple(table->changed);
	ExecClearTuple(table->found);
	rights_work_for(InvalidOid);
	value_settings_end(level);
}

void apply_delete(ApplyTable *table, const WireValue *search, SearchForm form, bool moved)
{
	TM_FailureData failure;
	TM_Result	result;
	HeldRow		held;

	apply_held_find(table, search, &held);
	apply_held_forget(&held);
	rights_work_for(table->rel->rd_rel->relowner);
	do
	{
		if (!find(table, search, form, &held, false, "delete"))
			break;
		if (table->moving)
			result = apply_delete_without_identity(table->rel, &table->found->tts_tid);
		else
			result = heap->tuple_delete(table->rel, &table->found->tts_tid, GetCurrentCommandId(true), InvalidSnapshot,
										InvalidSnapshot, true, &failure, moved);
	} while (!changed_here(table, result, "delete"));
	cron_row_applied(table->rel);
	if (!TupIsNull(table->found))
		origins_row_applied(table->rel, table->found, true);
	ExecClearTuple(table->found);
	rights_work_for(InvalidOid);
}

/*
 * Nobody on this node waits for the lock of a session on another one; so those who hold what excludes it are made to lose, here as everywhere. A version that
 * another transaction is just making is locked as well: it may go on to delete it.
 */
void apply_lock(ApplyTable *table, const WireValue *search, SearchForm form, LockTupleMode mode, HeldRow *held)
{
	TM_FailureData failure;
	TM_Result	result;

	rights_work_for(table->rel->rd_rel->relowner);
	do
	{
		if (!find(table, search, form, held, true, "row lock"))
		{
			rights_work_for(InvalidOid);
			return;
		}
		result = heap->tuple_lock(table->rel, &table->found->tts_tid, InvalidSnapshot, table->changed, GetCurrentCommandId(false), mode,
								  LockWaitBlock, TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS, &failure);
	} while (!changed_here(table, result, "row lock") || (mode == LockTupleKeyShare && !lock_chain_complete(table->rel, table->changed)));
	if (form == SEARCH_IDENTITY)
		apply_held_remember(held, mode, &table->changed->tts_tid);
	ExecClearTuple(table->changed);
	ExecClearTuple(table->found);
	rights_work_for(InvalidOid);
}
