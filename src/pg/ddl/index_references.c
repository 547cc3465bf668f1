/*
 * index_references.c: finds the indexes that rows and definitions refer to (index_references.h).
 */
#include "index_references.h"

#include "index_maintenance.h"
#include "named_objects.h"

#include "capture/value_objects.h"
#include "capture/writeset_internal.h"
#include "hooks.h"
#include "state/member/databases.h"
#include "state/replica/held_rows.h"
#include "util/catalog_scan.h"

#include "access/heapam.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "miscadmin.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* A large table is not scanned only because it has, for example, a regconfig. */
static bool may_name_index(const FormData_pg_attribute *column)
{
	return !column->attisdropped && value_holds_oid_aliases(column->atttypid) &&
		   (column->atttypid == REGCLASSOID ||
			value_objects_catalog_of_type(column->atttypid) == NULL);
}

static List *list_named_indexes(Relation table, const FormData_pg_attribute *column)
{
	MemoryContext row_context = AllocSetContextCreate(
		CurrentMemoryContext, "nodedb index references", ALLOCSET_DEFAULT_SIZES);
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	TupleTableSlot *row = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsBufferHeapTuple);
	TableScanDesc scan =
		heap_beginscan(table, snapshot, 0, NULL, NULL, SO_TYPE_SEQSCAN | SO_ALLOW_STRAT);
	List *indexes = NIL;

	while (heap_getnextslot(scan, ForwardScanDirection, row))
	{
		MemoryContext caller = MemoryContextSwitchTo(row_context);
		bool is_null;
		Datum value = slot_getattr(row, column->attnum, &is_null);
		const List *named =
			is_null ? NIL : value_codec_encode(column->atttypid, value, VALUE_FOR_PEER).index_oids;

		MemoryContextSwitchTo(caller);
		indexes = list_concat_unique_oid(indexes, named);
		MemoryContextReset(row_context);
		CHECK_FOR_INTERRUPTS();
	}
	ExecDropSingleTupleTableSlot(row);
	heap_endscan(scan);
	UnregisterSnapshot(snapshot);
	MemoryContextDelete(row_context);
	return indexes;
}

pg_noreturn static void refuse_rebuild(Oid index, const ObjectAddress *holder)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot reindex \"%s\" concurrently while %s refers to it", get_rel_name(index),
					getObjectDescription(holder, false)),
			 errdetail("The index would get a new OID, and the stored regclass would then differ "
					   "between the nodes."),
			 errhint("Store the index's name as text, or use REINDEX without CONCURRENTLY.")));
}

static void check_column(const ReindexStmt *stmt, Relation table,
						 const FormData_pg_attribute *column)
{
	const ListCell *cell;

	foreach (cell, may_name_index(column) ? list_named_indexes(table, column) : NIL)
		if (index_maintenance_includes(stmt, lfirst_oid(cell)))
			refuse_rebuild(
				lfirst_oid(cell),
				&(ObjectAddress){RelationRelationId, RelationGetRelid(table), column->attnum});
}

static bool is_foreign_key(Oid constraint)
{
	HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));

	return row != NULL && ((Form_pg_constraint) GETSTRUCT(row))->contype == CONSTRAINT_FOREIGN;
}

/* A foreign key depends on an index too, but the command updates it. */
static bool is_constant(const FormData_pg_depend *dependency)
{
	return dependency->deptype == DEPENDENCY_NORMAL &&
		   dependency->refclassid == RelationRelationId && dependency->refobjsubid == 0 &&
		   get_rel_relkind(dependency->refobjid) == RELKIND_INDEX &&
		   (dependency->classid != ConstraintRelationId || !is_foreign_key(dependency->objid));
}

static void check_definitions(const ReindexStmt *stmt)
{
	SysScanDesc scan = catalog_scan_all(DependRelationId);
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_depend *dependency = (Form_pg_depend) GETSTRUCT(row);
		ObjectAddress object = {dependency->classid, dependency->objid, dependency->objsubid};

		if (is_constant(dependency) && index_maintenance_includes(stmt, dependency->refobjid))
			refuse_rebuild(dependency->refobjid, &object);
	}
	catalog_scan_end(scan);
}

void index_references_lock(const ReindexStmt *stmt)
{
	LOCKTAG tag = value_objects_index_lock();
	const ListCell *cell;

	(void) LockAcquire(&tag, ShareLock, true, false);
	AcceptInvalidationMessages();
	check_definitions(stmt);
	foreach (cell, named_objects_reference_tables(false))
	{
		Relation table = try_relation_open(lfirst_oid(cell), AccessShareLock);

		if (table == NULL)
			continue;
		if (RELKIND_HAS_TABLE_AM(table->rd_rel->relkind) && held_rows_exist(table))
			for (int i = 0; i < RelationGetNumberOfAttributes(table); i++)
				check_column(stmt, table, TupleDescAttr(RelationGetDescr(table), i));
		relation_close(table, AccessShareLock);
	}
}

void index_references_unlock(void)
{
	LOCKTAG tag = value_objects_index_lock();

	(void) LockRelease(&tag, ShareLock, true);
}

void index_references_utility(UtilityCall *call)
{
	const ReindexStmt *stmt = (const ReindexStmt *) call->pstmt->utilityStmt;
	/* PostgreSQL refuses the command in a transaction block. */
	bool is_checked = IsA(stmt, ReindexStmt) && index_maintenance_is_concurrent(stmt) &&
					  !IsInTransactionBlock(call->context == PROCESS_UTILITY_TOPLEVEL) &&
					  databases_current_is_replicated();

	if (is_checked)
		index_references_lock(stmt);
	utility_next(call);
	if (is_checked)
		index_references_unlock();
}
