/*
 * routes.h: what backends may know of a data group's log without a replica of it (node/routes.h).
 */
#ifndef NODEDB_ROUTES_H
#define NODEDB_ROUTES_H

#include "nodedb.h"

#include "node/routes.h"

extern Size routes_shmem_size(void);
extern void routes_shmem_init(void *at, bool found);

/* For the raft worker. */
extern void routes_publish(NdGroupId group, const NodeRoute *route);

/*
 * A committed index of any group: its watermark if it is local, and otherwise a recent index or 0.
 * It says nothing about what this transaction has seen.
 */
extern uint64 routes_known_index(NdGroupId group);

/*
 * The highest index at which a session of this node has committed in a group without the rows. A
 * session records it before it releases its table locks.
 */
extern void routes_note_own_commit(NdGroupId group, uint64 index);
extern uint64 routes_own_commit(NdGroupId group);

/* These two are false in a cluster that is not partial. */
extern bool routes_lacks_leader(NdGroupId group);
/* Whether requests fail at once, because most of the group's replicas have been gone for a while. */
extern bool routes_is_unavailable(NdGroupId group);

/* Raise 57P03 for a group that has no majority. The transaction must have had no effect. */
pg_noreturn extern void routes_raise_unavailable(NdGroupId group);

#endif
