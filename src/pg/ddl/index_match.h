/*
 * index_match.h: lets a replayed command match the indexes of partitions without running user code.
 */
#ifndef NODEDB_DDL_INDEX_MATCH_H
#define NODEDB_DDL_INDEX_MATCH_H

#include "nodedb.h"

#include "nodes/nodes.h"

/* Call `run`, which replays the statement. The statement need not be analyzed. */
extern void index_match_run(const Node *stmt, void (*run)(void *arg), void *arg);

#endif
