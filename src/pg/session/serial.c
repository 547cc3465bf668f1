/*
 * serial.c: the executor's part of SERIALIZABLE: which reads are less than a read of the whole table.
 *
 * A SERIALIZABLE transaction takes its place in the serial order at its entry in the log. It may stand there if nothing that it read was changed by the
 * entries between its snapshot and that place (backward validation; Kung, Robinson 1981, section 4). One that changes nothing distributed has no
 * entry: its place is its snapshot, a prefix of the log. So the log's order is a serial one, and what PostgreSQL's own SSI, which sees one node,
 * refuses in addition is refused in vain but harmlessly.
 *
 * The access method notes every scan as a read of the whole table (tableam/scan.c), unless the node above vouches for something narrower:
 *
 *   scan by a unique index that gives a value for every key column: the value is the read, there or not, and the row with it
 *   scan by a named index (ddl/index_named.c) that gives values for its first columns: these are the read, and the rows that it finds (capture/readset.h)
 *   both: some values, as of an array, are each a read, up to COMBINATIONS_MAX; and by an index scan, an index-only scan or a bitmap of such alone
 *   any other scan by such an index: the range that it has passed, and the rows that it finds (capture/range_reads.h)
 *   the queries of foreign keys: they lock the row that they look for, and that lock is a key; what they must not see is protected by it
 *
 * How: a node's ExecProcNode is wrapped. Its scan keys hold the values looked for once it has run, so they are noted after its first call, and after the first one behind
 * each rescan, of which a callback of its expression context tells. All index scans of a type have one function to call, so wrapping needs no memory of each.
 *
 * Invariant: tableam_scan_cover names a table only inside a call of its node; a query nested there covers its own.
 */
#include "serial.h"

#include "foreign_key_query.h"
#include "serial_progress.h"
#include "shmem.h"
#include "util/node_wrapper.h"
#include "util/process_mode.h"
#include "session.h"
#include "capture/parallel_reads.h"
#include "capture/readset.h"

#include "access/genam.h"
#include "access/hash.h"
#include "access/nbtree.h"
#include "access/parallel.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "catalog/pg_type_d.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "nodes/plannodes.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

static ExecProcNodeMtd run_index_scan = NULL;
static ExecProcNodeMtd run_index_only_scan = NULL;
static ExecProcNodeMtd run_bitmap_scan = NULL;

#define COMBINATIONS_MAX 1000	/* of values that one call of a node looks for */

/* An index scan's node, for what it looks for. */
typedef struct LookUp
{
	Relation	index;			/* NULL: the node is not ready, EXPLAIN for instance */
	ScanKey		keys;
	int			n_keys;
	const IndexArrayKeyInfo *arrays;
	int			n_arrays;
	bool		unique;			/* a value for each key column names all that it reads */
} LookUp;

/* The first call of a node that scans a table by one or more indexes. */
typedef struct FirstCall
{
	ScanState  *node;
	bool		uses_ranges;
	bool		is_done;
	bool		has_row;
	bool		is_followed;	/* by serial_progress.c */
} FirstCall;

void
serial_forget(void)
{
	tableam_scan_cover.relid = InvalidOid;
}

/*
 * Is this the check of a foreign key: SELECT 1 FROM ONLY referenced x WHERE key = $1 FOR KEY SHARE OF x (utils/adt/ri_triggers.c)? The row that it finds
 * is locked, and that is a key; when it finds none the transaction fails.
 */
static bool
is_key_check(EState *estate)
{
	ForeignKeyQuery kind = foreign_key_query(estate->es_plannedstmt, estate);

	return (kind == FOREIGN_KEY_PARENT || kind == FOREIGN_KEY_CHILDREN) && list_length(estate->es_plannedstmt->rowMarks) == 1;
}

/*
 * Queries of foreign keys that look for referencing rows bring a snapshot to compare with, and so do the actions of a rule that they fire. In a
 * subtransaction their reads are noted all the same, because a rollback would end the locks that stand in for them.
 */
