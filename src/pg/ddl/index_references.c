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

#include "access/heapam.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_index.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_policy.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_publication_rel.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define CONSTANT_PREFIX "{CONST :consttype "

/* The catalogs with a column of type pg_node_tree. */
static const Oid expression_catalogs[] = {
	AttrDefaultRelationId, RelationRelationId,	   ConstraintRelationId, IndexRelationId,
	PartitionedRelationId, PolicyRelationId,	   ProcedureRelationId,	 PublicationRelRelationId,
	RewriteRelationId,	   StatisticExtRelationId, TriggerRelationId,	 TypeRelationId};

/* A large table is not scanned only because it has, for example, a regconfig. */
static bool may_name_index(Oid type)
{
	return value_holds_oid_aliases(type) &&
		   (type == REGCLASSOID || value_objects_catalog_of_type(type) == NULL);
}

/* pg_depend omits the constants within arrays and rows. Names in a tree have their spaces escaped. */
static List *list_indexes_in_tree(const char *tree)
{
	List *indexes = NIL;

	for (const char *at = tree; (at = strstr(at, CONSTANT_PREFIX)) != NULL; at++)
	{
		Oid type = atooid(at + strlen(CONSTANT_PREFIX));
		const Const *constant;

		if (get_typtype(type) == TYPTYPE_PSEUDO || !may_name_index(type))
			continue;
		constant = stringToNode(at);
		if (!constant->constisnull)
			indexes = list_concat(
				indexes, value_codec_encode(type, constant->constvalue, VALUE_FOR_PEER).index_oids);
	}
	return indexes;
}

static List *list_indexes_in_field(TupleTableSlot *row, const FormData_pg_attribute *column,
								   bool only_own)
{
	TransactionId xmin = HeapTupleHeaderGetXmin(ExecFetchSlotHeapTuple(row, false, NULL)->t_data);
	bool is_null;
	Datum value = slot_getattr(row, column->attnum, &is_null);

	if (is_null || (only_own && !TransactionIdIsCurrentTransactionId(xmin)))
		return NIL;
	if (column->atttypid == PG_NODE_TREEOID)
		return list_indexes_in_tree(TextDatumGetCString(value));
	return value_codec_encode(column->atttypid, value, VALUE_FOR_PEER).index_oids;
}

/* With `only_own`, it examines only the rows that this transaction has written. */
static List *list_named_indexes(Relation table, const FormData_pg_attribute *column, bool only_own)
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
		const List *named = list_indexes_in_field(row, column, only_own);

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

static List *list_indexes_in_definitions(bool only_own)
{
	List *indexes = NIL;

	for (int i = 0; i < lengthof(expression_catalogs); i++)
	{
		Relation catalog = relation_open(expression_catalogs[i], AccessShareLock);

		for (int j = 0; j < RelationGetNumberOfAttributes(catalog); j++)
		{
			const FormData_pg_attribute *column = TupleDescAttr(RelationGetDescr(catalog), j);

			if (column->atttypid == PG_NODE_TREEOID)
				indexes = list_concat(indexes, list_named_indexes(catalog, column, only_own));
		}
		relation_close(catalog, AccessShareLock);
	}
	return indexes;
}

static void refuse_rebuilds(const ReindexStmt *stmt, const List *indexes, const char *holder)
{
	const ListCell *cell;

	foreach (cell, indexes)
		if (index_maintenance_includes(stmt, lfirst_oid(cell)))
			ereport(
				ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot reindex \"%s\" concurrently while %s refers to it",
						get_rel_name(lfirst_oid(cell)), holder),
				 errdetail(
					 "The index would get a new OID, and the stored regclass would then differ "
					 "between the nodes."),
				 errhint("Store the index's name as text, or use REINDEX without CONCURRENTLY.")));
}

static void check_column(const ReindexStmt *stmt, Relation table,
						 const FormData_pg_attribute *column)
{
	if (!column->attisdropped && may_name_index(column->atttypid))
		refuse_rebuilds(stmt, list_named_indexes(table, column, false),
						psprintf("a row of table \"%s\"", RelationGetRelationName(table)));
}

void index_references_check_definitions(void)
{
	LOCKTAG tag = value_objects_index_lock();
	const ListCell *cell;

	if (LockAcquire(&tag, RowExclusiveLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
		foreach (cell, list_indexes_in_definitions(true))
			value_objects_exclude_reindex(lfirst_oid(cell), false);
}

void index_references_lock(const ReindexStmt *stmt)
{
	LOCKTAG tag = value_objects_index_lock();
	const ListCell *cell;

	(void) LockAcquire(&tag, ShareLock, true, false);
	AcceptInvalidationMessages();
	refuse_rebuilds(stmt, list_indexes_in_definitions(false), "a view or another definition");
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
