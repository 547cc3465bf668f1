/*
 * subplans.c: corrects the subplans of a statement on partitions (subplans.h).
 */
#include "subplans.h"

#include "plan_walk.h"

#include "hooks.h"
#include "shard_tree.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "nodes/pathnodes.h"

typedef struct Survey
{
	const List *subplans; /* all those of the statement */
	Bitmapset *hashed;	  /* their IDs */
} Survey;

/* An InitPlan can use the result of an earlier one, which does not come from outside the node. */
static void restore_params(const Survey *survey, Plan *plan)
{
	Bitmapset *results = NULL;
	ListCell *cell;
	ListCell *param;

	foreach (cell, plan->initPlan)
	{
		const SubPlan *call = lfirst_node(SubPlan, cell);
		const Plan *init = list_nth(survey->subplans, call->plan_id - 1);

		plan->allParam = bms_union(plan->allParam, init->extParam);
		plan->extParam = bms_union(plan->extParam, bms_difference(init->extParam, results));
		foreach (param, call->setParam)
			results = bms_add_member(results, lfirst_int(param));
	}
}

static bool find_hashed(Node *node, Survey *survey)
{
	if (node != NULL && IsA(node, SubPlan) && ((SubPlan *) node)->useHashTable)
		survey->hashed = bms_add_member(survey->hashed, ((SubPlan *) node)->plan_id);
	return expression_tree_walker(node, find_hashed, survey);
}

/* The expressions of a node that PostgreSQL may copy for each partition. */
static List *list_expressions(const Plan *plan)
{
	const ModifyTable *modify = (const ModifyTable *) plan;
	List *lists = list_make2(plan->targetlist, plan->qual);

	if (IsA(plan, HashJoin))
		lists = lappend(lists, ((const HashJoin *) plan)->hashclauses);
	if (plan_walk_is_join(plan))
		return lappend(lists, ((const Join *) plan)->joinqual);
	if (IsA(plan, ModifyTable))
		return list_concat(lists, list_make3(modify->returningLists, modify->withCheckOptionLists,
											 modify->mergeActionLists));
	return lists;
}

static void visit_nodes(Survey *survey, Plan *plan)
{
	ListCell *cell;

	check_stack_depth();
	restore_params(survey, plan);
	(void) find_hashed((Node *) list_expressions(plan), survey);
	foreach (cell, plan_walk_children(plan))
		visit_nodes(survey, *(Plan **) lfirst(cell));
}

static bool has_several_shards(const PlannedStmt *statement)
{
	int count = 0;
	ListCell *cell;

	foreach (cell, statement->appendRelations)
		if (shard_tree_is_sharded(lfirst_node(AppendRelInfo, cell)->parent_reloid) && ++count > 1)
			return true;
	return false;
}

static Plan *keep_rows(Plan *plan)
{
	Plan *material = (Plan *) makeNode(Material);

	material->targetlist = plan_walk_refer_to_columns(plan, OUTER_VAR, false);
	material->lefttree = plan;
	material->startup_cost = plan->startup_cost;
	material->total_cost = plan->total_cost;
	material->plan_rows = plan->plan_rows;
	material->plan_width = plan->plan_width;
	material->parallel_safe = plan->parallel_safe;
	material->plan_node_id = -1 - plan->plan_node_id;
	material->extParam = bms_copy(plan->extParam);
	material->allParam = bms_copy(plan->extParam);
	return material;
}

void subplans_correct(PlannedStmt *statement)
{
	Survey survey = {statement->subplans};
	ListCell *cell;

	if (statement->subplans == NIL || statement->appendRelations == NIL)
		return;
	/* A subplan precedes its callers. */
	foreach (cell, statement->subplans)
		if (lfirst(cell) != NULL)
			visit_nodes(&survey, lfirst(cell));
	visit_nodes(&survey, statement->planTree);
	if (survey.hashed == NULL || !has_several_shards(statement))
		return;
	foreach (cell, statement->subplans)
		if (lfirst(cell) != NULL && bms_is_member(foreach_current_index(cell) + 1, survey.hashed))
			lfirst(cell) = keep_rows(lfirst(cell));
	statement->rewindPlanIDs = bms_union(statement->rewindPlanIDs, survey.hashed);
}

/* ---- min() and max() ---- */

/* The planner has added the path that scans an index for each aggregate, and no other one yet. */
void subplans_relation_info(PlannerInfo *root, Oid relid, bool is_parent, RelOptInfo *rel)
{
	ListCell *cell;

	foreach (cell, root->hasAlternativeSubPlans ? root->upper_rels[UPPERREL_GROUP_AGG] : NIL)
	{
		RelOptInfo *grouped = lfirst(cell);
		const Path *path = grouped->pathlist != NIL ? linitial(grouped->pathlist) : NULL;

		if (path != NULL && IsA(path, MinMaxAggPath) &&
			list_length(((const MinMaxAggPath *) path)->mmaggregates) > 1 &&
			shard_tree_is_sharded(relid))
			grouped->pathlist = NIL;
	}
}

/* ---- a hash table for each shard ---- */

/*
 * Stands between a shard's hash table and the subplan that all shards share, and so has a chgParam
 * that no other shard can clear. A Result without children only resets rs_done in a rescan.
 */
typedef struct Reader
{
	ResultState result;
	PlanState *shared;
} Reader;

static TupleTableSlot *read_shared_rows(PlanState *node)
{
	Reader *reader = (Reader *) node;

	if (!reader->result.rs_done)
		ExecReScan(reader->shared);
	reader->result.rs_done = true;
	return ExecProcNode(reader->shared);
}

/* Only the node of keep_rows() has such an ID. */
static bool is_shared_and_correlated(const PlanState *subplan)
{
	return subplan != NULL && IsA(subplan, MaterialState) && subplan->plan->plan_node_id < 0 &&
		   !bms_is_empty(subplan->plan->extParam);
}

/* A stand-in takes the call's place in the list, so that rescans and EXPLAIN reach the subplan. */
static bool add_readers(PlanState *node, void *unused)
{
	List *calls = NIL;
	ListCell *cell;

	foreach (cell, node->subPlan)
	{
		SubPlanState *call = lfirst(cell);
		PlanState *shared = call->planstate;
		SubPlanState *stand_in;
		Reader *reader;

		if (call->parent == NULL || !is_shared_and_correlated(shared))
			continue;
		lfirst(cell) = stand_in = makeNode(SubPlanState);
		stand_in->subplan = call->subplan;
		stand_in->planstate = shared;
		reader = palloc(sizeof(Reader));
		*reader = (Reader){.result.ps = {.type = T_ResultState,
										 .plan = shared->plan,
										 .state = shared->state,
										 .ExecProcNode = read_shared_rows},
						   .shared = shared};
		call->planstate = &reader->result.ps;
		calls = lappend(calls, call);
	}
	node->subPlan = list_concat(node->subPlan, calls);
	return planstate_tree_walker(node, add_readers, NULL);
}

void subplans_after_start(QueryDesc *query)
{
	bool is_needed = false;
	MemoryContext caller;
	ListCell *cell;

	foreach (cell, query->estate->es_subplanstates)
		is_needed |= is_shared_and_correlated(lfirst(cell));
	if (!is_needed)
		return;
	caller = MemoryContextSwitchTo(query->estate->es_query_cxt);
	(void) add_readers(query->planstate, NULL);
	MemoryContextSwitchTo(caller);
}

void subplans_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	executor_next(query, call);
	subplans_after_start(query);
}
