/*
 * extension_queries.c: watches an extension's script for questions that another node could answer
 * differently.
 *
 * Every node runs the script, and a node that was down runs it after all that committed while the
 * command was open. A script that tests whether a role exists must get the origin's answer there,
 * so a key keeps roles and databases unchanged. If a script calls a function such as random(), the
 * nodes compare the commands that it builds (extension_effects.c).
 *
 * Invariants:
 * 1. Only a script that asks takes the key. Most scripts do not, and a client may well create one of
 *    those in one database while its migration of another database has created a role.
 * 2. The key is reserved when the query is planned, which precedes its snapshot in READ COMMITTED.
 *    A cached plan reserves it at the query's start.
 */
#include "ddl.h"
#include "extension_effects.h"
#include "extension_rows.h"
#include "reserve.h"
#include "schema_keys.h"

#include "hooks.h"
#include "util/process_mode.h"

#include "access/transam.h"
#include "catalog/catalog.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

static bool is_in_script_at_origin(void)
{
	return unlikely(creating_extension) && !apply_active && ddl_is_running();
}

static void reserve_shared_catalogs(void)
{
	ddl_reserve_keys(schema_keys_of_shared_query());
	AcceptInvalidationMessages();
}

static void note_plan(const PlannedStmt *plan)
{
	ListCell *cell;

	foreach (cell, plan->relationOids)
		if (IsSharedRelation(lfirst_oid(cell)))
			reserve_shared_catalogs();
		else if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_SEQUENCE)
			extension_effects_note_volatile();
	extension_rows_note_plan(plan);
}

PlannedStmt *extension_queries_plan(Query *query, PlannerCall *call)
{
	PlannedStmt *plan = planner_next(query, call);

	if (is_in_script_at_origin())
		note_plan(plan);
	return plan;
}

void extension_queries_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	if (is_in_script_at_origin())
		note_plan(query->plannedstmt);
	executor_next(query, call);
}

/* The other sequence functions return bigint too, but replicas get their values. */
static bool may_differ_between_nodes(Oid function)
{
	Oid language = GetSysCacheOid1(PROCOID, Anum_pg_proc_prolang, ObjectIdGetDatum(function));

	if (function == F_PG_SEQUENCE_LAST_VALUE)
		return true;
	return (language == INTERNALlanguageId || language == ClanguageId) &&
		   func_volatile(function) == PROVOLATILE_VOLATILE &&
		   get_func_rettype(function) != VOIDOID && get_func_rettype(function) != INT8OID;
}

/* Functions such as to_regrole() and has_table_privilege() read the caches, which have no hook. */
void extension_queries_object_access(ObjectAccessType access, Oid catalog, Oid object, int subid,
									 void *arg)
{
	const char *name;

	if (unlikely(creating_extension))
		extension_effects_note_object(access, catalog, object, subid, arg);
	if (access != OAT_FUNCTION_EXECUTE || !is_in_script_at_origin())
		return;
	if (may_differ_between_nodes(object))
		extension_effects_note_volatile();
	name = object < FirstNormalObjectId ? get_func_name(object) : NULL;
	if (name != NULL && (strstr(name, "role") != NULL || strstr(name, "_privilege") != NULL))
		reserve_shared_catalogs();
}
