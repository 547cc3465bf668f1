/*
 * statistics.c: copies a table's planner statistics from a replica (statistics.h).
 *
 * The message has a section for the table and for each index: the name, the size, and the columns
 * that have statistics, by name. An empty name ends each list.
 */
#include "statistics.h"

#include "object_name.h"
#include "protocol.h"
#include "row_codec.h"

#include "state/replica/replicas.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "access/transam.h"
#include "catalog/indexing.h"
#include "catalog/pg_type.h"
#include "commands/vacuum.h"
#include "common/hashfn.h"
#include "libpq/pqformat.h"
#include "optimizer/plancat.h"
#include "parser/parse_coerce.h"
#include "storage/bufmgr.h"
#include "utils/array.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

static bool is_partitioned(Relation rel)
{
	return rel->rd_rel->relkind == RELKIND_PARTITIONED_TABLE;
}

static HeapTuple find_row(Relation rel, AttrNumber attnum)
{
	return SearchSysCache3(STATRELATTINH, ObjectIdGetDatum(RelationGetRelid(rel)),
						   Int16GetDatum(attnum), BoolGetDatum(is_partitioned(rel)));
}

StringInfo statistics_begin_request(StatisticsOp op, Relation table)
{
	StringInfo request = makeStringInfo();

	pq_sendbyte(request, op);
	protocol_put_table(request, table);
	return request;
}

StringInfo statistics_send_request(StringInfo request, Relation table)
{
	return remote_call(replicas_table_group(table), REMOTE_SERVICE_MAINTENANCE, request, false);
}

/* ---- sizes and ages ---- */

/* The planner's estimate, without its guess for an empty table that has never been analyzed. */
static void estimate_size(Relation rel, BlockNumber *pages, double *tuples)
{
	double all_visible;

	*pages = (BlockNumber) rel->rd_rel->relpages;
	*tuples = rel->rd_rel->reltuples;
	if (rel->rd_rel->relkind != RELKIND_RELATION || replicas_table_is_remote(rel))
		return;
	if (*tuples >= 0 || RelationGetNumberOfBlocks(rel) > 0)
		estimate_rel_size(rel, NULL, pages, tuples, &all_visible);
}

double statistics_row_count(Relation table)
{
	BlockNumber pages;
	double tuples;

	estimate_size(table, &pages, &tuples);
	return Max(tuples, 0);
}

/* Unlike the cumulative statistics, the rows' transaction IDs survive a crash. */
uint32 statistics_age(Relation table)
{
	uint32 age = PG_UINT32_MAX;

	for (int attnum = 1; attnum <= RelationGetNumberOfAttributes(table); attnum++)
	{
		HeapTuple row = find_row(table, (AttrNumber) attnum);

		if (!HeapTupleIsValid(row))
			continue;
		age = Min(age, ReadNextTransactionId() - HeapTupleHeaderGetRawXmin(row->t_data));
		ReleaseSysCache(row);
	}
	return age;
}

/* ---- fingerprints ---- */

/* Values that may contain OIDs are left out. The frequencies and the correlation remain. */
static uint64 hash_array(HeapTuple row, AttrNumber column, uint64 seed)
{
	bool isnull;
	Datum value = SysCacheGetAttr(STATRELATTINH, row, column, &isnull);
	ArrayType *array = isnull ? NULL : DatumGetArrayTypeP(value);
	Oid type = isnull ? InvalidOid : ARR_ELEMTYPE(array);

	if (isnull || type >= FirstUnpinnedObjectId || type_is_array(type) ||
		(type != INT4OID && IsBinaryCoercible(type, OIDOID)))
		return seed;
	return hash_bytes_extended((const unsigned char *) ARR_DATA_PTR(array),
							   (int) (ARR_SIZE(array) - ARR_DATA_OFFSET(array)), seed);
}

static uint64 hash_column(HeapTuple row, const char *name)
{
	Form_pg_statistic form = (Form_pg_statistic) GETSTRUCT(row);
	float4 numbers[] = {form->stanullfrac, (float4) form->stawidth, form->stadistinct};
	uint64 hash = hash_bytes_extended((const unsigned char *) name, (int) strlen(name), 0);

	hash = hash_bytes_extended((const unsigned char *) numbers, sizeof(numbers), hash);
	for (int slot = 0; slot < STATISTIC_NUM_SLOTS; slot++)
	{
		hash = hash_array(row, (AttrNumber) (Anum_pg_statistic_stanumbers1 + slot), hash);
		hash = hash_array(row, (AttrNumber) (Anum_pg_statistic_stavalues1 + slot), hash);
	}
	return hash;
}

