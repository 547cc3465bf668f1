/*
 * prefetch_rows.c: turns the records of a write set into index lookups (prefetch_internal.h).
 *
 * An update, a deletion or a row lock needs the index leaf and the heap page of its row. An
 * insertion needs a leaf of each index, and so does an update that is not a HOT update.
 *
 * The prefetcher runs outside the commit order, so a table's definition may differ from the one
 * that a record was written for. It therefore does not trust a value to have its column's type.
 *
 * Invariants:
 * 1. Only built-in comparison functions are called. No input function, index expression, predicate
 *    or user-defined operator class is, so an index that needs one is skipped.
 * 2. A value is used only if the comparison function is safe for any bytes of that length.
 * 3. A table or index whose lock is not available is skipped until the end of the transaction.
 */
#include "apply_internal.h"
#include "state/replica/held_rows.h"
#include "prefetch_internal.h"

#include "access/relation.h"
#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/pg_am.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define ROUND_TABLES_MAX 32 /* limits the worker's share of the lock table */
#define KEY_VALUE_BYTES_MAX 2048
#define RECENT_LOOKUPS 256

typedef struct PrefetchIndex
{
	Relation rel;
	BlockNumber root;
	BTScanInsert empty_key;		   /* has the comparison functions, and null values */
	int positions[INDEX_MAX_KEYS]; /* of the key columns in a record's tuple */
	Oid types[INDEX_MAX_KEYS];
} PrefetchIndex;

typedef struct PrefetchTable
{
	const char *schema;
	const char *name;
	Relation rel; /* NULL: skipped */
	uint64 n_columns;
	List *indexes; /* PrefetchIndex; the identity index is first */
	bool updates_are_hot;
} PrefetchTable;

/* A table that the body has announced. */
typedef struct BodyTable
{
	char *schema;
	char *name;
	uint64 n_columns;
	PrefetchTable *open; /* NULL: not used in this transaction yet */
} BodyTable;

/* Of the current body. The contexts last as long as the process. */
static MemoryContext body_context = NULL;
static MemoryContext record_context = NULL;
static NdReader body;
static List *body_tables = NIL;

/* Of the current transaction. */
static List *open_tables = NIL;
static uint32 recent_lookups[RECENT_LOOKUPS]; /* hashes, because a row often has several records */

/* ---- tables and indexes ---- */

static Relation open_without_waiting(Oid relid)
{
	if (!OidIsValid(relid) || !ConditionalLockRelationOid(relid, AccessShareLock))
		return NULL;
	return try_relation_open(relid, NoLock);
}

/* Invariant 2. Unlike other types of fixed length, a name needs a terminator. */
static bool is_safe_type(Oid type)
{
	return type == TEXTOID || type == VARCHAROID || type == BPCHAROID || type == BYTEAOID ||
		   type == NUMERICOID ||
		   (type < FirstUnpinnedObjectId && type != NAMEOID && get_typlen(type) > 0);
}

static int position_of_column(TupleDesc desc, AttrNumber attnum)
{
	int position = 0;

	for (int i = 0; i < attnum - 1; i++)
		position += !TupleDescAttr(desc, i)->attisdropped;
	return position;
}

static bool describe_key_columns(PrefetchIndex *index, TupleDesc desc)
{
	for (int i = 0; i < IndexRelationGetNumberOfKeyAttributes(index->rel); i++)
	{
		AttrNumber attnum = index->rel->rd_index->indkey.values[i];

		if (attnum <= 0 ||
			index_getprocid(index->rel, (AttrNumber) (i + 1), BTORDER_PROC) >= FirstGenbkiObjectId)
			return false;
		index->positions[i] = position_of_column(desc, attnum);
		index->types[i] = getBaseType(TupleDescAttr(desc, attnum - 1)->atttypid);
		if (!is_safe_type(index->types[i]))
			return false;
	}
	return true;
}

