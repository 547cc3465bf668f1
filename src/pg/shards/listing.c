/*
 * listing.c: hides shards from the queries with which applications list their schema.
 *
 * A *listing* is a query with a condition on pg_class.relkind or pg_constraint.contype, as in
 * pg_tables and information_schema. It finds neither shards, nor their indexes, nor the foreign
 * keys that PostgreSQL has derived for them. Other queries, and names in statements, find them all.
 *
 * Invariants:
 * 1. A listing that would have found the shards finds their table instead, even if it asks only for
 *    relkind 'r'. So a tool that copies each listed table misses no rows.
 * 2. pg_dump, nodedb itself, and queries about storage or partitions see the real catalogs.
 * 3. A pattern of pg_dump that selects or excludes a table does the same to its shards.
 */
#include "as_table.h"

#include "shard_tree.h"
#include "util/catalog_scan.h"
#include "util/hash_table.h"
#include "util/process_mode.h"
#include "util/rights.h"

#include "access/sysattr.h"
#include "access/tableam.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_am.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

/* The results of nodedb.shard_kind() besides RELKIND_RELATION and RELKIND_INDEX. */
#define KIND_SHARD 's'
#define KIND_OTHER '-'

/* ---- the functions that changed queries call ---- */

PG_FUNCTION_INFO_V1(nodedb_shard_kind);
PG_FUNCTION_INFO_V1(nodedb_shard_parent_name);

typedef struct KnownTable
{
	Oid relid;
	bool is_sharded;
} KnownTable;

/* Without this cache, a listing would take quadratic time in the number of shards. */
static bool is_sharded(FmgrInfo *function, Oid relid)
{
	KnownTable *known;
	bool found;

	if (function->fn_extra == NULL)
		function->fn_extra = hash_table_create("nodedb sharded tables", 64, sizeof(Oid),
											   sizeof(KnownTable), function->fn_mcxt);
	known = hash_search(function->fn_extra, &relid, HASH_ENTER, &found);
	if (!found)
		known->is_sharded = shard_tree_is_sharded(relid);
	return known->is_sharded;
}

Datum nodedb_shard_kind(PG_FUNCTION_ARGS)
{
	Oid relid = PG_GETARG_OID(0);
	char kind = get_rel_relkind(relid);
	bool is_index = kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX;
	Oid table = is_index ? IndexGetRelation(relid, true) : relid;

	if (kind == RELKIND_RELATION || kind == RELKIND_INDEX)
		PG_RETURN_CHAR(is_sharded(fcinfo->flinfo, shard_tree_parent(table)) ? KIND_SHARD
																			: KIND_OTHER);
	if (!is_sharded(fcinfo->flinfo, table))
		PG_RETURN_CHAR(KIND_OTHER);
	PG_RETURN_CHAR(is_index ? RELKIND_INDEX : RELKIND_RELATION);
}

Datum nodedb_shard_parent_name(PG_FUNCTION_ARGS)
{
	Oid parent = shard_tree_parent(PG_GETARG_OID(0));
	const char *name = is_sharded(fcinfo->flinfo, parent) ? get_rel_name(parent) : NULL;

	if (name == NULL)
		PG_RETURN_NULL();
	return DirectFunctionCall1(namein, CStringGetDatum(name));
}

/* ---- recognizing a listing ---- */

typedef struct Survey
{
	List *queries;	   /* the enclosing ones, innermost first */
	bool is_in_filter; /* in WHERE, or in the condition of an inner join */
} Survey;

static bool is_about_storage(const Var *var, const Survey *survey)
{
	const Query *query = list_nth(survey->queries, (int) var->varlevelsup);
	Oid catalog = rt_fetch(var->varno, query->rtable)->relid;

	if (catalog == InheritsRelationId || var->varattno == TableOidAttributeNumber)
		return true;
	if (catalog != RelationRelationId)
		return catalog == AccessMethodRelationId && survey->is_in_filter;
	if (var->varattno == Anum_pg_class_relam || var->varattno == Anum_pg_class_relispartition)
		return survey->is_in_filter;
	return var->varattno == Anum_pg_class_relfilenode ||
		   var->varattno == Anum_pg_class_reltoastrelid ||
		   var->varattno == Anum_pg_class_relfrozenxid || var->varattno == Anum_pg_class_relminmxid;
}