/* A sum does not depend on the order of columns and indexes, which differs between nodes. */
static uint64 hash_relation(Relation rel)
{
	uint64 sum = 0;

	for (int i = 0; i < RelationGetNumberOfAttributes(rel); i++)
	{
		Form_pg_attribute column = TupleDescAttr(RelationGetDescr(rel), i);
		HeapTuple row = find_row(rel, column->attnum);

		if (!HeapTupleIsValid(row))
			continue;
		sum += hash_column(row, NameStr(column->attname));
		ReleaseSysCache(row);
	}
	return sum;
}

uint64 statistics_fingerprint(Relation table)
{
	uint64 sum = hash_relation(table);
	ListCell *cell;

	foreach (cell, RelationGetIndexList(table))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		sum += hash_relation(index);
		index_close(index, AccessShareLock);
	}
	return sum;
}

/* ---- export ---- */

/* An array type for the elements may not exist, so they are sent one by one. */
static void put_array(StringInfo out, HeapTuple row, AttrNumber column)
{
	bool isnull;
	Datum value = SysCacheGetAttr(STATRELATTINH, row, column, &isnull);
	ArrayType *array = isnull ? NULL : DatumGetArrayTypeP(value);
	Datum *elements;
	int count;
	int16 len;
	bool byval;
	char align;

	object_name_put_type(out, isnull ? InvalidOid : ARR_ELEMTYPE(array));
	if (isnull)
		return;
	get_typlenbyvalalign(ARR_ELEMTYPE(array), &len, &byval, &align);
	deconstruct_array(array, ARR_ELEMTYPE(array), len, byval, align, &elements, NULL, &count);
	pq_sendint32(out, count);
	for (int i = 0; i < count; i++)
		row_codec_put_value(out, ARR_ELEMTYPE(array), elements[i]);
}

static void put_column(StringInfo out, HeapTuple row)
{
	Form_pg_statistic form = (Form_pg_statistic) GETSTRUCT(row);

	pq_sendfloat4(out, form->stanullfrac);
	pq_sendint32(out, form->stawidth);
	pq_sendfloat4(out, form->stadistinct);
	for (int slot = 0; slot < STATISTIC_NUM_SLOTS; slot++)
	{
		/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): the slots are adjacent fields */
		pq_sendint16(out, (&form->stakind1)[slot]);
		object_name_put_operator(out, (&form->staop1)[slot]);
		object_name_put_collation(out, (&form->stacoll1)[slot]);
		put_array(out, row, (AttrNumber) (Anum_pg_statistic_stanumbers1 + slot));
		put_array(out, row, (AttrNumber) (Anum_pg_statistic_stavalues1 + slot));
	}
}

static void put_relation(StringInfo out, Relation rel, bool with_columns)
{
	BlockNumber pages;
	double tuples;

	estimate_size(rel, &pages, &tuples);
	protocol_put_string(out, RelationGetRelationName(rel));
	pq_sendint32(out, pages);
	pq_sendfloat4(out, (float4) tuples);
	for (int i = 0; with_columns && i < RelationGetNumberOfAttributes(rel); i++)
	{
		Form_pg_attribute column = TupleDescAttr(RelationGetDescr(rel), i);
		HeapTuple row = find_row(rel, column->attnum);

		if (!HeapTupleIsValid(row))
			continue;
		protocol_put_string(out, NameStr(column->attname));
		put_column(out, row);
		ReleaseSysCache(row);
	}
	protocol_put_string(out, "");
}

void statistics_export(StringInfo out, Relation table, bool with_columns)
{
	ListCell *cell;

	put_relation(out, table, with_columns);
	foreach (cell, RelationGetIndexList(table))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		put_relation(out, index, with_columns);
		index_close(index, AccessShareLock);
	}
	protocol_put_string(out, "");
}

/* ---- import ---- */

static void get_array(StringInfo in, StatisticsRow *row, int column)
{
	Oid type = object_name_get_type(in, NULL);
	Datum *elements;
	int count;
	int16 len;
	bool byval;
	char align;

	row->nulls[column - 1] = !OidIsValid(type);
	if (!OidIsValid(type))
		return;
	count = (int) pq_getmsgint(in, 4);
	elements = palloc(count * sizeof(Datum));
	for (int i = 0; i < count; i++)
		elements[i] = row_codec_get_value(in, type);
	get_typlenbyvalalign(type, &len, &byval, &align);
	row->values[column - 1] =
		PointerGetDatum(construct_array(elements, count, type, len, byval, align));
}

