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

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "catalog/indexing.h"
#include "catalog/pg_statistic.h"
#include "catalog/pg_type.h"
#include "commands/vacuum.h"
#include "libpq/pqformat.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef struct StatisticsRow
{
	Datum values[Natts_pg_statistic];
	bool nulls[Natts_pg_statistic];
} StatisticsRow;

static HeapTuple find_row(Oid relid, AttrNumber attnum)
{
	return SearchSysCache3(STATRELATTINH, ObjectIdGetDatum(relid), Int16GetDatum(attnum),
						   BoolGetDatum(false));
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
		pq_sendint16(out, (&form->stakind1)[slot]);
		object_name_put_operator(out, (&form->staop1)[slot]);
		object_name_put_collation(out, (&form->stacoll1)[slot]);
		put_array(out, row, (AttrNumber) (Anum_pg_statistic_stanumbers1 + slot));
		put_array(out, row, (AttrNumber) (Anum_pg_statistic_stavalues1 + slot));
	}
}

static void put_relation(StringInfo out, Relation rel)
{
	protocol_put_string(out, RelationGetRelationName(rel));
	pq_sendint32(out, rel->rd_rel->relpages);
	pq_sendfloat4(out, rel->rd_rel->reltuples);
	for (int i = 0; i < RelationGetNumberOfAttributes(rel); i++)
	{
		Form_pg_attribute column = TupleDescAttr(RelationGetDescr(rel), i);
		HeapTuple row = find_row(RelationGetRelid(rel), column->attnum);

		if (!HeapTupleIsValid(row))
			continue;
		protocol_put_string(out, NameStr(column->attname));
		put_column(out, row);
		ReleaseSysCache(row);
	}
	protocol_put_string(out, "");
}

void statistics_export(StringInfo out, Relation table)
{
	ListCell *cell;

	put_relation(out, table);
	foreach (cell, RelationGetIndexList(table))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		put_relation(out, index);
		index_close(index, AccessShareLock);
	}
	protocol_put_string(out, "");
}

/* ---- import ---- */

static void get_array(StringInfo in, StatisticsRow *row, int column)
{
	Oid type = object_name_get_type(in);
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
			ObjectIdGetDatum(object_name_get_operator(in));
		values[Anum_pg_statistic_stacoll1 - 1 + slot] =
			ObjectIdGetDatum(object_name_get_collation(in));
		get_array(in, row, Anum_pg_statistic_stanumbers1 + slot);
		get_array(in, row, Anum_pg_statistic_stavalues1 + slot);
	}
}

static void store_column(Oid relid, AttrNumber attnum, StatisticsRow *row)
{
	Relation catalog = table_open(StatisticRelationId, RowExclusiveLock);
	HeapTuple old = find_row(relid, attnum);
	HeapTuple new;

	row->values[Anum_pg_statistic_starelid - 1] = ObjectIdGetDatum(relid);
	row->values[Anum_pg_statistic_staattnum - 1] = Int16GetDatum(attnum);
	row->values[Anum_pg_statistic_stainherit - 1] = BoolGetDatum(false);
	new = heap_form_tuple(RelationGetDescr(catalog), row->values, row->nulls);
	if (HeapTupleIsValid(old))
	{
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
			store_column(RelationGetRelid(rel), attnum, &row);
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
