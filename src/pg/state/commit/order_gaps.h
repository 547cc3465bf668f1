/*
 * order_gaps.h: the groups that lack an earlier commit of a session whose later commit this node has.
 *
 * An entry does not wait for its predecessors in a stalled group (node/predecessors.h). That opens a
 * *gap* in the stalled group, which closes once the predecessors are applied. A snapshot that was
 * taken in between must not read the group (session/read_gaps.c).
 *
 * The *gap clock* counts the gaps that have closed since the server started. Only the raft worker
 * writes any of this.
 *
 * Invariants:
 * 1. A gap is open and on disk before the later commit is delivered.
 * 2. Its file stays until the predecessors are durable. The file has no index, so after a restart
 *    the gap closes at a read index of the group.
 * 3. The files belong to the tables. A node copy replaces them with the sender's, including those
 *    of the gaps that were open at the end of its backup (raft_worker/sender.c).
 */
#ifndef NODEDB_ORDER_GAPS_H
#define NODEDB_ORDER_GAPS_H

#include "nodedb.h"

#define ORDER_GAP_OPEN PG_UINT64_MAX
#define ORDER_GAP_FILE "global/nodedb_order_gap_" /* followed by the group */

extern Size order_gaps_shmem_size(void);
extern void order_gaps_shmem_init(void *at, bool found);

/* ---- sessions ---- */

extern uint64 order_gaps_clock(void);
/*
 * The clock when the group's last gap closed, 0 if it has had none, or ORDER_GAP_OPEN. A snapshot can
 * read the group if this value, read after the snapshot, is at most a clock that was read before it.
 */
extern uint64 order_gaps_closed_at(NdGroupId group);
/* The highest such value of all groups. */
extern uint64 order_gaps_latest(void);

/* ---- raft worker ---- */

/* The group has a gap until `index` is applied. Returns false if the gap could not be stored. */
extern bool order_gaps_open(NdGroupId group, uint64 index);
/* Call this in each iteration. */
extern void order_gaps_close_filled(void);

#endif
