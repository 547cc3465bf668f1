/*
 * copy.c: the rows of a table, as one snapshot after another sees them, in tables of this node alone that have the shape of its future shards.
 *
 * The first pass copies what a snapshot sees. Each later one makes of the last snapshot's rows those of a new one. Nothing is captured in the writers' way: the pages of the table say what
 * has changed. Let P(k) be the end of WAL before snapshot S(k) was taken.
 *   - As long as S(k) is registered, a row version that it sees is neither pruned nor vacuumed, and its line pointer is not given to another: a place (block, offset) means the same version in
 *     pass k and in pass k + 1. The map says where each such version's copy is. So on a page: in the map and not visible to S(k+1): the copy is deleted; visible and not in the
 *     map: copied; whatever else happened to it (frozen, locked, marked by SELECT FOR UPDATE, a multixact, a HOT chain that was pruned, updated by a transaction that is open or was
 *     rolled back) makes no difference.
 *   - A page may be left out when that cannot have changed: its LSN is not above P(k), and in pass k it had no version that was inserted or deleted by a transaction that S(k) saw as
 *     running ("undecided"). For then no record has touched it since P(k), so its versions are those that S(k) was asked about, each with a fate that was decided before S(k). A change in WAL
 *     up to P(k) was made under the page's lock, and pass k read the page after that. Hint bits have no record, and change no answer.
 *   - A page that has been looked at and that the visibility map calls all-visible need not even be read. VACUUM calls it so when no version on it was deleted and all were inserted before the
 *     oldest snapshot, which is not younger than S(k); whoever changes the page takes that back. So both snapshots see all that is there, and whatever S(k) saw is there.
 *   - Big values are read from the table's TOAST table, where chunks of a version that S(k) sees stay as the version does.
 *
 * Memory: 8 bytes for each page of the table. The map itself is in a temporary file, a run for each page.
 *
 * The WAL from P(k) until after S(k+1) was taken names the pages whose LSN is above P(k), so a pass reads only those and the undecided ones. If that WAL is gone, or is larger than
 * the table, the pass reads all pages that are not all-visible. Remote shards are left out, and the copy fails if one becomes local.
 *
 * Invariants:
 * 1. Between passes the copy holds exactly what the last snapshot sees, and that snapshot is registered.
 * 2. Indexes of the copy are not unique, whatever those of the table are: a new version may come before the old one goes. Pages of a unique btree are the same (ddl/index_unique.c).
 * 3. A row keeps its values; it is formed anew (rows.c).
 *
 * The first pass of an array sets the rows aside and writes them tile by tile (arrays/order.c). What comes later is behind them, until the table is copied again.
 */
#include "changed_pages.h"
#include "layout.h"
#include "online.h"

#include "state/applier/index_notes.h"
#include "state/replica/move_state.h"
#include "state/replica/replicas.h"
#include "util/rights.h"

#include "access/attmap.h"
#include "access/genam.h"
#include "access/heapam.h"
#include "access/hio.h"
#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "access/transam.h"
#include "access/visibilitymap.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/heap.h"
#include "catalog/pg_am.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "catalog/toasting.h"
#include "commands/cluster.h"
#include "commands/defrem.h"
#include "commands/tablespace.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "optimizer/plancat.h"
#include "parser/parse_utilcmd.h"
#include "partitioning/partbounds.h"
#include "storage/bufmgr.h"
#include "storage/fd.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "storage/smgr.h"
#include "utils/guc.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#include <fcntl.h>

#define GIVE_WAY_MS 500
#define UNFLUSHED_BYTES_MAX ((uint64) 1024 * 1024)
#define UNDECIDED ((uint64) 1 << 63)
#define NO_RUN (UNDECIDED - 1)	/* no version of the page has a copy */

/* Where the copy of a version is. */
typedef struct Copied
{
	OffsetNumber from;
	uint16		shard;
	OffsetNumber to;
	BlockNumber block;
} Copied;

/* A file of rows to copy. */
typedef struct Source
{
	Relation	rel;
	RelFileLocator file;
	TupleDesc	desc;			/* a copy */
	AttrMap    *columns;		/* of the hidden tables, in its rows */
	BlockNumber n_pages;		/* that have been looked at */
	BlockNumber cap;
	uint64	   *pages;			/* where the page's run stands in the map, and whether it was undecided */
	Buffer		visible;		/* a page of the visibility map */
} Source;

typedef struct Hidden
{
	Relation	rel;
	BulkInsertState bulk;
	ResultRelInfo *indexes;		/* NULL: none yet */
} Hidden;

struct ShardsCopy
{
	Oid			relid;
	Oid			owner;
	Dimensions	key;			/* by which rows are spread; n = 0: into one table */
	FmgrInfo	hash[DIMENSIONS_MAX];
	Oid			collation[DIMENSIONS_MAX];
	TileOrder  *order;			/* during the first pass, when the key has tiles */
	int			n_sources;
	Source	   *sources;
	List	   *shards;			/* all that the table had at the start */
	List	   *remote;			/* those that are not among the sources */
	int			modulus;
	int			n_hidden;
	Hidden	   *hidden;
	TupleDesc	desc;			/* of these */
	File		map;
	uint64		map_end;
	uint64		map_flushed;
	XLogRecPtr	wal_flushed;
	Snapshot	snapshot;		/* of the last pass, registered; NULL: none yet */
	XLogRecPtr	lsn;			/* of the last pass */
	int			passes;
	int64		pages_examined; /* by the last pass */
	EState	   *estate;
	TupleTableSlot *slot;
	TupleTableSlot *batch[MaxHeapTuplesPerPage];	/* the first pass: the rows of one page */
	MemoryContext row_cx;
	BufferAccessStrategy strategy;
	bool		locked;
	TimestampTz looked;			/* whether somebody waits for our lock */
	PGAlignedBlock page;
};

