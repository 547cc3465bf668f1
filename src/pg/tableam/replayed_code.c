/*
 * replayed_code.c: counts the running calls of user code that can write (replayed_code.h).
 *
 * A watched function is not inlined, and the result of a schema change can depend on inlining. So
 * only functions that can change rows themselves are watched, which PostgreSQL never inlines.
 */
#include "replayed_code.h"

#include "hooks.h"
#include "util/function_calls.h"
#include "util/process_mode.h"
#include "util/user_code.h"

#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/rel.h"

#define CACHED_BODIES 64

/* A row version of pg_proc never changes, so nothing has to invalidate this. */
typedef struct ParsedBody
{
	Oid function;
	TransactionId xmin;
	ItemPointerData tid;
	bool is_only_select;
} ParsedBody;

static int depth;

/* For a body in quotes. A SELECT can change rows only in its own WITH clause. */
static bool is_select_text(const char *text)
{
	List *statements = pg_parse_query(text);
	Node *only = list_length(statements) == 1 ? linitial_node(RawStmt, statements)->stmt : NULL;

	return only != NULL && IsA(only, SelectStmt) && ((SelectStmt *) only)->withClause == NULL;
}

/* For RETURN, which is stored as a query, and BEGIN ATOMIC, which is a list in a list. */
static bool is_select_tree(Node *body)
{
	while (body != NULL && IsA(body, List) && list_length((List *) body) == 1)
		body = linitial((List *) body);
	return body != NULL && IsA(body, Query) && ((Query *) body)->commandType == CMD_SELECT &&
		   !((Query *) body)->hasModifyingCTE;
}

static bool is_only_select(HeapTuple row)
{
	bool is_null;
	Datum body = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosqlbody, &is_null);

	if (!is_null)
		return is_select_tree(stringToNode(TextDatumGetCString(body)));
	body = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosrc, &is_null);
	return is_select_text(TextDatumGetCString(body));
}

static bool is_cached_select(Oid function, HeapTuple row)
{
	static ParsedBody bodies[CACHED_BODIES];
	ParsedBody *body = &bodies[function % CACHED_BODIES];
	TransactionId xmin = HeapTupleHeaderGetRawXmin(row->t_data);

	if (body->function != function || body->xmin != xmin ||
		!ItemPointerEquals(&body->tid, &row->t_self))
		*body = (ParsedBody){function, xmin, row->t_self, is_only_select(row)};
	return body->is_only_select;
}

static bool can_write(Oid function)
{
	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	const FormData_pg_proc *form;
	bool result;

	if (row == NULL)
		return false;
	form = (Form_pg_proc) GETSTRUCT(row);
	result = form->provolatile == PROVOLATILE_VOLATILE &&
			 (form->prolang != SQLlanguageId || !is_cached_select(function, row));
	ReleaseSysCache(row);
	return result;
}

bool replayed_code_wants_call(Oid function)
{
	return apply_active && function_is_user_code(function) && can_write(function);
}

Datum replayed_code_wrap_call(WatchedCall *call)
{
	Datum result;

	if (!apply_active)
		return function_calls_continue(call);
	depth++;
	PG_TRY();
	{
		result = function_calls_continue(call);
	}
	PG_FINALLY();
	{
		depth--;
	}
	PG_END_TRY();
	return result;
}

void replayed_code_check_write(Relation rel)
{
	if (unlikely(depth > 0))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("a function of an index cannot write to replicated table \"%s\"",
							   RelationGetRelationName(rel)),
						errdetail("Every node calls the function, and would add its own changes."),
						errhint("Change the table in a trigger instead.")));
}
