/*
 * index_rebuild.h: rebuilds the indexes that are set aside on this node (index_aside.h).
 */
#ifndef NODEDB_INDEX_REBUILD_H
#define NODEDB_INDEX_REBUILD_H

#include "compat.h"

/* A task of the lease worker (worker_tasks.h). It also starts the comparison after a duplicate. */
extern bool index_rebuild_start_if_needed(void);

#endif
