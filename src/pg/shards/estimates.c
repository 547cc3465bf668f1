/*
 * estimates.c: derives the planner statistics of new shards from those of their table (estimates.h).
 *
 * A shard counts as a random sample of its table, except in the distribution column.
 *
 * Invariant: no row of the table is read, because readers and writers are waiting.
 */
#include "estimates.h"

#include "layout.h"

#include "placement.h"
#include "scale/remote/statistics.h"
#include "state/replica/replicas.h"

#include "access/heaptoast.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_inherits.h"
#include "optimizer/plancat.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

struct Estimates
{
	double pages;
	double rows;
	List *columns; /* of StatisticsRow */
};

static void count_rows(Estimates *saved, Oid relid)
{
	Relation rel = table_open(relid, NoLock);
	BlockNumber pages = 0;
	double rows = 0;
	double all_visible;

	/* The planner takes a remote table for empty during a schema change. */
	if (replicas_table_is_remote(rel))
	{
		pages = (BlockNumber) rel->rd_rel->relpages;
		rows = Max(rel->rd_rel->reltuples, 0);
	}
	else if (rel->rd_rel->relkind == RELKIND_RELATION)
		estimate_rel_size(rel, NULL, &pages, &rows, &all_visible);
	saved->pages += pages;
	saved->rows += rows;
	table_close(rel, NoLock);
}

Estimates *estimates_save(Oid relid)
{
	Estimates *saved = palloc0(sizeof(Estimates));
	Relation table = table_open(relid, NoLock);
	Relation catalog = table_open(StatisticRelationId, AccessShareLock);
	TupleDesc desc = RelationGetDescr(catalog);
	bool is_sharded = table->rd_rel->relkind == RELKIND_PARTITIONED_TABLE;
	ListCell *cell;

	foreach (cell, find_all_inheritors(relid, NoLock, NULL))
		count_rows(saved, lfirst_oid(cell));
	for (int attnum = 1; attnum <= RelationGetNumberOfAttributes(table); attnum++)
	{
		HeapTuple tuple = SearchSysCache3(STATRELATTINH, ObjectIdGetDatum(relid),
										  Int16GetDatum(attnum), BoolGetDatum(is_sharded));
		StatisticsRow *row;

		if (!HeapTupleIsValid(tuple))
			continue;
		row = palloc(sizeof(StatisticsRow));
		heap_deform_tuple(toast_flatten_tuple(tuple, desc), desc, row->values, row->nulls);
		saved->columns = lappend(saved->columns, row);
		ReleaseSysCache(tuple);
	}
	table_close(catalog, AccessShareLock);
	table_close(table, NoLock);
	return saved;
}

/* A shard has only some of the values, so the table's frequencies would be too low. */
static void divide_values(StatisticsRow *row, int modulus)
{
	Datum *distinct = &row->values[Anum_pg_statistic_stadistinct - 1];

	if (DatumGetFloat4(*distinct) > 0)
		*distinct = Float4GetDatum(Max(1, DatumGetFloat4(*distinct) / (float4) modulus));
	for (int slot = 0; slot < STATISTIC_NUM_SLOTS; slot++)
	{
		Datum *kind = &row->values[Anum_pg_statistic_stakind1 - 1 + slot];

		if (DatumGetInt16(*kind) == STATISTIC_KIND_MCV)
			*kind = Int16GetDatum(0);
	}
}

/* The relation has one in `modulus` of the table's rows. */
static void restore_relation(const Estimates *saved, const Sharding *layout, Oid relid, int modulus)
{
	Relation rel = table_open(relid, NoLock);
	ListCell *cell;

	foreach (cell, saved->columns)
	{
		StatisticsRow row = *(StatisticsRow *) lfirst(cell);
		AttrNumber attnum = DatumGetInt16(row.values[Anum_pg_statistic_staattnum - 1]);
		const char *name = get_attname(layout->relid, attnum, false);

		if (modulus > 1 && layout->key.n == 1 && layout->key.at[0].column == attnum)
			divide_values(&row, modulus);
		statistics_store_column(rel, get_attnum(relid, name), &row);
	}
	if (relid != layout->relid && replicas_group_is_remote(placement_group(relid)))
		statistics_set_size(rel, (BlockNumber) (saved->pages / modulus), saved->rows / modulus);
	table_close(rel, NoLock);
}

void estimates_restore(const Estimates *saved, const Sharding *layout)
{
	int count = 0;
	char *key;
	const Oid *shards = ddl_shards_of(layout->relid, &count, &key);

	restore_relation(saved, layout, layout->relid, 1);
	for (int i = 0; shards != NULL && i < count; i++)
		restore_relation(saved, layout, shards[i],
						 layout_shard_modulus(count, layout_base_modulus(layout), i));
	CommandCounterIncrement();
}
