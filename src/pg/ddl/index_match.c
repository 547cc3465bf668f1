/*
 * index_match.c: lets a replayed command match the indexes of partitions without running user code
 * (index_match.h).
 *
 * PostgreSQL attaches a partition's index to a partitioned index if their folded expressions are
 * equal. A call of user code can fold to another value on a replica, or fail (folding.c). PostgreSQL
 * takes the folded expressions from the relation cache, so a replica puts its own there, in which
 * those calls remain. All replicas then make the same choice. If the origin's choice is different,
 * the comparison of the definitions refuses the command before its commit.
 *
 * Invariants:
 * 1. The expressions mean the same as the stored ones, so a build can use them.
 * 2. They leave the cache when the command ends.
 */
#include "index_match.h"

#include "index_order.h"

#include "capture/index_values.h"
#include "util/relcache_callbacks.h"
#include "util/user_code.h"

#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

static List *tables; /* OIDs of those whose indexes the running command may match */

/* ---- folding around user code ---- */

static Node *fold_around_calls(Node *node, void *is_predicate);

static bool has_placeholder(Node *node, void *context)
{
	return node != NULL &&
		   (IsA(node, CaseTestExpr) || expression_tree_walker(node, has_placeholder, NULL));
}

/* A call that takes the value of a CASE or an array's element must stay within that expression. */
static bool is_user_call(Node *node)
{
	return (IsA(node, CoerceToDomain) || check_functions_in_node(node, user_code_checker, NULL)) &&
		   !has_placeholder(node, NULL);
}

/* Replace each call with a parameter, whose number is the call's position in the list. */
static Node *hide_calls(Node *node, void *calls)
{
	List **list = calls;
	Param *parameter;

	if (node == NULL || !is_user_call(node))
		return expression_tree_mutator(node, hide_calls, calls);
	parameter = makeNode(Param);
	parameter->paramkind = PARAM_EXTERN;
	parameter->paramid = list_length(*list);
	parameter->paramtype = exprType(node);
	parameter->paramtypmod = exprTypmod(node);
	parameter->paramcollid = exprCollation(node);
	*list = lappend(*list, expression_tree_mutator(node, fold_around_calls, NULL));
	return (Node *) parameter;
}

static Node *restore_calls(Node *node, void *calls)
{
	if (node != NULL && IsA(node, Param))
		return list_nth(calls, ((Param *) node)->paramid);
	return expression_tree_mutator(node, restore_calls, calls);
}

/* This takes the same steps as the relation cache. */
static Node *fold_around_calls(Node *node, void *is_predicate)
{
	List *calls = NIL;

	node = eval_const_expressions(NULL, hide_calls(node, &calls));
	if (is_predicate != NULL && node != NULL)
		node = (Node *) make_ands_implicit(canonicalize_qual((Expr *) node, false));
	node = restore_calls(node, calls);
	fix_opfuncids(node);
	return node;
}

/* ---- the relation cache ---- */

static Node *read_expressions(Oid index, AttrNumber column)
{
	HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(index));
	bool is_null = true;
	Datum tree = row != NULL ? SysCacheGetAttr(INDEXRELID, row, column, &is_null) : (Datum) 0;

	return is_null ? NULL : stringToNode(TextDatumGetCString(tree));
}

static bool calls_user_code(Oid index)
{
	return index_values_find_user_code(read_expressions(index, Anum_pg_index_indexprs), NULL) ||
		   index_values_find_user_code(read_expressions(index, Anum_pg_index_indpred), NULL);
}

static void cache_expressions(Oid oid)
{
	bool is_predicate = true;
	Node *expressions = fold_around_calls(read_expressions(oid, Anum_pg_index_indexprs), NULL);
	Node *predicate =
		fold_around_calls(read_expressions(oid, Anum_pg_index_indpred), &is_predicate);
	Relation index = RelationIdGetRelation(oid);
	MemoryContext caller;

	if (index == NULL)
		return;
	caller = MemoryContextSwitchTo(index->rd_indexcxt);
	index->rd_indexprs = (List *) copyObject(expressions);
	index->rd_indpred = (List *) copyObject(predicate);
	MemoryContextSwitchTo(caller);
	RelationClose(index);
}

