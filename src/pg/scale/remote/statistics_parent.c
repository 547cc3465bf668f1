/*
 * statistics_parent.c: analyzes a partitioned table that has remote partitions (statistics.h).
 *
 * The planner estimates joins and groups from the parent's statistics. PostgreSQL would compute them
 * from the local partitions alone, and autovacuum never computes them. They cannot be derived from
 * the partitions' statistics, which do not say whether two partitions have the same distinct values.
 * So each partition contributes to one sample, in proportion to its size, and the column types' own
 * analysis functions process that sample.
 */
#include "sample.h"
#include "sizes.h"
#include "statistics.h"

#include "placement.h"
#include "util/catalog_scan.h"
#include "util/hash_table.h"
#include "util/rights.h"

#include "access/htup_details.h"
#include "access/relation.h"
#include "access/tupconvert.h"
#include "access/xact.h"
#include "catalog/pg_inherits.h"
#include "commands/vacuum.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/autovacuum.h"
#include "statistics/statistics.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/attoptcache.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#include <math.h>

/* The parent is due when partitions with this share of its rows have newer statistics. */
#define NEWER_SHARE 0.3
#define SAMPLE_ROWS_MIN 100

/* The columns of a table that get statistics. */
typedef struct Columns
{
	VacAttrStats **stats;
	int count;
	int rows_wanted;
} Columns;

/* ---- computing statistics from a sample ---- */

/* Returns NULL if the column gets no statistics. */
static VacAttrStats *prepare_column(Relation rel, Form_pg_attribute column)
{
	VacAttrStats *stats = palloc0(sizeof(VacAttrStats));
	HeapTuple row = SearchSysCacheCopyAttNum(RelationGetRelid(rel), column->attnum);
	HeapTuple type_row;
	Form_pg_type type;
	bool accepted;

	/* A dropped column has no row, and 'v' is a virtual generated column. */
	if (row == NULL || column->attgenerated == 'v' || pg_statistics_target(row) == 0)
		return NULL;
	type_row = SearchSysCacheCopy1(TYPEOID, ObjectIdGetDatum(column->atttypid));
	type = (Form_pg_type) GETSTRUCT(type_row);
	pg_set_analyzed_column(stats, column, pg_statistics_target(row));
	stats->attrtypid = column->atttypid;
	stats->attrtypmod = column->atttypmod;
	stats->attrcollid = column->attcollation;
	stats->attrtype = type;
	stats->anl_context = CurrentMemoryContext;
	stats->tupattnum = column->attnum;
	stats->tupDesc = RelationGetDescr(rel);
	for (int slot = 0; slot < STATISTIC_NUM_SLOTS; slot++)
	{
		stats->statypid[slot] = column->atttypid;
		stats->statyplen[slot] = type->typlen;
		stats->statypbyval[slot] = type->typbyval;
		stats->statypalign[slot] = type->typalign;
	}
	accepted = OidIsValid(type->typanalyze)
				   ? DatumGetBool(OidFunctionCall1(type->typanalyze, PointerGetDatum(stats)))
				   : std_typanalyze(stats);
	return accepted && stats->compute_stats != NULL && stats->minrows > 0 ? stats : NULL;
}

static Columns prepare_columns(Relation rel)
{
	TupleDesc desc = RelationGetDescr(rel);
	Columns columns = {palloc(desc->natts * sizeof(VacAttrStats *)), 0, SAMPLE_ROWS_MIN};

	for (int i = 0; i < desc->natts; i++)
	{
		VacAttrStats *stats = prepare_column(rel, TupleDescAttr(desc, i));

		if (stats == NULL)
			continue;
		columns.stats[columns.count++] = stats;
		columns.rows_wanted = Max(columns.rows_wanted, stats->minrows);
	}
	return columns;
}

static Datum fetch_value(VacAttrStats *stats, int row, bool *isnull)
{
	return heap_getattr(stats->rows[row], stats->tupattnum, stats->tupDesc, isnull);
}