static bool
is_of_foreign_key(EState *estate)
{
	const PlannedStmt *plan = estate->es_plannedstmt;

	return (estate->es_crosscheck_snapshot != InvalidSnapshot && plan->canSetTag && plan->subplans == NIL) || is_key_check(estate);
}

/* An integer as the index's type has it. False: another type, or out of its range, so no row has it. */
static bool
integer_of(Datum value, Oid from, Oid to, Datum *out)
{
	int64		v;

	if (from == INT2OID)
		v = DatumGetInt16(value);
	else if (from == INT4OID)
		v = DatumGetInt32(value);
	else if (from == INT8OID)
		v = DatumGetInt64(value);
	else
		return false;
	if (to == INT2OID && v == (int16) v)
		*out = Int16GetDatum((int16) v);
	else if (to == INT4OID && v == (int32) v)
		*out = Int32GetDatum((int32) v);
	else if (to == INT8OID)
		*out = Int64GetDatum(v);
	else
		return false;
	return true;
}

/* What the scan keys say about one column of an index: equal to one of these. */
typedef struct Wanted
{
	int			n;				/* 0: the keys do not say it */
	Datum	   *values;
	bool		null;			/* n is 1: null, instead */
	Datum		one;
} Wanted;

/* Into the index's type; what none of its rows can have is left out. False: another type. */
static bool
take_value(Wanted *w, Datum value, Oid from, Oid to)
{
	if (from == InvalidOid || from == to)
		w->values[w->n++] = value;
	else if (from != INT2OID && from != INT4OID && from != INT8OID)
		return false;
	else if (integer_of(value, from, to, &w->values[w->n]))
		w->n++;
	else if (to != INT2OID && to != INT4OID && to != INT8OID)
		return false;
	return true;
}

static bool
take_elements(Wanted *w, const Datum *elements, const bool *nulls, int n, Oid from, Oid to)
{
	Wanted		all = {.values = palloc(Max(n, 1) * sizeof(Datum))};

	for (int i = 0; i < n; i++)
		if (!nulls[i] && !take_value(&all, elements[i], from, to))
			return false;
	*w = all;
	return true;
}

static bool
take_array(Wanted *w, Datum array, Oid from, Oid to)
{
	ArrayType  *a = DatumGetArrayTypeP(array);
	int16		len;
	bool		byval;
	char		align;
	Datum	   *elements;
	bool	   *nulls;
	int			n;

	get_typlenbyvalalign(ARR_ELEMTYPE(a), &len, &byval, &align);
	deconstruct_array(a, ARR_ELEMTYPE(a), len, byval, align, &elements, &nulls, &n);
	return take_elements(w, elements, nulls, n, from, to);
}

/* An array that the executor goes through by itself, one element after the other in the scan key; NULL: none. */
static const IndexArrayKeyInfo *
array_of(const LookUp *look, ScanKey key)
{
	for (int i = 0; i < look->n_arrays; i++)
		if (look->arrays[i].scan_key == key)
			return &look->arrays[i];
	return NULL;
}

/* For each column of the index. False: nothing is looked for, for some column is equal to none of no values. Arrays go to the current memory context. */
static bool
wanted_of(const LookUp *look, Wanted *wanted)
{
	StrategyNumber equal = look->index->rd_rel->relam == HASH_AM_OID ? HTEqualStrategyNumber : BTEqualStrategyNumber;

	for (int i = 0; i < look->n_keys; i++)
	{
		ScanKey		key = &look->keys[i];
		int			at = key->sk_attno - 1;
		Oid			type = look->index->rd_opcintype[at];
		const IndexArrayKeyInfo *array = array_of(look, key);
		Wanted		w = {.values = &w.one};
		bool		known;

		if (key->sk_flags & SK_SEARCHNULL)
		{
			if (wanted[at].n == 0)
				wanted[at] = (Wanted) {.n = 1, .null = true};
			continue;
		}
		if (key->sk_strategy != equal || (key->sk_flags & (SK_ROW_HEADER | SK_ROW_MEMBER | SK_SEARCHNOTNULL)))
			continue;
		if (array == NULL && (key->sk_flags & SK_ISNULL))
			return false;
		if (array != NULL)
			known = take_elements(&w, array->elem_values, array->elem_nulls, array->num_elems, key->sk_subtype, type);
		else if (key->sk_flags & SK_SEARCHARRAY)
			known = take_array(&w, key->sk_argument, key->sk_subtype, type);
		else
			known = take_value(&w, key->sk_argument, key->sk_subtype, type);
		if (!known)
			continue;
		if (w.n == 0)
			return false;
		if (wanted[at].n > 0 && wanted[at].n <= w.n)
			continue;			/* one of several conditions on the column is enough: that with the fewest values */
		wanted[at] = w;
		if (w.values == &w.one)
			wanted[at].values = &wanted[at].one;
	}
	return true;
}

