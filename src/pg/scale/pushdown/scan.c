/*
 * scan.c: the executor node of a fragment (fragment.h).
 *
 * The first fragment of a cohort that is asked for a row starts the others too, so that their
 * replicas work in parallel. A cohort with a negative number may not be read to its end, so it starts
 * in steps of 1, 2, 4 and so on.
 *
 * Invariant: where a fragment runs is decided when its query starts, from the tables that the query
 * has locked. A cached plan is therefore right for any transaction.
 */
#include "run.h"

#include "extension_tables.h"
#include "references.h"
#include "split.h"

#include "scale/remote/planner.h"
#include "scale/remote/view.h"
#include "state/member/cluster_version.h"
#include "state/replica/row_storage.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"

/* A state leaves this list when its query's memory is freed, which an abort also does. */
static dlist_head states = DLIST_STATIC_INIT(states);

static void forget_state(void *arg)
{
	FragmentState *state = arg;

	run_stop(state);
	dlist_delete(&state->link);
}

/* The tables stay open as for any scan, so that this session cannot alter them meanwhile. */
static bool open_tables(const FragmentState *state, EState *estate)
{
	bool are_remote = !remote_is_empty();
	ListCell *cell;

	foreach (cell, state->fragment.tables)
		are_remote &=
			row_storage_is_remote(ExecOpenScanRelation(estate, (Index) lfirst_int(cell), 0)) ||
			list_member_int(state->fragment.references, lfirst_int(cell));
	return are_remote;
}

/* The coordinator's own index scans record which keys they have read, and not the whole table. */
static bool needs_exact_reads(const Fragment *fragment)
{
	return IsolationIsSerializable() && !XactReadOnly && fragment->uses_index &&
		   !fragment->needs_replica;
}

static bool needs_local_changes(const Fragment *fragment)
{
	Oid table = extension_table_changed(fragment);

	if (OidIsValid(table) && fragment->needs_replica)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("a replica cannot run its part of this query"),
						errdetail("The query calls an extension whose table \"%s\" this "
								  "transaction has changed.",
								  get_rel_name(table)),
						errhint("Commit that change first, or set nodedb.pushdown to off.")));
	return OidIsValid(table);
}

static void init_outer_plan(FragmentState *state, int flags)
{
	PlanState *node = &state->node.ss.ps;
	MemoryContext caller = MemoryContextSwitchTo(node->state->es_query_cxt);
	Plan *plan = state->runs_hashed ? state->hashed.plan : outerPlan(node->plan);

	if (state->runs_here && state->fragment.references != NIL && !(flags & EXEC_FLAG_EXPLAIN_ONLY))
		remote_view_source.before_local_references(node->state->es_snapshot);
	if (state->runs_here && state->fragment.is_compound)
		plan = split_compound(node->state->es_plannedstmt, (CustomScan *) node->plan);
	outerPlanState(node) = ExecInitNode(plan, node->state, flags);
	MemoryContextSwitchTo(caller);
}

static void init_outer_plan_for_explain(FragmentState *state)
{
	remote_scans_are_only_explained = true;
	PG_TRY();
	{
		init_outer_plan(state, state->executor_flags | EXEC_FLAG_EXPLAIN_ONLY);
	}
	PG_FINALLY();
	{
		remote_scans_are_only_explained = false;
	}
	PG_END_TRY();
}

static void begin_scan(CustomScanState *node, EState *estate, int flags)
{
	FragmentState *state = (FragmentState *) node;
	const CustomScan *plan = (CustomScan *) node->ss.ps.plan;

	state->fragment = fragment_of(plan);
	state->executor_flags = flags;
	state->runs_here = !open_tables(state, estate) || needs_exact_reads(&state->fragment) ||
					   needs_local_changes(&state->fragment) ||
					   references_must_stay(&state->fragment, estate->es_range_table);
	if (state->runs_here)
	{
		init_outer_plan(state, flags);
		return;
	}
	if ((flags & EXEC_FLAG_EXPLAIN_ONLY) || estate->es_instrument != 0)
		init_outer_plan_for_explain(state);
	state->inputs = ExecInitExprList(plan->custom_exprs, &node->ss.ps);
	initStringInfo(&state->sent_settings);
	initStringInfo(&state->batch);
	state->on_delete = (MemoryContextCallback){.func = forget_state, .arg = state};
	MemoryContextRegisterResetCallback(estate->es_query_cxt, &state->on_delete);
	dlist_push_tail(&states, &state->link);
}

static bool is_in_cohort_of(const FragmentState *state, const FragmentState *first)
{
	return state != first && state->node.ss.ps.state == first->node.ss.ps.state &&
		   first->fragment.cohort != 0 && state->fragment.cohort == first->fragment.cohort &&
		   !state->runs_here;
}

/* The fragment itself comes first. The others have not been pruned, because they exist. */
static List *list_cohort(FragmentState *first)
{
	List *cohort = list_make1(first);
	bool is_gradual = first->fragment.cohort < 0;
	int started_count = 0;
	dlist_iter iter;

	/* A replica of release 0.6 raises the errors of rows that the statement may never want. */
	if (first->fragment.cohort == 0 || (is_gradual && !cluster_runs_0_7()))
		return cohort;
	dlist_foreach (iter, &states)
	{
		FragmentState *state = dlist_container(FragmentState, link, iter.cur);
		PlanState *node = &state->node.ss.ps;

		if (!is_in_cohort_of(state, first))
			continue;
		/* Its parent has left this for its first row. */
		if (node->chgParam != NULL)
			ExecReScan(node);
		if (state->is_started)
			started_count++;
		else if (!state->runs_here)
			cohort = lappend(cohort, state);
	}
	return is_gradual ? list_truncate(cohort, started_count + 1) : cohort;
}

