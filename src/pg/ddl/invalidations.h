/*
 * invalidations.h: sends the cache invalidations that PostgreSQL omits and nodedb depends on.
 */
#ifndef NODEDB_DDL_INVALIDATIONS_H
#define NODEDB_DDL_INVALIDATIONS_H

#include "nodedb.h"

#include "catalog/objectaccess.h"

extern void invalidations_object_access(ObjectAccessType access, Oid catalog, Oid object, int subid,
										void *arg);

#endif
