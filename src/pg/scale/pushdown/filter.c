/*
 * filter.c: chooses the conditions that a remote scan sends to its replica (filter.h).
 *
 * Invariants:
 * 1. The plan is unchanged, and the coordinator still evaluates all conditions. A replica may
 *    therefore ignore a filter, and a row is checked again after a concurrent update as usual.
 * 2. A filter expires at a rescan that changes one of its parameters. Any other rescan may repeat the
 *    rows that it has received.
 * 3. A condition that could leak a value is sent only with all conditions that precede it. None is
 *    sent that follows a volatile one.
 * 4. A filtered scan never changes its direction.
 * 5. A SERIALIZABLE transaction uses no filters, because it records the rows that it has read.
 * 6. The inputs are evaluated even if the table is empty, so no condition is sent whose input could
 *    fail where the plan would not. One with a subquery's result is sent once the plan has run it.
 */
#include "filter.h"

#include "extension_tables.h"
#include "message.h"
#include "portable.h"
#include "settings.h"

#include "capture/peer_names.h"
#include "hooks.h"
#include "scale/remote/batch_size.h"
#include "scale/remote/protocol.h"
#include "scale/remote/shard_scans.h"
#include "scale/remote/storage.h"
#include "state/replica/row_storage.h"
#include "shmem.h"

#include "access/genam.h"
#include "access/xact.h"
#include "catalog/pg_language.h"
#include "executor/executor.h"
#include "executor/instrument.h"
#include "libpq/pqformat.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define LARGE_FILTER_BYTES (256 * 1024)
/* A plan has no field for extensions. The mark is a dependency on a catalog, which is harmless. */
#define NO_FILTERS_MARK LanguageRelationId

/* The IDs of the executor's parameters in a scan's conditions. */
typedef struct FilterParameters
{
	Bitmapset *sent;
	Bitmapset *awaited; /* their subqueries had not run */
} FilterParameters;

typedef struct FilteredScan
{
	dlist_node link;
	MemoryContextCallback on_delete;
	ScanState *node;
	MemoryContext memory; /* of `bytes`; NULL until they are built */
	StringInfo bytes;	  /* NULL: it has no condition that can be sent */
	FilterParameters parameters;
	uint64 names_epoch;
} FilteredScan;

/* What EXPLAIN shows below a filtered scan. */
typedef struct ExplainedFilter
{
	CustomScanState node;
	const PlanState *scan;
} ExplainedFilter;

static bool (*filters_are_on)(void);
/* A scan leaves this list when its query's memory is freed, which an abort also does. */
static dlist_head scans = DLIST_STATIC_INIT(scans);

/* ---- conditions ---- */

static bool add_parameter_ids(Node *node, void *ids)
{
	if (node != NULL && IsA(node, Param) && ((Param *) node)->paramkind == PARAM_EXEC)
		*(Bitmapset **) ids = bms_add_member(*(Bitmapset **) ids, ((Param *) node)->paramid);
	return expression_tree_walker(node, add_parameter_ids, ids);
}

static bool is_computed(const ScanState *node, int id)
{
	return node->ps.state->es_param_exec_vals[id].execPlan == NULL;
}

/*
 * Returns whether the condition's executor parameters can be sent now, and adds them to `parameters`.
 * EXPLAIN passes NULL, which assumes that all subqueries have run.
 */
static bool admit_parameters(const ScanState *node, Node *condition, FilterParameters *parameters)
{
	float4 rows = node->ss_currentRelation->rd_rel->reltuples;
	Bitmapset *ids = NULL;
	bool are_computed = true;

	(void) add_parameter_ids(condition, &ids);
	/* A small table is received once and rescanned here, which saves a request for each rescan. */
	if (ids != NULL && rows >= 0 && rows <= FIRST_BATCH_ROWS)
		return false;
	if (parameters == NULL)
		return true;
	for (int id = -1; (id = bms_next_member(ids, id)) >= 0;)
		if (!is_computed(node, id))
		{
			parameters->awaited = bms_add_member(parameters->awaited, id);
			are_computed = false;
		}
	if (are_computed)
		parameters->sent = bms_add_members(parameters->sent, ids);
	return are_computed;
}

static List *choose_conditions(const ScanState *node, FilterParameters *parameters)
{
	List *sent = NIL;
	bool has_skipped = false;
	ListCell *cell;

	foreach (cell, node->ps.plan->qual)
	{
		Node *condition = lfirst(cell);

		if (contain_subplans(condition) ||
			!portable_expression(condition, (InputContext){.is_gated = true}) ||
			(has_skipped && contain_leaked_vars(condition)) ||
			!admit_parameters(node, condition, parameters))
			has_skipped = true;
		else
			sent = lappend(sent, condition);
		if (contain_volatile_functions(condition))
			break;
	}
	return sent;
}

