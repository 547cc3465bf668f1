/*
 * range.c: reads the rows of a range, and finds where a range ends.
 *
 * Rows are read in primary key order. Their physical location differs between nodes, so the digest
 * is a sum of hashes of their values in replication format (capture/content.h). A table without a
 * primary key is a single range, or is skipped if the coordinator finds it too large.
 *
 * Large objects are stored in a catalog that also contains node-local ones. They are therefore read
 * through nodedb.large_objects, which lists the replicated ones. Only the first OBJECT_BYTES of
 * each object are hashed, so that a range does not take too long.
 *
 * Bounds are text, produced by output functions under fixed settings, because users see them. They
 * need not be exact, since every node reads the same text.
 *
 * Invariant: a range is read as the table's owner, because reading calls functions of the table's
 * types, of the domains inside them and of its operator classes.
 */
#include "operate/compare/compare.h"

#include "capture/content.h"
#include "capture/writeset_internal.h"
#include "internal.h"
#include "state/applier/index_aside.h"
#include "util/subtransaction.h"

#include "access/genam.h"
#include "access/nbtree.h"
#include "access/relscan.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/namespace.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#define OBJECT_BYTES (16 << 20)

typedef struct RangeScan
{
	Relation rel;
	Relation index; /* NULL: no primary key */
	IndexScanDesc by_key;
	TableScanDesc all;
	TupleTableSlot *slot;
	ScanKeyData bounds[2];
	int bound_count;
	bool objects;
	bool can_stop; /* any row can be the end of a range */
	Rights caller;
	int settings;
} RangeScan;

/* ---- large objects ---- */

const CompareRange range_of_large_objects = {"pg_catalog", "pg_largeobject"};

bool range_is_of_large_objects(const CompareRange *range)
{
	return strcmp(range->schema, range_of_large_objects.schema) == 0 &&
		   strcmp(range->table, range_of_large_objects.table) == 0;
}

bool range_is_comparable(Oid relid)
{
	FormData_pg_class form;

	return nodedb_pg_class(relid, &form) && form.relpersistence == RELPERSISTENCE_PERMANENT &&
		   (form.relkind == RELKIND_RELATION || form.relkind == RELKIND_MATVIEW) &&
		   form.relam == nodedb_am_oid();
}

Oid range_table(const CompareRange *range)
{
	bool objects = range_is_of_large_objects(range);
	Oid schema = objects ? nodedb_schema_oid() : get_namespace_oid(range->schema, true);
	Oid relid = get_relname_relid(objects ? "large_objects" : range->table, schema);

	/* The name may belong to a view, a partitioned table or a local table by now. */
	return OidIsValid(relid) && range_is_comparable(relid) ? relid : InvalidOid;
}

Oid range_try_lock_table(const CompareRange *range)
{
	Oid relid = range_table(range);

	if (!OidIsValid(relid) || !ConditionalLockRelationOid(relid, AccessShareLock))
		return InvalidOid;
	return range_table(range) == relid ? relid : InvalidOid;
}

/* Hash the pages in order. An absent page represents zeros, and is absent on every node. */
static uint64 object_digest(Oid object, uint64 *bytes)
{
	Relation rel = table_open(LargeObjectRelationId, AccessShareLock);
	Relation index = index_open(LargeObjectLOidPNIndexId, AccessShareLock);
	uint64 digest = 0;
	uint64 read = 0;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_pg_largeobject_loid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(object));
	scan = systable_beginscan_ordered(rel, index, GetActiveSnapshot(), 1, &key);
	while (read < OBJECT_BYTES &&
		   HeapTupleIsValid(tuple = systable_getnext_ordered(scan, ForwardScanDirection)))
	{
		Form_pg_largeobject page = (Form_pg_largeobject) GETSTRUCT(tuple);
		bytea *data = DatumGetByteaPP(PointerGetDatum(&page->data));

		CHECK_FOR_INTERRUPTS();
		digest = hash_bytes_extended((const unsigned char *) VARDATA_ANY(data),
									 (int) VARSIZE_ANY_EXHDR(data),
									 hash_combine64(digest, (uint64) page->pageno));
		read += VARSIZE_ANY_EXHDR(data);
		if (data != &page->data)
			pfree(data);
	}
	systable_endscan_ordered(scan);
	index_close(index, AccessShareLock);
	table_close(rel, AccessShareLock);
	*bytes += read;
	return digest;
}

/* ---- keys as text ---- */