/* Each combination of the first n columns' values. With a `scan` they are ranges, and the last one is returned. */
static RangeRead *
note_combinations(Relation rel, Relation index, const Wanted *wanted, int n, bool unique, const RangeScan *scan)
{
	RangeRead  *range = NULL;
	Datum		values[INDEX_MAX_KEYS];
	bool		nulls[INDEX_MAX_KEYS];
	int			at[INDEX_MAX_KEYS] = {0};
	int			column;

	do
	{
		for (int i = 0; i < n; i++)
		{
			nulls[i] = wanted[i].null;
			values[i] = nulls[i] ? (Datum) 0 : wanted[i].values[at[i]];
		}
		if (scan != NULL)
			range = range_reads_note(scan, values, nulls);
		else if (!unique)
			(void) readset_prefix(rel, RelationGetRelid(index), values, nulls, n, KEY_REL_SHARE);
		else if (!readset_value(rel, RelationGetRelid(index), values))
			readset_relation(rel);
		for (column = n - 1; column >= 0 && ++at[column] == wanted[column].n; column--)
			at[column] = 0;
	} while (column >= 0);
	return range;
}

/* How many leading columns, n_max at most, does it give values for, not too many altogether? */
static int
n_wanted(const Wanted *wanted, int n_max, bool nulls)
{
	int64		combinations = 1;
	int			n = 0;

	while (n < n_max && wanted[n].n > 0 && (nulls || !wanted[n].null) && combinations * wanted[n].n <= COMBINATIONS_MAX)
		combinations *= wanted[n++].n;
	return n;
}

/* A bitmap scan that needs no column may skip all-visible pages. */
static bool
fetches_rows(const ScanState *node)
{
	return IsA(node, IndexScanState) ||
		(IsA(node, BitmapHeapScanState) && (node->ps.plan->targetlist != NIL || node->ps.plan->qual != NIL));
}

/* Returns false if ranges would be no narrower than the values of the first `named` columns. */
static bool
note_ranges(FirstCall *call, const LookUp *look, const Wanted *wanted, int named)
{
	RangeScan	scan = {.rel = call->node->ss_currentRelation, .keys = look->keys, .key_count = look->n_keys,
		.fetches_rows = fetches_rows(call->node)};
	RangeRead  *range;

	if (!call->uses_ranges || named == look->index->rd_index->indnkeyatts)
		return false;
	scan.index = range_reads_index(scan.rel, RelationGetRelid(look->index));
	if (scan.index == NULL)
		return false;
	scan.prefix_count = n_wanted(wanted, scan.index->hashed_count, true);
	range = note_combinations(scan.rel, look->index, wanted, scan.prefix_count, false, &scan);
	if (range != NULL && call->has_row)
		call->is_followed = serial_progress_start(call->node, look->index, &scan, range);
	return true;
}

