/*
 * replayed_code.c: counts the running calls of user code that can write (replayed_code.h).
 *
 * A watched function is not inlined, and the result of a schema change can depend on inlining. So
 * only functions that can change rows themselves are watched, which PostgreSQL never inlines.
 */
#include "replayed_code.h"

#include "util/process_mode.h"
#include "util/user_code.h"

#include "fmgr.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/rel.h"

static int depth;
static needs_fmgr_hook_type previous_needs_fmgr;
static fmgr_hook_type previous_fmgr;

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

static bool can_write(Oid function)
{
	HeapTuple row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
	const FormData_pg_proc *form = row != NULL ? (Form_pg_proc) GETSTRUCT(row) : NULL;

	return form != NULL && form->provolatile == PROVOLATILE_VOLATILE &&
		   (form->prolang != SQLlanguageId || !is_only_select(row));
}

static bool needs_counting(Oid function)
{
	return (apply_active && function_is_user_code(function) && can_write(function)) ||
		   (previous_needs_fmgr != NULL && previous_needs_fmgr(function));
}

/* A call for which the previous hook raises an error gets no further event. */
static void count_call(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	if (apply_active && event != FHET_START && depth > 0)
		depth--;
	if (previous_fmgr != NULL)
		previous_fmgr(event, function, private);
	if (apply_active && event == FHET_START)
		depth++;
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

void replayed_code_init(void)
{
	previous_needs_fmgr = needs_fmgr_hook;
	needs_fmgr_hook = needs_counting;
	previous_fmgr = fmgr_hook;
	fmgr_hook = count_call;
}
