/*
 * pushdown.h: runs parts of a query on the nodes that store its tables.
 */
#ifndef NODEDB_PUSHDOWN_H
#define NODEDB_PUSHDOWN_H

#include "nodedb.h"

/* For _PG_init(). */
extern void pushdown_init(void);

#endif