/* The values that it has looked for; false: it may have read more than rows with these. */
static bool
note_values(FirstCall *call, const LookUp *look)
{
	Relation	rel = call->node->ss_currentRelation;
	Wanted		wanted[INDEX_MAX_KEYS] = {0};
	int			n_columns = look->index->rd_index->indnkeyatts;
	int			n;

	if (!wanted_of(look, wanted))
		return true;
	if (look->unique && n_wanted(wanted, n_columns, false) == n_columns)
	{
		(void) note_combinations(rel, look->index, wanted, n_columns, true, NULL);
		return true;
	}
	n = n_wanted(wanted, readset_named_columns(rel, RelationGetRelid(look->index)), true);
	if (note_ranges(call, look, wanted, n))
		return true;
	if (n > 0)
		(void) note_combinations(rel, look->index, wanted, n, false, NULL);
	return n > 0;
}

/* Do its keys name the rows that it shows, or are they found in the table itself, or shows the index nothing but its keys? */
static bool
unique_names_rows(Relation rel, Relation index, bool heap_is_read)
{
	return index->rd_index->indisunique && index->rd_rel->relam == BTREE_AM_OID &&
		(heap_is_read || readset_names_rows(rel, RelationGetRelid(index)) || index->rd_index->indnatts == index->rd_index->indnkeyatts);
}

static bool
can_note(FirstCall *call, const LookUp *look)
{
	Relation	rel = call->node->ss_currentRelation;

	return look->index != NULL && (look->unique || readset_named_columns(rel, RelationGetRelid(look->index)) > 0 ||
								   range_reads_index(rel, RelationGetRelid(look->index)) != NULL);
}

/* A BitmapAnd skips its remaining inputs once its result is empty. Their scan keys are then not computed. */
static bool
was_skipped(const PlanState *input)
{
	const BitmapIndexScanState *scan = (const BitmapIndexScanState *) input;

	return input->chgParam != NULL ||
		(IsA(input, BitmapIndexScanState) && scan->biss_NumRuntimeKeys + scan->biss_NumArrayKeys > 0 && !scan->biss_RuntimeKeysReady);
}

typedef bool (*LookUpVisit) (FirstCall *call, const LookUp *look);

/* False: the visit says so of a look-up, or there is something else. All of a bitmap's count, below AND too: a row comes into what both give by either. */
static bool
each_look_up(PlanState *node, FirstCall *call, LookUpVisit visit)
{
	LookUp		look = {0};
	bool		heap_is_read = !IsA(node, IndexOnlyScanState);
	PlanState **nodes = NULL;
	int			n = 0;

	switch (nodeTag(node))
	{
		case T_IndexScanState:
			look = (LookUp) {.index = ((IndexScanState *) node)->iss_RelationDesc, .keys = ((IndexScanState *) node)->iss_ScanKeys,
				.n_keys = ((IndexScanState *) node)->iss_NumScanKeys};
			break;
		case T_IndexOnlyScanState:
			look = (LookUp) {.index = ((IndexOnlyScanState *) node)->ioss_RelationDesc, .keys = ((IndexOnlyScanState *) node)->ioss_ScanKeys,
				.n_keys = ((IndexOnlyScanState *) node)->ioss_NumScanKeys};
			break;
		case T_BitmapIndexScanState:
			look = (LookUp) {.index = ((BitmapIndexScanState *) node)->biss_RelationDesc, .keys = ((BitmapIndexScanState *) node)->biss_ScanKeys,
				.n_keys = ((BitmapIndexScanState *) node)->biss_NumScanKeys, .arrays = ((BitmapIndexScanState *) node)->biss_ArrayKeys,
				.n_arrays = ((BitmapIndexScanState *) node)->biss_NumArrayKeys};
			break;
		case T_BitmapHeapScanState:
			return each_look_up(outerPlanState(node), call, visit);
		case T_BitmapAndState:
			nodes = ((BitmapAndState *) node)->bitmapplans;
			n = ((BitmapAndState *) node)->nplans;
			break;
		case T_BitmapOrState:
			nodes = ((BitmapOrState *) node)->bitmapplans;
			n = ((BitmapOrState *) node)->nplans;
			break;
		default:
			return false;
	}
	if (nodes == NULL)
	{
		look.unique = look.index != NULL && unique_names_rows(call->node->ss_currentRelation, look.index, heap_is_read);
		return visit(call, &look);
	}
	for (int i = 0; i < n; i++)
		if (!(call->is_done && was_skipped(nodes[i])) && !each_look_up(nodes[i], call, visit))
			return false;
	return true;
}

