/*
 * catalog_scan.c: opens a system catalog together with a scan of it (catalog_scan.h).
 */
#include "catalog_scan.h"

#include "access/table.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_shdepend.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

/* The scan copies the keys. */
static SysScanDesc begin_scan(Oid catalog, Oid index, int key_count, ScanKey keys)
{
	return systable_beginscan(table_open(catalog, AccessShareLock), index, OidIsValid(index), NULL,
							  key_count, keys);
}

static ScanKeyData oid_key(AttrNumber column, Oid value)
{
	ScanKeyData key;

	ScanKeyInit(&key, column, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(value));
	return key;
}

SysScanDesc catalog_scan_all(Oid catalog)
{
	return begin_scan(catalog, InvalidOid, 0, NULL);
}

SysScanDesc catalog_scan_by_oid(Oid catalog, Oid index, AttrNumber column, Oid value)
{
	ScanKeyData key = oid_key(column, value);

	return begin_scan(catalog, index, 1, &key);
}

SysScanDesc catalog_scan_latest(Oid catalog, Oid index, AttrNumber column, Oid value)
{
	ScanKeyData key = oid_key(column, value);

	return systable_beginscan(table_open(catalog, AccessShareLock), index, OidIsValid(index),
							  SnapshotSelf, 1, &key);
}

SysScanDesc catalog_scan_user_oids(Oid catalog, Oid index, AttrNumber column)
{
	ScanKeyData key;

	ScanKeyInit(&key, column, BTGreaterEqualStrategyNumber, F_OIDGE,
				ObjectIdGetDatum(FirstNormalObjectId));
	return begin_scan(catalog, index, 1, &key);
}

SysScanDesc catalog_scan_dependents(Oid class_id, Oid object)
{
	ScanKeyData keys[] = {oid_key(Anum_pg_depend_refclassid, class_id),
						  oid_key(Anum_pg_depend_refobjid, object)};

	return begin_scan(DependRelationId, DependReferenceIndexId, lengthof(keys), keys);
}

SysScanDesc catalog_scan_dependencies(Oid class_id, Oid object)
{
	ScanKeyData keys[] = {oid_key(Anum_pg_depend_classid, class_id),
						  oid_key(Anum_pg_depend_objid, object)};

	return begin_scan(DependRelationId, DependDependerIndexId, lengthof(keys), keys);
}

SysScanDesc catalog_scan_shared_dependencies(Oid class_id, Oid object)
{
	ScanKeyData keys[] = {oid_key(Anum_pg_shdepend_dbid, MyDatabaseId),
						  oid_key(Anum_pg_shdepend_classid, class_id),
						  oid_key(Anum_pg_shdepend_objid, object)};

	return begin_scan(SharedDependRelationId, SharedDependDependerIndexId, lengthof(keys), keys);
}

void catalog_scan_end(SysScanDesc scan)
{
	Relation catalog = scan->heap_rel;

	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}
