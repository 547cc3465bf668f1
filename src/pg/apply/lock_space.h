/*
 * lock_space.h: makes room when a full lock table blocks the applier.
 */
#ifndef NODEDB_LOCK_SPACE_H
#define NODEDB_LOCK_SPACE_H

#include "nodedb.h"

/*
 * The applier calls this outside a transaction, after each "out of shared memory" error. It aborts
 * the session that fills the lock table. If there is none, it periodically logs which setting to
 * increase.
 */
extern void lock_space_make(void);
/* The guard calls this in each iteration. It does the same if a ticket waits and the table is full. */
extern void lock_space_watch(void);
/* The lock table's nominal size. More locks may fit into spare shared memory. */
extern uint32 lock_space_capacity(void);

#endif