static bool has_prefix(const char *text, const char *prefix)
{
	return text != NULL && strncmp(text, prefix, strlen(prefix)) == 0;
}

/* With relkind 'r', NOT relispartition would find neither the shards nor their table. */
static bool is_negated_column(Node *node)
{
	const OpExpr *comparison = (OpExpr *) node;

	if (is_notclause(node))
		return IsA(get_notclausearg(node), Var);
	if (IsA(node, BooleanTest))
		return IsA(((BooleanTest *) node)->arg, Var) &&
			   (((BooleanTest *) node)->booltesttype == IS_FALSE ||
				((BooleanTest *) node)->booltesttype == IS_NOT_TRUE);
	return IsA(node, OpExpr) && comparison->opno == BooleanEqualOperator &&
		   IsA(linitial(comparison->args), Var) &&
		   equal(lsecond(comparison->args), makeBoolConst(false, false));
}

static bool needs_real_catalogs(Node *node, Survey *survey)
{
	if (node == NULL || is_negated_column(node))
		return false;
	if (IsA(node, Query))
	{
		Survey inner = {lcons(node, list_copy(survey->queries)), false};

		return query_tree_walker((Query *) node, needs_real_catalogs, &inner,
								 QTW_IGNORE_JOINALIASES);
	}
	if (IsA(node, FromExpr) || IsA(node, JoinExpr))
	{
		Survey inner = {survey->queries,
						IsA(node, FromExpr) || ((JoinExpr *) node)->jointype == JOIN_INNER};

		return expression_tree_walker(node, needs_real_catalogs, &inner);
	}
	if (IsA(node, Var))
		return is_about_storage((Var *) node, survey);
	if (IsA(node, FuncExpr))
	{
		Oid function = ((FuncExpr *) node)->funcid;
		const char *name = get_func_name(function);

		if (has_prefix(name, "pg_stat_get_") || has_prefix(name, "pg_partition_") ||
			has_prefix(name, "pg_relation_file") || has_prefix(name, "pgstat") ||
			get_func_namespace(function) == nodedb_schema_oid())
			return true;
	}
	return expression_tree_walker(node, needs_real_catalogs, survey);
}

/*
 * pg_dump's main queries read tableoid, but the one that expands --table does not, and it runs with
 * the default search_path. The user may have chosen another application_name.
 */
static bool session_is_pg_dump(void)
{
	return has_prefix(application_name, "pg_dump") ||
		   (!synchronize_seqscans &&
			strcmp(GetConfigOption("extra_float_digits", false, false), "3") == 0);
}

static bool session_sees_shards(void)
{
	return nodedb_show_shards || MyBackendType != B_BACKEND || apply_active ||
		   strcmp(namespace_search_path, RIGHTS_OWN_PATH) == 0 ||
		   strspn(namespace_search_path, "\"") == strlen(namespace_search_path);
}

static bool database_has_shards(void)
{
	SysScanDesc scan = catalog_scan_all(PartitionedRelationId);
	HeapTuple row;
	bool found = false;

	while (!found && (row = systable_getnext(scan)) != NULL)
		found = shard_tree_is_sharded(((Form_pg_partitioned_table) GETSTRUCT(row))->partrelid);
	catalog_scan_end(scan);
	return found;
}

/* ---- changing it ---- */

static Expr *call_shard_kind(Var *relid)
{
	return (Expr *) makeFuncExpr(shard_tree_function("shard_kind"), CHAROID, list_make1(relid),
								 InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL);
}

static Expr *differs_from(Expr *kind, char value)
{
	Const *constant = makeConst(CHAROID, -1, InvalidOid, 1, CharGetDatum(value), false, true);

	return (Expr *) makeFuncExpr(F_CHARNE, BOOLOID, list_make2(kind, constant), InvalidOid,
								 InvalidOid, COERCE_EXPLICIT_CALL);
}

