/*
 * crossing.h: transactions that hold locks on several nodes, and their deadlocks.
 *
 * PostgreSQL sees the circles of its own node. In one over several nodes, some transaction waits on one
 * of them for an older one, which itself waits on another. The younger gives up, with 40P01, when both
 * have waited for deadlock_timeout. Every such circle has one, for in none can each wait for a younger
 * one; and nobody collects who waits for whom. The price: two that wait so without a circle look the
 * same.
 *
 * Who looks: a process of the older transaction on the node where the younger waits for it. It is idle,
 * or it waits for another node's answer, so it can.
 */
#ifndef NODEDB_BRANCH_CROSSING_H
#define NODEDB_BRANCH_CROSSING_H

#include "nodedb.h"

#include "nodes/lockoptions.h"

extern void crossing_init(void); /* a hook */
extern Size crossing_shmem_size(void);
extern void crossing_shmem_init(void *at, bool found);

/* The transaction of this process has locks on other nodes, too. born: the same on all of them. */
extern void crossing_begin(uint64 born);
extern void crossing_end(void); /* idempotent */
/* The session's transaction, as other nodes are told of it. Older ones have lower numbers. */
extern uint64 crossing_born(void);
/*
 * The caller's transaction waits on another node: end younger ones that have waited here for it, or for
 * who waits for it, for deadlock_timeout.
 */
extern void crossing_end_younger(void);
/* A deadlock between these has its SQLSTATE for handlers, too, not only for the client. */
extern void crossing_watch(ErrorContextCallback *context);
extern void crossing_watch_end(ErrorContextCallback *context);

/* Has somebody waited for this process for deadlock_timeout? */
extern bool crossing_is_awaited(void);

/*
 * Locks a row's key (row.h) on this node until the transaction ends; modes exclude each other as in
 * heap. False: another one has it, and nobody was to wait.
 */
extern bool crossing_lock_row(uint64 hash, LockTupleMode mode, bool waits);

#endif