static void read_metapage(PrefetchIndex *index)
{
	Buffer buffer = ReadBuffer(index->rel, BTREE_METAPAGE);
	const BTMetaPageData *meta = BTPageGetMeta(BufferGetPage(buffer));

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	index->root = meta->btm_magic == BTREE_MAGIC ? meta->btm_fastroot : P_NONE;
	index->empty_key->heapkeyspace = meta->btm_version > BTREE_NOVAC_VERSION;
	UnlockReleaseBuffer(buffer);
}

/* Returns NULL if the index cannot be used. */
static PrefetchIndex *open_index(Relation table, Oid oid)
{
	Relation rel = open_without_waiting(oid);
	PrefetchIndex *index;

	if (rel == NULL)
		return NULL;
	index = palloc0(sizeof(PrefetchIndex));
	index->rel = rel;
	if (rel->rd_rel->relam == BTREE_AM_OID && rel->rd_index->indisvalid &&
		heap_attisnull(rel->rd_indextuple, Anum_pg_index_indpred, NULL) &&
		describe_key_columns(index, RelationGetDescr(table)))
	{
		index->empty_key = _bt_mkscankey(rel, NULL);
		index->empty_key->keysz = IndexRelationGetNumberOfKeyAttributes(rel);
		read_metapage(index);
	}
	if (index->root != P_NONE)
		return index;
	relation_close(rel, AccessShareLock);
	return NULL;
}

/* Only the heap page shows whether an update will be HOT, so this is a guess from the past. */
static bool updates_are_hot(Relation rel)
{
	const PgStat_StatTabEntry *stats = pgstat_fetch_stat_tabentry(RelationGetRelid(rel));

	return stats != NULL && stats->tuples_updated > 0 &&
		   stats->tuples_hot_updated >= stats->tuples_updated - stats->tuples_updated / 20;
}

static void open_table(PrefetchTable *table)
{
	Oid schema = get_namespace_oid(table->schema, true);
	Relation rel =
		OidIsValid(schema) ? open_without_waiting(get_relname_relid(table->name, schema)) : NULL;
	ListCell *cell;

	table->rel = rel;
	if (rel == NULL || rel->rd_rel->relkind != RELKIND_RELATION || !RelationIsPermanent(rel) ||
		!held_rows_exist(rel))
		return;
	table->n_columns = position_of_column(RelationGetDescr(rel),
										  (AttrNumber) (RelationGetNumberOfAttributes(rel) + 1));
	foreach (cell, RelationGetIndexList(rel))
	{
		PrefetchIndex *index = open_index(rel, lfirst_oid(cell));

		if (index != NULL && lfirst_oid(cell) == relation_identity_index(rel))
			table->indexes = lcons(index, table->indexes);
		else if (index != NULL)
			table->indexes = lappend(table->indexes, index);
	}
	table->updates_are_hot = list_length(table->indexes) > 1 && updates_are_hot(rel);
}

/* Returns NULL if the transaction has too many tables. */
static PrefetchTable *find_or_open_table(const char *schema, const char *name)
{
	MemoryContext caller;
	PrefetchTable *table;
	ListCell *cell;

	foreach (cell, open_tables)
	{
		table = lfirst(cell);
		if (strcmp(table->name, name) == 0 && strcmp(table->schema, schema) == 0)
			return table;
	}
	if (list_length(open_tables) == ROUND_TABLES_MAX)
		return NULL;
	caller = MemoryContextSwitchTo(TopTransactionContext);
	table = palloc0(sizeof(PrefetchTable));
	table->schema = pstrdup(schema);
	table->name = pstrdup(name);
	open_table(table);
	open_tables = lappend(open_tables, table);
	MemoryContextSwitchTo(caller);
	return table;
}