static Var *make_column(int table, AttrNumber column, Oid type)
{
	return makeVar(table, column, type, -1, InvalidOid, 0);
}

/* A copy keeps what the column's node says about outer joins. */
static Var *oid_column_beside(const Var *column)
{
	Var *relid = copyObjectImpl(column);

	relid->varattno = relid->varattnosyn = Anum_pg_class_oid;
	relid->varnosyn = relid->varno;
	relid->vartype = OIDOID;
	relid->varcollid = InvalidOid;
	return relid;
}

static Expr *is_no_shard(int table, AttrNumber column)
{
	return differs_from(call_shard_kind(make_column(table, column, OIDOID)), KIND_SHARD);
}

/* The planner assumes that a function passes a third of the rows, but this passes nearly all. */
static Expr *as_weak_filter(Expr *is_exempt, Expr *condition)
{
	CaseWhen *when = makeNode(CaseWhen);
	CaseExpr *choice = makeNode(CaseExpr);
	NullTest *test = makeNode(NullTest);

	when->expr = make_orclause(list_make2(is_exempt, condition));
	when->result = (Expr *) makeBoolConst(true, false);
	choice->casetype = BOOLOID;
	choice->args = list_make1(when);
	choice->defresult = (Expr *) makeBoolConst(false, true);
	test->arg = (Expr *) choice;
	test->nulltesttype = IS_NOT_NULL;
	return (Expr *) test;
}

static Expr *make_filter(Oid catalog, int table)
{
	if (catalog == RelationRelationId)
		return as_weak_filter(
			make_notclause((Expr *) make_column(table, Anum_pg_class_relispartition, BOOLOID)),
			is_no_shard(table, Anum_pg_class_oid));
	return as_weak_filter(
		differs_from((Expr *) make_column(table, Anum_pg_constraint_contype, CHAROID),
					 CONSTRAINT_FOREIGN),
		make_andclause(list_make2(is_no_shard(table, Anum_pg_constraint_conrelid),
								  is_no_shard(table, Anum_pg_constraint_confrelid))));
}

/* Returns the first operand of a comparison, without casts. */
static Node **find_compared_operand(Node *node)
{
	List *operands = IsA(node, OpExpr)				? ((OpExpr *) node)->args
					 : IsA(node, ScalarArrayOpExpr) ? ((ScalarArrayOpExpr *) node)->args
													: NIL;

	if (operands == NIL || exprType(node) != BOOLOID)
		return NULL;
	if (IsA(linitial(operands), FuncExpr) &&
		((FuncExpr *) linitial(operands))->funcformat != COERCE_EXPLICIT_CALL &&
		((FuncExpr *) linitial(operands))->args != NIL)
		operands = ((FuncExpr *) linitial(operands))->args;
	return (Node **) &linitial(operands);
}

/* Invariant 1: the comparison also holds if it does for the kind that the table had before. */
static Node *match_sharded_tables(Node *comparison)
{
	Node *copy = copyObject(comparison);
	Node **operand = find_compared_operand(copy);
	Expr *kind = (Expr *) *operand;
	Expr *has_partitions = make_notclause(
		make_andclause(list_make2(differs_from(kind, RELKIND_PARTITIONED_TABLE),
								  differs_from(copyObject(kind), RELKIND_PARTITIONED_INDEX))));
	Expr *is_of_shards;

	*operand = (Node *) call_shard_kind(oid_column_beside((Var *) kind));
	is_of_shards = differs_from((Expr *) copyObject(*operand), KIND_OTHER);
	return (Node *) make_orclause(
		list_make2(comparison, make_andclause(list_make3(has_partitions, is_of_shards, copy))));
}

