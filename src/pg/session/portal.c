/*
 * portal.c: the portal that runs a client's message; see portal.h.
 */
#include "portal.h"

#include "state/commit/schema_version.h"
#include "util/next_message.h"
#include "util/subtransaction.h"

#include "access/transam.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "nodes/plannodes.h"
#include "parser/parse_coerce.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "utils/lsyscache.h"

typedef struct Inference
{
	const char *text;
	Oid		   *types;
	int			count;
} Inference;

bool
portal_is_last(Portal portal)
{
	return !portal->visible || next_message_type() == 'S';
}

/* Whether a schema change may have been acknowledged before the portal's Bind message, and replayed here after it. */
static bool
has_missed_change(Portal portal, SchemaReach reach)
{
	return schema_version_replayed_since(portal->creation_time, reach) && schema_version_lagged_at(portal->creation_time);
}

/* The types like regclass are the numeric ones whose input depends on the catalogs. */
static bool
names_object(Oid type)
{
	Oid			input;
	Oid			unused;

	if (type_is_array(type))
		type = get_element_type(type);
	getTypeInputInfo(type, &input, &unused);
	return TypeCategory(type) == TYPCATEGORY_NUMERIC && func_volatile(input) != PROVOLATILE_IMMUTABLE;
}

bool
portal_has_outdated_values(Portal portal)
{
	ParamListInfo params = portal->portalParams;

	if (params == NULL || !has_missed_change(portal, SCHEMA_REACHES_RELATIONS))
		return false;
	for (int i = 0; i < params->numParams; i++)
	{
		Oid			type = params->params[i].ptype;

		if (type >= FirstNormalObjectId ? has_missed_change(portal, SCHEMA_REACHES_ALL) : OidIsValid(type) && names_object(type))
			return true;
	}
	return false;
}

static void
infer_types(void *arg)
{
	Inference  *inference = arg;

	(void) pg_analyze_and_rewrite_varparams(linitial(pg_parse_query(inference->text)), inference->text, &inference->types, &inference->count, NULL);
}

static bool
is_analysis_error(void *arg, const ErrorData *error)
{
	return ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION;
}

/*
 * A named statement keeps its parameters' types across schema changes. An unnamed one would have got those of the new schema, unless the client has
 * declared them, which is not known here.
 */
static bool
has_outdated_types(Portal portal, const char *text, const Oid *types, int count)
{
	Inference	inference = {text, palloc0(sizeof(Oid) * count), count};

	if (count == 0 || portal->prepStmtName != NULL || !has_missed_change(portal, SCHEMA_REACHES_RELATIONS))
		return false;
	return !subtransaction_try(infer_types, is_analysis_error, &inference) || memcmp(inference.types, types, sizeof(Oid) * count) != 0;
}

PlannedStmt *
portal_plan_again(const char *text, ParamListInfo params, QueryEnvironment *environment)
{
	List	   *raw = pg_parse_query(text);
	int			n = params != NULL ? params->numParams : 0;
	Oid		   *types = palloc(sizeof(Oid) * Max(n, 1));
	List	   *plans = NIL;

	for (int i = 0; i < n; i++)
		types[i] = params->params[i].ptype;
	if (list_length(raw) == 1)
		plans = pg_plan_queries(pg_analyze_and_rewrite_fixedparams(linitial_node(RawStmt, raw), text, types, n, environment),
								text, CURSOR_OPT_PARALLEL_OK, params);
	if (list_length(plans) != 1 || linitial_node(PlannedStmt, plans)->utilityStmt != NULL)
		return NULL;
	if (portal_has_outdated_values(ActivePortal) || has_outdated_types(ActivePortal, text, types, n))
		return NULL;
	return linitial_node(PlannedStmt, plans);
}