/* ---- the map ---- */

typedef struct Run
{
	int			count;
	Copied		copied[MaxHeapTuplesPerPage];
} Run;

#define RUN_BYTES(count) ((int) (offsetof(Run, copied) + (count) * sizeof(Copied)))

static int
map_get(ShardsCopy *c, uint64 at, Copied *copied)
{
	Run			run;
	ssize_t		size;

	if ((at & ~UNDECIDED) == NO_RUN)
		return 0;
	size = FileRead(c->map, (char *) &run, sizeof(run), (off_t) (at & ~UNDECIDED), WAIT_EVENT_BUFFILE_READ);
	if (size < RUN_BYTES(0) || size < RUN_BYTES(run.count))
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not read from a temporary file")));
	memcpy(copied, run.copied, run.count * sizeof(Copied));
	return run.count;
}

static uint64
map_put(ShardsCopy *c, const Copied *copied, int n)
{
	Run			run;
	uint64		at = c->map_end;

	if (n == 0)
		return NO_RUN;
	run.count = n;
	memcpy(run.copied, copied, n * sizeof(Copied));
	if (FileWrite(c->map, (char *) &run, RUN_BYTES(n), (off_t) at, WAIT_EVENT_BUFFILE_WRITE) != RUN_BYTES(n))
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not write to file \"%s\": %m", FilePathName(c->map))));
	c->map_end += RUN_BYTES(n);
	return at;
}

/*
 * Keeps the copy from running ahead of the disk. The kernel would otherwise write gigabytes at once, and each commit's sync of the Raft log would queue behind them.
 * backend_flush_after does the same for the pages.
 */
static void
pace_writes(ShardsCopy *c)
{
	for (; c->map_end >= c->map_flushed + UNFLUSHED_BYTES_MAX; c->map_flushed += UNFLUSHED_BYTES_MAX)
		FileWriteback(c->map, (off_t) c->map_flushed, UNFLUSHED_BYTES_MAX, WAIT_EVENT_BUFFILE_WRITE);
	if (XactLastRecEnd < c->wal_flushed + UNFLUSHED_BYTES_MAX)
		return;
	c->wal_flushed = XactLastRecEnd;
	XLogFlush(c->wal_flushed);
}

/* ---- hidden tables ---- */

char *
ddl_shards_hidden_name(int shard, Oid index)
{
	return OidIsValid(index) ? psprintf(SHARDS_PREFIX "%d_%u", shard, index) : psprintf(SHARDS_PREFIX "%d", shard);
}

/* As PostgreSQL makes a partition's columns: without those that were dropped. One table keeps its own. */
static TupleDesc
columns_of_shard(TupleDesc desc)
{
	int			n = 0;
	TupleDesc	result;

	for (int i = 0; i < desc->natts; i++)
		n += !TupleDescAttr(desc, i)->attisdropped;
	result = CreateTemplateTupleDesc(n);
	n = 0;
	for (int i = 0; i < desc->natts; i++)
		if (!TupleDescAttr(desc, i)->attisdropped)
			TupleDescCopyEntry(result, ++n, desc, i + 1);
	return result;
}

/* As a transient table of a rewrite (relrewrite): its rows are not decoded. */
static void
make_hidden(ShardsCopy *c, int shard, Relation table, Datum options, Datum toast_options)
{
	Hidden	   *h = &c->hidden[shard];
	Oid			relid = heap_create_with_catalog(ddl_shards_hidden_name(shard, InvalidOid), nodedb_schema_oid(), table->rd_rel->reltablespace, InvalidOid, InvalidOid,
												 InvalidOid, c->owner, HEAP_TABLE_AM_OID, c->desc, NIL, RELKIND_RELATION, RELPERSISTENCE_PERMANENT, false, false,
												 ONCOMMIT_NOOP, options, false, true, true, RelationGetRelid(table), NULL);

	CommandCounterIncrement();
	NewHeapCreateToastTable(relid, toast_options, AccessExclusiveLock, InvalidOid);
	CommandCounterIncrement();
	h->rel = table_open(relid, AccessExclusiveLock);
	h->bulk = GetBulkInsertState();
	h->indexes = NULL;
	if (shard == 0)
		return;
	/* With a ring of buffers each, many shards would evict the application's pages. */
	FreeAccessStrategy(h->bulk->strategy);
	h->bulk->strategy = c->hidden[0].bulk->strategy;
}

