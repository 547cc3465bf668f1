/*
 * foreign_key_query.c: recognizes the checks of foreign keys (utils/adt/ri_triggers.c).
 *
 * A check is a SELECT FOR KEY SHARE that SPI runs under SECURITY_NOFORCE_RLS. A trigger that
 * a cascade fires can run the same query in the same context, but only a check is started with
 * EXEC_FLAG_SKIP_TRIGGERS, which SQL cannot ask SPI for.
 */
#include "foreign_key_query.h"

#include "hooks.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"

/* PostgreSQL keeps this in es_top_eflags, where it adds EXEC_FLAG_SKIP_TRIGGERS for most SELECTs. */
#define EXEC_FLAG_FOREIGN_KEY_CHECK (1 << 30)

/* Only for a query that has no EState yet. Every start sets it, so an error need not reset it. */
static const PlannedStmt *starting_check;

/* The left operand is the referenced key, which is a parameter if children are searched. */
static ForeignKeyQuery classify_query(const Query *query)
{
	Node *condition;

	if (!InNoForceRLSOperation() || query->commandType != CMD_SELECT || query->rtable == NIL)
		return FOREIGN_KEY_NONE;
	if (linitial_node(RangeTblEntry, query->rtable)->rtekind == RTE_SUBQUERY)
		return FOREIGN_KEY_PERIOD;
	condition = query->jointree->quals;
	if (is_andclause(condition))
		condition = linitial(((BoolExpr *) condition)->args);
	if (!is_opclause(condition))
		return FOREIGN_KEY_NONE;
	return contain_var_clause(get_leftop(condition)) ? FOREIGN_KEY_PARENT : FOREIGN_KEY_CHILDREN;
}

/* The planner may swap the operands. It clears coltypes, and nothing reads that field afterward. */
PlannedStmt *foreign_key_query_plan(Query *query, PlannerCall *call)
{
	ForeignKeyQuery kind = classify_query(query);
	PlannedStmt *plan = planner_next(query, call);

	if (kind != FOREIGN_KEY_NONE)
		linitial_node(RangeTblEntry, plan->rtable)->coltypes = list_make1_int(kind);
	return plan;
}

void foreign_key_query_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	const PlannedStmt *outer = starting_check;
	const List *locks = query->plannedstmt->rowMarks;
	ExecutorCall marked = *call;

	starting_check = NULL;
	if ((call->eflags & EXEC_FLAG_SKIP_TRIGGERS) != 0 && locks != NIL &&
		linitial_node(PlanRowMark, locks)->strength == LCS_FORKEYSHARE &&
		query->dest->mydest == DestSPI && InNoForceRLSOperation())
	{
		starting_check = query->plannedstmt;
		marked.eflags |= EXEC_FLAG_FOREIGN_KEY_CHECK;
	}
	executor_next(query, &marked);
	starting_check = outer;
}

ForeignKeyQuery foreign_key_query(const PlannedStmt *plan, const EState *estate)
{
	bool is_check = estate != NULL ? (estate->es_top_eflags & EXEC_FLAG_FOREIGN_KEY_CHECK) != 0
								   : plan == starting_check;
	const List *kind = is_check ? linitial_node(RangeTblEntry, plan->rtable)->coltypes : NIL;

	return kind != NIL ? (ForeignKeyQuery) linitial_int(kind) : FOREIGN_KEY_NONE;
}
