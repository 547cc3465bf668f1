/*
 * eviction.h: aborts the transactions that keep the mover from locking a table
 * (../scale/moves/README.md). They fail with 40001.
 */
#ifndef NODEDB_EVICTION_H
#define NODEDB_EVICTION_H

#include "nodedb.h"

#include "storage/lock.h"

/* Abort all holders now, with this detail. */
extern void eviction_abort_holders(const LOCKTAG *tag, const char *reason);

/*
 * Call this before waiting for a table's lock. The guard aborts the transactions that still hold it
 * after `grace_ms`. The queued request keeps new ones out meanwhile, so short ones rarely fail.
 */
extern void eviction_begin(int grace_ms);
/* Call this after the wait, also at an error or an exit: another process will get the PGPROC. */
extern void eviction_end(void);
/* For the guard. Returns whether it should call again soon. */
extern bool eviction_watch(void);

#endif
