/*
 * table_oids.c: makes tableoid name the application's partition instead of its shard.
 *
 * It still names the shard in a statement that also has a ctid, because only that pair identifies a
 * row. It also does in a table that has no partitions of its own, as in release 0.6. Comparing it
 * with a sharded table is then refused, because no row would match.
 *
 * Invariant: within one statement, all uses of a table's tableoid have the same meaning.
 */
#include "as_table.h"

#include "session/tid_flow.h"
#include "shard_tree.h"
#include "util/hash_table.h"
#include "util/rights.h"

#include "access/sysattr.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "nodes/pathnodes.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/array.h"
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
	bool names_ctid;
} Mapping;

static bool is_table_oid(const Node *node)
{
	return IsA(node, Var) && ((const Var *) node)->varattno == TableOidAttributeNumber;
}

static bool names_table_oid(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, names_table_oid, NULL, QTW_IGNORE_JOINALIASES);
	return is_table_oid(node) || expression_tree_walker(node, names_table_oid, NULL);
}

/* Returns the table whose tableoid the expression is, if it has shards. */
static Oid find_table_with_shards(const Node *node, const Mapping *mapping)
{
	const Var *column = (const Var *) node;
	const Query *query;
	const RangeTblEntry *table;
	const ListCell *cell;

	if (!is_table_oid(node))
		return InvalidOid;
	query = list_nth(mapping->queries, (int) column->varlevelsup);
	table = rt_fetch(column->varno, query->rtable);
	if (table->relkind == RELKIND_PARTITIONED_TABLE)
		foreach (cell, shard_tree_leaves(table->relid))
			if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_PARTITIONED_TABLE)
				return table->relid;
	return InvalidOid;
}

static void refuse_if_sharded(Oid relid)
{
	if (shard_tree_is_sharded(relid))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot compare tableoid with sharded table \"%s\"", get_rel_name(relid)),
				 errdetail("In this statement, tableoid names the shard that holds the row."),
				 errhint("Name that table in FROM instead, or compare the partition key.")));
}

static void check_comparison(const Node *column, Node *other, const Mapping *mapping)
{
	PlannerGlobal global = {.type = T_PlannerGlobal, .boundParams = mapping->parameters};
	PlannerInfo root = {.type = T_PlannerInfo, .glob = &global};
	const Const *value;
	ArrayIterator elements;
	NullableDatum element;

	while (IsA(column, RelabelType))
		column = (const Node *) ((const RelabelType *) column)->arg;
	if (!OidIsValid(find_table_with_shards(column, mapping)) || contain_var_clause(other) ||
		contain_subplans(other))
		return;
	value = (const Const *) estimate_expression_value(&root, other);
	if (!IsA(value, Const) || value->constisnull)
		return;
	if (value->consttype == OIDOID)
		refuse_if_sharded(DatumGetObjectId(value->constvalue));
	if (value->consttype != OIDARRAYOID)
		return;
	elements = array_create_iterator(DatumGetArrayTypeP(value->constvalue), 0, NULL);
	while (array_iterate(elements, &element.value, &element.isnull))
		refuse_if_sharded(DatumGetObjectId(element.value));
}

static List *list_operands(const Node *node)
{
	if (IsA(node, OpExpr) || IsA(node, DistinctExpr))
		return ((const OpExpr *) node)->args;
	return IsA(node, ScalarArrayOpExpr) ? ((const ScalarArrayOpExpr *) node)->args : NIL;
}

static Node *map_table_oids(Node *node, Mapping *mapping)
{
	const List *operands;
	Oid table;

	if (node == NULL)
		return NULL;
	if (IsA(node, Query))
	{
		mapping->queries = lcons(node, mapping->queries);
		node = (Node *) query_tree_mutator((Query *) node, map_table_oids, mapping,
										   QTW_DONT_COPY_QUERY);
		mapping->queries = list_delete_first(mapping->queries);
		return node;
	}
	table = mapping->names_ctid ? InvalidOid : find_table_with_shards(node, mapping);
	if (OidIsValid(table) && (get_rel_relispartition(table) || !shard_tree_is_sharded(table)))
		return (Node *) makeFuncExpr(shard_tree_function("shard_table_oid"), OIDOID,
									 list_make1(node), InvalidOid, InvalidOid,
									 COERCE_EXPLICIT_CALL);
	node = expression_tree_mutator(node, map_table_oids, mapping);
	operands = list_operands(node);
	if (list_length(operands) == 2)
	{
		check_comparison(linitial(operands), lsecond(operands), mapping);
		check_comparison(lsecond(operands), linitial(operands), mapping);
	}
	return node;
}

PlannedStmt *shard_table_oids_plan(Query *query, PlannerCall *call)
{
	if (!nodedb_show_shards && names_table_oid((Node *) query, NULL) && !rights_are_nodedbs() &&
		shard_tree_is_supported())
	{
		Mapping mapping = {.parameters = call->params, .names_ctid = tid_flow_names_ctid(query)};

		(void) map_table_oids((Node *) query, &mapping);
	}
	return planner_next(query, call);
}
