/*
 * barrier.h: stream barriers, which let all nodes agree on one order of several data groups.
 *
 * A barrier is a transaction that updates the row of nodedb.stream_barrier and has a part in every
 * data group. Every node therefore commits the same transactions before it. Its *number* is the sum
 * of its parts' log indexes. merge.h explains how a walsender uses barriers.
 *
 * Invariants:
 * 1. A barrier has a part in every group that has tables. Like LOCK TABLE, it fails if a concurrent
 *    schema change places a table in a group that its node did not know.
 * 2. The numbers of a database's barriers increase, because each barrier waits for the row that the
 *    previous one updated, and so knows at least the same groups.
 */
#ifndef NODEDB_DECODING_BARRIER_H
#define NODEDB_DECODING_BARRIER_H

#include "nodedb.h"

#include "access/xlogdefs.h"

extern Size barrier_shmem_size(void);
extern void barrier_shmem_init(void *at, bool found);

/* Whether the extension's version has barriers. Call this in a transaction. */
extern bool barrier_is_installed(void);
/* How many barriers of this database this node has applied. Requires an SPI connection. */
extern uint64 barrier_count(void);
/* The sum of this node's watermarks, which no applied barrier's number exceeds. */
extern uint64 barrier_watermark_sum(void);

/* Make the current transaction a barrier. It may change only nodedb's tables. Requires SPI. */
extern void barrier_write(void);
/* In a background worker, outside a transaction: commit a barrier and return its number. */
extern uint64 barrier_commit(void);

/*
 * Ask for a barrier that follows this LSN, without waiting. Repeat the call until the barrier has
 * arrived, in case no worker could start. Ends the process if the server is shutting down.
 */
extern void barrier_request(XLogRecPtr lsn);

/*
 * Replace the snapshot of this REPEATABLE READ transaction, which has read nothing, with one that
 * shows exactly the transactions before a new barrier. Returns the barrier's number. Raises 57P03
 * after nodedb.commit_timeout.
 */
extern uint64 barrier_move_snapshot(void);

#endif