/* For a crash: of the tables, or of their indexes. */
static void
list_files(const ShardsCopy *c, bool indexes)
{
	List	   *relids = NIL;

	for (int i = 0; i < c->n_hidden; i++)
		relids = indexes ? list_concat(relids, RelationGetIndexList(c->hidden[i].rel)) : lappend_oid(relids, RelationGetRelid(c->hidden[i].rel));
	ddl_shards_files_add(relids);
}

static void
open_source(ShardsCopy *c, Source *s, Oid relid)
{
	s->rel = table_open(relid, NoLock);	/* it is locked already, and once: ddl_shards_copy_unlock() */
	if (s->rel->rd_rel->relkind != RELKIND_RELATION || !nodedb_is_distributed(s->rel))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("\"%s\" is not a replicated table", RelationGetRelationName(s->rel))));
	s->file = s->rel->rd_locator;
	s->desc = CreateTupleDescCopy(RelationGetDescr(s->rel));
	s->columns = pg_attrmap_by_name(RelationGetDescr(s->rel), c->desc);
	s->cap = Max(RelationGetNumberOfBlocks(s->rel), 64);
	s->pages = MemoryContextAllocHuge(CurrentMemoryContext, s->cap * sizeof(uint64));
}

/* The mover must be able to lock them. */
static void
omit_remote_sources(ShardsCopy *c)
{
	int			kept = 0;

	for (int i = 0; i < c->n_sources; i++)
	{
		Source	   *s = &c->sources[i];

		if (!replicas_table_is_remote(s->rel))
		{
			c->sources[kept++] = *s;
			continue;
		}
		c->remote = lappend_oid(c->remote, RelationGetRelid(s->rel));
		table_close(s->rel, RelationGetRelid(s->rel) == c->relid ? NoLock : AccessShareLock);
	}
	c->n_sources = kept;
}

/* A shard may have changed its group without the builder's lock, so this compares the shards themselves. */
static void
check_locality(const ShardsCopy *c)
{
	bool		changed = false;
	ListCell   *lc;

	AcceptInvalidationMessages();
	foreach(lc, c->remote)
		changed |= !replicas_group_is_remote(placement_group(lfirst_oid(lc)));
	for (int i = 0; i < c->n_sources; i++)
		changed |= replicas_table_is_remote(c->sources[i].rel);
	if (changed)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE), errmsg("a replica of the table has moved while it was being copied")));
}

/* As PostgreSQL hashes the columns of a partitioned table (ddl_shards_to_partitioned()). */
static void
find_hash(ShardsCopy *c, Relation table, const char *key)
{
	const char *missing = dimensions_read(key, c->desc, &c->key);

	if (missing != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_COLUMN),
				 errmsg("column \"%s\" of table \"%s\" does not exist", missing, RelationGetRelationName(table))));
	dimensions_hash(&c->key, c->desc, c->hash, c->collation);
}

ShardsCopy *
ddl_shards_copy_begin(const ShardsJob *job)
{
	ShardsCopy *c = palloc0(sizeof(ShardsCopy));
	Relation	table;
	List	   *sources;
	Relation	first;
	Oid			toast;
	int			i = 0;
	ListCell   *lc;

	/* Nothing would be kept for our snapshots then. */
	if (OldSnapshotThresholdActive())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot shard a table online while old_snapshot_threshold is enabled"),
				 errhint("Run the command in a transaction block, which locks the table during the copy.")));
	c->row_cx = AllocSetContextCreate(CurrentMemoryContext, "nodedb row of a shard", ALLOCSET_DEFAULT_SIZES);
	c->strategy = GetAccessStrategy(BAS_BULKREAD);
	table = table_openrv(makeRangeVar(pstrdup(job->schema), pstrdup(job->table), -1), AccessShareLock);
	c->locked = true;
	c->relid = RelationGetRelid(table);
	c->owner = table->rd_rel->relowner;
	c->desc = job->column[0] == '\0' ? CreateTupleDescCopy(RelationGetDescr(table)) : columns_of_shard(RelationGetDescr(table));
	if (job->column[0] != '\0')
		find_hash(c, table, job->column);
	if (dimensions_have_tiles(&c->key))
		c->order = tile_order_begin(&c->key, c->desc);
	sources = c->shards = find_inheritance_children(c->relid, AccessShareLock);
	if (table->rd_rel->relkind == RELKIND_RELATION)
		sources = list_make1_oid(c->relid);
	if (sources == NIL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("table \"%s\" has no partitions", job->table)));
	c->n_sources = list_length(sources);
	c->sources = palloc0(c->n_sources * sizeof(Source));
	foreach(lc, sources)
		open_source(c, &c->sources[i++], lfirst_oid(lc));

	first = c->sources[0].rel;
	toast = first->rd_rel->reltoastrelid;
	c->n_hidden = job->n_shards;
	c->modulus = job->modulus;
	c->hidden = palloc0(c->n_hidden * sizeof(Hidden));
	for (i = 0; i < c->n_hidden; i++)
	{
		CHECK_FOR_INTERRUPTS();
		make_hidden(c, i, table, ddl_shards_options(RelationGetRelid(first)), OidIsValid(toast) ? ddl_shards_options(toast) : (Datum) 0);
	}
	table_close(table, NoLock);
	omit_remote_sources(c);
	list_files(c, false);
	PrepareTempTablespaces();
	c->map = OpenTemporaryFile(false);
	for (i = 0; i < MaxHeapTuplesPerPage; i++)
		c->batch[i] = MakeSingleTupleTableSlot(c->desc, &TTSOpsHeapTuple);
	c->estate = CreateExecutorState();
	c->slot = MakeSingleTupleTableSlot(RelationGetDescr(c->hidden[0].rel), &TTSOpsHeapTuple);
	return c;
}

