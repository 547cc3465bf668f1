/*
 * access_method.c: finds and switches the access method of a table (access_method.h).
 *
 * Invariant: a relation depends on the access method nodedb exactly if it uses it, or if it is a
 * marked index of a relation that does. So DROP EXTENSION never leaves an unreadable table.
 */
#include "access_method.h"

#include "index_unshared.h"
#include "placement.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_am_d.h"
#include "commands/defrem.h"
#include "commands/seclabel.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/syscache.h"

static void store_access_method(Oid relid, Oid method)
{
	Relation catalog = table_open(RelationRelationId, RowExclusiveLock);
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relid));

	if (!HeapTupleIsValid(row))
		elog(ERROR, "cache lookup failed for relation %u", relid);
	((Form_pg_class) GETSTRUCT(row))->relam = method;
	CatalogTupleUpdate(catalog, &row->t_self, row);
	heap_freetuple(row);
	table_close(catalog, RowExclusiveLock);
}

static void forget_dependency(Oid relid)
{
	(void) deleteDependencyRecordsForSpecific(RelationRelationId, relid, DEPENDENCY_NORMAL,
											  AccessMethodRelationId, nodedb_am_oid());
}

void ddl_switch_access_method(Oid relid, bool replicated)
{
	Relation rel = table_open(relid, NoLock);
	List *indexes = RelationGetIndexList(rel);
	ObjectAddress table;
	ObjectAddress method;
	ListCell *cell;

	table_close(rel, NoLock);
	ObjectAddressSet(table, RelationRelationId, relid);
	ObjectAddressSet(method, AccessMethodRelationId, nodedb_am_oid());
	store_access_method(relid, replicated ? method.objectId : HEAP_TABLE_AM_OID);
	forget_dependency(relid);
	if (replicated)
		recordDependencyOn(&table, &method, DEPENDENCY_NORMAL);
	else
	{
		SetSecurityLabel(&table, PLACEMENT_PROVIDER, NULL);
		foreach (cell, indexes)
		{
			forget_dependency(lfirst_oid(cell));
			index_unshared_unmark(lfirst_oid(cell));
		}
	}
	foreach (cell, getOwnedSequences(relid))
		CacheInvalidateRelcacheByRelid(lfirst_oid(cell));
	CommandCounterIncrement();
}

const char *ddl_new_table_method(const CreateStmt *stmt)
{
	FormData_pg_class parent;

	if (stmt->accessMethod == NULL && stmt->partbound != NULL &&
		nodedb_pg_class(RangeVarGetRelid(linitial(stmt->inhRelations), NoLock, true), &parent) &&
		parent.relkind == RELKIND_PARTITIONED_TABLE && OidIsValid(parent.relam))
		return get_am_name(parent.relam);
	return stmt->accessMethod;
}
