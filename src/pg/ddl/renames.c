/*
 * renames.c: finds and locks the relations that a rename affects (renames.h).
 */
#include "renames.h"

#include "ddl_internal.h"
#include "util/catalog_scan.h"

#include "access/htup_details.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"

static List *find_in_schema(Oid schema, bool (*is_wanted)(Oid relid))
{
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	List *relids = NIL;
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(row);

		if (form->relnamespace == schema && is_wanted(form->oid))
			relids = lappend_oid(relids, form->oid);
	}
	catalog_scan_end(scan);
	return relids;
}

static bool is_replicated_sequence(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_SEQUENCE && ddl_relation_scope(relid) == DDL_CLUSTER;
}

List *renames_tables_of_schema(Oid schema)
{
	return find_in_schema(schema, nodedb_relid_is_distributed);
}

List *renames_sequences_of_schema(Oid schema)
{
	return find_in_schema(schema, is_replicated_sequence);
}

static void lock_all(List *relids, LOCKMODE mode)
{
	ListCell *cell;

	foreach (cell, relids)
		LockRelationOid(lfirst_oid(cell), mode);
}

void renames_lock_for_replay(const RenameStmt *stmt)
{
	if (stmt->renameType == OBJECT_SCHEMA)
	{
		Oid schema = get_namespace_oid(stmt->subname, true);

		lock_all(renames_tables_of_schema(schema), ExclusiveLock);
		/* A lease is certified in ACCESS SHARE mode, which conflicts only with this one. */
		lock_all(renames_sequences_of_schema(schema), AccessExclusiveLock);
	}
	else if (stmt->renameType == OBJECT_INDEX || stmt->renameType == OBJECT_TABLE)
	{
		Oid table = IndexGetRelation(RangeVarGetRelid(stmt->relation, NoLock, true), true);

		if (OidIsValid(table) && get_rel_relkind(table) != RELKIND_MATVIEW)
			lock_all(find_all_inheritors(table, NoLock, NULL), ExclusiveLock);
	}
}