/* ---- nodes ---- */

static ExecProcNodeMtd *
original_of(PlanState *node)
{
	switch (nodeTag(node))
	{
		case T_IndexScanState:
			return &run_index_scan;
		case T_IndexOnlyScanState:
			return &run_index_only_scan;
		default:
			return &run_bitmap_scan;
	}
}

static void
become(PlanState *node, ExecProcNodeMtd by)
{
	if (node->ExecProcNode == node->ExecProcNodeReal)
		node->ExecProcNode = by;	/* else it is measured or wrapped (util/node_wrapper.h), and calls the other one */
	node->ExecProcNodeReal = by;
}

static TupleTableSlot *
run_covered(PlanState *node, bool rows)
{
	ScanCover	outer = tableam_scan_cover;
	TupleTableSlot *slot;

	tableam_scan_cover = (ScanCover) {RelationGetRelid(((ScanState *) node)->ss_currentRelation), rows, true};
	slot = (*original_of(node)) (node);
	tableam_scan_cover = outer;
	return slot;
}

/* What it looks for is noted; what it finds is by the access method. */
static TupleTableSlot *
covered_scan(PlanState *node)
{
	return run_covered(node, true);
}

static TupleTableSlot *
followed_scan(PlanState *node)
{
	ScanProgress *progress = serial_progress_suspend((ScanState *) node);
	TupleTableSlot *slot = run_covered(node, true);

	if (progress != NULL && !TupIsNull(slot))
		serial_progress_advance(progress);
	return slot;
}

static TupleTableSlot *noted_scan(PlanState *node);

static void
begins_again(Datum node)
{
	become((PlanState *) DatumGetPointer(node), noted_scan);
}

/* The first call of an index scan's node, or of a bitmap's, after it was made or made to begin again. */
static TupleTableSlot *
run_and_note(PlanState *node)
{
	Relation	rel = ((ScanState *) node)->ss_currentRelation;
	bool		foreign_key = is_of_foreign_key(node->state);
	FirstCall	call = {.node = (ScanState *) node, .uses_ranges = !foreign_key};
	TupleTableSlot *slot;
	MemoryContext work;
	MemoryContext caller;

	if (!foreign_key && !each_look_up(node, &call, can_note))
	{
		readset_relation(rel);
		become(node, *original_of(node));
		return node->ExecProcNodeReal(node);
	}
	slot = run_covered(node, !foreign_key || IsSubTransaction());
	if (foreign_key && (!TupIsNull(slot) || (node->state->es_crosscheck_snapshot != InvalidSnapshot && !IsSubTransaction())))
		return slot;
	work = AllocSetContextCreate(CurrentMemoryContext, "nodedb look-up", ALLOCSET_SMALL_SIZES);
	caller = MemoryContextSwitchTo(work);
	call.is_done = true;
	call.has_row = !TupIsNull(slot);
	if (!each_look_up(node, &call, note_values))
		readset_relation(rel);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(work);
	become(node, call.is_followed ? followed_scan : covered_scan);
	RegisterExprContextCallback(node->ps_ExprContext, begins_again, PointerGetDatum(node));
	return slot;
}

/* An error can reveal something about the rows before the scan is noted, and the transaction may survive it. */
static TupleTableSlot *
noted_scan(PlanState *node)
{
	const RelationEntry *table = relation_entry(RelationGetRelid(((ScanState *) node)->ss_currentRelation));
	TupleTableSlot *volatile slot = NULL;

	PG_TRY();
	{
		slot = run_and_note(node);
	}
	PG_CATCH();
	{
		(void) readset_share(table->hash, table->group, &(KeySource) {.relid = table->relid});
		PG_RE_THROW();
	}
	PG_END_TRY();
	return slot;
}

