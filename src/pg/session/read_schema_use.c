/*
 * read_schema_use.c: finds the catalog queries and function calls that wait on a lagging node
 * (read_schema.c).
 *
 * Invariants:
 * 1. A query of PostgreSQL's or nodedb's activity does not wait, and neither does a statement that
 *    can look up no object, such as a pool's SELECT 1.
 * 2. The catalogs of a node that cannot catch up stay readable, so that it can be repaired. Such a
 *    node refuses applications' new sessions.
 */
#include "read_schema_use.h"

#include "nodedb.h"
#include "state/member/serving.h"
#include "util/user_code.h"

static bool reports_activity(const char *function_name)
{
	return strncmp(function_name, "pg_stat_get_", strlen("pg_stat_get_")) == 0 ||
		   strcmp(function_name, "pg_lock_status") == 0;
}

/* PostgreSQL's lookup functions, such as to_regclass(), are STABLE and PARALLEL SAFE. */
static SchemaUse use_of_built_in(const FormData_pg_proc *function)
{
	if (reports_activity(NameStr(function->proname)))
		return SCHEMA_USE_MONITORING;
	return function->provolatile == PROVOLATILE_STABLE &&
				   function->proparallel == PROPARALLEL_SAFE && function->pronargs > 0
			   ? SCHEMA_USE_CATALOGS
			   : SCHEMA_USE_NONE;
}

SchemaUse schema_use_of_function(Oid function)
{
	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	const FormData_pg_proc *form;
	SchemaUse use;

	if (!HeapTupleIsValid(row))
		return SCHEMA_USE_NONE;
	form = (Form_pg_proc) GETSTRUCT(row);
	if (function < FirstNormalObjectId)
		use = use_of_built_in(form);
	else if (form->pronamespace == nodedb_schema_oid())
		use = SCHEMA_USE_MONITORING;
	else
		use = function_is_user_code(function) ? SCHEMA_USE_CODE : SCHEMA_USE_CATALOGS;
	ReleaseSysCache(row);
	return use;
}

static SchemaUse use_of_relation(Oid relid)
{
	if (relid < FirstUnpinnedObjectId)
		return SCHEMA_USE_CATALOGS;
	if (relid < FirstNormalObjectId)
		return SCHEMA_USE_NONE; /* a system view, whose catalogs are listed too */
	if (get_rel_namespace(relid) == nodedb_schema_oid())
		return SCHEMA_USE_MONITORING;
	return get_rel_persistence(relid) == RELPERSISTENCE_TEMP ? SCHEMA_USE_NONE
															 : SCHEMA_USE_CATALOGS;
}

SchemaUse schema_use_of_plan(const PlannedStmt *plan)
{
	/* These name the functions and domains that the planner has inlined or evaluated. */
	SchemaUse use = plan->invalItems != NIL ? SCHEMA_USE_CATALOGS : SCHEMA_USE_NONE;
	ListCell *cell;

	foreach (cell, plan->relationOids)
	{
		/* A regclass constant can name a relation that is gone. */
		SchemaUse one = get_rel_relkind(lfirst_oid(cell)) != '\0'
							? use_of_relation(lfirst_oid(cell))
							: SCHEMA_USE_CATALOGS;

		use = Max(use, one);
	}
	return use;
}

bool schema_use_must_wait(SchemaUse use)
{
	Serving serving;

	if (use != SCHEMA_USE_CATALOGS)
		return use == SCHEMA_USE_CODE;
	serving = serving_check();
	return !serving.refuses || serving.reason == SERVING_BEHIND;
}
