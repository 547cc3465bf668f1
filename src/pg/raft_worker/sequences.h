/*
 * sequences.h: carries requests for ordered sequences to the holder (sequence_holder.h).
 */
#ifndef NODEDB_RAFT_WORKER_SEQUENCES_H
#define NODEDB_RAFT_WORKER_SEQUENCES_H

#include "state/commit/sequence_holder.h"

/* Call this once the node exists. */
extern void sequences_start(void);
/* Call this before node_work(). Returns true if a request waits for this node's applier. */
extern bool sequences_turn(uint64 now_ms);

#endif