/* Of a foreign key's query. Since PostgreSQL 18, the function of a sequential scan depends on its filter and its columns. */
static TupleTableSlot *
covered_seq_scan(NodeWrapper *wrapper)
{
	Relation	rel = ((ScanState *) wrapper->node)->ss_currentRelation;
	ScanCover	outer = tableam_scan_cover;
	TupleTableSlot *slot;

	tableam_scan_cover = (ScanCover) {RelationGetRelid(rel), false};
	slot = node_wrapper_read(wrapper);
	tableam_scan_cover = outer;
	if (TupIsNull(slot) && (wrapper->node->state->es_crosscheck_snapshot == InvalidSnapshot || IsSubTransaction()))
		readset_relation(rel);
	else if (!TupIsNull(slot) && IsSubTransaction())
		readset_row(rel, ((ScanState *) wrapper->node)->ss_ScanTupleSlot);
	return slot;
}

static bool
reads_are_wanted(const PlanState *node)
{
	Relation	rel = ((const ScanState *) node)->ss_currentRelation;

	return rel != NULL && nodedb_is_distributed(rel) && readset_wanted(rel);
}

static void
wrap_index_scan(PlanState *node)
{
	if (node->ExecProcNodeReal == noted_scan || !reads_are_wanted(node))
		return;
	*original_of(node) = node->ExecProcNodeReal;
	node->ExecProcNodeReal = noted_scan;
}

static bool
visit(PlanState *node, void *arg)
{
	if (node == NULL)
		return false;
	if (IsA(node, IndexScanState) || IsA(node, IndexOnlyScanState) || IsA(node, BitmapHeapScanState))
		wrap_index_scan(node);
	else if (IsA(node, SeqScanState) && is_of_foreign_key(node->state) && reads_are_wanted(node) && !node_wrapper_find(node, covered_seq_scan))
		(void) node_wrapper_add(node, covered_seq_scan, NULL);
	return planstate_tree_walker(node, visit, arg);
}

static void
note_tables_of_plan(const PlannedStmt *plan, void (*note) (Oid relid))
{
	ListCell   *lc;

	foreach(lc, plan->rtable)
	{
		RangeTblEntry *rte = lfirst_node(RangeTblEntry, lc);

		if (rte->rtekind == RTE_RELATION && rte->relkind == RELKIND_RELATION && nodedb_relid_is_distributed(rte->relid))
			note(rte->relid);
	}
}

void
serial_executor_started(QueryDesc *query, int eflags)
{
	ListCell   *lc;

	if (!IsolationIsSerializable() || apply_active || (eflags & EXEC_FLAG_EXPLAIN_ONLY) || query->planstate == NULL)
		return;
	/* The leader notes the tables of a parallel plan. A worker reports those of the queries that its functions run. */
	if (IsParallelWorker())
	{
		note_tables_of_plan(query->plannedstmt, query->dest->mydest == DestTupleQueue ? readset_leader_has : readset_relation_oid);
		return;
	}
	if (query->plannedstmt->parallelModeNeeded)
		note_tables_of_plan(query->plannedstmt, readset_relation_oid);
	(void) visit(query->planstate, NULL);
	foreach(lc, query->estate->es_subplanstates)
		(void) visit((PlanState *) lfirst(lc), NULL);
}

void
serial_note_worker_reads(void)
{
	ListCell   *lc;

	if (!IsolationIsSerializable() || IsInParallelMode())
		return;
	foreach(lc, parallel_reads_collect())
	{
		Oid			relid = lfirst_oid(lc);

		/* The worker's lock ended with the worker. */
		session_announce();
		LockRelationOid(relid, AccessShareLock);
		if (!nodedb_relid_is_distributed(relid))
			ereport(ERROR,
					(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					 errmsg("could not serialize access due to a concurrent schema change"),
					 errdetail("A table that a parallel worker read has been dropped."),
					 errhint("Retry the transaction.")));
		readset_relation_oid(relid);
	}
	parallel_reads_clear();
}
