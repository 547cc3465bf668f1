/*
 * index_order.c: makes a replayed command see a table's indexes in the origin's order
 * (index_order.h).
 *
 * PostgreSQL lists a table's indexes by OID, and REINDEX CONCURRENTLY changes an OID on one node.
 * That order decides which of two equal indexes a foreign key depends on, which one is attached to
 * a partitioned index, and how the copies in a new table are named. All those places read the list
 * in the relation cache, so a replica sorts that list again whenever the entry is invalidated.
 * The origin can do the same, to keep a command from choosing an index that other nodes lack.
 *
 * Invariants:
 * 1. Only the order changes. Indexes that the origin has not listed come last.
 * 2. Nothing is done for a table whose order is the origin's already.
 * 3. The entries are invalidated when the command ends, and by the rollback if it fails.
 */
#include "index_order.h"

#include "results.h"
#include "util/catalog_scan.h"
#include "util/relation_name.h"
#include "util/relcache_callbacks.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_index.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/varlena.h"

typedef struct IndexOrder
{
	Oid table;
	List *indexes; /* OIDs of this node, in the wanted order */
} IndexOrder;

static List *orders; /* IndexOrder *, while a command runs */

List *index_order_list(Oid table)
{
	SysScanDesc scan =
		catalog_scan_by_oid(IndexRelationId, IndexIndrelidIndexId, Anum_pg_index_indrelid, table);
	List *indexes = NIL;
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		indexes = lappend_oid(indexes, ((Form_pg_index) GETSTRUCT(tuple))->indexrelid);
	catalog_scan_end(scan);
	list_sort(indexes, list_oid_cmp);
	return indexes;
}

/* ---- at the origin ---- */

static List *add_table(List *tables, const RangeVar *name)
{
	Oid table = RangeVarGetRelid(name, NoLock, true);

	return OidIsValid(table) ? list_append_unique_oid(tables, table) : tables;
}

/* The tables that the elements of CREATE TABLE copy or reference. */
static List *add_named_tables(List *tables, const List *elements)
{
	const ListCell *cell;

	foreach (cell, elements)
	{
		const Node *element = lfirst(cell);

		if (IsA(element, TableLikeClause))
			tables = add_table(tables, ((const TableLikeClause *) element)->relation);
		else if (IsA(element, RangeVar))
			tables = add_table(tables, (const RangeVar *) element);
		else if (IsA(element, Constraint) && ((const Constraint *) element)->pktable != NULL)
			tables = add_table(tables, ((const Constraint *) element)->pktable);
		else if (IsA(element, ColumnDef))
			tables = add_named_tables(tables, ((const ColumnDef *) element)->constraints);
		else if (IsA(element, CreateStmt))
			tables = add_named_tables(
				tables, list_concat_copy(((const CreateStmt *) element)->tableElts,
										 ((const CreateStmt *) element)->inhRelations));
	}
	return tables;
}

/* A foreign key on a column whose type changes is created again. */
static List *add_referenced_tables(List *tables, const List *relids)
{
	const ListCell *cell;
	ListCell *key;

	foreach (cell, relids)
	{
		Relation rel = NULL;

		/* Another role's command fails by itself, and must not wait for a lock first. */
		if (object_ownercheck(RelationRelationId, lfirst_oid(cell), GetUserId()))
			rel = try_relation_open(lfirst_oid(cell), AccessShareLock);
		if (rel == NULL)
			continue;
		foreach (key, copyObject(RelationGetFKeyList(rel)))
			tables =
				list_append_unique_oid(tables, lfirst_node(ForeignKeyCacheInfo, key)->confrelid);
		relation_close(rel, AccessShareLock);
	}
	return tables;
}

static List *tables_of_subcommands(const DdlCommand *c)
{
	List *tables = NIL;
	const ListCell *cell;

	foreach (cell, ((const AlterTableStmt *) c->stmt)->cmds)
	{
		const AlterTableCmd *cmd = lfirst_node(AlterTableCmd, cell);

		if (cmd->subtype == AT_AlterColumnType || pg_sets_expression(cmd))
			return add_referenced_tables(list_copy(c->relations), c->relations);
		if (cmd->subtype == AT_AddColumn || cmd->subtype == AT_AddConstraint ||
			cmd->subtype == AT_AttachPartition)
			tables = c->relations;
	}
	return tables;
}

List *index_order_tables(const DdlCommand *c)
{
	switch (nodeTag(c->stmt))
	{
		case T_CreateStmt:
			return add_named_tables(NIL, list_make1(c->stmt));
		case T_CreateSchemaStmt:
			return add_named_tables(NIL, ((const CreateSchemaStmt *) c->stmt)->schemaElts);
		case T_AlterTableStmt:
			return tables_of_subcommands(c);
		case T_IndexStmt:
			return list_length(c->relations) > 1 ? c->relations : NIL;
		case T_ReindexStmt:
		case T_CallStmt: /* shards the table */
			return c->relations;
		default:
			return NIL;
	}
}

