/*
 * own_schema.c: treats the schema nodedb as a system schema in catalog queries.
 *
 * Migration tools take every schema that they do not know for the application's, and drop the tables
 * that their model lacks. They all exclude information_schema by name, so that condition is extended.
 * Other programs look for tables by name alone, and would take nodedb.sessions for their "sessions".
 *
 * Invariant: a query stays as it is if it may ask for the schema nodedb, or reads a user's table.
 */
#include "as_table.h"

#include "nodedb.h"

#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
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

static bool may_want_own_schema(Node *node, bool *counts_parameters)
{
	const RangeTblEntry *table = (const RangeTblEntry *) node;

	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, may_want_own_schema, counts_parameters,
								 QTW_IGNORE_JOINALIASES | QTW_EXAMINE_RTES_BEFORE);
	/* Before PostgreSQL 16, the query of a materialized view lists that view without reading it. */
	if (IsA(node, RangeTblEntry))
		return table->rtekind == RTE_RELATION && table->relid >= FirstNormalObjectId &&
			   table->relkind != RELKIND_VIEW &&
			   (table->relkind != RELKIND_MATVIEW || table->inFromCl);
	if (IsA(node, Param))
		return *counts_parameters && ((Param *) node)->paramkind == PARAM_EXTERN;
	return strstr(print_constant(node), "nodedb") != NULL ||
		   expression_tree_walker(node, may_want_own_schema, counts_parameters);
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

static bool may_hide(Query *query, bool counts_parameters)
{
	return !may_want_own_schema((Node *) query, &counts_parameters) &&
		   !list_member_oid(fetch_search_path(false), nodedb_schema_oid()) &&
		   !listing_needs_real_catalogs(query);
}

/* ---- searches by name ---- */

/* A column of a table in the range table of some query. */
typedef struct Origin
{
	Query *query;
	int table_number;
	Oid table;
	AttrNumber column;
} Origin;

typedef struct NameSearch
{
	List *queries; /* the enclosing ones, innermost first */
	bool is_in_condition;
	List *named;   /* an Origin for each tested pg_class.relname */
	List *equated; /* the same for each name that must equal a given value, in any catalog */
	bool tests_schema;
	bool may_seek_orphans; /* rows of other catalogs that have no relation */
} NameSearch;

static List *find_origins(Node *value, List *queries);

/* The tables of a set operation are its operands. */
static List *find_origins_of_output(Query *query, AttrNumber output, List *queries)
{
	List *origins = NIL;
	ListCell *cell;

	check_stack_depth();
	queries = lcons(query, list_copy(queries));
	if (query->setOperations == NULL)
		return find_origins((Node *) get_tle_by_resno(query->targetList, output)->expr, queries);
	foreach (cell, query->rtable)
		if (lfirst_node(RangeTblEntry, cell)->rtekind == RTE_SUBQUERY)
			origins = list_concat(origins,
								  find_origins_of_output(lfirst_node(RangeTblEntry, cell)->subquery,
														 output, queries));
	return origins;
}

/* Follows a column through joins, subqueries, views and casts. A computed one has no origin. */
static List *find_origins(Node *value, List *queries)
{
	const Var *var = (Var *) value;
	const RangeTblEntry *table;
	Origin *origin;

	if (value != NULL && IsA(value, CoerceToDomain))
		return find_origins((Node *) ((CoerceToDomain *) value)->arg, queries);
	if (value != NULL && IsA(value, RelabelType))
		return find_origins((Node *) ((RelabelType *) value)->arg, queries);
	if (value == NULL || !IsA(value, Var) || var->varattno <= 0)
		return NIL;
	queries = list_copy_tail(queries, (int) var->varlevelsup);
	table = rt_fetch(var->varno, linitial_node(Query, queries)->rtable);
	if (table->rtekind == RTE_JOIN)
		return find_origins(list_nth(table->joinaliasvars, var->varattno - 1), queries);
	if (table->rtekind == RTE_SUBQUERY)
		return find_origins_of_output(table->subquery, var->varattno, queries);
	if (table->rtekind != RTE_RELATION)
		return NIL;
	origin = palloc(sizeof(Origin));
	*origin = (Origin){linitial(queries), var->varno, table->relid, var->varattno};
	return list_make1(origin);
}

