/*
 * statements.c: the forms of queries that PostgreSQL treats differently on a partitioned table, and
 * that must keep working after a table is sharded: ONLY, COPY TO, and system columns in RETURNING.
 */
#include "as_table.h"

#include "shard_tree.h"

#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "commands/copy.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/rel.h"

/* ---- ONLY, and catalog queries ---- */

static bool adapt_tables(Node *node, bool *reads_catalog)
{
	Query *query = (Query *) node;
	ListCell *cell;

	if (node == NULL)
		return false;
	if (!IsA(node, Query))
		return expression_tree_walker(node, adapt_tables, reads_catalog);
	foreach (cell, query->rtable)
	{
		RangeTblEntry *table = lfirst(cell);
		bool is_insert_target = query->commandType == CMD_INSERT &&
								foreach_current_index(cell) + 1 == query->resultRelation;

		if (table->rtekind == RTE_SUBQUERY)
			(void) adapt_tables((Node *) table->subquery, reads_catalog);
		else if (table->relid == RelationRelationId || table->relid == ConstraintRelationId)
			*reads_catalog = true;
		else if (table->relkind == RELKIND_PARTITIONED_TABLE && !table->inh && !is_insert_target)
			table->inh = shard_tree_is_sharded(table->relid);
	}
	if (query->hasSubLinks || query->cteList != NIL)
		(void) query_tree_walker(query, adapt_tables, reads_catalog, QTW_IGNORE_RT_SUBQUERIES);
	return false;
}

PlannedStmt *shard_statements_plan(Query *query, PlannerCall *call)
{
	bool reads_catalog = false;

	(void) adapt_tables((Node *) query, &reads_catalog);
	if (reads_catalog)
		listing_hide_shards(query);
	return planner_next(query, call);
}

/* ---- RETURNING xmin and xmax ---- */

static bool reads_tuple_header(Node *node, void *unused)
{
	if (node != NULL && IsA(node, Var))
		return ((Var *) node)->varattno < SelfItemPointerAttributeNumber &&
			   ((Var *) node)->varattno != TableOidAttributeNumber;
	return expression_tree_walker(node, reads_tuple_header, NULL);
}

static TupleTableSlot *make_heap_slot(EState *estate, const ResultRelInfo *table)
{
	return ExecAllocTableSlot(&estate->es_tupleTable, RelationGetDescr(table->ri_RelationDesc),
							  &TTSOpsBufferHeapTuple);
}

/* A partitioned table gets virtual slots, which lose the header of the tuple that heap stores. */
static void use_heap_slots(PlanState *state)
{
	const ModifyTable *plan = (ModifyTable *) state->plan;
	ResultRelInfo *table;
	MemoryContext caller;

	if (!IsA(state, ModifyTableState) || plan->operation != CMD_INSERT)
		return;
	table = ((ModifyTableState *) state)->resultRelInfo;
	if (table->ri_RelationDesc->rd_rel->relkind != RELKIND_PARTITIONED_TABLE ||
		!reads_tuple_header((Node *) plan->returningLists, NULL) ||
		list_length(outerPlan(plan)->targetlist) !=
			RelationGetNumberOfAttributes(table->ri_RelationDesc) ||
		!shard_tree_is_sharded(RelationGetRelid(table->ri_RelationDesc)))
		return;
	caller = MemoryContextSwitchTo(state->state->es_query_cxt);
	table->ri_newTupleSlot = make_heap_slot(state->state, table);
	table->ri_projectNewInfoValid = true;
	if (table->ri_onConflict != NULL)
	{
		OnConflictSetState *update = table->ri_onConflict;

		update->oc_ProjSlot = make_heap_slot(state->state, table);
		update->oc_ProjInfo->pi_state.resultslot = update->oc_ProjSlot;
	}
	MemoryContextSwitchTo(caller);
}

void shard_statements_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	ListCell *cell;

	executor_next(query, call);
	use_heap_slots(query->planstate);
	foreach (cell, query->estate->es_auxmodifytables)
		use_heap_slots(lfirst(cell));
}

/* ---- COPY TO ---- */

static Node *select_copied_columns(const CopyStmt *copy)
{
	Relation rel = table_openrv(copy->relation, AccessShareLock);
	TupleDesc columns = RelationGetDescr(rel);
	SelectStmt *select = makeNode(SelectStmt);
	ListCell *cell;

	foreach (cell, CopyGetAttnums(columns, rel, copy->attlist))
	{
		ColumnRef *column = makeNode(ColumnRef);
		ResTarget *target = makeNode(ResTarget);

		column->fields = list_make1(
			makeString(pstrdup(NameStr(TupleDescAttr(columns, lfirst_int(cell) - 1)->attname))));
		column->location = target->location = -1;
		target->val = (Node *) column;
		select->targetList = lappend(select->targetList, target);
	}
	select->fromClause = list_make1(shard_commands_name(RelationGetRelid(rel)));
	table_close(rel, NoLock);
	return (Node *) select;
}

void shard_statements_utility(UtilityCall *call)
{
	CopyStmt *copy = (CopyStmt *) call->pstmt->utilityStmt;

	if (IsA(copy, CopyStmt) && !copy->is_from && copy->relation != NULL &&
		shard_tree_is_sharded(RangeVarGetRelid(copy->relation, NoLock, true)))
	{
		call->pstmt = copyObject(call->pstmt);
		copy = (CopyStmt *) call->pstmt->utilityStmt;
		copy->query = select_copied_columns(copy);
		copy->relation = NULL;
		copy->attlist = NIL;
	}
	utility_next(call);
}