static List *find_indexes(void)
{
	List *indexes = NIL;
	ListCell *table;
	ListCell *index;

	foreach (table, tables)
		foreach (index, index_order_list(lfirst_oid(table)))
			if (calls_user_code(lfirst_oid(index)))
				indexes = lappend_oid(indexes, lfirst_oid(index));
	return indexes;
}

/* This also sees the indexes that the command creates. As in index_order.c, it may read catalogs. */
static void cache_after_invalidation(Datum arg, Oid relid)
{
	ListCell *cell;

	if (tables == NIL || !IsTransactionState())
		return;
	if (relid == InvalidOid)
		foreach (cell, find_indexes())
			cache_expressions(lfirst_oid(cell));
	else if (list_member_oid(tables, IndexGetRelation(relid, true)) && calls_user_code(relid))
		cache_expressions(relid);
}

/* ---- the command ---- */

static List *list_tree(const RangeVar *name)
{
	Oid relid = RangeVarGetRelid(name, NoLock, true);

	if (OidIsValid(IndexGetRelation(relid, true)))
		return list_make1_oid(IndexGetRelation(relid, false));
	return OidIsValid(relid) ? find_all_inheritors(relid, NoLock, NULL) : NIL;
}

static List *find_tables(const Node *stmt)
{
	const ListCell *cell;

	if (IsA(stmt, IndexStmt))
	{
		List *tree = list_tree(((const IndexStmt *) stmt)->relation);

		return list_length(tree) > 1 ? tree : NIL;
	}
	foreach (cell, IsA(stmt, AlterTableStmt) ? ((const AlterTableStmt *) stmt)->cmds : NIL)
	{
		const AlterTableCmd *cmd = lfirst_node(AlterTableCmd, cell);
		const RangeVar *name = ((const AlterTableStmt *) stmt)->relation;
		Oid relid = RangeVarGetRelid(name, NoLock, true);

		/* The new partition's siblings take no part. */
		if (cmd->subtype == AT_AttachPartition)
			return lappend_oid(list_tree(castNode(PartitionCmd, cmd->def)->name),
							   get_rel_relkind(relid) == RELKIND_PARTITIONED_INDEX
								   ? IndexGetRelation(relid, false)
								   : relid);
		if (get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE &&
			(cmd->subtype == AT_AlterColumnType || pg_sets_expression(cmd)))
			return list_tree(name);
	}
	return NIL;
}

static void forget_expressions(const List *indexes)
{
	const ListCell *cell;

	foreach (cell, indexes)
	{
		Relation index = RelationIdGetRelation(lfirst_oid(cell));

		if (index == NULL)
			continue;
		index->rd_indexprs = index->rd_indpred = NIL;
		RelationClose(index);
	}
}

/* A rollback repeats the invalidations, which removes the expressions from the cache. */
static void invalidate_indexes(void)
{
	ListCell *cell;

	foreach (cell, find_indexes())
	{
		LockRelationOid(IndexGetRelation(lfirst_oid(cell), true), AccessShareLock);
		LockRelationOid(lfirst_oid(cell), AccessShareLock);
		if (get_rel_relkind(lfirst_oid(cell)) != '\0')
			CacheInvalidateRelcacheByRelid(lfirst_oid(cell));
	}
	(void) GetCurrentCommandId(true); /* or the next call would do nothing */
	CommandCounterIncrement();
}

void index_match_run(const Node *stmt, void (*run)(void *arg), void *arg)
{
	static bool is_registered;
	List *volatile cached = NIL;

	if ((tables = find_tables(stmt)) == NIL)
	{
		run(arg);
		return;
	}
	if (!is_registered)
		relcache_callbacks_add(cache_after_invalidation);
	is_registered = true;
	PG_TRY();
	{
		invalidate_indexes();
		run(arg);
		cached = find_indexes();
	}
	PG_FINALLY();
	{
		tables = NIL;
	}
	PG_END_TRY();
	forget_expressions(cached);
}