bool
ddl_shards_copy_sorts(const ShardsCopy *c)
{
	return c->order != NULL;
}

Oid
ddl_shards_copy_relid(const ShardsCopy *c)
{
	return c->relid;
}

double
ddl_shards_copy_estimate(const ShardsCopy *c)
{
	double		rows = 0;

	for (int i = 0; i < c->n_sources; i++)
	{
		BlockNumber pages;
		double		tuples;
		double		visible;

		estimate_rel_size(c->sources[i].rel, NULL, &pages, &tuples, &visible);
		rows += tuples;
	}
	return rows;
}

/* ---- rows ---- */

/* In a source or a hidden table, as one number. */
static int64
place_of(int table, BlockNumber block, OffsetNumber at)
{
	return (int64) table << 48 | (int64) block << 16 | at;
}

static uint16
shard_of_row(ShardsCopy *c, const Datum *values, const bool *nulls)
{
	Datum		hashed[DIMENSIONS_MAX];
	bool		hashed_null[DIMENSIONS_MAX];

	if (c->key.n == 0)
		return 0;
	for (int i = 0; i < c->key.n; i++)
	{
		hashed[i] = values[c->key.at[i].column - 1];
		hashed_null[i] = nulls[c->key.at[i].column - 1];
	}
	return (uint16) layout_shard_of_hash(c->n_hidden, c->modulus, compute_partition_hash_value(c->key.n, c->hash, c->collation, hashed, hashed_null));
}

/* Writes the rows of c->batch with one call for each shard, which halves the WAL, and fills in their places. There are no indexes yet. */
static void
insert_batch(ShardsCopy *c, Copied *copied, int n, CommandId command)
{
	for (int first = 0; first < n; first++)
	{
		Hidden	   *h = &c->hidden[copied[first].shard];
		TupleTableSlot *rows[MaxHeapTuplesPerPage];
		int			count = 0;

		if (!ItemPointerIsValid(&c->batch[first]->tts_tid))
		{
			for (int i = first; i < n; i++)
				if (copied[i].shard == copied[first].shard)
					rows[count++] = c->batch[i];
			heap_multi_insert(h->rel, rows, count, command, TABLE_INSERT_SKIP_FSM, h->bulk);
		}
		copied[first].block = ItemPointerGetBlockNumber(&c->batch[first]->tts_tid);
		copied[first].to = ItemPointerGetOffsetNumber(&c->batch[first]->tts_tid);
		ExecClearTuple(c->batch[first]);
	}
}

/* A row of the hidden tables; its place there. */
static Copied
insert(ShardsCopy *c, Datum *values, bool *nulls, CommandId command)
{
	uint16		shard = shard_of_row(c, values, nulls);
	Hidden	   *h = &c->hidden[shard];
	HeapTuple	tuple = heap_form_tuple(RelationGetDescr(h->rel), values, nulls);

	heap_insert(h->rel, tuple, command, TABLE_INSERT_SKIP_FSM, h->bulk);
	if (h->indexes != NULL)
	{
		ExecStoreHeapTuple(tuple, c->slot, false);
		c->slot->tts_tid = tuple->t_self;
		c->slot->tts_tableOid = RelationGetRelid(h->rel);
		(void) pg_index_entries(h->indexes, c->slot, c->estate, false, false);
		ExecClearTuple(c->slot);
		ResetPerTupleExprContext(c->estate);
	}
	return (Copied) {.shard = shard, .block = ItemPointerGetBlockNumber(&tuple->t_self), .to = ItemPointerGetOffsetNumber(&tuple->t_self)};
}

/* The tuple is a version of the source's page. With a slot, its row is left there for insert_batch(). False: its row is set aside. */
static bool
put(ShardsCopy *c, Source *s, HeapTuple from, CommandId command, Copied *copied, TupleTableSlot *slot)
{
	TupleDesc	desc = RelationGetDescr(s->rel);
	Datum	   *values = palloc(desc->natts * sizeof(Datum));
	bool	   *nulls = palloc(desc->natts * sizeof(bool));
	Datum	   *to = palloc(c->desc->natts * sizeof(Datum));
	bool	   *to_null = palloc(c->desc->natts * sizeof(bool));

	heap_deform_tuple(from, desc, values, nulls);
	for (int i = 0; i < c->desc->natts; i++)
	{
		AttrNumber	at = s->columns->attnums[i];

		to_null[i] = at == 0 || nulls[at - 1];
		to[i] = to_null[i] ? (Datum) 0 : values[at - 1];
	}
	if (c->order != NULL)
	{
		tile_order_put(c->order, place_of((int) (s - c->sources), ItemPointerGetBlockNumber(&from->t_self), ItemPointerGetOffsetNumber(&from->t_self)), to, to_null);
		return false;
	}
	if (slot == NULL)
		*copied = insert(c, to, to_null, command);
	else
	{
		*copied = (Copied) {.shard = shard_of_row(c, to, to_null)};
		ExecStoreHeapTuple(heap_form_tuple(RelationGetDescr(c->hidden[copied->shard].rel), to, to_null), slot, true);
	}
	copied->from = ItemPointerGetOffsetNumber(&from->t_self);
	return true;
}