static bool has_schema(const Origin *origin)
{
	return origin->table == RelationRelationId || origin->table == TypeRelationId ||
		   origin->table == ConstraintRelationId;
}

static bool is_schema(Node *value, const NameSearch *search)
{
	ListCell *cell;

	foreach (cell, find_origins(value, search->queries))
	{
		const Origin *origin = lfirst(cell);

		if (origin->table == NamespaceRelationId ||
			(has_schema(origin) && origin->column == get_object_attnum_namespace(origin->table)))
			return true;
	}
	return false;
}

static bool is_name(const Origin *origin)
{
	return has_schema(origin) && origin->column == get_object_attnum_name(origin->table);
}

static List *add_table(List *origins, Origin *origin)
{
	ListCell *cell;

	foreach (cell, origins)
		if (((Origin *) lfirst(cell))->query == origin->query &&
			((Origin *) lfirst(cell))->table_number == origin->table_number)
			return origins;
	return lappend(origins, origin);
}

static void note_tested_column(Node *value, NameSearch *search)
{
	ListCell *cell;

	search->tests_schema |= is_schema(value, search);
	foreach (cell, find_origins(value, search->queries))
		if (((Origin *) lfirst(cell))->table == RelationRelationId && is_name(lfirst(cell)))
			search->named = add_table(search->named, lfirst(cell));
}

/* Returns the two operands of `=` or IN, or NIL. */
static List *operands_of_equality(const Node *node)
{
	const ScalarArrayOpExpr *list = (const ScalarArrayOpExpr *) node;

	if (IsA(node, OpExpr) && get_oprrest(((const OpExpr *) node)->opno) == F_EQSEL)
		return ((const OpExpr *) node)->args;
	if (IsA(node, ScalarArrayOpExpr) && list->useOr && get_oprrest(list->opno) == F_EQSEL)
		return list->args;
	return NIL;
}

static bool uses_table(Node *value, const NameSearch *search)
{
	if (value != NULL && IsA(value, Var))
		return find_origins(value, search->queries) != NIL;
	return expression_tree_walker(value, uses_table, (void *) search);
}

/* The other rows fail such a condition anyway, so a filter makes no further orphans. */
static void note_equated_names(Node *condition, NameSearch *search)
{
	List *operands;
	ListCell *cell;

	if (condition == NULL)
		return;
	operands = operands_of_equality(condition);
	foreach (cell, is_andclause(condition) ? ((BoolExpr *) condition)->args : NIL)
		note_equated_names(lfirst(cell), search);
	for (int side = 0; operands != NIL && list_length(operands) == 2 && side < 2; side++)
		if (!uses_table(list_nth(operands, 1 - side), search))
			foreach (cell, find_origins(list_nth(operands, side), search->queries))
				if (is_name(lfirst(cell)))
					search->equated = add_table(search->equated, lfirst(cell));
}

/* Such a condition selects no schema. */
static bool joins_schemas(const Node *node, const NameSearch *search)
{
	const List *operands = IsA(node, OpExpr) ? ((const OpExpr *) node)->args : NIL;

	return list_length(operands) == 2 && is_schema(linitial(operands), search) &&
		   is_schema(lsecond(operands), search);
}

/* Other catalogs' rows would look like orphans if they were compared with a filtered subquery. */
static bool links_relations(Var *var, const NameSearch *search)
{
	return list_length(search->queries) > 1 && var->vartype == OIDOID &&
		   (var->varlevelsup > 0 || !search->is_in_condition);
}

/* Before PostgreSQL 16, only the first entry of its own range table identifies an expanded view. */
static bool is_system_view(const RangeTblEntry *subquery)
{
	const List *tables = subquery->subquery->rtable;
	const RangeTblEntry *first = tables != NIL ? linitial(tables) : NULL;

	if (subquery->relkind == RELKIND_VIEW)
		return subquery->relid < FirstNormalObjectId;
	return first != NULL && first->rtekind == RTE_RELATION && first->relkind == RELKIND_VIEW &&
		   first->relid < FirstNormalObjectId;
}