void prefetch__end_tables(bool close)
{
	ListCell *cell;

	for (int i = 0; close && i < list_length(open_tables); i++)
	{
		const PrefetchTable *table = list_nth(open_tables, i);

		foreach (cell, table->indexes)
			relation_close(((PrefetchIndex *) lfirst(cell))->rel, NoLock);
		if (table->rel != NULL)
			relation_close(table->rel, NoLock);
	}
	open_tables = NIL;
	foreach (cell, body_tables)
		((BodyTable *) lfirst(cell))->open = NULL;
	memset(recent_lookups, 0, sizeof(recent_lookups));
}

/* ---- keys ---- */

/* A numeric has a header of two bytes if its first bit is set, and otherwise of four bytes. */
static bool has_numeric_header(const WireValue *value)
{
	uint16 header;

	if (value->len < sizeof(header))
		return false;
	memcpy(&header, value->data, sizeof(header));
	return value->len >= 2 * sizeof(header) || (header & 0x8000) != 0;
}

/* Invariant 2. */
static bool is_safe_value(const PrefetchIndex *index, int column, const WireValue *value)
{
	int16 len = TupleDescAttr(RelationGetDescr(index->rel), column)->attlen;

	if (value->form != VALUE_RAW)
		return value->form == VALUE_NULL;
	if (len > 0)
		return value->len == (Size) len;
	return value->len <= KEY_VALUE_BYTES_MAX &&
		   (index->types[column] != NUMERICOID || has_numeric_header(value));
}

/* Copy a value to aligned space, which has room for a varlena header too. */
static Datum copy_value(Form_pg_attribute att, const WireValue *value, char *space)
{
	if (att->attlen > 0)
	{
		memcpy(space, value->data, value->len);
		return fetchatt(att, space);
	}
	SET_VARSIZE(space, VARHDRSZ + value->len);
	memcpy(VARDATA(space), value->data, value->len);
	return PointerGetDatum(space);
}

/* Build the key and its values in one allocation. Returns NULL if a value cannot be used. */
static BTScanInsert make_key(const PrefetchIndex *index, const WireValue *tuple)
{
	int count = index->empty_key->keysz;
	Size key_size = offsetof(BTScanInsertData, scankeys) + count * sizeof(ScanKeyData);
	Size size = MAXALIGN(key_size);
	BTScanInsert key;
	char *space;

	for (int i = 0; i < count; i++)
	{
		if (!is_safe_value(index, i, &tuple[index->positions[i]]))
			return NULL;
		size += MAXALIGN(VARHDRSZ + tuple[index->positions[i]].len);
	}
	key = MemoryContextAlloc(TopTransactionContext, size);
	memcpy(key, index->empty_key, key_size);
	space = (char *) key + MAXALIGN(key_size);
	for (int i = 0; i < count; i++)
	{
		const WireValue *value = &tuple[index->positions[i]];

		if (value->form == VALUE_NULL)
			continue;
		key->scankeys[i].sk_flags &= ~SK_ISNULL;
		key->scankeys[i].sk_argument =
			copy_value(TupleDescAttr(RelationGetDescr(index->rel), i), value, space);
		space += MAXALIGN(VARHDRSZ + value->len);
	}
	return key;
}

/* Whether this transaction has looked up the key already. If not, it is remembered. */
static bool is_repeated(const PrefetchIndex *index, const WireValue *tuple)
{
	uint32 hash = RelationGetRelid(index->rel);

	for (int i = 0; i < index->empty_key->keysz; i++)
	{
		const WireValue *value = &tuple[index->positions[i]];

		if (value->len > 0)
			hash = hash_combine(hash,
								hash_bytes((const unsigned char *) value->data, (int) value->len));
	}
	if (recent_lookups[hash % RECENT_LOOKUPS] == hash)
		return true;
	recent_lookups[hash % RECENT_LOOKUPS] = hash;
	return false;
}

