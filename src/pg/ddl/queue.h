/*
 * queue.h: the lock tags of this node's schema change queue (queue.c). The guard uses them to find
 * an idle transaction that blocks other schema changes.
 */
#ifndef NODEDB_DDL_QUEUE_H
#define NODEDB_DDL_QUEUE_H

#include "compat.h"

#include "storage/lock.h"

/* Held exclusively by this node's open transaction that has changed the schema. */
extern LOCKTAG ddl_queue_tag(Oid database);
/* Also held, in share mode, if that transaction's role is not a superuser. */
extern LOCKTAG ddl_queue_tag_of_ordinary(Oid database);
#endif