/* The conditions inside a system view are not the user's. */
static bool examine_conditions(Node *node, NameSearch *search)
{
	bool was_in_condition = search->is_in_condition;

	if (node == NULL || (was_in_condition && joins_schemas(node, search)))
		return false;
	search->may_seek_orphans |= IsA(node, Var) && links_relations((Var *) node, search);
	if (IsA(node, FromExpr))
		note_equated_names(((FromExpr *) node)->quals, search);
	if (IsA(node, JoinExpr))
		note_equated_names(((JoinExpr *) node)->quals, search);
	if (IsA(node, RangeTblEntry))
	{
		const RangeTblEntry *table = (RangeTblEntry *) node;

		if (table->rtekind == RTE_SUBQUERY && !is_system_view(table))
			(void) examine_conditions((Node *) table->subquery, search);
	}
	else if (IsA(node, Query))
	{
		search->is_in_condition = false;
		search->queries = lcons(node, search->queries);
		(void) query_tree_walker((Query *) node, examine_conditions, search,
								 QTW_IGNORE_JOINALIASES | QTW_IGNORE_RT_SUBQUERIES |
									 QTW_EXAMINE_RTES_BEFORE);
		search->queries = list_delete_first(search->queries);
	}
	else if (IsA(node, Var) && search->is_in_condition)
		note_tested_column(node, search);
	else
	{
		search->is_in_condition |= IsA(node, FromExpr);
		(void) expression_tree_walker(node, examine_conditions, search);
	}
	search->is_in_condition = was_in_condition;
	return false;
}

static Node *make_filter(const Origin *origin)
{
	Var *schema = makeVar(origin->table_number, get_object_attnum_namespace(origin->table), OIDOID,
						  -1, InvalidOid, 0);
	Const *own = makeConst(OIDOID, -1, InvalidOid, sizeof(Oid),
						   ObjectIdGetDatum(nodedb_schema_oid()), false, true);

	return (Node *) makeFuncExpr(F_OIDNE, BOOLOID, list_make2(schema, own), InvalidOid, InvalidOid,
								 COERCE_EXPLICIT_CALL);
}

/*
 * Puts the filter right above the table in a join tree. On the nullable side of an outer join, it
 * could make orphans. A security condition would keep LIKE from using the index.
 */
static Node *filter_table(Node *tree, const Origin *origin, bool even_if_nullable)
{
	JoinExpr *join = (JoinExpr *) tree;
	ListCell *cell;

	if (IsA(tree, RangeTblRef) && ((RangeTblRef *) tree)->rtindex == origin->table_number)
		return (Node *) makeFromExpr(list_make1(tree), make_filter(origin));
	if (IsA(tree, JoinExpr))
	{
		bool enters_both = even_if_nullable || join->jointype == JOIN_INNER;

		if (enters_both || join->jointype == JOIN_LEFT)
			join->larg = filter_table(join->larg, origin, even_if_nullable);
		if (enters_both || join->jointype == JOIN_RIGHT)
			join->rarg = filter_table(join->rarg, origin, even_if_nullable);
	}
	foreach (cell, IsA(tree, FromExpr) ? ((FromExpr *) tree)->fromlist : NIL)
		lfirst(cell) = filter_table(lfirst(cell), origin, even_if_nullable);
	return tree;
}

void own_schema_hide_from_search(Query *query)
{
	NameSearch search = {0};
	List *origins;
	ListCell *cell;

	(void) examine_conditions((Node *) query, &search);
	origins = list_copy(search.equated);
	foreach (cell, search.may_seek_orphans ? NIL : search.named)
		origins = add_table(origins, lfirst(cell));
	if (origins != NIL && !search.tests_schema && may_hide(query, false))
		foreach (cell, origins)
			(void) filter_table((Node *) ((Origin *) lfirst(cell))->query->jointree, lfirst(cell),
								foreach_current_index(cell) < list_length(search.equated));
}

void own_schema_hide(Query *query)
{
	if (has_exclusion((Node *) query, NULL) && may_hide(query, true))
		(void) extend_exclusions((Node *) query, NULL);
}
