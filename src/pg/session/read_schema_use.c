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
#include "state/commit/schema_version.h"
#include "state/member/serving.h"
#include "util/latch_sleep.h"
#include "util/user_code.h"

#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_coerce.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

#define RECOVERY_WAIT_MS 1000
#define POLL_MS 10

/* ---- functions and relations ---- */

/* For the name of a built-in function or view. */
static bool reports_activity(const char *name)
{
	static const char *const prefixes[] = {"pg_stat_",		  "pg_statio_",	  "pg_lock",
										   "pg_replication_", "pg_prepared_", "pg_settings"};

	for (int i = 0; i < lengthof(prefixes); i++)
		if (strncmp(name, prefixes[i], strlen(prefixes[i])) == 0)
			return true;
	return false;
}

static bool is_time(Oid type)
{
	return TypeCategory(type) == TYPCATEGORY_DATETIME;
}

/* A built-in function is STABLE because it reads the catalogs, the session's state or its time zone. */
static bool looks_up_objects(const FormData_pg_proc *function)
{
	const char *name = NameStr(function->proname);

	if (function->provolatile != PROVOLATILE_STABLE || is_time(function->prorettype) ||
		strcmp(name, "current_setting") == 0)
		return false;
	for (int i = 0; i < function->pronargs; i++)
		if (is_time(function->proargtypes.values[i]))
			return false;
	return function->pronargs > 0 || strcmp(name, "current_schema") == 0;
}

static SchemaUse use_of_built_in(const FormData_pg_proc *function)
{
	if (reports_activity(NameStr(function->proname)))
		return SCHEMA_USE_MONITORING;
	return looks_up_objects(function) ? SCHEMA_USE_CATALOGS : SCHEMA_USE_NONE;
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
	/* A regclass constant can name a relation that is gone. */
	const char *name = get_rel_name(relid);

	if (name != NULL && (relid < FirstNormalObjectId
							 ? get_rel_relkind(relid) == RELKIND_VIEW && reports_activity(name)
							 : get_rel_namespace(relid) == nodedb_schema_oid()))
		return SCHEMA_USE_MONITORING;
	return SCHEMA_USE_CATALOGS;
}

SchemaUse schema_use_of_plan(const PlannedStmt *plan)
{
	SchemaUse use = plan->invalItems != NIL ? SCHEMA_USE_CATALOGS : SCHEMA_USE_NONE;
	ListCell *cell;

	foreach (cell, plan->relationOids)
	{
		SchemaUse one = use_of_relation(lfirst_oid(cell));

		use = Max(use, one);
	}
	return use;
}

/* ---- objects that the planner replaces with constants ---- */

static void add_item(NamedObjects *objects, int cache, Oid object)
{
	PlanInvalItem *item = makeNode(PlanInvalItem);

	item->cacheId = cache;
	item->hashValue = GetSysCacheHashValue1(cache, ObjectIdGetDatum(object));
	objects->items = lappend(objects->items, item);
}

static bool add_function(Oid function, void *objects)
{
	if (function >= FirstNormalObjectId)
		add_item(objects, PROCOID, function);
	return false;
}

/* Such as regtype or regconfig. */
static bool is_oid_alias(Oid type)
{
	return type != INT4OID && type != OIDOID && get_typlen(type) == sizeof(Oid) &&
		   IsBinaryCoercible(type, OIDOID);
}

static void add_type(NamedObjects *objects, Oid type)
{
	Oid element = get_element_type(type);

	if (type >= FirstNormalObjectId || is_oid_alias(OidIsValid(element) ? element : type))
		add_item(objects, TYPEOID, type);
}

static void add_relations(NamedObjects *objects, ArrayType *array)
{
	ArrayIterator iterator = array_create_iterator(array, 0, NULL);
	Datum relid;
	bool is_null;

	while (array_iterate(iterator, &relid, &is_null))
		if (!is_null)
			objects->relations = lappend_oid(objects->relations, DatumGetObjectId(relid));
	array_free_iterator(iterator);
}

static void add_constant(NamedObjects *objects, const Const *constant)
{
	if (constant->consttype == REGCLASSOID && !constant->constisnull)
		objects->relations =
			lappend_oid(objects->relations, DatumGetObjectId(constant->constvalue));
	else if (constant->consttype == REGCLASSARRAYOID && !constant->constisnull)
		add_relations(objects, DatumGetArrayTypeP(constant->constvalue));
	else
		add_type(objects, constant->consttype);
}

static bool add_objects(Node *node, void *objects)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, add_objects, objects, 0);
	if (IsA(node, Const))
		add_constant(objects, (Const *) node);
	else if (IsA(node, RowExpr) || IsA(node, CoerceToDomain) || IsA(node, CoerceViaIO))
		add_type(objects, exprType(node));
	else if (IsA(node, CollateExpr) && exprCollation(node) >= FirstNormalObjectId)
		add_item(objects, COLLOID, exprCollation(node));
	(void) check_functions_in_node(node, add_function, objects);
	return expression_tree_walker(node, add_objects, objects);
}

NamedObjects schema_use_before_planning(Query *query)
{
	NamedObjects objects = {0};
	ListCell *cell;

	/* A query with a relation is classified by its relations, so it needs no further search. */
	foreach (cell, query->rtable)
		if (lfirst_node(RangeTblEntry, cell)->rtekind == RTE_RELATION)
			return objects;
	if (!user_code_may_be_running())
		(void) add_objects((Node *) query, &objects);
	return objects;
}

void schema_use_after_planning(PlannedStmt *plan, NamedObjects objects)
{
	plan->relationOids = list_concat(plan->relationOids, objects.relations);
	plan->invalItems = list_concat(plan->invalItems, objects.items);
}

/* ---- the decision ---- */

static bool can_catch_up(void)
{
	Serving serving = serving_check();

	return !serving.refuses || serving.reason == SERVING_BEHIND;
}

/* Whether the lag is over, or the node knows of a schema change that it has not applied. */
static bool lag_is_known(void)
{
	TimestampTz now = GetCurrentTimestamp();

	return !schema_version_lagged_at(now) || schema_version_missed_at(now);
}

/*
 * The node's status can be outdated: it is still ready just after it has lost its majority, and not
 * ready yet just after a pause. A catalog query polls until the status is reliable.
 */
bool schema_use_must_wait(SchemaUse use)
{
	if (use != SCHEMA_USE_CATALOGS)
		return use == SCHEMA_USE_CODE;
	for (uint64 waited_ms = 0;; waited_ms += POLL_MS)
	{
		if (can_catch_up())
		{
			if (lag_is_known() || waited_ms >= 2 * serving_patience_ms())
				return true;
		}
		else if (waited_ms >= RECOVERY_WAIT_MS ||
				 !schema_version_has_paused_within(RECOVERY_WAIT_MS))
			return false;
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
}
