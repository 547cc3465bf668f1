/*
 * handler.c: the table access method `nodedb`: heap's routine with the row callbacks, and what depends on heap's identity, replaced.
 *
 * Wiring only. Storage, visibility, vacuum, scans and locks are heap's; modify.c, lock.c and scan.c record what they did.
 *
 * Invariants:
 * 1. The two index scans run with the relation's routine swapped for heap's own, for heap_getnext() refuses any other. A relcache rebuild in
 *    the middle of the scan (another session's GRANT is enough) puts ours back, so a relcache callback swaps again.
 * 2. TOAST tables are plain heap: what they hold travels inside the rows that own it.
 */
#include "direct_heap.h"
#include "dispatch.h"
#include "scope.h"
#include "tableam.h"
#include "state/member/conversion.h"
#include "state/replica/cluster_snapshot.h"

#include "ddl/ddl.h"
#include "ddl/index_digest.h"
#include "ddl/index_unshared.h"
#include "state/replica/held_rows.h"
#include "state/applier/index_aside.h"
#include "state/applier/index_notes.h"

#include "util/process_mode.h"
#include "util/relcache_callbacks.h"

#include "access/parallel.h"
#include "catalog/index.h"
#include "catalog/pg_am_d.h"
#include "fmgr.h"
#include "nodes/execnodes.h"
#include "utils/inval.h"
#include "utils/rel.h"

const TableAmRoutine *tableam_heap;

PG_FUNCTION_INFO_V1(nodedb_tableam_handler);

static TableAmRoutine routine;

/* Relations whose routine is swapped at the moment, innermost first: index expressions may themselves build indexes. */
typedef struct SwappedRelation
{
	Relation	rel;
	struct SwappedRelation *outer;
} SwappedRelation;

static SwappedRelation *swapped = NULL;

static void swap_again(Datum arg, Oid relid)
{
	for (SwappedRelation *s = swapped; s != NULL; s = s->outer)
		s->rel->rd_tableam = tableam_heap;
}

static Oid relation_toast_am(Relation rel)
{
	return HEAP_TABLE_AM_OID;
}

/*
 * A rewrite keeps the TOAST table, because it often runs on one node alone. The other nodes may still have toasted values, and a row that
 * fits in a page there must fit here too (apply/apply_fit.h).
 */
static bool relation_needs_toast_table(Relation rel)
{
	Oid			original = rel->rd_rel->relrewrite;
	FormData_pg_class form;

	return tableam_heap->relation_needs_toast_table(rel) ||
		(OidIsValid(original) && ddl_relation_scope(original) == DDL_CLUSTER &&
		 nodedb_pg_class(original, &form) && OidIsValid(form.reltoastrelid));
}

/* The files of a table that is about to be copied again may still hold outdated rows. */
static bool has_no_rows_here(Relation rel)
{
	return row_storage_is_remote(rel) && !held_rows_exist(rel);
}

static double index_build_range_scan(Relation table_rel, Relation index_rel, IndexInfo *index_info, bool allow_sync, bool anyvisible,
									 bool progress, BlockNumber start_blockno, BlockNumber numblocks, IndexBuildCallback callback,
									 void *callback_state, TableScanDesc scan)
{
	SwappedRelation self = {table_rel, swapped};
	double		tuples = 0;
	/* BRIN also scans a range to summarize it, and amcheck brings a scan of its own. */
	volatile bool is_build = numblocks == InvalidBlockNumber && (scan == NULL || scan->rs_parallel != NULL);
	BuildScan	build = {index_info, callback, callback_state};
	struct DigestedBuild *digested;
	bool		is_watched;

	if (is_build && !IsParallelWorker())
	{
		index_digest_note_build(index_rel);
		index_unshared_note_build(index_rel);
	}
	if (has_no_rows_here(table_rel) || (scan != NULL && remote_owns_scan(scan)))
	{
		if (scan != NULL)
			table_endscan(scan);
		return 0;
	}
	if (index_aside_skips_build != NULL && index_aside_skips_build(table_rel, index_rel))
	{
		if (scan != NULL)
			table_endscan(scan);
		index_info->ii_ExclusionOps = NULL;	/* or PostgreSQL would evaluate the rows to check them */
		return Max(table_rel->rd_rel->reltuples, 0);	/* becomes the table's statistic */
	}
	is_watched = is_build && index_digest_watch(table_rel, index_rel);
	digested = is_build && scan == NULL ? index_digest_begin(table_rel, index_rel, &build) : NULL;
	swapped = &self;
	table_rel->rd_tableam = tableam_heap;
	PG_TRY();
	{
		tuples = tableam_heap->index_build_range_scan(table_rel, index_rel, build.info, allow_sync, anyvisible, progress, start_blockno,
													  numblocks, build.callback, build.state, scan);
	}
	PG_FINALLY();
	{
		swapped = self.outer;
		table_rel->rd_tableam = &routine;
	}
	PG_END_TRY();
	if (digested != NULL)
		index_digest_end(digested);
	if (is_watched)
		index_digest_end_watch(index_rel, tuples > 0, digested != NULL);
	return tuples;
}

