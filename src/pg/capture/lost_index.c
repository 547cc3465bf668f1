/*
 * lost_index.c: stores the mark of lost_index.h as a dependency of the table on the B-tree access
 * method. That object cannot be dropped, so PostgreSQL neither records nor follows such a row.
 */
#include "lost_index.h"

#include "util/catalog_scan.h"

#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/pg_am_d.h"
#include "utils/rel.h"

bool lost_index_is_mark(Form_pg_depend row)
{
	return row->refclassid == AccessMethodRelationId && row->refobjid == BTREE_AM_OID;
}

bool lost_index_is_marked(Oid table)
{
	SysScanDesc scan = catalog_scan_dependencies(RelationRelationId, table);
	HeapTuple tuple;
	bool found = false;

	while (!found && HeapTupleIsValid(tuple = systable_getnext(scan)))
		found = lost_index_is_mark((Form_pg_depend) GETSTRUCT(tuple));
	catalog_scan_end(scan);
	return found;
}

void lost_index_mark(Oid table)
{
	Datum values[Natts_pg_depend] = {
		[Anum_pg_depend_classid - 1] = ObjectIdGetDatum(RelationRelationId),
		[Anum_pg_depend_objid - 1] = ObjectIdGetDatum(table),
		[Anum_pg_depend_refclassid - 1] = ObjectIdGetDatum(AccessMethodRelationId),
		[Anum_pg_depend_refobjid - 1] = ObjectIdGetDatum(BTREE_AM_OID),
		[Anum_pg_depend_deptype - 1] = CharGetDatum(DEPENDENCY_NORMAL)};
	bool nulls[Natts_pg_depend] = {0};
	Relation catalog;

	if (lost_index_is_marked(table))
		return;
	catalog = table_open(DependRelationId, RowExclusiveLock);
	CatalogTupleInsert(catalog, heap_form_tuple(RelationGetDescr(catalog), values, nulls));
	table_close(catalog, RowExclusiveLock);
}
