/*
 * shown.h: the lock waits of the whole cluster, for a backend that wants to look at them.
 */
#ifndef NODEDB_LOCKS_SHOWN_H
#define NODEDB_LOCKS_SHOWN_H

#include "shared.h"

/*
 * Has the raft worker collect the waits again, and returns a copy. Raises 57P03 after
 * nodedb.commit_timeout. There are none while the cluster has no locks.
 */
extern ShownWait *lock_shown_waits(uint32 *count);
/* Whether the process of shown[first] waits, directly or through others, for an advisory lock of this backend. */
extern bool lock_shown_leads_to_own_lock(const ShownWait *shown, uint32 count, uint32 first);
/* Whether one of those waits is for this backend. */
extern bool lock_shown_blocks_others(void);

#endif
