/*
 * unused_snapshot.h: keeps concurrent index builds from waiting for this process's snapshot.
 */
#ifndef NODEDB_UNUSED_SNAPSHOT_H
#define NODEDB_UNUSED_SNAPSHOT_H

#include "compat.h"

#include "nodes/pathnodes.h"

/* While this is set, builds ignore the process's snapshot. The transaction's end resets it too. */
extern void unused_snapshot_declare(bool is_unused);

/*
 * Declare that, and wake the builds that are waiting already. Call this repeatedly during a long
 * wait. It does nothing if that could be unsafe, as in INSERT ... SELECT or with an open cursor.
 */
extern void unused_snapshot_release_waiters(void);
/* For the planner: hides the indexes whose builds may have ignored this transaction's snapshot. */
extern void unused_snapshot_limit_indexes(PlannerInfo *root, RelOptInfo *rel);

#endif
