/*
 * bulk_yield.h: rolls back a bulk applier that blocks others while its transaction is still running
 * on the origin.
 */
#ifndef NODEDB_BULK_YIELD_H
#define NODEDB_BULK_YIELD_H

#include "nodedb.h"

#include "storage/lock.h"

/* The guard calls this on each iteration. */
extern void bulk_yield_watch(void);
/*
 * For a process that polls for a table lock instead of waiting for it. Returns true if such a bulk
 * applier holds a conflicting lock. It has then been told to roll back.
 */
extern bool bulk_yield_table(const LOCKTAG *tag, LOCKMODE mode);

#endif
