/*
 * rows.c: the rows of a table that becomes partitions, or one table again, move from file to file on this node.
 *
 * Every node has the same rows at this place of the log, so none of them travel: each node moves its own. Which partition a row belongs to follows from its value alone:
 * PostgreSQL's hash of a type is the same on all nodes of one version, architecture and ICU; a type whose hash is not (enums: it is that of an oid) is refused
 * before (shards.c).
 *
 * pg_stat_progress_cluster shows how far it is, as VACUUM FULL of the table, on each node.
 *
 * Invariants:
 * 1. A row keeps its values. Columns that were dropped, and values for rows from before ADD COLUMN, are left behind: every row is formed anew.
 * 2. Nothing is captured, no trigger fires and no constraint is checked: the rows have been in the table before. Indexes are built behind them.
 */
#include "layout.h"

#include "arrays/arrays.h"
#include "ddl/locked_rows.h"
#include "state/replica/replicas.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "commands/progress.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "partitioning/partbounds.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "utils/memutils.h"
#include "utils/partcache.h"
#include "utils/rel.h"

/* Where rows go. */
typedef struct Target
{
	RowSink		sink;
	bool		remote;			/* this node does not store its rows */
} Target;

typedef struct Move
{
	Target	   *targets;
	int			n_targets;
	PartitionKey key;			/* chooses among the targets; NULL: there is only one */
	int			modulus;
	TileOrder  *order;			/* NULL, or the rows are only set aside there */
	int64		rows;
	int64		blocks;			/* of the sources before this one */
} Move;

static Target
target_open(Oid relid, TupleDesc from)
{
	RowSink		sink = locked_rows_open_sink(relid, from);

	return (Target) {sink, replicas_table_is_remote(sink.rel)};
}

static int
remainder_of(const Move *m, Datum *row, bool *nulls)
{
	Datum		hashed[PARTITION_MAX_KEYS];
	bool		hashed_null[PARTITION_MAX_KEYS];

	for (int i = 0; i < m->key->partnatts; i++)
	{
		hashed[i] = row[m->key->partattrs[i] - 1];
		hashed_null[i] = nulls[m->key->partattrs[i] - 1];
	}
	return layout_shard_of_hash(m->n_targets, m->modulus, compute_partition_hash_value(m->key->partnatts, m->key->partsupfunc, m->key->partcollation, hashed, hashed_null));
}

static void
put(Move *m, Datum *row, bool *nulls)
{
	Target	   *t = &m->targets[m->key == NULL ? 0 : remainder_of(m, row, nulls)];

	if (!t->remote)
		locked_rows_put(&t->sink, row, nulls);
}

/* ---- one source, some targets ---- */

static void
move_row(TupleTableSlot *slot, void *arg)
{
	Move	   *m = arg;

	slot_getallattrs(slot);
	if (m->order != NULL)
		tile_order_put(m->order, 0, slot->tts_values, slot->tts_isnull);
	else
		put(m, slot->tts_values, slot->tts_isnull);
	m->rows++;
	if (m->rows % 1000 == 0)
	{
		pgstat_progress_update_param(PROGRESS_CLUSTER_HEAP_TUPLES_WRITTEN, m->rows);
		pgstat_progress_update_param(PROGRESS_CLUSTER_HEAP_BLKS_SCANNED, m->blocks + ItemPointerGetBlockNumber(&slot->tts_tid) + 1);
	}
}

static void
begin(Oid table, int64 blocks)
{
	pgstat_progress_start_command(PROGRESS_COMMAND_CLUSTER, table);
	pgstat_progress_update_param(PROGRESS_CLUSTER_COMMAND, PROGRESS_CLUSTER_COMMAND_VACUUM_FULL);
	pgstat_progress_update_param(PROGRESS_CLUSTER_PHASE, PROGRESS_CLUSTER_PHASE_SEQ_SCAN_HEAP);
	pgstat_progress_update_param(PROGRESS_CLUSTER_TOTAL_HEAP_BLKS, blocks);
}

