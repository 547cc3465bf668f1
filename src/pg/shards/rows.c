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
#include "shards.h"

#include "arrays/arrays.h"
#include "state/replica/replicas.h"

#include "access/attmap.h"
#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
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
#include "utils/snapmgr.h"

/* Where rows go. */
typedef struct Target
{
	Relation	rel;
	AttrMap    *columns;		/* of the target, in the row at hand */
	BulkInsertState bulk;
	int64		rows;
	bool		remote;			/* this node does not store its rows */
} Target;

typedef struct Move
{
	CommandId	command;
	MemoryContext row_cx;
	int64		rows;
	int64		blocks;			/* of the sources before this one */
} Move;

static void
target_open(Target *t, Oid relid, TupleDesc from)
{
	t->rel = table_open(relid, AccessExclusiveLock);
	t->columns = pg_attrmap_by_name(from, RelationGetDescr(t->rel));
	t->bulk = GetBulkInsertState();
	t->rows = 0;
	t->remote = replicas_table_is_remote(t->rel);
}

static void
target_close(Target *t)
{
	FreeBulkInsertState(t->bulk);
	free_attrmap(t->columns);
	table_close(t->rel, NoLock);
}

static void
put(Target *t, Move *m, const Datum *row, const bool *is_null)
{
	TupleDesc	desc = RelationGetDescr(t->rel);
	Datum	   *values;
	bool	   *nulls;

	if (t->remote)
		return;
	values = palloc(desc->natts * sizeof(Datum));
	nulls = palloc(desc->natts * sizeof(bool));
	for (int i = 0; i < desc->natts; i++)
	{
		AttrNumber	at = t->columns->attnums[i];

		nulls[i] = at == 0 || is_null[at - 1];
		values[i] = nulls[i] ? (Datum) 0 : row[at - 1];
	}
	/* Who follows the node's changes has these rows. */
	heap_insert(t->rel, heap_form_tuple(desc, values, nulls), m->command, TABLE_INSERT_SKIP_FSM | TABLE_INSERT_NO_LOGICAL, t->bulk);
	t->rows++;
}

/* ---- one source, some targets ---- */

typedef int (*Choose) (void *context, Datum *row, bool *nulls);

/* desc: as the rows of `from` are to be understood. order: NULL, or they are only set aside there. */
static void
move_rows(Move *m, Relation from, TupleDesc desc, Target *targets, Choose choose, void *context, TileOrder *order)
{
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	TupleTableSlot *slot = MakeSingleTupleTableSlot(desc, &TTSOpsBufferHeapTuple);
	TableScanDesc scan = table_beginscan_strat(from, snapshot, 0, NULL, true, false);

	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		MemoryContext old = MemoryContextSwitchTo(m->row_cx);

		CHECK_FOR_INTERRUPTS();
		slot_getallattrs(slot);
		if (order != NULL)
			tile_order_put(order, 0, slot->tts_values, slot->tts_isnull);
		else
			put(&targets[choose == NULL ? 0 : choose(context, slot->tts_values, slot->tts_isnull)], m, slot->tts_values, slot->tts_isnull);
		MemoryContextSwitchTo(old);
		MemoryContextReset(m->row_cx);
		m->rows++;
		if (m->rows % 1000 == 0)
		{
			pgstat_progress_update_param(PROGRESS_CLUSTER_HEAP_TUPLES_WRITTEN, m->rows);
			pgstat_progress_update_param(PROGRESS_CLUSTER_HEAP_BLKS_SCANNED, m->blocks + ((HeapScanDesc) scan)->rs_cblock + 1);
		}
	}
	m->blocks += ((HeapScanDesc) scan)->rs_nblocks;
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
}