bool range_can_split(Relation rel)
{
	Relation index;
	bool holds_oids = false;

	if (!OidIsValid(pg_primary_key(rel)))
		return false;
	index = index_open(pg_primary_key(rel), AccessShareLock);
	for (int i = 0; i < IndexRelationGetNumberOfKeyAttributes(index); i++)
		holds_oids |= value_holds_oid_aliases(
			TupleDescAttr(rel->rd_att, index->rd_index->indkey.values[i] - 1)->atttypid);
	index_close(index, NoLock);
	return !holds_oids;
}

static Datum key_text(const RangeScan *s)
{
	int n = IndexRelationGetNumberOfKeyAttributes(s->index);
	Datum *texts = palloc(n * sizeof(Datum));

	for (int i = 0; i < n; i++)
	{
		AttrNumber attnum = s->index->rd_index->indkey.values[i];
		Oid output;
		bool is_varlena;
		bool isnull;
		Datum value = slot_getattr(s->slot, attnum, &isnull);

		getTypeOutputInfo(TupleDescAttr(RelationGetDescr(s->rel), attnum - 1)->atttypid, &output,
						  &is_varlena);
		texts[i] = CStringGetTextDatum(OidOutputFunctionCall(output, value));
	}
	return PointerGetDatum(construct_array(texts, n, TEXTOID, -1, false, TYPALIGN_INT));
}

/* Build the scan key (k1, k2, ...) > `wanted` or <= `wanted`, as the executor would. */
static void set_bound(const RangeScan *s, ScanKey bound, StrategyNumber strategy, Datum wanted)
{
	int n_keys = IndexRelationGetNumberOfKeyAttributes(s->index);
	ScanKey parts = palloc0(n_keys * sizeof(ScanKeyData));
	Datum *texts;
	bool *nulls;
	int n;

	deconstruct_array(DatumGetArrayTypeP(wanted), TEXTOID, -1, false, TYPALIGN_INT, &texts, &nulls,
					  &n);
	if (n != n_keys || !range_can_split(s->rel))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg(RANGE_KEY_HAS_CHANGED, RelationGetRelationName(s->rel))));
	for (int i = 0; i < n; i++)
	{
		AttrNumber attnum = s->index->rd_index->indkey.values[i];
		Oid type = getBaseType(TupleDescAttr(RelationGetDescr(s->rel), attnum - 1)->atttypid);
		Oid compared = s->index->rd_opcintype[i];
		char *key = TextDatumGetCString(texts[i]);
		Oid input;
		Oid param;

		getTypeInputInfo(type, &input, &param);
		ScanKeyEntryInitialize(
			&parts[i], SK_ROW_MEMBER | (i == n - 1 ? SK_ROW_END : 0), i + 1, strategy, compared,
			s->index->rd_indcollation[i],
			get_opfamily_proc(s->index->rd_opfamily[i], compared, compared, BTORDER_PROC),
			OidInputFunctionCall(input, key, param, -1));
	}
	/* A row comparison needs at least two members: _bt_first() reads the second without a check. */
	if (n == 1)
	{
		ScanKeyEntryInitialize(
			bound, 0, 1, strategy, parts->sk_subtype, parts->sk_collation,
			get_opcode(get_opfamily_member(s->index->rd_opfamily[0], parts->sk_subtype,
										   parts->sk_subtype, (int16) strategy)),
			parts->sk_argument);
		return;
	}
	memset(bound, 0, sizeof(*bound));
	bound->sk_flags = SK_ROW_HEADER;
	bound->sk_attno = 1;
	bound->sk_strategy = strategy;
	bound->sk_argument = PointerGetDatum(parts);
}

/* ---- rows ---- */

static void begin_scan(RangeScan *s, Relation rel, const CompareRange *range)
{
	Oid key = pg_primary_key(rel);
	int n = 0;

	memset(s, 0, sizeof(*s));
	s->caller = rights_of_role(rel->rd_rel->relowner, RIGHTS_OWN_PATH);
	s->settings = content_settings_begin();
	s->rel = rel;
	s->objects = range_is_of_large_objects(range);
	if (!OidIsValid(key))
	{
		s->slot = table_slot_create(rel, NULL);
		s->all = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
		return;
	}
	s->slot = table_slot_create(rel, NULL);
	s->index = index_open(key, AccessShareLock);
	if (range->has_after)
		set_bound(s, &s->bounds[n++], BTGreaterStrategyNumber, range->after);
	if (range->has_up_to)
		set_bound(s, &s->bounds[n++], BTLessEqualStrategyNumber, range->up_to);
	s->bound_count = n;
	if (index_is_set_aside(s->index))
	{
		s->all = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
		return;
	}
	s->can_stop = range_can_split(rel);
	s->by_key = pg_index_beginscan(rel, s->index, GetActiveSnapshot(), n);
	index_rescan(s->by_key, s->bounds, n, NULL, 0);
}

