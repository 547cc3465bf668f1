/*
 * table_oids.c: makes tableoid name the application's partition instead of its shard.
 *
 * It still names the shard if the statement has the ctid of a sharded table, because only that pair
 * identifies a row. Such a statement is refused if it may expect a partition. In a table without
 * partitions of its own, tableoid always names the shard, as in release 0.6.
 *
 * Invariants:
 * 1. Within one statement, all uses of a table's tableoid have the same meaning.
 * 2. A policy counts as a statement of its own, so a query cannot change what it means.
 */
#include "as_table.h"

#include "shard_tree.h"
#include "util/hash_table.h"
#include "util/rights.h"
#include "util/user_code.h"

#include "access/sysattr.h"
#include "catalog/catalog.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "nodes/pathnodes.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

typedef struct ShardTable
{
	Oid relid;
	Oid table;
} ShardTable;

PG_FUNCTION_INFO_V1(nodedb_shard_table_oid);

Datum nodedb_shard_table_oid(PG_FUNCTION_ARGS)
{
	FmgrInfo *call = fcinfo->flinfo;
	Oid relid = PG_GETARG_OID(0);
	ShardTable *known;

	if (call->fn_extra == NULL)
		call->fn_extra = hash_table_create("nodedb tables of shards", 16, sizeof(Oid),
										   sizeof(ShardTable), call->fn_mcxt);
	known = hash_search(call->fn_extra, &relid, HASH_FIND, NULL);
	if (known == NULL)
	{
		Oid table = shard_tree_is_shard(relid) ? shard_tree_parent(relid) : relid;

		known = hash_search(call->fn_extra, &relid, HASH_ENTER, NULL);
		known->table = table;
	}
	PG_RETURN_OID(known->table);
}

typedef struct Mapping
{
	List *queries; /* the current query, then those around it */
	ParamListInfo parameters;
	AttrNumber sought;		/* by names_sharded_column() */
	bool names_ctid;		/* of a table with shards */
	bool shows_shards;		/* nothing is mapped or refused */
	Oid partitioned;		/* a table with sharded partitions whose tableoid is named */
	bool expects_partition; /* it may use tableoid for more than identifying a row */
	bool expects_shard;		/* it compares the OID of a partition's shard */
	int unpaired_count;		/* comparisons of OIDs, minus equality tests of tuple IDs */
} Mapping;

/* ---- system columns ---- */

static bool is_column(const Node *node, AttrNumber number)
{
	return IsA(node, Var) && ((const Var *) node)->varattno == number;
}

static const RangeTblEntry *source_of(const Var *column, const Mapping *mapping)
{
	const Query *query = list_nth(mapping->queries, (int) column->varlevelsup);

	return rt_fetch(column->varno, query->rtable);
}

/* If the expression is that column of a table with shards, this returns the table. */
static Oid find_table(const Node *node, AttrNumber number, const Mapping *mapping)
{
	const RangeTblEntry *table =
		is_column(node, number) ? source_of((const Var *) node, mapping) : NULL;
	const ListCell *cell;

	if (table != NULL && table->relkind == RELKIND_PARTITIONED_TABLE)
		foreach (cell, shard_tree_leaves(table->relid))
			if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_PARTITIONED_TABLE)
				return table->relid;
	return InvalidOid;
}

static bool names_checked_column(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, names_checked_column, NULL,
								 QTW_IGNORE_JOINALIASES);
	return is_column(node, TableOidAttributeNumber) ||
		   is_column(node, MinTransactionIdAttributeNumber) ||
		   expression_tree_walker(node, names_checked_column, NULL);
}

static bool names_sharded_column(Node *node, Mapping *mapping)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
	{
		Mapping inner = {lcons(node, list_copy(mapping->queries)), .sought = mapping->sought};

		return query_tree_walker((Query *) node, names_sharded_column, &inner,
								 QTW_IGNORE_JOINALIASES);
	}
	return OidIsValid(find_table(node, mapping->sought, mapping)) ||
		   expression_tree_walker(node, names_sharded_column, mapping);
}

/* ---- what the statement expects ---- */

