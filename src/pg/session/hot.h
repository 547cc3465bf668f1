/*
 * hot.h: tables whose rows several nodes fight for: transactions of this node lost there lately.
 *
 * A loss counts for its own session, for the next 100 commits: so its next attempt waits. Other
 * sessions follow after three losses with few commits between, for each has to start a process on
 * another node. Five such losses count for ten minutes.
 */
#ifndef NODEDB_HOT_H
#define NODEDB_HOT_H

#include "compat.h"

extern Size hot_shmem_size(void);
extern void hot_shmem_init(void *at, bool found);

/* This transaction has lost. Looks nothing up. */
extern void hot_note_loss(void);
extern bool hot_is(Oid relid);

#endif
