/*
 * constraint_order.c: makes ALTER COLUMN TYPE recreate constraints in the same order on all nodes
 * (constraint_order.h).
 *
 * PostgreSQL follows the physical order of pg_depend, which depends on when each node has vacuumed
 * it. The order decides which foreign key's action fires first, and whether generated names collide.
 * So the rows are stored again in the order of the constraints' creation, which all nodes share.
 *
 * Invariant: only the positions of rows change, and only under the command's lock.
 */
#include "constraint_order.h"

#include "util/catalog_scan.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"

static int compare_ages(const ListCell *a, const ListCell *b)
{
	Oid first = ((Form_pg_depend) GETSTRUCT((HeapTuple) lfirst(a)))->objid;
	Oid second = ((Form_pg_depend) GETSTRUCT((HeapTuple) lfirst(b)))->objid;

	return (first > second) - (first < second);
}

/* Returns the rows for the column's constraints, or NIL if they are in order. */
static List *find_unordered(Oid relid, AttrNumber column)
{
	SysScanDesc scan = catalog_scan_dependents(RelationRelationId, relid);
	List *rows = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
		if (((Form_pg_depend) GETSTRUCT(row))->classid == ConstraintRelationId &&
			((Form_pg_depend) GETSTRUCT(row))->refobjsubid == column)
			rows = lappend(rows, heap_copytuple(row));
	catalog_scan_end(scan);
	for (int i = 1; i < list_length(rows); i++)
		if (compare_ages(list_nth_cell(rows, i - 1), list_nth_cell(rows, i)) > 0)
			return rows;
	return NIL;
}

/* A pass may continue on an earlier page. Each one uses up such free space, so the loop ends. */
static void order_dependencies(Oid relid, AttrNumber column)
{
	List *rows;
	ListCell *cell;

	while ((rows = find_unordered(relid, column)) != NIL)
	{
		Relation catalog = table_open(DependRelationId, RowExclusiveLock);

		CHECK_FOR_INTERRUPTS();
		list_sort(rows, compare_ages);
		foreach (cell, rows)
		{
			CatalogTupleDelete(catalog, &((HeapTuple) lfirst(cell))->t_self);
			CatalogTupleInsert(catalog, lfirst(cell));
		}
		table_close(catalog, RowExclusiveLock);
		list_free_deep(rows);
		CommandCounterIncrement();
	}
}

void constraint_order_prepare(AlterTableStmt *stmt)
{
	ListCell *cell;
	ListCell *table;

	foreach (cell, stmt->objtype == OBJECT_TABLE ? stmt->cmds : NIL)
	{
		const AlterTableCmd *cmd = lfirst(cell);
		Oid relid = cmd->subtype == AT_AlterColumnType || pg_sets_expression(cmd)
						? AlterTableLookupRelation(stmt, AccessExclusiveLock)
						: InvalidOid;

		if (!OidIsValid(relid))
			continue;
		foreach (table, stmt->relation->inh ? find_all_inheritors(relid, AccessExclusiveLock, NULL)
											: list_make1_oid(relid))
			order_dependencies(lfirst_oid(table), get_attnum(lfirst_oid(table), cmd->name));
	}
}