pg_noreturn static void refuse_table_oid(Oid relid, bool names_shard)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
		 errmsg("cannot use tableoid of sharded table \"%s\" in this way", get_rel_name(relid)),
		 names_shard
			 ? errdetail(
				   "Here tableoid names the row's shard, but the statement may expect its table.")
			 : errdetail("Without ctid, tableoid names the row's partition, but the statement "
						 "expects a shard."),
		 errhint("Name the partition in FROM, or compare the partition key. To work with shards, "
				 "set nodedb.show_shards.")));
}

/* The OIDs in an operand, if they are known now. */
static List *estimate_oids(Node *operand, const Mapping *mapping)
{
	PlannerGlobal global = {.type = T_PlannerGlobal, .boundParams = mapping->parameters};
	PlannerInfo root = {.type = T_PlannerInfo, .glob = &global};
	Oid type = exprType(operand);
	List *oids = NIL;
	const Const *value;
	ArrayIterator elements;
	NullableDatum element;

	if ((type != OIDOID && type != OIDARRAYOID) || contain_var_clause(operand) ||
		contain_subplans(operand))
		return NIL;
	value = (const Const *) estimate_expression_value(&root, operand);
	if (!IsA(value, Const) || value->constisnull)
		return NIL;
	if (type == OIDOID)
		return list_make1_oid(DatumGetObjectId(value->constvalue));
	elements = array_create_iterator(DatumGetArrayTypeP(value->constvalue), 0, NULL);
	while (array_iterate(elements, &element.value, &element.isnull))
		oids = list_append_unique_oid(oids, DatumGetObjectId(element.value));
	return oids;
}

static void note_comparison(const Node *column, Node *other, Mapping *mapping)
{
	const ListCell *cell;

	while (IsA(column, RelabelType))
		column = (const Node *) ((const RelabelType *) column)->arg;
	foreach (cell, estimate_oids(other, mapping))
	{
		Oid relid = lfirst_oid(cell);
		bool is_sharded = shard_tree_is_sharded(relid);

		if (is_sharded && OidIsValid(find_table(column, TableOidAttributeNumber, mapping)))
			refuse_table_oid(relid, true);
		mapping->expects_partition |= is_sharded;
		mapping->expects_shard |=
			shard_tree_is_shard(relid) && get_rel_relispartition(shard_tree_parent(relid));
	}
}

static bool has_oid(const List *expressions)
{
	const ListCell *cell;

	foreach (cell, expressions)
		if (exprType(lfirst(cell)) == OIDOID || exprType(lfirst(cell)) == REGCLASSOID)
			return true;
	return false;
}

/* Such a query would choose rows in each shard instead of each partition. */
static bool ranks_by_oid(const Query *query)
{
	List *keys = query->hasDistinctOn ? query->distinctClause : NIL;
	const ListCell *cell;

	foreach (cell, query->windowClause)
		keys = list_concat_copy(keys, lfirst_node(WindowClause, cell)->partitionClause);
	return has_oid(get_sortgrouplist_exprs(keys, query->targetList));
}

static void note_expression(const Node *node, Mapping *mapping)
{
	const List *operands = NIL;

	if (IsA(node, OpExpr) || IsA(node, DistinctExpr))
		operands = ((const OpExpr *) node)->args;
	else if (IsA(node, ScalarArrayOpExpr))
		operands = ((const ScalarArrayOpExpr *) node)->args;
	else if (IsA(node, CoerceViaIO))
		mapping->expects_partition |=
			exprType((Node *) ((const CoerceViaIO *) node)->arg) == REGCLASSOID;
	else if (IsA(node, Var) && source_of((const Var *) node, mapping)->rtekind == RTE_RELATION)
		mapping->expects_partition |=
			IsCatalogRelationOid(source_of((const Var *) node, mapping)->relid);
	else if (IsA(node, Const) && ((const Const *) node)->consttype == REGCLASSOID)
		mapping->expects_partition |=
			shard_tree_is_sharded(DatumGetObjectId(((const Const *) node)->constvalue));
	else if (IsA(node, Aggref)) /* min(ctid) would keep one duplicate in each shard */
		mapping->expects_partition |= ((const Aggref *) node)->aggtype == TIDOID;
	else if (IsA(node, FuncExpr))
		mapping->expects_partition |=
			has_oid(((const FuncExpr *) node)->args) &&
			get_func_namespace(((const FuncExpr *) node)->funcid) != nodedb_schema_oid();
	if (list_length(operands) == 2)
	{
		Oid test = IsA(node, ScalarArrayOpExpr) ? ((const ScalarArrayOpExpr *) node)->opno
												: ((const OpExpr *) node)->opno;

		mapping->unpaired_count += exprType(linitial(operands)) == OIDOID;
		mapping->unpaired_count -=
			test == TIDEqualOperator || get_negator(test) == TIDEqualOperator;
		note_comparison(linitial(operands), lsecond(operands), mapping);
		note_comparison(lsecond(operands), linitial(operands), mapping);
	}
}

