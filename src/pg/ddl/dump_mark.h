/*
 * dump_mark.h: the security label with which a dump declares its heap tables node-local.
 */
#ifndef NODEDB_DUMP_MARK_H
#define NODEDB_DUMP_MARK_H

#include "compat.h"

#define DUMP_MARK_LABEL "heap tables are node-local"

/*
 * Set or remove the label in the current database, on this node, as part of the current
 * transaction. The argument is unused, so that databases_run() can call these functions.
 */
extern void dump_mark_set(void *unused);
extern void dump_mark_remove(void *unused);

#endif