/* Returns false if the tuple has no usable key for the index. `table` is NULL for an insertion. */
static bool look_up(const PrefetchIndex *index, const WireValue *tuple, Relation table)
{
	BTScanInsert key = make_key(index, tuple);

	if (key == NULL)
		return false;
	if (is_repeated(index, tuple))
		pfree(key);
	else
		prefetch__start_lookup(index->rel, index->root, key, table);
	return true;
}

static void prefetch_row(const PrefetchTable *table, const WireValue *search)
{
	ListCell *cell;

	foreach (cell, table->indexes)
	{
		const PrefetchIndex *index = lfirst(cell);

		if (index->rel->rd_index->indisunique && look_up(index, search, table->rel))
			return;
	}
}

static void prefetch_leaves(const PrefetchTable *table, const WireValue *tuple)
{
	ListCell *cell;

	foreach (cell, table->indexes)
		(void) look_up(lfirst(cell), tuple, NULL);
}

/* ---- records (capture/writeset.h) ---- */

static void read_relation(NdReader *record)
{
	MemoryContext caller = MemoryContextSwitchTo(body_context);
	BodyTable *table = palloc0(sizeof(BodyTable));

	(void) nd_read_varint(record); /* tables are numbered in the order of these records */
	table->schema = apply_read_name(record);
	table->name = apply_read_name(record);
	table->n_columns = nd_read_varint(record);
	body_tables = lappend(body_tables, table);
	MemoryContextSwitchTo(caller);
}

/* Returns NULL if the record should be skipped. */
static const PrefetchTable *read_table(NdReader *record)
{
	uint64 number = nd_read_varint(record);
	BodyTable *table;

	if (number >= (uint64) list_length(body_tables))
		return NULL;
	table = list_nth(body_tables, (int) number);
	if (table->open == NULL)
		table->open = find_or_open_table(table->schema, table->name);
	if (table->open == NULL || table->open->indexes == NIL ||
		table->open->n_columns != table->n_columns)
		return NULL;
	return table->open;
}

static void read_row(NdReader *record, uint8 op)
{
	const PrefetchTable *table = read_table(record);
	bool has_old_key;
	const WireValue *tuple;

	if (table == NULL)
		return;
	if (op == 'L')
		(void) nd_read_u8(record); /* the lock mode */
	has_old_key = op != 'I' && nd_read_u8(record) != 0;
	tuple = apply_read_tuple(record, table->n_columns);
	if (op != 'I')
		prefetch_row(table, tuple);
	if (op == 'U' && has_old_key)
		prefetch_leaves(table, apply_read_tuple(record, table->n_columns));
	else if (op == 'I' || (op == 'U' && !table->updates_are_hot))
		prefetch_leaves(table, tuple);
}

void prefetch__begin_body(const uint8 *bytes, Size len)
{
	if (body_context == NULL)
		body_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb prefetch body", ALLOCSET_DEFAULT_SIZES);
	if (record_context == NULL)
		record_context = AllocSetContextCreate(TopMemoryContext, "nodedb prefetch record",
											   ALLOCSET_DEFAULT_SIZES);
	body_tables = NIL;
	MemoryContextReset(body_context);
	nd_reader_init(&body, bytes, len);
}

PrefetchStep prefetch__decode_record(void)
{
	uint32 len = nd_read_u32(&body);
	const uint8 *bytes = nd_read_bytes(&body, len);
	MemoryContext caller;
	NdReader record;
	uint8 op;

	if (body.failed || len == 0)
		return PREFETCH_END;
	nd_reader_init(&record, bytes, len);
	op = nd_read_u8(&record);
	if (op == 'X' || op == 'T' || op == 'Z')
		return PREFETCH_SCHEMA_CHANGE;
	MemoryContextReset(record_context);
	caller = MemoryContextSwitchTo(record_context);
	if (op == 'R')
		read_relation(&record);
	else if (op == 'I' || op == 'U' || op == 'D' || op == 'M' || op == 'L')
		read_row(&record, op);
	MemoryContextSwitchTo(caller);
	return PREFETCH_RECORD;
}