static StringInfo encode_filter(ScanState *node, FilterParameters *parameters)
{
	SeqScan *scan = makeNode(SeqScan);
	Fragment fragment = {0};
	const CustomScan *wrapper;
	StringInfo out;

	scan->scan.scanrelid = ((Scan *) node->ps.plan)->scanrelid;
	scan->scan.plan.qual = choose_conditions(node, parameters);
	if (scan->scan.plan.qual == NIL)
		return NULL;
	wrapper = fragment_wrap(&scan->scan.plan, &fragment, NIL);
	if (OidIsValid(extension_table_changed(&fragment)))
		return NULL;
	out = makeStringInfo();
	pq_sendint32(out, PG_VERSION_NUM);
	message_put_table(out, scan->scan.scanrelid, node->ss_currentRelation);
	message_put_objects(out, &fragment, NIL);
	fragment_settings_put(out, fragment.object_oids != NIL);
	protocol_put_string(out, fragment.plan_text);
	message_put_inputs(out, ExecInitExprList(wrapper->custom_exprs, &node->ps),
					   list_length(wrapper->custom_exprs), NULL, node->ps.ps_ExprContext);
	return out;
}

static const void *descriptor_of(const ScanState *node)
{
	if (IsA(node, IndexScanState))
		return ((const IndexScanState *) node)->iss_ScanDesc;
	return node->ss_currentScanDesc;
}

/* The parameters stay, because the scan may still have rows that they have selected. */
static void drop_filter(FilteredScan *scan)
{
	if (scan->memory != NULL)
		MemoryContextDelete(scan->memory);
	scan->memory = NULL;
	scan->bytes = NULL;
}

/* A statement would otherwise keep a large input once for each shard. */
static void free_large_filters(const EState *estate)
{
	dlist_iter iter;

	dlist_foreach (iter, &scans)
	{
		FilteredScan *scan = dlist_container(FilteredScan, link, iter.cur);

		if (scan->bytes == NULL || scan->node->ps.state != estate ||
			scan->bytes->len < LARGE_FILTER_BYTES)
			continue;
		drop_filter(scan);
	}
}