static void
take_out(ShardsCopy *c, const Copied *copied)
{
	ItemPointerData at;

	ItemPointerSet(&at, copied->block, copied->to);
	simple_heap_delete(c->hidden[copied->shard].rel, &at);
}

/* Was the transaction that inserted or deleted this version running when the snapshot was taken? */
static bool
is_undecided(HeapTupleHeader t, Snapshot snapshot)
{
	TransactionId xid;

	if (t->t_infomask & HEAP_MOVED)
		return true;			/* of a server before 9.0: no matter */
	if (!HeapTupleHeaderXminFrozen(t) && !HeapTupleHeaderXminInvalid(t))
	{
		xid = HeapTupleHeaderGetRawXmin(t);
		if (TransactionIdIsNormal(xid) && XidInMVCCSnapshot(xid, snapshot))
			return true;
	}
	if ((t->t_infomask & HEAP_XMAX_INVALID) || HEAP_XMAX_IS_LOCKED_ONLY(t->t_infomask))
		return false;
	xid = t->t_infomask & HEAP_XMAX_IS_MULTI ? HeapTupleGetUpdateXid(t) : HeapTupleHeaderGetRawXmax(t);
	return TransactionIdIsNormal(xid) && XidInMVCCSnapshot(xid, snapshot);
}

/* ---- one page ---- */

typedef struct Look
{
	bool		undecided;
	bool		visible[MaxHeapTuplesPerPage + 1];
	OffsetNumber max;
} Look;

/* False: nothing can have changed. Else c->page is the page as it is at one moment. */
static bool
look_at(ShardsCopy *c, Source *s, BlockNumber block, Snapshot snapshot, Look *look)
{
	Buffer		buffer;
	Page		page;

	if (block < s->n_pages && VM_ALL_VISIBLE(s->rel, block, &s->visible))
		return false;
	buffer = ReadBufferExtended(s->rel, MAIN_FORKNUM, block, RBM_NORMAL, c->strategy);
	page = BufferGetPage(buffer);
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	if (block < s->n_pages && !(s->pages[block] & UNDECIDED) && BufferGetLSNAtomic(buffer) <= c->lsn)
	{
		UnlockReleaseBuffer(buffer);
		return false;
	}
	look->undecided = false;
	look->max = PageIsNew(page) ? 0 : PageGetMaxOffsetNumber(page);
	for (OffsetNumber at = FirstOffsetNumber; at <= look->max; at++)
	{
		ItemId		id = PageGetItemId(page, at);
		HeapTupleData tuple;

		look->visible[at] = false;
		if (!ItemIdIsNormal(id))
			continue;
		tuple.t_data = (HeapTupleHeader) PageGetItem(page, id);
		tuple.t_len = ItemIdGetLength(id);
		tuple.t_tableOid = RelationGetRelid(s->rel);
		ItemPointerSet(&tuple.t_self, block, at);
		look->visible[at] = HeapTupleSatisfiesVisibility(&tuple, snapshot, buffer);
		look->undecided |= is_undecided(tuple.t_data, snapshot);
	}
	memcpy(c->page.data, page, BLCKSZ);
	UnlockReleaseBuffer(buffer);
	return true;
}

static void
remember(ShardsCopy *c, Source *s, BlockNumber block, uint64 run)
{
	while (block >= s->cap)
	{
		s->cap *= 2;
		s->pages = repalloc_huge(s->pages, s->cap * sizeof(uint64));
	}
	s->pages[block] = run;
	s->n_pages = Max(s->n_pages, block + 1);
}

static int64
do_page(ShardsCopy *c, Source *s, BlockNumber block, Look *look, CommandId command)
{
	bool		known = block < s->n_pages;
	bool		batches = c->passes == 0 && c->order == NULL;
	Copied		copied[MaxHeapTuplesPerPage];
	Copied		now[MaxHeapTuplesPerPage];
	bool		has[MaxHeapTuplesPerPage + 1] = {false};
	int			n_copied = known ? map_get(c, s->pages[block], copied) : 0;
	int			n = 0;
	int64		changes = 0;
	MemoryContext caller = MemoryContextSwitchTo(c->row_cx);

	for (int i = 0; i < n_copied; i++)
	{
		if (copied[i].from <= look->max && look->visible[copied[i].from])
		{
			has[copied[i].from] = true;
			now[n++] = copied[i];
			continue;
		}
		take_out(c, &copied[i]);
		changes++;
	}
	for (OffsetNumber at = FirstOffsetNumber; at <= look->max; at++)
	{
		HeapTupleData tuple;
		ItemId		id = PageGetItemId((Page) c->page.data, at);

		if (!look->visible[at] || has[at])
			continue;
		tuple.t_data = (HeapTupleHeader) PageGetItem((Page) c->page.data, id);
		tuple.t_len = ItemIdGetLength(id);
		tuple.t_tableOid = RelationGetRelid(s->rel);
		ItemPointerSet(&tuple.t_self, block, at);
		n += put(c, s, &tuple, command, &now[n], batches ? c->batch[n] : NULL);
		changes++;
		if (!batches)
			MemoryContextReset(c->row_cx);
	}
	if (batches)
		insert_batch(c, now, n, command);
	pace_writes(c);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(c->row_cx);
	if (!known || changes > 0)
		remember(c, s, block, map_put(c, now, n));
	s->pages[block] = (s->pages[block] & ~UNDECIDED) | (look->undecided ? UNDECIDED : 0);
	return changes;
}

