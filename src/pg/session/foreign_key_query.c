/*
 * foreign_key_query.c: recognizes the checks of foreign keys (utils/adt/ri_triggers.c).
 *
 * A check is a SELECT FOR KEY SHARE that SPI runs under SECURITY_NOFORCE_RLS. A trigger that
 * a cascade fires can run the same query in the same context, but only a check is started with
 * EXEC_FLAG_SKIP_TRIGGERS, which SQL cannot ask SPI for. The UPDATE or DELETE of a cascade is
 * recognized in the same way.
 */
#include "foreign_key_query.h"

#include "hooks.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"

/* PostgreSQL keeps this in es_top_eflags, where it adds EXEC_FLAG_SKIP_TRIGGERS for most SELECTs. */
#define EXEC_FLAG_FOREIGN_KEY (1 << 30)

/* Only for a query that has no EState yet. Every start sets it, so an error need not reset it. */
static const PlannedStmt *starting_plan;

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

/* The action of a rule can read anything, although it is started like the cascade itself. */
static bool is_change_without_rule(const Query *query)
{
	return InNoForceRLSOperation() && query->querySource == QSRC_ORIGINAL &&
		   (query->commandType == CMD_UPDATE || query->commandType == CMD_DELETE);
}

/* The planner may swap the operands. It clears coltypes, and nothing reads that field afterward. */
PlannedStmt *foreign_key_query_plan(Query *query, PlannerCall *call)
{
	ForeignKeyQuery kind =
		is_change_without_rule(query) ? FOREIGN_KEY_CASCADE : classify_query(query);
	PlannedStmt *plan = planner_next(query, call);

	if (kind != FOREIGN_KEY_NONE)
		linitial_node(RangeTblEntry, plan->rtable)->coltypes = list_make1_int(kind);
	return plan;
}

/* The planner's mark. A rule's action, or a plan made in another security context, has none. */
static ForeignKeyQuery marked_kind(const PlannedStmt *plan)
{
	const RangeTblEntry *table = linitial_node(RangeTblEntry, plan->rtable);

	return table->coltypes != NIL ? (ForeignKeyQuery) linitial_int(table->coltypes)
								  : FOREIGN_KEY_NONE;
}

static bool locks_key_or_changes(const PlannedStmt *plan)
{
	if (plan->commandType == CMD_UPDATE || plan->commandType == CMD_DELETE)
		return true;
	return plan->rowMarks != NIL &&
		   linitial_node(PlanRowMark, plan->rowMarks)->strength == LCS_FORKEYSHARE;
}

void foreign_key_query_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	const PlannedStmt *outer = starting_plan;
	ExecutorCall marked = *call;

	starting_plan = NULL;
	if ((call->eflags & EXEC_FLAG_SKIP_TRIGGERS) != 0 && query->dest->mydest == DestSPI &&
		InNoForceRLSOperation() && locks_key_or_changes(query->plannedstmt))
	{
		starting_plan = query->plannedstmt;
		marked.eflags |= EXEC_FLAG_FOREIGN_KEY;
	}
	executor_next(query, &marked);
	starting_plan = outer;
}

ForeignKeyQuery foreign_key_query(const PlannedStmt *plan, const EState *estate)
{
	bool is_internal = estate != NULL ? (estate->es_top_eflags & EXEC_FLAG_FOREIGN_KEY) != 0
									  : plan == starting_plan;

	return is_internal ? marked_kind(plan) : FOREIGN_KEY_NONE;
}