static void
begin(Move *m, Oid table, int64 blocks)
{
	m->command = GetCurrentCommandId(true);
	m->row_cx = AllocSetContextCreate(CurrentMemoryContext, "nodedb row of a shard", ALLOCSET_DEFAULT_SIZES);
	m->rows = m->blocks = 0;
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

static void
end(Move *m)
{
	pgstat_progress_end_command();
	MemoryContextDelete(m->row_cx);
}

/* ---- a table becomes shards ---- */

typedef struct ByHash
{
	PartitionKey key;
	int			n;
} ByHash;

static int
remainder_of(void *context, Datum *row, bool *nulls)
{
	ByHash	   *h = context;
	Datum		hashed[PARTITION_MAX_KEYS];
	bool		hashed_null[PARTITION_MAX_KEYS];

	for (int i = 0; i < h->key->partnatts; i++)
	{
		hashed[i] = row[h->key->partattrs[i] - 1];
		hashed_null[i] = nulls[h->key->partattrs[i] - 1];
	}
	return (int) (compute_partition_hash_value(h->key->partnatts, h->key->partsupfunc, h->key->partcollation, hashed, hashed_null) % (uint64) h->n);
}

/* The rows of an array, tile by tile. */
static void
write_in_order(Move *m, TileOrder *order, Target *targets, ByHash *hash)
{
	int64		place;
	Datum	   *row;
	bool	   *nulls;

	pgstat_progress_update_param(PROGRESS_CLUSTER_PHASE, PROGRESS_CLUSTER_PHASE_WRITE_NEW_HEAP);
	while (tile_order_next(order, &place, &row, &nulls))
	{
		MemoryContext old = MemoryContextSwitchTo(m->row_cx);

		CHECK_FOR_INTERRUPTS();
		put(&targets[remainder_of(hash, row, nulls)], m, row, nulls);
		MemoryContextSwitchTo(old);
		MemoryContextReset(m->row_cx);
	}
	tile_order_end(order);
}

void
ddl_shards_spread(Oid table, Oid from, const Oid *shards, int n_shards)
{
	Relation	rel = table_open(table, NoLock);
	Relation	source = table_open(from, NoLock);
	Target	   *targets = palloc(n_shards * sizeof(Target));
	ByHash		hash = {RelationGetPartitionKey(rel), n_shards};
	Dimensions	dimensions;
	TileOrder  *order = NULL;
	Move		m;

	begin(&m, table, RelationGetNumberOfBlocks(source));
	for (int i = 0; i < n_shards; i++)
		target_open(&targets[i], shards[i], RelationGetDescr(rel));
	/* By the columns of the table, not of its copy: rows from before an ADD COLUMN have the values that the table's catalog has for them. */
	if (dimensions_read(dimensions_of_partitions(hash.key, RelationGetDescr(rel)), RelationGetDescr(rel), &dimensions) == NULL && dimensions_have_tiles(&dimensions))
		order = tile_order_begin(&dimensions, RelationGetDescr(rel));
	move_rows(&m, source, RelationGetDescr(rel), targets, remainder_of, &hash, order);
	if (order != NULL)
		write_in_order(&m, order, targets, &hash);
	for (int i = 0; i < n_shards; i++)
		target_close(&targets[i]);
	table_close(source, NoLock);
	table_close(rel, NoLock);
	pgstat_progress_update_param(PROGRESS_CLUSTER_PHASE, PROGRESS_CLUSTER_PHASE_REBUILD_INDEX);
	for (int i = 0; i < n_shards; i++)
	{
		if (targets[i].rows > 0)
			ddl_shards_build_indexes(shards[i]);
		pgstat_progress_update_param(PROGRESS_CLUSTER_INDEX_REBUILD_COUNT, i + 1);
	}
	end(&m);
}

/* ---- and back ---- */

void
ddl_shards_gather(Oid table, const Oid *shards, int n_shards, Oid to)
{
	int64		blocks = 0;
	Move		m;

	for (int i = 0; i < n_shards; i++)
	{
		Relation	source = table_open(shards[i], NoLock);

		blocks += RelationGetNumberOfBlocks(source);
		table_close(source, NoLock);
	}
	begin(&m, table, blocks);
	for (int i = 0; i < n_shards; i++)
	{
		Relation	source = table_open(shards[i], NoLock);
		Target		target;

		target_open(&target, to, RelationGetDescr(source));
		/* The origin ships the rows of remote shards. */
		if (!replicas_table_is_remote(source))
			move_rows(&m, source, RelationGetDescr(source), &target, NULL, NULL, NULL);
		target_close(&target);
		table_close(source, NoLock);
	}
	CommandCounterIncrement();
	end(&m);
}
