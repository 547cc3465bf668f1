/*
 * worker_tasks.h: the tasks for which a database's lease worker starts other workers: index builds,
 * sharding, comparison, repair, index rebuilds and cluster-wide slots. It writes page marks itself.
 */
#ifndef NODEDB_WORKER_TASKS_H
#define NODEDB_WORKER_TASKS_H

#include "nodedb.h"

extern Size worker_tasks_shmem_size(void);
extern void worker_tasks_shmem_init(void *at, bool found);

/*
 * Run each task in a transaction of its own, and switch to `context`. Returns false if work remains.
 * The lease worker must then call this again soon, and must not exit.
 */
extern bool worker_tasks_run(MemoryContext context);

#endif