static void index_validate_scan(Relation table_rel, Relation index_rel, IndexInfo *index_info, Snapshot snapshot,
								struct ValidateIndexState *state)
{
	SwappedRelation self = {table_rel, swapped};
	bool		is_watched;

	if (has_no_rows_here(table_rel))
		return;
	is_watched = index_digest_watch(table_rel, index_rel);
	swapped = &self;
	table_rel->rd_tableam = tableam_heap;
	PG_TRY();
	{
		tableam_heap->index_validate_scan(table_rel, index_rel, index_info, snapshot, state);
	}
	PG_FINALLY();
	{
		swapped = self.outer;
		table_rel->rd_tableam = &routine;
	}
	PG_END_TRY();
	/* A rebuild of an index that was set aside begins without entries, and may have to leave out every row. */
	if (is_watched)
		index_digest_end_watch(index_rel, state->tups_inserted > 0 || index_is_set_aside(index_rel), false);
	/* PostgreSQL waits next for older snapshots, but knows only those that have reached this node. */
	cluster_snapshot_wait_for_older();
}

static void relation_set_new_filelocator(Relation rel, const RelFileLocator *node, char persistence, TransactionId *freeze_xid, MultiXactId *min_multi)
{
	direct_heap_truncate(rel, true);
	index_notes_keep_settings(rel);
	tableam_heap->relation_set_new_filelocator(rel, node, persistence, freeze_xid, min_multi);
}

/* TRUNCATE does this instead if the file is new in the current subtransaction. */
static void relation_nontransactional_truncate(Relation rel)
{
	direct_heap_truncate(rel, false);
	tableam_heap->relation_nontransactional_truncate(rel);
}

Datum nodedb_tableam_handler(PG_FUNCTION_ARGS)
{
	if (conversion_is_running())
		PG_RETURN_POINTER(GetHeapamTableAmRoutine());
	if (tableam_heap == NULL)
	{
		const TableAmRoutine *heap = GetHeapamTableAmRoutine();

		routine = *heap;
		dispatch_install(&routine);
		routine.tuple_insert = tableam_tuple_insert;
		routine.tuple_insert_speculative = tableam_tuple_insert_speculative;
		routine.tuple_complete_speculative = tableam_tuple_complete_speculative;
		routine.multi_insert = tableam_multi_insert;
		routine.tuple_delete = tableam_tuple_delete;
		routine.tuple_update = tableam_tuple_update;
		routine.tuple_lock = tableam_tuple_lock;
		routine.scan_begin = tableam_scan_begin;
		pg_set_bitmap_next_block(&routine, tableam_scan_bitmap_next_block);
		routine.scan_bitmap_next_tuple = tableam_scan_bitmap_next_tuple;
		routine.index_fetch_begin = tableam_index_fetch_begin;
		routine.index_fetch_tuple = tableam_index_fetch_tuple;
		routine.tuple_fetch_row_version = tableam_tuple_fetch_row_version;
		routine.relation_needs_toast_table = relation_needs_toast_table;
		routine.relation_toast_am = relation_toast_am;
		routine.index_build_range_scan = index_build_range_scan;
		routine.index_validate_scan = index_validate_scan;
		routine.relation_set_new_filelocator = relation_set_new_filelocator;
		routine.relation_nontransactional_truncate = relation_nontransactional_truncate;
		relcache_callbacks_add(swap_again);
		direct_heap_init();
		tableam_heap = heap;
	}
	PG_RETURN_POINTER(&routine);
}