/* Of pages that the table has no more: what was copied is gone. */
static int64
do_missing_page(ShardsCopy *c, Source *s, BlockNumber block)
{
	Look		look = {.undecided = true};

	return do_page(c, s, block, &look, InvalidCommandId);
}

/* ---- rows that were set aside ---- */

static void
map_page(ShardsCopy *c, int64 page, const Copied *copied, int n)
{
	uint64	   *run = &c->sources[page >> 32].pages[(BlockNumber) page];

	*run = (*run & UNDECIDED) | map_put(c, copied, n);
}

/* Pairs of a version's place and its copy's. */
static void
map_pages(ShardsCopy *c, Pairs *places)
{
	Copied		copied[MaxHeapTuplesPerPage];
	int			n = 0;
	int64		page = 0;
	int64		from;
	int64		to;

	while (pairs_next(places, &from, &to))
	{
		if (n > 0 && from >> 16 != page)
		{
			map_page(c, page, copied, n);
			n = 0;
		}
		page = from >> 16;
		copied[n++] = (Copied) {.from = (OffsetNumber) from, .shard = (uint16) (to >> 48), .block = (BlockNumber) (to >> 16), .to = (OffsetNumber) to};
	}
	if (n > 0)
		map_page(c, page, copied, n);
}

static void
write_in_order(ShardsCopy *c, CommandId command)
{
	Pairs	   *places = pairs_begin();
	int64		rows = 0;
	int64		from;
	Datum	   *values;
	bool	   *nulls;

	shards_shared->rows = 0;
	ddl_shards_set_phase(SHARDS_COPYING);
	while (tile_order_next(c->order, &from, &values, &nulls))
	{
		MemoryContext caller = MemoryContextSwitchTo(c->row_cx);
		Copied		copied = insert(c, values, nulls, command);

		MemoryContextSwitchTo(caller);
		MemoryContextReset(c->row_cx);
		pairs_put(places, from, place_of(copied.shard, copied.block, copied.to));
		pace_writes(c);
		if (++rows % 1000 != 0)
			continue;
		CHECK_FOR_INTERRUPTS();
		ddl_shards_copy_give_way(c);
		shards_shared->rows = rows;	/* for people */
	}
	tile_order_end(c->order);
	c->order = NULL;
	map_pages(c, places);
	pairs_end(places);
}

/* ---- passes ---- */

/* A row enters all indexes at once. If their builds had different settings, the last one decides. */
static void
use_settings_of_indexes(const ShardsCopy *c)
{
	ListCell   *lc;

	foreach(lc, c->n_hidden > 0 ? RelationGetIndexList(c->hidden[0].rel) : NIL)
	{
		Relation	index = index_open(lfirst_oid(lc), AccessShareLock);
		IndexNotes *notes = index_notes_read(index);

		index_notes_use_settings(notes, c->owner);
		pfree(notes);
		index_close(index, AccessShareLock);
	}
}

static void
mark_changed(const RelFileLocator *file, BlockNumber block, void *arg)
{
	ShardsCopy *c = arg;

	for (int i = 0; i < c->n_sources; i++)
		if (RelFileLocatorEquals(c->sources[i].file, *file) && block < c->sources[i].n_pages)
			c->sources[i].pages[block] |= UNDECIDED;
}

/* Returns true if each known page that may have changed is now marked as undecided. */
static bool
mark_changed_pages(ShardsCopy *c)
{
	uint64		bytes = 0;

	for (int i = 0; i < c->n_sources; i++)
		bytes += (uint64) c->sources[i].n_pages * BLCKSZ;
	return c->passes > 0 && GetXLogInsertRecPtr() - c->lsn < bytes && changed_pages_find(c->lsn, mark_changed, c);
}