static void build_filter(FilteredScan *scan)
{
	const EState *estate = scan->node->ps.state;
	MemoryContext memory =
		AllocSetContextCreate(estate->es_query_cxt, "nodedb filter", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(memory);
	FilterParameters parameters = {0};

	free_large_filters(estate);
	drop_filter(scan);
	scan->names_epoch = peer_names_epoch();
	scan->bytes = encode_filter(scan->node, &parameters);
	scan->memory = memory;
	MemoryContextSwitchTo(estate->es_query_cxt);
	bms_free(scan->parameters.awaited);
	scan->parameters.awaited = bms_copy(parameters.awaited);
	scan->parameters.sent = bms_add_members(scan->parameters.sent, parameters.sent);
	MemoryContextSwitchTo(caller);
}

static FilteredScan *find_scan(const void *descriptor)
{
	dlist_iter iter;

	dlist_foreach (iter, &scans)
		if (descriptor_of(dlist_container(FilteredScan, link, iter.cur)->node) == descriptor)
			return dlist_container(FilteredScan, link, iter.cur);
	return NULL;
}

/* The filter is built at the first request, so a scan that never runs evaluates no input. */
static const StringInfoData *find_filter(const void *descriptor)
{
	FilteredScan *scan = find_scan(descriptor);

	if (scan == NULL)
		return NULL;
	if (scan->memory == NULL || scan->names_epoch != peer_names_epoch())
		build_filter(scan);
	return scan->bytes;
}

/* During a rescan, the node's chgParam has the parameters that have changed. */
static bool filter_expires(const void *descriptor)
{
	FilteredScan *scan = find_scan(descriptor);
	bool expires = scan != NULL && bms_overlap(scan->parameters.sent, scan->node->ps.chgParam);

	for (int id = -1; scan != NULL && (id = bms_next_member(scan->parameters.awaited, id)) >= 0;)
		expires |= is_computed(scan->node, id);
	if (expires)
		drop_filter(scan);
	return expires;
}

/* ---- EXPLAIN ---- */

/*
 * An extension cannot add a line to a scan. So the scan's state gets a child that is never run, whose
 * conditions are the filter.
 */

static void begin_explained(CustomScanState *node, EState *estate, int flags)
{
}

/* The rows that have passed the filter are those that the scan has returned or removed. */
static void count_received_rows(CustomScanState *node)
{
	Instrumentation *own = node->ss.ps.instrument;
	const Instrumentation *scan = ((ExplainedFilter *) node)->scan->instrument;

	if (own == NULL)
		return;
	own->nloops = scan->nloops + scan->running;
	own->ntuples = scan->ntuples + scan->tuplecount + scan->nfiltered1;
}

static void do_nothing(CustomScanState *node)
{
}

static const CustomExecMethods explained_exec_methods = {.CustomName = "Replica Filter",
														 .BeginCustomScan = begin_explained,
														 .EndCustomScan = do_nothing,
														 .ReScanCustomScan = do_nothing,
														 .ShutdownCustomScan = count_received_rows};

static Node *create_explained_state(CustomScan *plan)
{
	ExplainedFilter *state = palloc0(sizeof(ExplainedFilter));

	NodeSetTag(state, T_CustomScanState);
	state->node.methods = &explained_exec_methods;
	return (Node *) state;
}

static const CustomScanMethods explained_methods = {
	.CustomName = "Replica Filter", .CreateCustomScanState = create_explained_state};

static void show_filter(PlanState *scan)
{
	CustomScan *plan = makeNode(CustomScan);
	List *conditions = choose_conditions((ScanState *) scan, NULL);

	if (conditions == NIL || outerPlanState(scan) != NULL)
		return;
	plan->methods = &explained_methods;
	plan->scan.plan.plan_rows = scan->plan->plan_rows;
	outerPlanState(scan) = ExecInitNode(&plan->scan.plan, scan->state, EXEC_FLAG_EXPLAIN_ONLY);
	((ExplainedFilter *) outerPlanState(scan))->scan = scan;
	plan->scan.plan.qual = conditions;
}

/* ---- which scans have a filter ---- */

/* A filter would cost more than it saves in a lookup by a unique key. */
static bool is_unique_lookup(const IndexScan *scan)
{
	Relation index = index_open(scan->indexid, AccessShareLock);
	int equalities = 0;
	bool result;
	ListCell *cell;

	foreach (cell, scan->indexqual)
		equalities +=
			IsA(lfirst(cell), OpExpr) && get_oprrest(lfirst_node(OpExpr, cell)->opno) == F_EQSEL;
	result = index->rd_index->indisunique && equalities >= index->rd_index->indnkeyatts;
	index_close(index, AccessShareLock);
	return result;
}

static bool wants_filter(const PlanState *node)
{
	return (IsA(node, SeqScanState) || IsA(node, IndexScanState)) && node->plan->qual != NIL &&
		   row_storage_is_remote(((const ScanState *) node)->ss_currentRelation) &&
		   (IsA(node, SeqScanState) || !is_unique_lookup((const IndexScan *) node->plan));
}

static void forget_scan(void *arg)
{
	dlist_delete(&((FilteredScan *) arg)->link);
}

static bool add_scans(PlanState *node, void *context)
{
	EState *estate = node->state;

	if (wants_filter(node))
	{
		FilteredScan *scan = palloc0(sizeof(FilteredScan));

		scan->node = (ScanState *) node;
		scan->on_delete = (MemoryContextCallback){.func = forget_scan, .arg = scan};
		MemoryContextRegisterResetCallback(estate->es_query_cxt, &scan->on_delete);
		dlist_push_head(&scans, &scan->link);
		if ((estate->es_top_eflags & EXEC_FLAG_EXPLAIN_ONLY) || estate->es_instrument != 0)
			show_filter(node);
	}
	return planstate_tree_walker(node, add_scans, context);
}

static bool changes_or_locks_rows(const PlannedStmt *plan)
{
	return (plan->commandType != CMD_SELECT && plan->commandType != CMD_INSERT) ||
		   plan->rowMarks != NIL || plan->hasModifyingCTE;
}

void pushdown_filter_forbid(PlannedStmt *plan)
{
	if (changes_or_locks_rows(plan))
		plan->relationOids = lappend_oid(plan->relationOids, NO_FILTERS_MARK);
}

void pushdown_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	MemoryContext caller;

	executor_next(query, call);
	if (nodedb_shared == NULL || !changes_or_locks_rows(query->plannedstmt) ||
		(call->eflags & EXEC_FLAG_BACKWARD) || IsolationIsSerializable() || !filters_are_on() ||
		list_member_oid(query->plannedstmt->relationOids, NO_FILTERS_MARK))
		return;
	caller = MemoryContextSwitchTo(query->estate->es_query_cxt);
	(void) add_scans(query->planstate, NULL);
	shard_scans_watch(query->planstate);
	MemoryContextSwitchTo(caller);
}

void pushdown_filter_init(bool (*is_on)(void))
{
	filters_are_on = is_on;
	remote_scan_filter = find_filter;
	remote_scan_filter_expires = filter_expires;
}