/* Test the current row as the index would, for a primary key that is set aside. */
static bool satisfies_bound(const RangeScan *s, ScanKey bound)
{
	bool is_row = (bound->sk_flags & SK_ROW_HEADER) != 0;

	for (ScanKey key = is_row ? (ScanKey) DatumGetPointer(bound->sk_argument) : bound;; key++)
	{
		bool isnull;
		Datum value =
			slot_getattr(s->slot, s->index->rd_index->indkey.values[key->sk_attno - 1], &isnull);
		Datum result = FunctionCall2Coll(&key->sk_func, key->sk_collation, value, key->sk_argument);

		if (!is_row)
			return DatumGetBool(result);
		if (DatumGetInt32(result) != 0 || (key->sk_flags & SK_ROW_END) != 0)
			return (DatumGetInt32(result) > 0) == (key->sk_strategy == BTGreaterStrategyNumber);
	}
}

static bool next_row(RangeScan *s)
{
	CHECK_FOR_INTERRUPTS();
	if (s->all == NULL)
		return index_getnext_slot(s->by_key, ForwardScanDirection, s->slot);
	while (table_scan_getnextslot(s->all, ForwardScanDirection, s->slot))
		if ((s->bound_count < 1 || satisfies_bound(s, &s->bounds[0])) &&
			(s->bound_count < 2 || satisfies_bound(s, &s->bounds[1])))
			return true;
	return false;
}

static uint64 digest(const RangeScan *s, ContentRow *row, uint64 *bytes)
{
	uint64 found = content_digest(row, s->slot, bytes);
	bool isnull;

	if (!s->objects)
		return found;
	return hash_combine64(
		found, object_digest(DatumGetObjectId(slot_getattr(s->slot, 1, &isnull)), bytes));
}

static void end(RangeScan *s)
{
	if (s->all != NULL)
		table_endscan(s->all);
	else
		index_endscan(s->by_key);
	if (s->index != NULL)
		index_close(s->index, NoLock);
	ExecDropSingleTupleTableSlot(s->slot);
	content_settings_end(s->settings);
	rights_back(&s->caller);
}

void range_read(Relation rel, const CompareRange *range, CompareContent *out)
{
	ContentRow *row = content_begin(RelationGetDescr(rel));
	uint64 bytes = 0;
	RangeScan s;

	out->rows = content_is_binary(row) ? COMPARE_ROWS_BINARY : 0;
	out->digest = 0;
	begin_scan(&s, rel, range);
	while (next_row(&s))
	{
		out->digest += digest(&s, row, &bytes);
		out->rows++;
	}
	content_end(row);
	end(&s);
}

bool range_end(Relation rel, const CompareRange *range, uint64 bytes_wanted, Datum *up_to,
			   uint64 *bytes)
{
	ContentRow *row = content_begin(RelationGetDescr(rel));
	bool more = false;
	RangeScan s;

	*bytes = 0;
	begin_scan(&s, rel, range);
	while (!more && next_row(&s))
	{
		(void) digest(&s, row, bytes);
		if (!s.can_stop || *bytes < bytes_wanted)
			continue;
		*up_to = key_text(&s);
		more = true;
	}
	content_end(row);
	end(&s);
	return more;
}

/* ---- rows one by one ---- */

typedef struct RowVisit
{
	const RangeScan *scan;
	RangeRow row;
	uint64 bytes;
} RowVisit;

static void digest_row(void *arg)
{
	RowVisit *v = arg;

	v->row.digest = digest(v->scan, v->row.content, &v->bytes);
}

/* A damaged value raises all kinds of errors, such as an invalid allocation size or array bound. */
static bool note_unreadable(void *arg, const ErrorData *error)
{
	RowVisit *v = arg;

	if (!findings_is_damage(error) &&
		ERRCODE_TO_CATEGORY(error->sqlerrcode) != ERRCODE_DATA_EXCEPTION)
		return false;
	v->row.error = pstrdup(error->message);
	return true;
}

bool range_visit(Relation rel, const CompareRange *range, uint64 bytes_max,
				 void (*visit)(const RangeRow *row, void *arg), void *arg, Datum *stopped_at)
{
	ContentRow *content = content_begin(RelationGetDescr(rel));
	bool stopped = false;
	RangeScan s;
	RowVisit v = {.scan = &s};

	begin_scan(&s, rel, range);
	while (!stopped && next_row(&s))
	{
		v.row = (RangeRow){.slot = s.slot, .content = content};
		(void) subtransaction_try(digest_row, note_unreadable, &v);
		visit(&v.row, arg);
		stopped = s.can_stop && v.bytes >= bytes_max;
		if (stopped)
			*stopped_at = key_text(&s);
	}
	content_end(content);
	end(&s);
	return stopped;
}