int64
ddl_shards_copy_pass(ShardsCopy *c)
{
	XLogRecPtr	lsn = GetXLogInsertRecPtr();
	Snapshot	snapshot;
	CommandId	command;
	Look	   *look = palloc(sizeof(Look));
	int64		changes = 0;
	bool		are_marked;
	Rights		before;

	check_locality(c);
	ddl_shards_copy_give_way(c);
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	c->pages_examined = 0;
	are_marked = mark_changed_pages(c);
	CommandCounterIncrement();
	command = GetCurrentCommandId(true);
	/* For expressions of indexes, as PostgreSQL evaluates them. */
	before = rights_of_role(c->owner, NULL);
	use_settings_of_indexes(c);
	PushActiveSnapshot(snapshot);
	for (int i = 0; i < c->n_sources; i++)
	{
		Source	   *s = &c->sources[i];
		BlockNumber n = RelationGetNumberOfBlocks(s->rel);

		ddl_shards_copy_give_way(c);
		for (BlockNumber block = 0; block < n; block++)
		{
			if (are_marked && block < s->n_pages && !(s->pages[block] & UNDECIDED))
				continue;
			CHECK_FOR_INTERRUPTS();
			c->pages_examined++;
			if (look_at(c, s, block, snapshot, look))
				changes += do_page(c, s, block, look, command);
			if (block % 128 != 0)
				continue;
			ddl_shards_copy_give_way(c);
			if (c->passes == 0)
				shards_shared->rows = changes;	/* for people */
		}
		for (BlockNumber block = n; block < s->n_pages; block++)
			changes += do_missing_page(c, s, block);
		if (BufferIsValid(s->visible))
			ReleaseBuffer(s->visible);
		s->visible = InvalidBuffer;
	}
	if (c->order != NULL)
		write_in_order(c, command);
	PopActiveSnapshot();
	rights_back(&before);
	if (c->snapshot != NULL)
		UnregisterSnapshot(c->snapshot);
	c->snapshot = snapshot;
	c->lsn = lsn;
	c->passes++;
	CommandCounterIncrement();
	pfree(look);
	return changes;
}

/* ---- indexes ---- */

/* A sharded table's index has no file, so this returns that of a shard. */
static Relation
open_index_with_notes(Relation index)
{
	ListCell   *lc;

	foreach(lc, find_inheritance_children(RelationGetRelid(index), NoLock))
	{
		Relation	part = index_open(lfirst_oid(lc), AccessShareLock);

		if (index_notes_exist(part))
			return part;
		index_close(part, AccessShareLock);
	}
	return index_open(RelationGetRelid(index), AccessShareLock);
}

/* As in a move, the keys are computed with the settings of the index's build. The hidden table is a heap table, so nothing else writes its notes. */
static void
make_index(ShardsCopy *c, int shard, Relation index)
{
	Hidden	   *h = &c->hidden[shard];
	Relation	table = table_open(c->relid, NoLock);
	AttrMap    *columns = pg_attrmap_by_name(RelationGetDescr(h->rel), RelationGetDescr(table));
	Oid			constraint;
	IndexStmt  *stmt;
	Relation	built;
	bool		may_differ;
	Rights		before;
	Relation	source = open_index_with_notes(index);
	IndexNotes *notes = index_notes_read(source);
	int			level = NewGUCNestLevel();

	table_close(table, NoLock);
	stmt = generateClonedIndexStmt(NULL, index, columns, &constraint);
	stmt->idxname = ddl_shards_hidden_name(shard, RelationGetRelid(index));
	stmt->unique = stmt->primary = stmt->isconstraint = stmt->nulls_not_distinct = stmt->deferrable = stmt->initdeferred = false;
	stmt->idxcomment = NULL;
	stmt->excludeOpNames = NIL;
	index_notes_use_settings(notes, c->owner);
	before = rights_of_role(c->owner, NULL);	/* the watch folds the expressions */
	index_notes_watch_anew(index, true);
	rights_back(&before);
	(void) pg_define_index(RelationGetRelid(h->rel), stmt);
	CommandCounterIncrement();
	built = index_open(get_relname_relid(stmt->idxname, RelationGetNamespace(h->rel)), AccessShareLock);
	may_differ = index_notes_end_watch();
	notes->has_digest = false;
	notes->key_state = KEYS_TRUSTED;
	if (index_notes_exist(source))
		index_notes_write(built, notes);
	index_close(source, AccessShareLock);
	if (may_differ)
		index_notes_report(built);
	index_close(built, AccessShareLock);
	AtEOXact_GUC(true, level);
	pfree(notes);
	free_attrmap(columns);
}

void
ddl_shards_copy_index(ShardsCopy *c)
{
	Relation	table = table_open(c->relid, NoLock);
	List	   *indexes = RelationGetIndexList(table);
	Rights		before;
	ListCell   *lc;

	table_close(table, NoLock);
	PushActiveSnapshot(GetTransactionSnapshot());
	foreach(lc, indexes)
	{
		Relation	index = index_open(lfirst_oid(lc), AccessShareLock);

		for (int i = 0; i < c->n_hidden; i++)
		{
			CHECK_FOR_INTERRUPTS();
			ddl_shards_copy_give_way(c);
			make_index(c, i, index);
		}
		index_close(index, AccessShareLock);
	}
	list_files(c, true);
	/* The switch syncs new files, and must not wait for the writeback of the whole copy. */
	for (int i = 0; i < c->n_hidden; i++)
		smgrimmedsync(RelationGetSmgr(c->hidden[i].rel), MAIN_FORKNUM);
	/* PostgreSQL evaluates what is constant in their expressions when it opens them. */
	before = rights_of_role(c->owner, NULL);
	use_settings_of_indexes(c);
	for (int i = 0; i < c->n_hidden; i++)
	{
		Hidden	   *h = &c->hidden[i];

		h->indexes = makeNode(ResultRelInfo);
		InitResultRelInfo(h->indexes, h->rel, 0, NULL, 0);
		ExecOpenIndices(h->indexes, false);
	}
	rights_back(&before);
	PopActiveSnapshot();
}

/* ---- the table's lock ---- */

