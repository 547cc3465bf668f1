/*
 * parallel.h: replays a backlog of tickets in several processes. README.md, "Parallel appliers",
 * has the design.
 */
#ifndef NODEDB_APPLY_PARALLEL_H
#define NODEDB_APPLY_PARALLEL_H

#include "nodedb.h"
#include "state/applier/parallel_appliers.h"

extern Size parallel_shmem_size(void);
extern void parallel_shmem_init(void *at, bool found);

extern bool parallel_is_worker(int pid);

/* ---- the applier, while it holds `replaying_applier` and has no transaction ---- */

/*
 * If there is a backlog, let parallel appliers replay it until something requires the applier. No
 * run is open when this returns. `database` is the applier's database ID.
 *
 * Returns true if tickets were handed out, so that the caller must look for its next batch again.
 * Otherwise the caller replays its batch of *n tickets, and *n may have been reduced.
 */
extern bool parallel_apply(Oid database, uint32 *n);
/* The applier has nothing to do. It may call this without `replaying_applier`. */
extern void parallel_note_idle(void);
/* Before the applier exits: roll back the open runs, and wait until they have ended. */
extern void parallel_abort(void);

#endif
