/*
 * only_scan.h: recognizes a transaction that consists of one scan, for remote_set_only_request().
 */
#ifndef NODEDB_REMOTE_ONLY_SCAN_H
#define NODEDB_REMOTE_ONLY_SCAN_H

#include "nodedb.h"

#include "nodes/execnodes.h"

/*
 * If the client's query is outside a transaction block, and only returns columns of one plan node,
 * return that node. Otherwise return NULL.
 */
extern const PlanState *only_scan_find(void);

#endif
