/*
 * rewrite.c: turns the defaults of identity columns into calls of nodedb.nextval().
 *
 * Such a default is a NextValueExpr, which calls no function, so redirect/ does not see it. The planner hook replaces it in queries, where the rewriter has
 * inserted it, and copy.c does so for COPY FROM. direct.c refuses the transaction if PostgreSQL evaluates one for a replicated sequence.
 *
 * Invariant: as in PostgreSQL, an identity column needs no privilege on its sequence or on pg_catalog.nextval().
 */
#include "sequence_internal.h"

#include "hooks.h"
#include "state/member/adoption_state.h"
#include "session/session.h"

#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/syscache.h"

/* InvalidOid if the database lacks the extension. */
static Oid
our_nextval(void)
{
	Oid			argument = REGCLASSOID;

	return GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum("nextval"), PointerGetDatum(buildoidvector(&argument, 1)),
						   ObjectIdGetDatum(nodedb_schema_oid()));
}

static bool
wanted(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, NextValueExpr))
		return true;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, wanted, context, 0);
	return expression_tree_walker(node, wanted, context);
}

bool
rewrite_wanted(Node *node)
{
	return (sequence_was_replicated || (session_in_replicated_database() && !adoption_has_left() && OidIsValid(our_nextval()))) && wanted(node, NULL);
}

/* The marker that rewrite_is_identity() looks for: PostgreSQL's grammar gives it to functions of its own alone. */
static Node *
identity_call(NextValueExpr *identity)
{
	Const	   *sequence = makeConst(REGCLASSOID, -1, InvalidOid, sizeof(Oid), ObjectIdGetDatum(identity->seqid), false, true);
	FuncExpr   *call = makeFuncExpr(OidIsValid(our_nextval()) ? our_nextval() : F_NEXTVAL, INT8OID, list_make1(sequence), InvalidOid, InvalidOid, COERCE_SQL_SYNTAX);

	if (identity->typeId == INT8OID)
		return (Node *) call;
	return (Node *) makeFuncExpr(identity->typeId == INT2OID ? F_INT2_INT8 : F_INT4_INT8, identity->typeId, list_make1(call), InvalidOid,
								 InvalidOid, COERCE_IMPLICIT_CAST);
}

bool
rewrite_is_identity(Node *call)
{
	return call != NULL && IsA(call, FuncExpr) && ((FuncExpr *) call)->funcformat == COERCE_SQL_SYNTAX;
}

static Node *
mutate(Node *node, void *context)
{
	if (node == NULL)
		return NULL;
	if (IsA(node, NextValueExpr))
		return identity_call((NextValueExpr *) node);
	if (IsA(node, Query))
		return (Node *) query_tree_mutator((Query *) node, mutate, context, 0);
	return expression_tree_mutator(node, mutate, context);
}

Node *
rewrite_expression(Node *node)
{
	return rewrite_wanted(node) ? mutate(node, NULL) : node;
}

PlannedStmt *
rewrite_plan(Query *query, PlannerCall *call)
{
	if (rewrite_wanted((Node *) query))
		query = query_tree_mutator(query, mutate, NULL, QTW_DONT_COPY_QUERY);
	return planner_next(query, call);
}