static void get_column(StringInfo in, StatisticsRow *row)
{
	Datum *values = row->values;

	values[Anum_pg_statistic_stanullfrac - 1] = Float4GetDatum(pq_getmsgfloat4(in));
	values[Anum_pg_statistic_stawidth - 1] = Int32GetDatum(pq_getmsgint(in, 4));
	values[Anum_pg_statistic_stadistinct - 1] = Float4GetDatum(pq_getmsgfloat4(in));
	for (int slot = 0; slot < STATISTIC_NUM_SLOTS; slot++)
	{
		values[Anum_pg_statistic_stakind1 - 1 + slot] = Int16GetDatum(pq_getmsgint(in, 2));
		values[Anum_pg_statistic_staop1 - 1 + slot] =
			ObjectIdGetDatum(object_name_get_operator(in, NULL));
		values[Anum_pg_statistic_stacoll1 - 1 + slot] =
			ObjectIdGetDatum(object_name_get_collation(in, NULL));
		get_array(in, row, Anum_pg_statistic_stanumbers1 + slot);
		get_array(in, row, Anum_pg_statistic_stavalues1 + slot);
	}
}

static bool is_same_row(HeapTuple old, const StatisticsRow *row, TupleDesc desc)
{
	for (int i = 0; i < Natts_pg_statistic; i++)
	{
		Form_pg_attribute column = TupleDescAttr(desc, i);
		bool isnull;
		Datum value = heap_getattr(old, i + 1, desc, &isnull);

		if (isnull != row->nulls[i] ||
			(!isnull && !datum_image_eq(value, row->values[i], column->attbyval, column->attlen)))
			return false;
	}
	return true;
}

void statistics_store_column(Relation rel, AttrNumber attnum, StatisticsRow *row)
{
	Relation catalog = table_open(StatisticRelationId, RowExclusiveLock);
	HeapTuple old = find_row(rel, attnum);
	HeapTuple new;

	row->values[Anum_pg_statistic_starelid - 1] = ObjectIdGetDatum(RelationGetRelid(rel));
	row->values[Anum_pg_statistic_staattnum - 1] = Int16GetDatum(attnum);
	row->values[Anum_pg_statistic_stainherit - 1] = BoolGetDatum(is_partitioned(rel));
	new = heap_form_tuple(RelationGetDescr(catalog), row->values, row->nulls);
	if (HeapTupleIsValid(old))
	{
		/* A parent's row is always written, because its age tells when the next sample is due. */
		if (is_partitioned(rel) || !is_same_row(old, row, RelationGetDescr(catalog)))
			CatalogTupleUpdate(catalog, &old->t_self, new);
		ReleaseSysCache(old);
	}
	else
		CatalogTupleInsert(catalog, new);
	table_close(catalog, RowExclusiveLock);
}

void statistics_set_size(Relation rel, BlockNumber pages, double tuples)
{
	pg_update_relstats(rel, pages, tuples);
}

/* `rel` is NULL for an index that only the replica has. */
static void get_relation(StringInfo in, Relation rel)
{
	BlockNumber pages = pq_getmsgint(in, 4);
	double tuples = pq_getmsgfloat4(in);
	const char *name;

	if (rel != NULL)
		statistics_set_size(rel, pages, tuples);
	while (*(name = pq_getmsgrawstring(in)) != '\0')
	{
		StatisticsRow row = {0};
		AttrNumber attnum = rel != NULL ? get_attnum(RelationGetRelid(rel), name) : 0;

		get_column(in, &row);
		if (attnum > 0)
			statistics_store_column(rel, attnum, &row);
	}
}

void statistics_import(StringInfo in, Relation table)
{
	List *indexes = RelationGetIndexList(table);
	const char *name;

	(void) pq_getmsgrawstring(in);
	get_relation(in, table);
	while (*(name = pq_getmsgrawstring(in)) != '\0')
	{
		Oid oid = get_relname_relid(name, RelationGetNamespace(table));
		Relation index = list_member_oid(indexes, oid) ? index_open(oid, AccessShareLock) : NULL;

		get_relation(in, index);
		if (index != NULL)
			index_close(index, AccessShareLock);
	}
}
