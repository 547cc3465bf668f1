/*
 * catalog_rows.h: decides whether a direct change of a catalog row makes the nodes differ.
 */
#ifndef NODEDB_CATALOG_ROWS_H
#define NODEDB_CATALOG_ROWS_H

#include "compat.h"

#include "catalog/objectaddress.h"
#include "utils/rel.h"

typedef struct CatalogChange
{
	Relation catalog;
	HeapTuple old_row; /* NULL for an insertion */
	HeapTuple new_row; /* NULL for a deletion */
	bool by_statement; /* written by an SQL statement, not by C code */
} CatalogChange;

/* Returns false if no change of this catalog can matter, so that it need not be scanned. */
extern bool catalog_rows_may_matter(Oid catalog, bool by_statement);

/*
 * Describe the replicated object that the change affects, or return NULL if the change is harmless.
 * The change must be visible in the catalog caches. `dropped_local` lists the ObjectAddresses of
 * objects that were node-local before they were dropped.
 */
extern const char *catalog_rows_replicated_object(const CatalogChange *change,
												  const List *dropped_local);

/* Return the row's column "oid", or InvalidOid if the catalog has none. */
extern Oid catalog_rows_oid(Relation catalog, HeapTuple row);

/* Returns true for a kind of object that cannot be looked up by its OID. */
extern bool catalog_rows_object_exists(const ObjectAddress *object);

#endif