static Node *change_condition(Node *node, Query *query)
{
	Node **operand;
	const Var *var;
	RangeTblEntry *table;
	ListCell *cell;

	if (is_andclause(node) || is_orclause(node))
		foreach (cell, ((BoolExpr *) node)->args)
			lfirst(cell) = change_condition(lfirst(cell), query);
	operand = node != NULL ? find_compared_operand(node) : NULL;
	if (operand == NULL || !IsA(*operand, Var))
		return node;
	var = (Var *) *operand;
	if (var->varlevelsup != 0 || var->varno == query->resultRelation)
		return node;
	table = rt_fetch(var->varno, query->rtable);
	if (!(table->relid == RelationRelationId && var->varattno == Anum_pg_class_relkind) &&
		!(table->relid == ConstraintRelationId && var->varattno == Anum_pg_constraint_contype))
		return node;
	/* Unlike WHERE, this filter is also right below an outer join. */
	table->securityQuals =
		list_append_unique(table->securityQuals, make_filter(table->relid, var->varno));
	return table->relid == RelationRelationId ? match_sharded_tables(node) : node;
}

static bool change_conditions(Node *node, Query *query)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, change_conditions, node, QTW_IGNORE_JOINALIASES);
	(void) expression_tree_walker(node, change_conditions, query);
	if (IsA(node, FromExpr))
		((FromExpr *) node)->quals = change_condition(((FromExpr *) node)->quals, query);
	else if (IsA(node, JoinExpr))
		((JoinExpr *) node)->quals = change_condition(((JoinExpr *) node)->quals, query);
	return false;
}

/* ---- pg_get_indexdef() ---- */

PG_FUNCTION_INFO_V1(listing_index_definition);

/* An index that is recreated with ON ONLY would be invalid, and would not enforce its key. */
Datum listing_index_definition(PG_FUNCTION_ARGS)
{
	Datum result = PG_NARGS() == 1 ? pg_get_indexdef(fcinfo) : pg_get_indexdef_ext(fcinfo);
	Oid index = PG_GETARG_OID(0);
	const char *definition;
	bool is_quoted = false;

	if (fcinfo->isnull || (PG_NARGS() > 1 && PG_GETARG_INT32(1) != 0) ||
		get_rel_relkind(index) != RELKIND_PARTITIONED_INDEX || session_sees_shards() ||
		session_is_pg_dump() || !shard_tree_is_sharded(IndexGetRelation(index, true)))
		return result;
	definition = TextDatumGetCString(result);
	for (const char *at = definition; *at != '\0'; at++)
	{
		is_quoted ^= *at == '"';
		if (!is_quoted && has_prefix(at, " ONLY "))
			return CStringGetTextDatum(
				psprintf("%.*s%s", (int) (at - definition), definition, at + strlen(" ONLY")));
	}
	return result;
}

/* ---- the patterns of pg_dump ---- */

/* Makes "relname ~ pattern" also match the shards of a matching table. */
static bool widen_patterns(Node *node, Query *query)
{
	ListCell *cell;

	if (node != NULL && IsA(node, Query))
		return query_tree_walker((Query *) node, widen_patterns, node, 0);
	if (!is_andclause(node))
		return expression_tree_walker(node, widen_patterns, query);
	foreach (cell, ((BoolExpr *) node)->args)
	{
		OpExpr *match = copyObjectImpl(lfirst(cell));
		const Var *name;

		if (!IsA(match, OpExpr) || match->opno != OID_NAME_REGEXEQ_OP)
			continue;
		name = linitial(match->args);
		if (!IsA(name, Var) || name->varlevelsup != 0 || name->varattno != Anum_pg_class_relname ||
			rt_fetch(name->varno, query->rtable)->relid != RelationRelationId)
			continue;
		linitial(match->args) = makeFuncExpr(shard_tree_function("shard_parent_name"), NAMEOID,
											 list_make1(oid_column_beside(name)), name->varcollid,
											 InvalidOid, COERCE_EXPLICIT_CALL);
		lfirst(cell) = make_orclause(list_make2(lfirst(cell), match));
	}
	return false;
}

void listing_hide_shards(Query *query)
{
	bool is_dump = session_is_pg_dump();

	if ((!is_dump && session_sees_shards()) || !shard_tree_is_supported() || !database_has_shards())
		return;
	if (is_dump)
		(void) widen_patterns((Node *) query, NULL);
	else if (!needs_real_catalogs((Node *) query, &(Survey){0}))
		(void) change_conditions((Node *) query, NULL);
}