static void start_cohort(FragmentState *first)
{
	List *cohort = list_cohort(first);
	ListCell *cell;

	run_start(cohort);
	foreach (cell, cohort)
	{
		FragmentState *state = lfirst(cell);
		PlanState *node = &state->node.ss.ps;

		if (!state->runs_here)
			continue;
		if (outerPlanState(node) != NULL)
			ExecEndNode(outerPlanState(node));
		init_outer_plan(state, state->executor_flags);
	}
	list_free(cohort);
}

/* The members of the cohort that wait for the same value start again together. */
static void release_input(FragmentState *first)
{
	const Expr *input = run_missing_input(first);
	dlist_iter iter;

	run_release_input(first);
	dlist_foreach (iter, &states)
	{
		FragmentState *state = dlist_container(FragmentState, link, iter.cur);

		if (is_in_cohort_of(state, first) && equal(run_missing_input(state), input))
			run_release_input(state);
	}
}

static void run_outer_plan(ScanState *node)
{
	TupleTableSlot *row = ExecProcNode(outerPlanState(node));
	TupleTableSlot *slot = ExecClearTuple(node->ss_ScanTupleSlot);
	int count = slot->tts_tupleDescriptor->natts;

	if (TupIsNull(row))
		return;
	slot_getallattrs(row);
	memcpy(slot->tts_values, row->tts_values, count * sizeof(Datum));
	memcpy(slot->tts_isnull, row->tts_isnull, count * sizeof(bool));
	ExecStoreVirtualTuple(slot);
}

/* The query's fragments with parameters share the memory of one hash table. */
static void plan_hashed_scan(FragmentState *state)
{
	const PlanState *node = &state->node.ss.ps;
	MemoryContext caller = MemoryContextSwitchTo(node->state->es_query_cxt);
	Size count = 0;
	dlist_iter iter;

	dlist_foreach (iter, &states)
	{
		const PlanState *other = &dlist_container(FragmentState, link, iter.cur)->node.ss.ps;

		count += other->state == node->state && !bms_is_empty(other->plan->extParam);
	}
	state->hashed = hashed_scan_plan((CustomScan *) node->plan, node->state,
									 get_hash_memory_limit() / Max(count, 1) + 1);
	MemoryContextSwitchTo(caller);
}

static void use_hashed_scan(FragmentState *state, bool is_used)
{
	run_stop(state);
	ExecEndNode(outerPlanState(state));
	outerPlanState(state) = NULL;
	state->runs_here = state->runs_hashed = is_used;
	if (is_used)
		init_outer_plan(state, state->executor_flags);
	else if (state->node.ss.ps.state->es_instrument != 0)
		init_outer_plan_for_explain(state);
}

/* The fragment then counts as finished until its next rescan, and sends requests again. */
static void drop_oversized_hash_table(FragmentState *state)
{
	if (!state->runs_hashed || !hashed_scan_is_too_large(&state->hashed, outerPlanState(state)))
		return;
	state->hashed.plan = NULL;
	use_hashed_scan(state, false);
	state->is_started = true;
	state->has_all_rows = false;
	state->status = FRAGMENT_FINISHED;
	state->rows_left = 0;
}

static void consider_hashed_scan(FragmentState *state)
{
	drop_oversized_hash_table(state);
	if (state->runs_here || state->request_count < HASHED_SCAN_REQUESTS_MIN)
		return;
	if (state->hashed.bytes_max == 0)
		plan_hashed_scan(state);
	if (state->hashed.plan != NULL && (double) state->request_count >= state->hashed.request_count)
		use_hashed_scan(state, true);
}

static TupleTableSlot *next_row(ScanState *node)
{
	FragmentState *state = (FragmentState *) node;

	for (;; release_input(state))
	{
		if (!state->runs_here && !state->is_started)
			start_cohort(state);
		if (state->runs_here || run_next_row(state, node->ss_ScanTupleSlot))
			break;
	}
	if (state->runs_here)
		run_outer_plan(node);
	/* An oversized hash table is freed before the next shard builds its own. */
	if (TupIsNull(node->ss_ScanTupleSlot))
		drop_oversized_hash_table(state);
	return node->ss_ScanTupleSlot;
}

static bool recheck_row(ScanState *node, TupleTableSlot *slot)
{
	elog(ERROR, "a row of a fragment cannot be checked again");
}

static TupleTableSlot *exec_scan(CustomScanState *node)
{
	return ExecScan(&node->ss, next_row, recheck_row);
}

static void rescan(CustomScanState *node)
{
	FragmentState *state = (FragmentState *) node;

	if (node->ss.ps.chgParam != NULL)
		run_forget_needed_inputs(state);
	consider_hashed_scan(state);
	ExecScanReScan(&node->ss);
	if (!state->runs_here)
		run_stop(state);
	else if (outerPlanState(node)->chgParam == NULL)
		ExecReScan(outerPlanState(node));
}

static void end_scan(CustomScanState *node)
{
	run_stop((FragmentState *) node);
	ExecEndNode(outerPlanState(node));
}

static const CustomExecMethods exec_methods = {.CustomName = "Pushdown",
											   .BeginCustomScan = begin_scan,
											   .ExecCustomScan = exec_scan,
											   .EndCustomScan = end_scan,
											   .ReScanCustomScan = rescan,
											   .ExplainCustomScan = fragment_explain};

static Node *create_state(CustomScan *plan)
{
	FragmentState *state = palloc0(sizeof(FragmentState));

	NodeSetTag(state, T_CustomScanState);
	state->node.methods = &exec_methods;
	return (Node *) state;
}

const CustomScanMethods fragment_methods = {.CustomName = "Pushdown",
											.CreateCustomScanState = create_state};
