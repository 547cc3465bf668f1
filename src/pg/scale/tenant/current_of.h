/*
 * current_of.h: lets WHERE CURRENT OF use a cursor that reads only some shards, or merges them.
 */
#ifndef NODEDB_TENANT_CURRENT_OF_H
#define NODEDB_TENANT_CURRENT_OF_H

#include "nodedb.h"

#include "executor/execdesc.h"

/* Call this for a started query before it runs. */
extern void current_of_skip_other_shards(const QueryDesc *query);

#endif