static void fill_slot(StatisticsRow *row, const VacAttrStats *stats, int slot)
{
	int numbers = Anum_pg_statistic_stanumbers1 - 1 + slot;
	int values = Anum_pg_statistic_stavalues1 - 1 + slot;
	Datum *floats = palloc(stats->numnumbers[slot] * sizeof(Datum));

	row->values[Anum_pg_statistic_stakind1 - 1 + slot] = Int16GetDatum(stats->stakind[slot]);
	row->values[Anum_pg_statistic_staop1 - 1 + slot] = ObjectIdGetDatum(stats->staop[slot]);
	row->values[Anum_pg_statistic_stacoll1 - 1 + slot] = ObjectIdGetDatum(stats->stacoll[slot]);
	for (int i = 0; i < stats->numnumbers[slot]; i++)
		floats[i] = Float4GetDatum(stats->stanumbers[slot][i]);
	row->nulls[numbers] = stats->numnumbers[slot] == 0;
	row->nulls[values] = stats->numvalues[slot] == 0;
	if (!row->nulls[numbers])
		row->values[numbers] = PointerGetDatum(construct_array(
			floats, stats->numnumbers[slot], FLOAT4OID, sizeof(float4), true, TYPALIGN_INT));
	if (!row->nulls[values])
		row->values[values] = PointerGetDatum(construct_array(
			stats->stavalues[slot], stats->numvalues[slot], stats->statypid[slot],
			stats->statyplen[slot], stats->statypbyval[slot], stats->statypalign[slot]));
}

static void analyze_column(Relation rel, VacAttrStats *stats, const Sample *sample)
{
	AttributeOpts *options = get_attribute_options(RelationGetRelid(rel), stats->tupattnum);
	bool inherited = rel->rd_rel->relkind == RELKIND_PARTITIONED_TABLE;
	double distinct = 0;
	StatisticsRow row = {0};

	stats->rows = sample->rows;
	stats->compute_stats(stats, fetch_value, sample->count, sample->total_rows);
	if (!stats->stats_valid)
		return;
	if (options != NULL)
		distinct = inherited ? options->n_distinct_inherited : options->n_distinct;
	if (distinct != 0)
		stats->stadistinct = (float4) distinct;
	row.values[Anum_pg_statistic_stanullfrac - 1] = Float4GetDatum(stats->stanullfrac);
	row.values[Anum_pg_statistic_stawidth - 1] = Int32GetDatum(stats->stawidth);
	row.values[Anum_pg_statistic_stadistinct - 1] = Float4GetDatum(stats->stadistinct);
	for (int slot = 0; slot < STATISTIC_NUM_SLOTS; slot++)
		fill_slot(&row, stats, slot);
	statistics_store_column(rel, (AttrNumber) stats->tupattnum, &row);
}

static void analyze_sample(Relation rel, const Columns *columns, const Sample *sample)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb column", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);

	for (int i = 0; i < columns->count && sample->count > 0; i++)
	{
		analyze_column(rel, columns->stats[i], sample);
		MemoryContextReset(context);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
}

/* ---- partitions ---- */

List *statistics_list_inheritors(Oid parent)
{
	List *relids = list_make1_oid(parent);
	HTAB *listed =
		hash_table_create("nodedb inheritors", 32, sizeof(Oid), sizeof(Oid), CurrentMemoryContext);

	for (int i = 0; i < list_length(relids); i++)
	{
		SysScanDesc scan = catalog_scan_by_oid(InheritsRelationId, InheritsParentIndexId,
											   Anum_pg_inherits_inhparent, list_nth_oid(relids, i));
		HeapTuple row;

		while ((row = systable_getnext(scan)) != NULL)
		{
			Oid child = ((Form_pg_inherits) GETSTRUCT(row))->inhrelid;
			bool is_listed;

			(void) hash_search(listed, &child, HASH_ENTER, &is_listed);
			if (!is_listed)
				relids = lappend_oid(relids, child);
		}
		catalog_scan_end(scan);
	}
	hash_destroy(listed);
	return relids;
}

