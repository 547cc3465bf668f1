/*
 * rights_check.c: never run users' code with nodedb's own privileges (rights.h).
 *
 * Background workers connect as the bootstrap superuser, and nodedb's own statements run as that
 * role too. Much of PostgreSQL can reach users' code: type input runs domain checks, the relation
 * cache folds constants in index expressions, and an index calls a range type's subtype_diff.
 * All such code passes through the function manager or the expression compiler, so the rule is
 * enforced there.
 *
 * Invariants:
 * 1. A worker is recognized by its library, so a new worker is checked without any code of its own.
 * 2. In a worker that has not switched roles, a function in SQL or a procedural language runs as
 *    the owner that rights_work_for() has named. If there is none, the call fails.
 * 3. Such a worker compiles no expression with a function that is not both compiled and immutable.
 *    This covers built-in functions such as pg_read_file() in a domain check.
 * 4. nodedb's own statements, in any process, call no interpreted function of an ordinary role.
 *    Event triggers are the exception, because only a superuser can install them.
 */
#include "rights.h"

#include "function_calls.h"
#include "hooks.h"
#include "transaction_end.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "utils/regproc.h"
#include "utils/syscache.h"

static Oid current_owner = InvalidOid;

void rights_work_for(Oid owner)
{
	current_owner = owner;
}

static bool is_nodedb_worker(void)
{
	return MyBgworkerEntry != NULL && strcmp(MyBgworkerEntry->bgw_library_name, "nodedb") == 0;
}

static bool is_unswitched_worker(void)
{
	return is_nodedb_worker() && !rights_are_switched();
}

/* Return false if the function does not exist. PostgreSQL reports that itself. */
static bool read_function(Oid function, FormData_pg_proc *form)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));

	if (!HeapTupleIsValid(tuple))
		return false;
	memcpy(form, GETSTRUCT(tuple), offsetof(FormData_pg_proc, proargtypes));
	ReleaseSysCache(tuple);
	return true;
}

static bool is_compiled(const FormData_pg_proc *form)
{
	return form->prolang == INTERNALlanguageId || form->prolang == ClanguageId;
}

/* Whether the function must not run with the current role. */
static bool is_forbidden(Oid function, bool in_expression)
{
	FormData_pg_proc form;

	if (is_unswitched_worker())
		return read_function(function, &form) &&
			   (!is_compiled(&form) ||
				(in_expression && form.provolatile != PROVOLATILE_IMMUTABLE));
	return rights_are_nodedbs() && read_function(function, &form) && !is_compiled(&form) &&
		   form.prorettype != EVENT_TRIGGEROID && !superuser_arg(form.proowner);
}

pg_noreturn static void refuse(Oid function)
{
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("cannot call function %s with the privileges of nodedb",
						   format_procedure_qualified(function)),
					errdetail("nodedb reached the function without switching to the owner of the "
							  "object that uses it."),
					errhint("Please report this as a bug in nodedb.")));
}

/* Whether a type or an operator family uses the function, so that the type cache may keep it. */
static bool is_support_function(Oid function)
{
	return function_is_used_by(function, TypeRelationId) ||
		   function_is_used_by(function, AccessMethodProcedureRelationId);
}

/*
 * PostgreSQL asks when it looks a function up, and may cache the answer for calls under another
 * role. A worker therefore hooks a function even while the role is safe. Ordinary SQL functions are
 * left out, because the planner does not inline a hooked function, and inlining can decide whether
 * a replayed schema change is valid.
 */
bool rights_wants_call(Oid function)
{
	FormData_pg_proc form;

	if (is_forbidden(function, false))
		return true;
	return is_nodedb_worker() && read_function(function, &form) && !is_compiled(&form) &&
		   (form.prolang != SQLlanguageId || is_support_function(function));
}

Datum rights_wrap_call(WatchedCall *call)
{
	Rights before;
	Datum result;

	if (!is_forbidden(call->function, false))
		return function_calls_continue(call);
	if (!is_unswitched_worker() || !OidIsValid(current_owner))
		refuse(call->function);
	/* For a SECURITY DEFINER function, PostgreSQL has chosen the role already. */
	before = rights_of_role(InLocalUserIdChange() ? GetUserId() : current_owner, NULL);
	result = function_calls_continue(call);
	rights_back(&before);
	return result;
}

void rights_object_access(ObjectAccessType access, Oid class, Oid object, int sub, void *arg)
{
	if (access == OAT_FUNCTION_EXECUTE && is_forbidden(object, true))
		refuse(object);
}

/* An error can skip the caller's rights_work_for(InvalidOid). */
void rights_at_xact(XactEvent event)
{
	current_owner = InvalidOid;
}