static bool
is_ours(const ShardsCopy *c, Oid relid)
{
	for (int i = 0; i < c->n_sources; i++)
		if (RelationGetRelid(c->sources[i].rel) == relid)
			return true;
	return relid == c->relid;
}

void
ddl_shards_copy_give_way(ShardsCopy *c)
{
	MemoryContext caller;
	LockData   *locks;
	bool		blocks = false;
	bool		is_switching;

	if (!c->locked || !TimestampDifferenceExceeds(c->looked, GetCurrentTimestamp(), GIVE_WAY_MS))
		return;
	c->looked = GetCurrentTimestamp();
	caller = MemoryContextSwitchTo(c->row_cx);
	locks = GetLockStatusData();
	is_switching = ddl_shards_switch_waits();

	for (int i = 0; i < locks->nelements; i++)
	{
		const LockInstanceData *l = &locks->locks[i];

		blocks |= !is_switching && l->waitLockMode == AccessExclusiveLock && l->locktag.locktag_type == LOCKTAG_RELATION && l->locktag.locktag_field1 == MyDatabaseId &&
			is_ours(c, l->locktag.locktag_field2);
		blocks |= l->waitLockMode != NoLock && l->locktag.locktag_type == LOCKTAG_VIRTUALTRANSACTION &&
			l->locktag.locktag_field1 == pg_vxid_backend(MyProc) && move_is_blocked_by_self();
	}
	MemoryContextSwitchTo(caller);
	MemoryContextReset(c->row_cx);
	if (blocks)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE), errmsg("another process is waiting for a lock on the table that is being sharded")));
}

/* Unlocks the table and the first `count` sources. */
static void
unlock_sources(const ShardsCopy *c, int count)
{
	for (int i = 0; i < count; i++)
		if (RelationGetRelid(c->sources[i].rel) != c->relid)
			UnlockRelationOid(RelationGetRelid(c->sources[i].rel), AccessShareLock);
	UnlockRelationOid(c->relid, AccessShareLock);
}

void
ddl_shards_copy_unlock(ShardsCopy *c)
{
	if (c->locked)
		unlock_sources(c, c->n_sources);
	c->locked = false;
}

bool
ddl_shards_copy_try_lock(ShardsCopy *c)
{
	if (c->locked)
		return true;
	if (!ConditionalLockRelationOid(c->relid, AccessShareLock))
		return false;
	for (int i = 0; i < c->n_sources; i++)
	{
		Oid			relid = RelationGetRelid(c->sources[i].rel);

		if (relid != c->relid && !ConditionalLockRelationOid(relid, AccessShareLock))
		{
			unlock_sources(c, i);
			return false;
		}
	}
	c->locked = true;
	ddl_shards_copy_check(c);
	return true;
}

static bool
has_same_columns(TupleDesc now, TupleDesc before)
{
	if (now->natts != before->natts)
		return false;
	for (int i = 0; i < now->natts; i++)
	{
		const FormData_pg_attribute *a = TupleDescAttr(now, i);
		const FormData_pg_attribute *b = TupleDescAttr(before, i);

		if (a->atttypid != b->atttypid || a->atttypmod != b->atttypmod || a->attcollation != b->attcollation ||
			strcmp(NameStr(a->attname), NameStr(b->attname)) != 0)	/* a dropped column has another name */
			return false;
	}
	return true;
}

static bool
has_same_shards(const ShardsCopy *c)
{
	List	   *shards = find_inheritance_children(c->relid, NoLock);
	bool		same = equal(shards, c->shards);

	list_free(shards);
	return same;
}

void
ddl_shards_copy_check(ShardsCopy *c)
{
	bool		altered;

	AcceptInvalidationMessages();
	altered = !has_same_shards(c);
	for (const Source *s = c->sources; s < c->sources + c->n_sources; s++)
	{
		if (!RelFileLocatorEquals(s->rel->rd_locator, s->file))
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("table \"%s\" was rewritten or truncated while it was being copied", RelationGetRelationName(s->rel))));
		altered |= !has_same_columns(RelationGetDescr(s->rel), s->desc);
	}
	if (altered)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("the table was altered while it was being copied")));
}

/* The transaction is about to be committed: it holds all locks that are left. */
void
ddl_shards_copy_end(ShardsCopy *c)
{
	ereport(LOG, (errmsg("nodedb: the last pass over table \"%s\" examined %lld pages", get_rel_name(c->relid), (long long) c->pages_examined)));
	ExecDropSingleTupleTableSlot(c->slot);
	for (int i = 0; i < c->n_hidden; i++)
	{
		if (c->hidden[i].indexes != NULL)
			ExecCloseIndices(c->hidden[i].indexes);
		ReleaseBulkInsertStatePin(c->hidden[i].bulk);
		table_close(c->hidden[i].rel, NoLock);
	}
	FreeExecutorState(c->estate);
	for (int i = 0; i < c->n_sources; i++)
		table_close(c->sources[i].rel, NoLock);
	/* Freeing a large file takes long, and the table is locked. This descriptor defers that until the process exits. */
	(void) BasicOpenFile(FilePathName(c->map), O_RDONLY | PG_BINARY);
	FileClose(c->map);
	UnregisterSnapshot(c->snapshot);
}