bool statistics_parent_is_spread(Oid parent)
{
	ListCell *cell;

	if (get_rel_relkind(parent) != RELKIND_PARTITIONED_TABLE)
		return false;
	foreach (cell, statistics_list_inheritors(parent))
		if (placement_group(lfirst_oid(cell)) != PLACEMENT_DEFAULT)
			return true;
	return false;
}

/* Opens the partitions that store rows. Foreign tables are left out. */
static List *open_leaves(Relation parent)
{
	List *leaves = NIL;
	ListCell *cell;

	foreach (cell, find_all_inheritors(RelationGetRelid(parent), AccessShareLock, NULL))
		if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_RELATION)
			leaves = lappend(leaves, relation_open(lfirst_oid(cell), NoLock));
	return leaves;
}

static void close_leaves(const List *leaves)
{
	ListCell *cell;

	foreach (cell, leaves)
		relation_close(lfirst(cell), NoLock);
}

static double count_rows(const List *leaves)
{
	double rows = 0;
	ListCell *cell;

	foreach (cell, leaves)
		rows += statistics_row_count(lfirst(cell));
	return rows;
}

bool statistics_parent_is_due(Relation parent)
{
	List *leaves = open_leaves(parent);
	uint32 age = statistics_age(parent);
	double analyzed_rows = Max(parent->rd_rel->reltuples, 0);
	double rows = count_rows(leaves);
	double newer_rows = 0;
	ListCell *cell;

	foreach (cell, leaves)
		if (statistics_age(lfirst(cell)) < age)
			newer_rows += statistics_row_count(lfirst(cell));
	close_leaves(leaves);
	return newer_rows > NEWER_SHARE * rows ||
		   fabs(rows - analyzed_rows) >
			   autovacuum_anl_thresh + autovacuum_anl_scale * analyzed_rows;
}

/* Its share of the sample serves a new partition until autovacuum has analyzed it. */
static void analyze_if_new(Relation leaf, const Sample *sample)
{
	Columns columns;

	if (statistics_age(leaf) != PG_UINT32_MAX ||
		!ConditionalLockRelationOid(RelationGetRelid(leaf), ShareUpdateExclusiveLock))
		return;
	columns = prepare_columns(leaf);
	analyze_sample(leaf, &columns, sample);
}

static void add_leaf(Sample *sample, Relation parent, Relation leaf, int wanted)
{
	/* A type's functions run as the table's owner, as they do in ANALYZE. */
	Rights rights = rights_of_role(leaf->rd_rel->relowner, NULL);
	Sample part = sample_draw(leaf, wanted);
	TupleConversionMap *map =
		convert_tuples_by_name(RelationGetDescr(leaf), RelationGetDescr(parent));

	analyze_if_new(leaf, &part);
	rights_back(&rights);
	sample->rows = repalloc(sample->rows, (sample->count + part.count) * sizeof(HeapTuple));
	for (int i = 0; i < part.count; i++)
		sample->rows[sample->count++] =
			map != NULL ? execute_attr_map_tuple(part.rows[i], map) : part.rows[i];
	sample->total_rows += part.total_rows;
}

void statistics_analyze_parent(Relation parent)
{
	Rights rights = rights_of_role(parent->rd_rel->relowner, NULL);
	Columns columns = prepare_columns(parent);
	List *leaves = open_leaves(parent);
	double rows = count_rows(leaves);
	Sample sample = {.rows = palloc(0)};
	ListCell *cell;

	foreach (cell, leaves)
	{
		double share = statistics_row_count(lfirst(cell)) / Max(rows, 1);

		if (share > 0)
			add_leaf(&sample, parent, lfirst(cell),
					 (int) ceil(columns.rows_wanted * Min(share, 1)));
	}
	analyze_sample(parent, &columns, &sample);
	CommandCounterIncrement();
	if (sample.count > 0)
		BuildRelationExtStatistics(parent, true, sample.total_rows, sample.count, sample.rows,
								   columns.count, columns.stats);
	/* statistics_parent_is_due() compares the same sum later, so the sample's count is not used. */
	statistics_set_size(parent, sizes_parent_pages(RelationGetRelid(parent)), count_rows(leaves));
	close_leaves(leaves);
	rights_back(&rights);
}