/* ---- the statement ---- */

static Node *map_table_oids(Node *node, Mapping *mapping);

static Node *map_statement(Node *node, const Mapping *around)
{
	Mapping mapping = {list_copy(around->queries), around->parameters,
					   SelfItemPointerAttributeNumber};

	mapping.names_ctid = names_sharded_column(node, &mapping);
	mapping.shows_shards = nodedb_show_shards && IsA(node, Query);
	node = IsA(node, Query) ? map_table_oids(node, &mapping)
							: expression_tree_mutator(node, map_table_oids, &mapping);
	mapping.expects_partition |= mapping.unpaired_count > 0;
	if (OidIsValid(mapping.partitioned) &&
		(mapping.names_ctid ? mapping.expects_partition : mapping.expects_shard))
		refuse_table_oid(mapping.partitioned, mapping.names_ctid);
	return node;
}

static bool is_policy(const Node *node, const Query *query)
{
	const ListCell *cell;

	foreach (cell, IsA(node, List) ? query->rtable : NIL)
		if (node == (Node *) lfirst_node(RangeTblEntry, cell)->securityQuals)
			return true;
	return IsA(node, WithCheckOption);
}

static Node *map_table_oids(Node *node, Mapping *mapping)
{
	Oid table;

	if (node == NULL)
		return NULL;
	if (IsA(node, Query))
	{
		mapping->expects_partition |= ranks_by_oid((Query *) node);
		mapping->queries = lcons(node, mapping->queries);
		(void) query_tree_mutator((Query *) node, map_table_oids, mapping, QTW_DONT_COPY_QUERY);
		mapping->queries = list_delete_first(mapping->queries);
		return node;
	}
	if (is_policy(node, linitial(mapping->queries)))
		return map_statement(node, mapping);
	if (mapping->shows_shards)
		return expression_tree_mutator(node, map_table_oids, mapping);
	table = find_table(node, TableOidAttributeNumber, mapping);
	if (OidIsValid(table) && (get_rel_relispartition(table) || !shard_tree_is_sharded(table)))
	{
		mapping->partitioned = table;
		if (!mapping->names_ctid)
			return (Node *) makeFuncExpr(shard_tree_function("shard_table_oid"), OIDOID,
										 list_make1(node), InvalidOid, InvalidOid,
										 COERCE_EXPLICIT_CALL);
	}
	node = expression_tree_mutator(node, map_table_oids, mapping);
	note_expression(node, mapping);
	return node;
}

PlannedStmt *shard_table_oids_plan(Query *query, PlannerCall *call)
{
	Mapping outside = {.parameters = call->params, .sought = TableOidAttributeNumber};

	if (names_sharded_column((Node *) query, &outside) && !rights_are_nodedbs() &&
		shard_tree_is_supported())
		(void) map_statement((Node *) query, &outside);
	return planner_next(query, call);
}

/* Neither this file nor activity/xids.c would see the query of an inlined function. */
bool shard_table_oids_wants_call(Oid function)
{
	HeapTuple row;
	Datum body;
	bool is_text;
	bool is_wanted;
	const char *source;

	if (function < FirstNormalObjectId || user_code_language(function) != SQLlanguageId ||
		!get_func_retset(function))
		return false;
	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	body = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosqlbody, &is_text);
	source = TextDatumGetCString(
		is_text ? SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosrc, &(bool){false}) : body);
	is_wanted = is_text
					? strcasestr(source, "tableoid") != NULL || strcasestr(source, "xmin") != NULL
					: names_checked_column(stringToNode(source), NULL);
	ReleaseSysCache(row);
	return is_wanted;
}
