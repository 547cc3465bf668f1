/*
 * filter.c: chooses the conditions that a remote scan sends to its replica (filter.h).
 *
 * Invariants:
 * 1. The plan is unchanged, and the coordinator still evaluates all conditions. A replica may
 *    therefore ignore a filter, and a row is checked again after a concurrent update as usual.
 * 2. A filter is constant during one execution, so a rescan may repeat the rows that it has received.
 * 3. A condition that could leak a value is sent only with all conditions that precede it. None is
 *    sent that follows a volatile one.
 * 4. A filtered scan never changes its direction.
 * 5. A SERIALIZABLE transaction uses no filters, because it records the rows that it has read.
 * 6. The inputs are evaluated even if the table is empty, so no condition is sent whose input could
 *    fail where the plan would not.
 */
#include "filter.h"

#include "extension_tables.h"
#include "message.h"
#include "portable.h"
#include "settings.h"

#include "capture/peer_names.h"
#include "hooks.h"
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

typedef struct FilteredScan
{
	dlist_node link;
	MemoryContextCallback on_delete;
	ScanState *node;
	MemoryContext memory; /* of `bytes`; NULL until they are built */
	StringInfo bytes;	  /* NULL: it has no condition that can be sent */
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

static List *choose_conditions(const Plan *scan)
{
	List *sent = NIL;
	bool has_skipped = false;
	ListCell *cell;

	foreach (cell, scan->qual)
	{
		Node *condition = lfirst(cell);

		if (contain_subplans(condition) || portable_has_executor_parameter(condition, NULL) ||
			!portable_expression(condition, (InputContext){.is_gated = true}) ||
			(has_skipped && contain_leaked_vars(condition)))
			has_skipped = true;
		else
			sent = lappend(sent, condition);
		if (contain_volatile_functions(condition))
			break;
	}
	return sent;
}

static StringInfo encode_filter(ScanState *node)
{
	SeqScan *scan = makeNode(SeqScan);
	Fragment fragment = {0};
	const CustomScan *wrapper;
	StringInfo out;

	scan->scan.scanrelid = ((Scan *) node->ps.plan)->scanrelid;
	scan->scan.plan.qual = choose_conditions(node->ps.plan);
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
		MemoryContextDelete(scan->memory);
		scan->memory = NULL;
		scan->bytes = NULL;
	}
}

static void build_filter(FilteredScan *scan)
{
	const EState *estate = scan->node->ps.state;
	MemoryContext memory =
		AllocSetContextCreate(estate->es_query_cxt, "nodedb filter", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(memory);

	free_large_filters(estate);
	if (scan->memory != NULL)
		MemoryContextDelete(scan->memory);
	scan->memory = NULL;
	scan->bytes = NULL;
	scan->names_epoch = peer_names_epoch();
	scan->bytes = encode_filter(scan->node);
	scan->memory = memory;
	MemoryContextSwitchTo(caller);
}

/* The filter is built at the first request, so a scan that never runs evaluates no input. */
static const StringInfoData *find_filter(const void *descriptor)
{
	dlist_iter iter;

	dlist_foreach (iter, &scans)
	{
		FilteredScan *scan = dlist_container(FilteredScan, link, iter.cur);

		if (descriptor_of(scan->node) != descriptor)
			continue;
		if (scan->memory == NULL || scan->names_epoch != peer_names_epoch())
			build_filter(scan);
		return scan->bytes;
	}
	return NULL;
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
	List *conditions = choose_conditions(scan->plan);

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
}
