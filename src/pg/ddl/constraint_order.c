/*
 * constraint_order.c: makes all nodes copy and recreate constraints in the same order
 * (constraint_order.h).
 *
 * ALTER COLUMN TYPE follows the physical order of pg_depend, and a new partition of a referenced
 * table follows that of pg_constraint. Both depend on when each node has vacuumed. The order decides
 * which foreign key's action fires first, and whether generated names collide. So the rows are stored
 * again in the order of the constraints' creation, which all nodes share. The same goes for statistics
 * objects, whose order decides the names that CREATE TABLE ... LIKE generates.
 *
 * Invariant: only the positions of rows change, and only under locks that the command takes anyway.
 */
#include "constraint_order.h"

#include "util/catalog_scan.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_statistic_ext.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

static Oid constraint_of(const ListCell *cell)
{
	HeapTuple row = lfirst(cell);

	return row->t_tableOid == DependRelationId ? ((Form_pg_depend) GETSTRUCT(row))->objid
											   : ((Form_pg_constraint) GETSTRUCT(row))->oid;
}

static int compare_ages(const ListCell *a, const ListCell *b)
{
	return (constraint_of(a) > constraint_of(b)) - (constraint_of(a) < constraint_of(b));
}

/*
 * Returns true if the rows had to be moved. The caller must then check them again, because the
 * insertions may have continued on an earlier page. Each pass uses up such free space.
 */
static bool move_into_order(Oid catalog_id, List *rows)
{
	bool is_ordered = true;
	Relation catalog;
	ListCell *cell;

	for (int i = 1; i < list_length(rows); i++)
		is_ordered &= compare_ages(list_nth_cell(rows, i - 1), list_nth_cell(rows, i)) <= 0;
	if (is_ordered)
		return false;
	catalog = table_open(catalog_id, RowExclusiveLock);
	list_sort(rows, compare_ages);
	foreach (cell, rows)
	{
		CatalogTupleDelete(catalog, &((HeapTuple) lfirst(cell))->t_self);
		CatalogTupleInsert(catalog, lfirst(cell));
	}
	table_close(catalog, RowExclusiveLock);
	list_free_deep(rows);
	CommandCounterIncrement();
	return true;
}

static List *find_dependencies(Oid relid, const char *column)
{
	AttrNumber number = get_attnum(relid, column);
	SysScanDesc scan = catalog_scan_dependents(RelationRelationId, relid);
	List *rows = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_depend *form = (Form_pg_depend) GETSTRUCT(row);

		if ((form->classid == ConstraintRelationId || form->classid == StatisticExtRelationId) &&
			form->refobjsubid == number)
			rows = lappend(rows, heap_copytuple(row));
	}
	catalog_scan_end(scan);
	return rows;
}

static void prepare_column(AlterTableStmt *stmt, const char *column)
{
	Oid relid = AlterTableLookupRelation(stmt, AccessExclusiveLock);
	ListCell *table;

	if (!OidIsValid(relid))
		return;
	foreach (table, stmt->relation->inh ? find_all_inheritors(relid, AccessExclusiveLock, NULL)
										: list_make1_oid(relid))
		while (move_into_order(DependRelationId, find_dependencies(lfirst_oid(table), column)))
			CHECK_FOR_INTERRUPTS();
}

/* PostgreSQL does not copy the keys that the partitions of a referencing table have inherited. */
static List *find_copied_keys(Oid relid)
{
	SysScanDesc scan =
		catalog_scan_by_oid(ConstraintRelationId, InvalidOid, Anum_pg_constraint_confrelid, relid);
	List *rows = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		HeapTuple parent = SearchSysCacheCopy1(
			CONSTROID, ObjectIdGetDatum(((Form_pg_constraint) GETSTRUCT(row))->conparentid));

		if (parent == NULL || ((Form_pg_constraint) GETSTRUCT(parent))->confrelid != relid)
			rows = lappend(rows, heap_copytuple(row));
	}
	catalog_scan_end(scan);
	return rows;
}

void constraint_order_before_partition(Oid parent)
{
	List *keys = OidIsValid(parent) ? find_copied_keys(parent) : NIL;
	ListCell *cell;

	if (list_length(keys) < 2)
		return;
	foreach (cell, keys)
		LockRelationOid(((Form_pg_constraint) GETSTRUCT((HeapTuple) lfirst(cell)))->conrelid,
						ShareRowExclusiveLock);
	while (move_into_order(ConstraintRelationId, find_copied_keys(parent)))
		CHECK_FOR_INTERRUPTS();
}

void constraint_order_prepare(Node *stmt)
{
	const CreateStmt *create = (CreateStmt *) stmt;
	AlterTableStmt *alter = (AlterTableStmt *) stmt;
	ListCell *cell;

	if (IsA(stmt, CreateStmt) && create->partbound != NULL &&
		!OidIsValid(get_relname_relid(create->relation->relname,
									  RangeVarGetCreationNamespace(create->relation))))
		constraint_order_before_partition(
			RangeVarGetRelidExtended(linitial(create->inhRelations), AccessExclusiveLock,
									 RVR_MISSING_OK, RangeVarCallbackOwnsRelation, NULL));
	foreach (cell, IsA(stmt, AlterTableStmt) && alter->objtype == OBJECT_TABLE ? alter->cmds : NIL)
	{
		const AlterTableCmd *cmd = lfirst(cell);

		if (cmd->subtype == AT_AlterColumnType || pg_sets_expression(cmd))
			prepare_column(alter, cmd->name);
		if (cmd->subtype == AT_AttachPartition)
			constraint_order_before_partition(
				AlterTableLookupRelation(alter, ShareUpdateExclusiveLock));
	}
}
