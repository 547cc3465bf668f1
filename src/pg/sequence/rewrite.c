/*
 * rewrite.c: calls of nextval(), currval(), lastval() and setval(), identity columns, calls that change large objects, those of advisory locks, and pg_notify() become calls of
 * nodedb's functions.
 *
 * PostgreSQL has no hook in these functions, and its own expressions name them by oid, so the expressions are changed on their way to the executor:
 *   queries      planner hook, before planning: columns' defaults are in the query by then, inserted by the rewriter
 *   defaults of functions' arguments   would be inserted by the planner: they are inserted here when they hold such a call
 *   SQL functions   would be inlined by the planner: refused for those whose body mentions one (needs_fmgr_hook); then the body is planned by itself
 *   CALL, EXECUTE, COPY FROM   have no planner: utility.c, copy.c
 *   the fast path   calls by oid what the client has looked up by name, all at once: the query that does so is told the oids of ours
 *
 * Invariant: all of a kind are replaced or none: PostgreSQL's currval() after our nextval() finds nothing and says so.
 */
#include "sequence_internal.h"

#include "hooks.h"
#include "state/member/adoption_state.h"
#include "session/session.h"
#include "util/function_calls.h"

#include "access/htup_details.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "fmgr.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "catalog/namespace.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#define LOOKED_UP 1				/* no function: what takes the place of an oid in a client's look-up */

typedef enum Kind
{
	KIND_SEQUENCE = 0,
	KIND_LARGE_OBJECT,			/* since version 0.2 of the extension */
	KIND_ADVISORY,				/* since 0.4, as the next */
	KIND_NOTIFY,
	KIND_PUBLICATION,
	KIND_SIGNAL,				/* since 0.6 */
	KIND_POSITION,				/* since 0.6 */
	KINDS
} Kind;