void
ddl_shards_build_indexes(Oid relid)
{
	ReindexParams params = {0};

	CommandCounterIncrement();
	(void) pg_reindex_relation(relid, 0, &params);
	CommandCounterIncrement();
}

/* ---- a table becomes shards ---- */

/* The rows of an array, tile by tile. */
static void
write_in_order(Move *m)
{
	MemoryContext row_cx = AllocSetContextCreate(CurrentMemoryContext, "nodedb row of a shard", ALLOCSET_DEFAULT_SIZES);
	int64		place;
	Datum	   *row;
	bool	   *nulls;

	pgstat_progress_update_param(PROGRESS_CLUSTER_PHASE, PROGRESS_CLUSTER_PHASE_WRITE_NEW_HEAP);
	while (tile_order_next(m->order, &place, &row, &nulls))
	{
		MemoryContext old = MemoryContextSwitchTo(row_cx);

		CHECK_FOR_INTERRUPTS();
		put(m, row, nulls);
		MemoryContextSwitchTo(old);
		MemoryContextReset(row_cx);
	}
	tile_order_end(m->order);
	MemoryContextDelete(row_cx);
}

void
ddl_shards_spread(Oid table, Oid from, const Oid *shards, int n_shards)
{
	Relation	rel = table_open(table, NoLock);
	Relation	source = table_open(from, NoLock);
	Target	   *targets = palloc(n_shards * sizeof(Target));
	Move		m = {targets, n_shards, RelationGetPartitionKey(rel), layout_modulus_of_table(rel)};
	Dimensions	dimensions;

	begin(table, RelationGetNumberOfBlocks(source));
	for (int i = 0; i < n_shards; i++)
		targets[i] = target_open(shards[i], RelationGetDescr(rel));
	/* By the columns of the table, not of its copy: rows from before an ADD COLUMN have the values that the table's catalog has for them. */
	if (dimensions_read(dimensions_of_partitions(m.key, RelationGetDescr(rel)), RelationGetDescr(rel), &dimensions) == NULL && dimensions_have_tiles(&dimensions))
		m.order = tile_order_begin(&dimensions, RelationGetDescr(rel));
	locked_rows_read_as(source, RelationGetDescr(rel), move_row, &m);
	if (m.order != NULL)
		write_in_order(&m);
	for (int i = 0; i < n_shards; i++)
		locked_rows_close_sink(&targets[i].sink);
	table_close(source, NoLock);
	table_close(rel, NoLock);
	pgstat_progress_update_param(PROGRESS_CLUSTER_PHASE, PROGRESS_CLUSTER_PHASE_REBUILD_INDEX);
	for (int i = 0; i < n_shards; i++)
	{
		if (targets[i].sink.row_count > 0)
			ddl_shards_build_indexes(shards[i]);
		pgstat_progress_update_param(PROGRESS_CLUSTER_INDEX_REBUILD_COUNT, i + 1);
	}
	pgstat_progress_end_command();
}

/* ---- and back ---- */

void
ddl_shards_gather(Oid table, const Oid *shards, int n_shards, Oid to)
{
	int64		blocks = 0;
	Target		target;
	Move		m = {&target, 1};

	for (int i = 0; i < n_shards; i++)
	{
		Relation	source = table_open(shards[i], NoLock);

		blocks += RelationGetNumberOfBlocks(source);
		table_close(source, NoLock);
	}
	begin(table, blocks);
	for (int i = 0; i < n_shards; i++)
	{
		Relation	source = table_open(shards[i], NoLock);

		target = target_open(to, RelationGetDescr(source));
		/* The rows of a remote shard stay in its group, or the origin ships them. */
		if (!replicas_table_is_remote(source))
			locked_rows_read(source, move_row, &m);
		m.blocks += RelationGetNumberOfBlocks(source);
		locked_rows_close_sink(&target.sink);
		table_close(source, NoLock);
	}
	CommandCounterIncrement();
	pgstat_progress_end_command();
}
