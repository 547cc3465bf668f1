/*
 * catalog_scan.h: reads the rows of a system catalog, normally under the catalog snapshot.
 *
 * The catalog is locked in ACCESS SHARE mode until catalog_scan_end(). After an error, the
 * transaction's abort ends the scan.
 */
#ifndef NODEDB_CATALOG_SCAN_H
#define NODEDB_CATALOG_SCAN_H

#include "compat.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relscan.h"

/* All rows. This uses no index, so it also works before the process has selected a database. */
extern SysScanDesc catalog_scan_all(Oid catalog);
/* The rows that have the OID in a column. The index begins with that column, or is InvalidOid. */
extern SysScanDesc catalog_scan_by_oid(Oid catalog, Oid index, AttrNumber column, Oid value);
/* The same under SnapshotSelf, so that an object access hook sees what its command has written. */
extern SysScanDesc catalog_scan_latest(Oid catalog, Oid index, AttrNumber column, Oid value);
/* The rows in which that column has the OID of an object that initdb did not create. */
extern SysScanDesc catalog_scan_user_oids(Oid catalog, Oid index, AttrNumber column);
/* The rows of pg_depend that lead to the object, or to one of its columns. */
extern SysScanDesc catalog_scan_dependents(Oid class_id, Oid object);
/* The rows of pg_depend that lead from the object, or from one of its columns. */
extern SysScanDesc catalog_scan_dependencies(Oid class_id, Oid object);
/* The same in pg_shdepend, for an object of the current database. */
extern SysScanDesc catalog_scan_shared_dependencies(Oid class_id, Oid object);

/* Read the rows with systable_getnext(). The catalog is scan->heap_rel. */
extern void catalog_scan_end(SysScanDesc scan);

#endif
