/*
 * chores.h: the tasks for which a database's lease worker starts other workers: index builds,
 * sharding, comparison, repair and cluster-wide slots.
 */
#ifndef NODEDB_CHORES_H
#define NODEDB_CHORES_H

#include "nodedb.h"

extern Size chores_shmem_size(void);
extern void chores_shmem_init(void *at, bool found);

/*
 * Run each task in a transaction of its own, and switch to `context`. Returns false if work remains.
 * The lease worker must then call this again soon, and must not exit.
 */
extern bool chores_run(MemoryContext context);

#endif