void index_order_describe(DdlCommand *c)
{
	ListCell *cell;
	ListCell *index;

	foreach (cell, index_order_tables(c))
	{
		Oid table = lfirst_oid(cell);
		List *indexes = index_order_list(table);
		StringInfoData names;

		if (list_length(indexes) < 2 || ddl_relation_scope(table) != DDL_CLUSTER)
			continue;
		initStringInfo(&names);
		foreach (index, indexes)
		{
			const char *name = get_rel_name(lfirst_oid(index));

			if (name != NULL)
				appendStringInfo(&names, "%s%s", names.len > 0 ? "," : "", quote_identifier(name));
		}
		results_add(c, RESULT_INDEX_ORDER, relation_qualified_name(table), names.data);
	}
}

/* ---- changing the order ---- */

static List *in_order(const List *indexes, const IndexOrder *order)
{
	return list_concat_unique_oid(
		list_difference_oid(order->indexes, list_difference_oid(order->indexes, indexes)), indexes);
}

static void sort_cached_list(const IndexOrder *order)
{
	Relation rel = RelationIdGetRelation(order->table);
	List *sorted;
	ListCell *cell;

	if (rel == NULL)
		return;
	sorted = in_order(RelationGetIndexList(rel), order);
	foreach (cell, rel->rd_indexlist)
		lfirst_oid(cell) = list_nth_oid(sorted, foreach_current_index(cell));
	RelationClose(rel);
}

/* Reading catalogs is safe here, because the relation cache has just done so for open relations. */
static void sort_after_invalidation(Datum arg, Oid relid)
{
	ListCell *cell;

	foreach (cell, orders)
		if ((relid == InvalidOid || relid == ((IndexOrder *) lfirst(cell))->table) &&
			IsTransactionState())
			sort_cached_list(lfirst(cell));
}

/* Returns NULL if this node has the same order. */
static IndexOrder *read_order(const DdlResult *result)
{
	IndexOrder *order = palloc0(sizeof(IndexOrder));
	List *names;
	List *indexes;
	ListCell *cell;

	order->table = RangeVarGetRelid(
		makeRangeVarFromNameList(textToQualifiedNameList(cstring_to_text(result->key))), NoLock,
		true);
	if (!OidIsValid(order->table) || !SplitIdentifierString(pstrdup(result->value), ',', &names))
		return NULL;
	foreach (cell, names)
		order->indexes = lappend_oid(
			order->indexes, get_relname_relid(lfirst(cell), get_rel_namespace(order->table)));
	indexes = index_order_list(order->table);
	return equal(indexes, in_order(indexes, order)) ? NULL : order;
}

static pg_noinline List *read_different_orders(const List *results)
{
	List *different = NIL;
	const ListCell *cell;

	foreach (cell, results)
	{
		const DdlResult *result = lfirst(cell);
		IndexOrder *order = result->kind == RESULT_INDEX_ORDER ? read_order(result) : NULL;

		if (order == NULL)
			continue;
		LockRelationOid(order->table, AccessShareLock);
		different = lappend(different, order);
	}
	return different;
}

static void invalidate_tables(const List *list)
{
	const ListCell *cell;

	foreach (cell, list)
		if (get_rel_relkind(((const IndexOrder *) lfirst(cell))->table) != '\0')
			CacheInvalidateRelcacheByRelid(((const IndexOrder *) lfirst(cell))->table);
	CommandCounterIncrement();
}

static void run_in_orders(List *different, void (*run)(void *arg), void *arg)
{
	static bool registered;

	if (different == NIL)
	{
		run(arg);
		return;
	}
	if (!registered)
		relcache_callbacks_add(sort_after_invalidation);
	registered = true;
	orders = different;
	PG_TRY();
	{
		invalidate_tables(orders);
		run(arg);
	}
	PG_FINALLY();
	{
		orders = NIL;
	}
	PG_END_TRY();
	invalidate_tables(different);
}

void index_order_run(const List *results, void (*run)(void *arg), void *arg)
{
	run_in_orders(read_different_orders(results), run, arg);
}

void index_order_postpone(const List *tables, bool (*is_postponed)(Oid index),
						  void (*run)(void *arg), void *arg)
{
	List *different = NIL;
	const ListCell *cell;
	ListCell *index;

	foreach (cell, tables)
	{
		IndexOrder *order = palloc0(sizeof(IndexOrder));
		List *indexes = index_order_list(lfirst_oid(cell));

		order->table = lfirst_oid(cell);
		foreach (index, indexes)
			if (!is_postponed(lfirst_oid(index)))
				order->indexes = lappend_oid(order->indexes, lfirst_oid(index));
		if (!equal(indexes, in_order(indexes, order)))
			different = lappend(different, order);
	}
	run_in_orders(different, run, arg);
}
