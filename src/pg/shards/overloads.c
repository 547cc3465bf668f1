/*
 * overloads.c: finds the first form of an overloaded function (overloads.h).
 */
#include "overloads.h"

#include "nodedb.h"
#include "util/function_calls.h"

#include "catalog/namespace.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef struct FirstForm
{
	const char *name;
	int type_count;
	Oid types[4];
} FirstForm;

static const FirstForm first_forms[] = {
	{"create_distributed_table", 4, {REGCLASSOID, NAMEOID, INT4OID, REGCLASSOID}},
	{"change_shard_count", 2, {REGCLASSOID, INT4OID}},
	{"shard_table", 3, {TEXTOID, NAMEOID, INT4ARRAYOID}},
};

static const FirstForm *find_first_form(const char *name)
{
	for (size_t i = 0; i < lengthof(first_forms); i++)
		if (strcmp(first_forms[i].name, name) == 0)
			return &first_forms[i];
	return NULL;
}

static Oid function_of(const FirstForm *form)
{
	if (form == NULL)
		return InvalidOid;
	return GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(form->name),
						   PointerGetDatum(buildoidvector(form->types, form->type_count)),
						   ObjectIdGetDatum(nodedb_schema_oid()));
}

void shard_overloads_check_call(FunctionCallInfo fcinfo)
{
	Oid first = function_of(find_first_form(get_func_name(fcinfo->flinfo->fn_oid)));

	if (OidIsValid(first))
		function_check_original(fcinfo, first);
}

static void add_arguments(ObjectWithArgs *function)
{
	const FirstForm *form = find_first_form(strVal(llast(function->objname)));
	Oid first = function_of(form);
	char *schema;
	char *name;

	if (!function->args_unspecified || !OidIsValid(first))
		return;
	DeconstructQualifiedName(function->objname, &schema, &name);
	if (schema != NULL ? strcmp(schema, "nodedb") != 0 : !FunctionIsVisible(first))
		return;
	function->args_unspecified = false;
	for (int i = 0; i < form->type_count; i++)
		function->objargs = lappend(function->objargs, makeTypeNameFromOid(form->types[i], -1));
}

void shard_overloads_adapt_grant(UtilityCall *call)
{
	const GrantStmt *stmt = (GrantStmt *) call->pstmt->utilityStmt;
	ListCell *cell;

	if (stmt->objects == NIL || !IsA(linitial(stmt->objects), ObjectWithArgs))
		return;
	call->pstmt = copyObject(call->pstmt);
	foreach (cell, ((GrantStmt *) call->pstmt->utilityStmt)->objects)
		add_arguments(lfirst(cell));
}
