/*
 * origin_catalog.h: lists the cluster's replication origins in this node's pg_replication_origin.
 */
#ifndef NODEDB_ORIGIN_CATALOG_H
#define NODEDB_ORIGIN_CATALOG_H

#include "compat.h"

#include "replication/origin.h"

/*
 * Add the origin unless it is listed, and return its ID on this node. If another transaction is
 * changing its row, wait for that transaction, or return InvalidRepOriginId.
 */
extern RepOriginId origin_catalog_add(const char *name, bool waits);

/* Remove the origin, unless it is node-local or in use, or another transaction is changing it. */
extern void origin_catalog_remove(const char *name);

/* These act on any origin of this node, and on the progress that PostgreSQL keeps for it. */
extern void origin_catalog_drop(const char *name);
extern void origin_catalog_drop_if_unused(const char *name);
extern void origin_catalog_set_progress(RepOriginId id, XLogRecPtr lsn);

#endif
