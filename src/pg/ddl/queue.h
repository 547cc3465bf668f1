/*
 * queue.h: the line in which schema changes stand, as locks of this server (queue.c). The guard looks
 * at it: who keeps others waiting, and does nothing?
 */
#ifndef NODEDB_DDL_QUEUE_H
#define NODEDB_DDL_QUEUE_H

#include "compat.h"

#include "storage/lock.h"

/* Held, exclusively, by the open transaction of this node that has changed the schema. */
extern LOCKTAG ddl_queue_tag(Oid database);
/* Held besides, shared, when its role is no superuser. */
extern LOCKTAG ddl_queue_tag_of_ordinary(Oid database);
#endif
