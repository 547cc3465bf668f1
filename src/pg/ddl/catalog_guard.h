/*
 * catalog_guard.h: refuses to commit direct changes of the catalog rows of replicated objects.
 */
#ifndef NODEDB_CATALOG_GUARD_H
#define NODEDB_CATALOG_GUARD_H

#include "compat.h"

/*
 * Declare that the caller replicates a direct change by other means. The change is the one that
 * `command` of this transaction makes to the row of `catalog` that has the OID `object`.
 */
extern void catalog_guard_accept(Oid catalog, Oid object, CommandId command);

/* For _PG_init(). */
extern void catalog_guard_init(void);

#endif
