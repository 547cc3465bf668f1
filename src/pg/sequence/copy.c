/*
 * copy.c: COPY FROM into tables whose omitted columns include an identity column.
 *
 * COPY evaluates the defaults of identity columns without the planner (rewrite.c), so the command is driven from here: the same steps,
 * between which the defaults' expressions are replaced.
 *
 * Invariant: who may copy what is decided as PostgreSQL decides it: roles for files and programs, INSERT on the columns, no row security.
 */
#include "sequence_internal.h"

#include "access/sysattr.h"
#include "access/table.h"
#include "catalog/pg_authid.h"
#include "commands/copy.h"
#include "commands/copyfrom_internal.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_coerce.h"
#include "parser/parse_collate.h"
#include "parser/parse_expr.h"
#include "parser/parse_relation.h"
#include "rewrite/rewriteHandler.h"
#include "utils/acl.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/rls.h"
#include "utils/snapmgr.h"

/* Is an identity column omitted? */
static bool
draws(Relation rel, List *given)
{
	TupleDesc	desc = RelationGetDescr(rel);

	for (int i = 0; i < desc->natts; i++)
	{
		Form_pg_attribute att = TupleDescAttr(desc, i);

		if (!att->attisdropped && att->attgenerated == '\0' && !list_member_int(given, i + 1) &&
			rewrite_wanted(build_column_default(rel, i + 1)))
			return true;
	}
	return false;
}

/* COPY ... (DEFAULT 'marker'), since 16: a row may leave out any column. */
static bool
has_default_marker(List *options)
{
	ListCell   *lc;

	foreach(lc, options)
		if (strcmp(lfirst_node(DefElem, lc)->defname, "default") == 0)
			return true;
	return false;
}

static void
check_source(const CopyStmt *stmt)
{
	Oid			role = stmt->is_program ? ROLE_PG_EXECUTE_SERVER_PROGRAM : ROLE_PG_READ_SERVER_FILES;

	if (stmt->filename != NULL && !has_privs_of_role(GetUserId(), role))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 stmt->is_program ? errmsg("must be superuser or have privileges of the pg_execute_server_program role to COPY from a program") :
				 errmsg("must be superuser or have privileges of the pg_read_server_files role to COPY from a file"),
				 errhint("Anyone can COPY to stdout or from stdin. psql's \\copy command also works for anyone.")));
}

/*
 * The permission hook of another module may rely on its own record of the current statement, as pgaudit's does. A module that was loaded before nodedb
 * never sees this COPY in its utility hook, so let the executor make the check: it starts a plan that has the target table and does nothing.
 */
static void
check_rights_in_executor(ParseState *pstate, pg_wanted_rights *wanted)
{
	PlannedStmt *plan = makeNode(PlannedStmt);
	QueryDesc  *query;

	plan->commandType = CMD_SELECT;
	plan->planTree = (Plan *) makeNode(Result);
	plan->rtable = pstate->p_rtable;
	pg_plan_wants_rights(plan, wanted);
	query = CreateQueryDesc(plan, pstate->p_sourcetext, GetActiveSnapshot(), InvalidSnapshot, None_Receiver, NULL, pstate->p_queryEnv, 0);
	ExecutorStart(query, EXEC_FLAG_EXPLAIN_ONLY);
	ExecutorEnd(query);
	FreeQueryDesc(query);
}

static void
check_target(ParseState *pstate, ParseNamespaceItem *item, Relation rel, List *given)
{
	pg_wanted_rights *wanted = pg_rights_of(item);
	ListCell   *lc;

	wanted->requiredPerms = ACL_INSERT;
	foreach(lc, given)
		wanted->insertedCols = bms_add_member(wanted->insertedCols, lfirst_int(lc) - FirstLowInvalidHeapAttributeNumber);
	check_rights_in_executor(pstate, wanted);
	if (check_enable_rls(RelationGetRelid(rel), InvalidOid, false) == RLS_ENABLED)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("COPY FROM not supported with row-level security"),
				 errhint("Use INSERT statements instead.")));
	if (!rel->rd_islocaltemp)
		PreventCommandIfReadOnly("COPY FROM");
}

static Node *
where_clause(ParseState *pstate, ParseNamespaceItem *item, Node *raw)
{
	Node	   *clause;

	if (raw == NULL)
		return NULL;
	addNSItemToQuery(pstate, item, false, true, true);
	clause = transformExpr(pstate, copyObject(raw), EXPR_KIND_COPY_WHERE);
	clause = coerce_to_boolean(pstate, clause, "WHERE");
	assign_expr_collations(pstate, clause);
	clause = eval_const_expressions(NULL, clause);
	clause = (Node *) canonicalize_qual((Expr *) clause, false);
	return (Node *) make_ands_implicit((Expr *) clause);
}

static void
replace_defaults(CopyFromState cstate, Relation rel)
{
	MemoryContext old = MemoryContextSwitchTo(cstate->copycontext);

	for (int i = 0; i < pg_copy_defaults(cstate, rel); i++)
	{
		Node	   *expression = pg_copy_has_default(cstate, i) ? build_column_default(rel, pg_copy_default_of(cstate, i)) : NULL;

		if (rewrite_wanted(expression))
			cstate->defexprs[i] = ExecInitExpr(expression_planner((Expr *) rewrite_expression(expression)), NULL);
	}
	MemoryContextSwitchTo(old);
}

bool
copy_with_leases(PlannedStmt *pstmt, const char *source, QueryEnvironment *env, uint64 *processed)
{
	CopyStmt   *stmt = castNode(CopyStmt, pstmt->utilityStmt);
	Relation	rel;
	List	   *given;
	ParseState *pstate;
	ParseNamespaceItem *item;
	CopyFromState cstate;
	Node	   *where;

	if (!stmt->is_from || stmt->relation == NULL)
		return false;
	check_source(stmt);
	rel = table_openrv(stmt->relation, RowExclusiveLock);
	given = CopyGetAttnums(RelationGetDescr(rel), rel, stmt->attlist);
	if (!draws(rel, has_default_marker(stmt->options) ? NIL : given))
	{
		table_close(rel, NoLock);
		return false;
	}
	pstate = make_parsestate(NULL);
	pstate->p_sourcetext = source;
	pstate->p_queryEnv = env;
	item = addRangeTableEntryForRelation(pstate, rel, RowExclusiveLock, NULL, false, false);
	check_target(pstate, item, rel, given);
	where = where_clause(pstate, item, stmt->whereClause);
	cstate = BeginCopyFrom(pstate, rel, where, stmt->filename, stmt->is_program, NULL, stmt->attlist, stmt->options);
	replace_defaults(cstate, rel);
	*processed = CopyFrom(cstate);
	EndCopyFrom(cstate);
	free_parsestate(pstate);
	table_close(rel, NoLock);
	return true;
}