static struct
{
	Oid			theirs;
	const char *name;
	int			n_args;
	Oid			args[3];
	Kind		kind;
	Oid			ours;
}			functions[] = {
	{F_NEXTVAL, "nextval", 1, {REGCLASSOID}, KIND_SEQUENCE, InvalidOid},
	{F_CURRVAL, "currval", 1, {REGCLASSOID}, KIND_SEQUENCE, InvalidOid},
	{F_LASTVAL, "lastval", 0, {InvalidOid}, KIND_SEQUENCE, InvalidOid},
	{F_SETVAL_REGCLASS_INT8, "setval", 2, {REGCLASSOID, INT8OID}, KIND_SEQUENCE, InvalidOid},
	{F_SETVAL_REGCLASS_INT8_BOOL, "setval", 3, {REGCLASSOID, INT8OID, BOOLOID}, KIND_SEQUENCE, InvalidOid},
	{F_PG_SEQUENCE_LAST_VALUE, "pg_sequence_last_value", 1, {REGCLASSOID}, KIND_POSITION, InvalidOid},
	{PG_SEQUENCE_DATA_OID, "pg_get_sequence_data", 1, {REGCLASSOID}, KIND_POSITION, InvalidOid},
	{F_LO_CREATE, "lo_create", 1, {OIDOID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_CREAT, "lo_creat", 1, {INT4OID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_IMPORT_TEXT, "lo_import", 1, {TEXTOID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_IMPORT_TEXT_OID, "lo_import", 2, {TEXTOID, OIDOID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_FROM_BYTEA, "lo_from_bytea", 2, {OIDOID, BYTEAOID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_PUT, "lo_put", 3, {OIDOID, INT8OID, BYTEAOID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_OPEN, "lo_open", 2, {OIDOID, INT4OID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LOWRITE, "lowrite", 2, {INT4OID, BYTEAOID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_TRUNCATE, "lo_truncate", 2, {INT4OID, INT4OID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_TRUNCATE64, "lo_truncate64", 2, {INT4OID, INT8OID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_LO_UNLINK, "lo_unlink", 1, {OIDOID}, KIND_LARGE_OBJECT, InvalidOid},
	{LOOKED_UP, "lo_function", 1, {OIDOID}, KIND_LARGE_OBJECT, InvalidOid},
	{F_PG_ADVISORY_LOCK_INT8, "pg_advisory_lock", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_LOCK_INT4_INT4, "pg_advisory_lock", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_LOCK_SHARED_INT8, "pg_advisory_lock_shared", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_LOCK_SHARED_INT4_INT4, "pg_advisory_lock_shared", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_TRY_ADVISORY_LOCK_INT8, "pg_try_advisory_lock", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_TRY_ADVISORY_LOCK_INT4_INT4, "pg_try_advisory_lock", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_TRY_ADVISORY_LOCK_SHARED_INT8, "pg_try_advisory_lock_shared", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_TRY_ADVISORY_LOCK_SHARED_INT4_INT4, "pg_try_advisory_lock_shared", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_XACT_LOCK_INT8, "pg_advisory_xact_lock", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_XACT_LOCK_INT4_INT4, "pg_advisory_xact_lock", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_XACT_LOCK_SHARED_INT8, "pg_advisory_xact_lock_shared", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_XACT_LOCK_SHARED_INT4_INT4, "pg_advisory_xact_lock_shared", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_TRY_ADVISORY_XACT_LOCK_INT8, "pg_try_advisory_xact_lock", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_TRY_ADVISORY_XACT_LOCK_INT4_INT4, "pg_try_advisory_xact_lock", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_TRY_ADVISORY_XACT_LOCK_SHARED_INT8, "pg_try_advisory_xact_lock_shared", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_TRY_ADVISORY_XACT_LOCK_SHARED_INT4_INT4, "pg_try_advisory_xact_lock_shared", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_UNLOCK_INT8, "pg_advisory_unlock", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_UNLOCK_INT4_INT4, "pg_advisory_unlock", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_UNLOCK_SHARED_INT8, "pg_advisory_unlock_shared", 1, {INT8OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_ADVISORY_UNLOCK_SHARED_INT4_INT4, "pg_advisory_unlock_shared", 2, {INT4OID, INT4OID}, KIND_ADVISORY, InvalidOid},
	{F_PG_NOTIFY, "pg_notify", 2, {TEXTOID, TEXTOID}, KIND_NOTIFY, InvalidOid},
	{F_PG_CANCEL_BACKEND, "pg_cancel_backend", 1, {INT4OID}, KIND_SIGNAL, InvalidOid},
	{F_PG_TERMINATE_BACKEND, "pg_terminate_backend", 2, {INT4OID, INT8OID}, KIND_SIGNAL, InvalidOid},
	{F_PG_ADVISORY_UNLOCK_ALL, "pg_advisory_unlock_all", 0, {InvalidOid}, KIND_ADVISORY, InvalidOid},
	{F_PG_GET_PUBLICATION_TABLES, "pg_get_publication_tables", 1, {InvalidOid}, KIND_PUBLICATION, InvalidOid},	/* text, or an array of it: as theirs */
};

typedef struct BodyFact
{
	Oid			function;		/* hash key */
	bool		mentions;
} BodyFact;

static HTAB *bodies = NULL;
static bool known = false;		/* `ours` is looked up */
static bool available = false;	/* ... and all are there */

/* ---- our functions ---- */

static void
forget(Datum arg, int cacheid, uint32 hashvalue)
{
	known = false;
	if (bodies != NULL)
	{
		HASH_SEQ_STATUS scan;
		BodyFact   *fact;

		hash_seq_init(&scan, bodies);
		while ((fact = hash_seq_search(&scan)) != NULL)
			(void) hash_search(bodies, &fact->function, HASH_REMOVE, NULL);
	}
}

static void
look_up(void)
{
	static bool registered = false;
	bool		whole[KINDS];
	Oid			schema;

	if (!registered)
	{
		CacheRegisterSyscacheCallback(PROCOID, forget, (Datum) 0);
		CacheRegisterSyscacheCallback(NAMESPACEOID, forget, (Datum) 0);
		registered = true;
	}
	known = true;
	available = false;
	schema = get_namespace_oid("nodedb", true);
	if (!OidIsValid(schema))
		return;
	for (int i = 0; i < KINDS; i++)
		whole[i] = true;
	for (int i = 0; i < lengthof(functions); i++)
	{
		Oid		   *types = functions[i].args;
		int			n = functions[i].n_args;
		oidvector  *args;

		if (functions[i].kind == KIND_PUBLICATION)
			(void) get_func_signature(functions[i].theirs, &types, &n);
		args = buildoidvector(types, n);

		functions[i].ours = GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(functions[i].name), PointerGetDatum(args),
											ObjectIdGetDatum(schema));
		whole[functions[i].kind] &= OidIsValid(functions[i].ours);
	}
	for (int i = 0; i < lengthof(functions); i++)
		if (!whole[functions[i].kind])
			functions[i].ours = InvalidOid;
	available = whole[KIND_SEQUENCE];
}

static bool
is_available(void)
{
	if (!session_in_replicated_database() || adoption_has_left())
		return false;
	if (!known)
		look_up();
	return available;
}

static Oid
ours_of(Oid function)
{
	if (function >= FirstNormalObjectId)
		return InvalidOid;
	for (int i = 0; i < lengthof(functions); i++)
		if (functions[i].theirs == function)
			return functions[i].ours;
	return InvalidOid;
}

bool
rewrite_by_name(const char *name)
{
	if (!is_available())
		return false;
	for (int i = 0; i < lengthof(functions); i++)
		if (functions[i].kind != KIND_PUBLICATION && strcmp(functions[i].name, name) == 0)
			return OidIsValid(functions[i].ours);
	return false;
}

/* ---- expressions ---- */

static bool wanted(Node *node, void *context);

/* Is one of `all` such a call that was not given? Given ones are looked at by whoever walks the call. */
static bool
default_wanted(List *all, List *given)
{
	ListCell   *lc;
	ListCell   *g;

	foreach(lc, all)
	{
		bool		was_given = false;

		foreach(g, given)
			was_given |= lfirst(g) == lfirst(lc) || (IsA(lfirst(g), NamedArgExpr) && (void *) ((NamedArgExpr *) lfirst(g))->arg == lfirst(lc));
		if (!was_given && wanted(lfirst(lc), NULL))
			return true;
	}
	return false;
}

/* The arguments with defaults that hold such a call; NIL: as they are. */
static List *
arguments_with_defaults(FuncExpr *call)
{
	HeapTuple	tuple;
	List	   *all = NIL;

	if (call->funcid < FirstNormalObjectId)
		return NIL;
	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(call->funcid));
	if (!HeapTupleIsValid(tuple))
		return NIL;
	if (list_length(call->args) < ((Form_pg_proc) GETSTRUCT(tuple))->pronargs)
	{
		all = expand_function_arguments(call->args, false, call->funcresulttype, tuple);
		if (!default_wanted(all, call->args))
			all = NIL;
	}
	ReleaseSysCache(tuple);
	return all;
}

static bool
wanted(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, NextValueExpr))
		return true;
	if (IsA(node, FuncExpr) && (OidIsValid(ours_of(((FuncExpr *) node)->funcid)) || arguments_with_defaults((FuncExpr *) node) != NIL))
		return true;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, wanted, context, 0);
	return expression_tree_walker(node, wanted, context);
}

bool
rewrite_wanted(Node *node)
{
	return is_available() && wanted(node, NULL);
}

/* The marker that rewrite_is_identity() looks for: PostgreSQL's grammar gives it to functions of its own alone. */
static Node *
identity_call(NextValueExpr *identity)
{
	Const	   *sequence = makeConst(REGCLASSOID, -1, InvalidOid, sizeof(Oid), ObjectIdGetDatum(identity->seqid), false, true);
	FuncExpr   *call = makeFuncExpr(ours_of(F_NEXTVAL), INT8OID, list_make1(sequence), InvalidOid, InvalidOid, COERCE_SQL_SYNTAX);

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
	if (IsA(node, FuncExpr))
	{
		FuncExpr   *call = (FuncExpr *) node;
		Oid			ours = ours_of(call->funcid);
		List	   *all = arguments_with_defaults(call);

		if (OidIsValid(ours) || all != NIL)
		{
			FuncExpr   *copy = makeNode(FuncExpr);

			*copy = *call;
			if (OidIsValid(ours))
				copy->funcid = ours;
			if (all != NIL)
				copy->args = all;
			return expression_tree_mutator((Node *) copy, mutate, context);
		}
	}
	return expression_tree_mutator(node, mutate, context);
}

Node *
rewrite_expression(Node *node)
{
	return rewrite_wanted(node) ? mutate(node, NULL) : node;
}

/* Does a client ask for the functions that it will call by the fast path? libpq's question, and pgjdbc's, for all that have to do with large objects at once. */
static bool
looks_functions_up(Query *query, const char *source)
{
	ListCell   *lc;

	if (query->commandType != CMD_SELECT || source == NULL)
		return false;
	foreach(lc, query->rtable)
		if (lfirst_node(RangeTblEntry, lc)->rtekind == RTE_RELATION && lfirst_node(RangeTblEntry, lc)->relid == ProcedureRelationId)
			return strstr(source, "lowrite") != NULL && strstr(source, "lo_open") != NULL && is_available() && OidIsValid(ours_of(LOOKED_UP));
	return false;
}

static void
tell_ours(Query *query)
{
	ListCell   *lc;

	foreach(lc, query->targetList)
	{
		TargetEntry *column = lfirst_node(TargetEntry, lc);
		Var		   *var = (Var *) column->expr;

		if (IsA(var, Var) && var->varlevelsup == 0 && var->varattno == Anum_pg_proc_oid &&
			list_nth_node(RangeTblEntry, query->rtable, var->varno - 1)->relid == ProcedureRelationId)
			column->expr = (Expr *) makeFuncExpr(ours_of(LOOKED_UP), OIDOID, list_make1(var), InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL);
	}
}

PlannedStmt *
rewrite_plan(Query *query, PlannerCall *call)
{
	if (rewrite_wanted((Node *) query))
		query = query_tree_mutator(query, mutate, NULL, QTW_DONT_COPY_QUERY);
	if (looks_functions_up(query, call->source))
		tell_ours(query);
	return planner_next(query, call);
}

/* ---- SQL functions ---- */

static bool
text_mentions(const char *text)
{
	static const char *const words[] = {"nextval", "setval", "currval", "lastval", "lo_create", "lo_creat", "lo_import", "lo_from_bytea", "lo_put", "lo_open", "lowrite",
	"lo_truncate", "lo_unlink", "pg_advisory_", "pg_try_advisory_", "pg_notify", "pg_cancel_backend", "pg_terminate_backend", "pg_sequence"};
	char	   *lower = pstrdup(text);
	bool		found = false;

	for (char *p = lower; *p != '\0'; p++)
		*p = pg_ascii_tolower((unsigned char) *p);
	for (int i = 0; i < lengthof(words) && !found; i++)
		found = strstr(lower, words[i]) != NULL;
	pfree(lower);
	return found;
}

static bool
look_at_body(Oid function)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Datum		body;
	bool		isnull;
	bool		mentions = false;

	if (!HeapTupleIsValid(tuple))
		return false;
	if (((Form_pg_proc) GETSTRUCT(tuple))->prolang == SQLlanguageId)
	{
		body = SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosqlbody, &isnull);
		if (!isnull)
			mentions = wanted(stringToNode(TextDatumGetCString(body)), NULL);
		else
		{
			body = SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosrc, &isnull);
			mentions = !isnull && text_mentions(TextDatumGetCString(body));
		}
	}
	ReleaseSysCache(tuple);
	return mentions;
}

bool
rewrite_wants_call(Oid function)
{
	BodyFact   *fact;
	bool		found;
	bool		mentions;

	if (function < FirstNormalObjectId || !IsTransactionState() || !is_available())
		return false;
	if (bodies == NULL)
	{
		HASHCTL		ctl = {.keysize = sizeof(Oid), .entrysize = sizeof(BodyFact), .hcxt = CacheMemoryContext};

		bodies = hash_create("nodedb SQL functions", 64, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	fact = hash_search(bodies, &function, HASH_FIND, NULL);
	if (fact != NULL)
		return fact->mentions;
	mentions = look_at_body(function);
	fact = hash_search(bodies, &function, HASH_ENTER, &found);
	fact->mentions = mentions;
	return mentions;
}
