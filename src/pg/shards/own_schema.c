/*
 * own_schema.c: treats the schema nodedb as a system schema in catalog queries.
 *
 * Migration tools take every schema that they do not know for the application's, and drop the tables
 * that their model lacks. They all exclude information_schema by name, so that condition is extended.
 *
 * Invariant: a query stays as it is if it may ask for the schema nodedb, or reads a user's table.
 */
#include "as_table.h"

#include "nodedb.h"

#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

/* Returns an empty string unless the node is a constant. */
static const char *print_constant(const Node *node)
{
	const Const *value = (const Const *) node;
	Oid output;
	bool is_varlena;

	if (!IsA(node, Const) || value->constisnull)
		return "";
	getTypeOutputInfo(value->consttype, &output, &is_varlena);
	return OidOutputFunctionCall(output, value->constvalue);
}

static bool names_standard_schema(const Node *node)
{
	return IsA(node, Const) && (exprType(node) == NAMEOID || exprType(node) == TEXTOID) &&
		   strcmp(print_constant(node), "information_schema") == 0;
}

/* Returns the constant in this value or list of values, or NULL. */
static Const *find_standard_schema(Node *node)
{
	Const *found = NULL;
	ListCell *cell;

	node = strip_implicit_coercions(node);
	foreach (cell, IsA(node, ArrayExpr) ? ((ArrayExpr *) node)->elements : NIL)
		found = found != NULL ? found : find_standard_schema(lfirst(cell));
	return names_standard_schema(node) ? (Const *) node : found;
}

/* Returns the constant with which this condition excludes information_schema, or NULL. */
static Const *find_exclusion(Node *condition)
{
	bool is_negated = is_notclause(condition);
	Node *test = is_negated ? (Node *) get_notclausearg(condition) : condition;
	ScalarArrayOpExpr *list = (ScalarArrayOpExpr *) test;
	Const *schema;
	Oid comparison;
	const char *name;

	if (!IsA(test, OpExpr) && !(IsA(test, ScalarArrayOpExpr) && list->useOr == is_negated))
		return NULL;
	schema = find_standard_schema(llast(IsA(test, OpExpr) ? ((OpExpr *) test)->args : list->args));
	if (schema == NULL)
		return NULL;
	comparison = IsA(test, OpExpr) ? ((OpExpr *) test)->opno : list->opno;
	name = get_opname(is_negated ? comparison : get_negator(comparison));
	return name != NULL && (strcmp(name, "=") == 0 || strcmp(name, "~~") == 0) ? schema : NULL;
}

static bool has_exclusion(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, has_exclusion, NULL, QTW_IGNORE_JOINALIASES);
	return find_exclusion(node) != NULL || expression_tree_walker(node, has_exclusion, NULL);
}

static bool may_want_own_schema(Node *node, void *unused)
{
	const RangeTblEntry *table = (const RangeTblEntry *) node;

	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, may_want_own_schema, NULL,
								 QTW_IGNORE_JOINALIASES | QTW_EXAMINE_RTES_BEFORE);
	if (IsA(node, RangeTblEntry))
		return table->relid >= FirstNormalObjectId && table->relkind != RELKIND_VIEW;
	if (IsA(node, Param))
		return ((Param *) node)->paramkind == PARAM_EXTERN;
	return strstr(print_constant(node), "nodedb") != NULL ||
		   expression_tree_walker(node, may_want_own_schema, NULL);
}

static Node *extend_exclusions(Node *node, void *unused)
{
	Node *extension;
	Const *schema;

	if (node == NULL)
		return NULL;
	if (IsA(node, Query))
		return (Node *) query_tree_mutator((Query *) node, extend_exclusions, NULL,
										   QTW_DONT_COPY_QUERY | QTW_IGNORE_JOINALIASES);
	if (find_exclusion(node) == NULL)
		return expression_tree_mutator(node, extend_exclusions, NULL);
	extension = copyObject(node);
	schema = find_exclusion(extension);
	schema->constvalue =
		OidInputFunctionCall(schema->consttype == NAMEOID ? F_NAMEIN : F_TEXTIN, "nodedb", 0, -1);
	return (Node *) make_andclause(list_make2(node, extension));
}

void own_schema_hide(Query *query)
{
	if (has_exclusion((Node *) query, NULL) && !may_want_own_schema((Node *) query, NULL) &&
		!list_member_oid(fetch_search_path(false), nodedb_schema_oid()) &&
		!listing_needs_real_catalogs(query))
		(void) extend_exclusions((Node *) query, NULL);
}
