/*
 * request_batch.h: collects commits and strong reads into larger batches while all cores are busy.
 *
 * The kernel runs the raft worker as soon as it is woken, ahead of the backends that wait for a
 * core. So its batches stay small under load, and each costs messages, wakeups and syncs on several
 * nodes. If many sessions are active and processes wait for a core, the worker therefore takes
 * requests only when several have arrived. The cores have other work meanwhile.
 *
 * Invariants:
 * 1. Only the time at which the worker takes a request changes, by at most REQUEST_BATCH_MS.
 * 2. No wakeup is lost. A session publishes its request before it joins a batch, and the worker
 *    closes the batch before it looks for requests.
 * 3. A batch waits for at most a third of the active sessions, and for no more requests than there
 *    are processes without a core. With an idle core or few sessions, nothing waits.
 * 4. Batching pauses if batches stay small, as when the sessions wait for each other's locks.
 */
#ifndef NODEDB_REQUEST_BATCH_H
#define NODEDB_REQUEST_BATCH_H

#include "nodedb.h"

#define REQUEST_BATCH_MS 4

extern Size request_batch_shmem_size(void);
extern void request_batch_shmem_init(void *at, bool found);

/* ---- sessions, after they have published a request ---- */

/* Returns true if the request has joined a batch, so that the caller need not wake the worker. */
extern bool request_batch_join(void);
/* For a request that must not wait. Returns true if it has closed a batch and woken the worker. */
extern bool request_batch_hurry(void);

/* ---- raft worker ---- */

/* Call this at each tick. */
extern void request_batch_tick(void);
/* Call this before looking for requests. It closes a batch that is full or old. */
extern void request_batch_check(uint64 now_ms);
/* Call this afterward. It opens the next batch if that is useful. */
extern void request_batch_open(uint64 now_ms);
/* When the open batch must be closed. If it is 0, there is none, and requests may be taken. */
extern uint64 request_batch_due_ms(void);

#endif
