/*
 * cache_limit.h: keeps changes of a sharded table from exhausting the memory of all nodes.
 */
#ifndef NODEDB_DDL_CACHE_LIMIT_H
#define NODEDB_DDL_CACHE_LIMIT_H

#include "ddl_internal.h"

/* At the origin, before a command runs. */
extern void cache_limit_begin(void);
/* Call this whenever the command changes an object. Raises 54000 if ALTER TABLE needs too much. */
extern void cache_limit_check(const DdlCommand *c);
/* On any node, before a replicated command drops the object. */
extern void cache_limit_before_drop(const ObjectAddress *object);

#endif
