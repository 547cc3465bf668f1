/*
 * throttle.h: delays the result of a commit while the other nodes cannot keep up
 * (core/flow/README.md). The raft worker sets the pace (raft_worker/flow_control.c).
 *
 * Invariants:
 * 1. A backend waits only after its transaction has committed and released its locks. So the delay
 *    causes no conflict, blocks no applier, and counts toward no timeout of the commit.
 * 2. The wait raises no error. A cancel or termination request ends it.
 * 3. nodedb's own background workers never wait, because sessions may be waiting for them.
 */
#ifndef NODEDB_THROTTLE_H
#define NODEDB_THROTTLE_H

#include "compat.h"

#include "core/flow/flow.h"

typedef struct ThrottleStatus
{
	NdNodeId waits_for;		/* the best other data voter; 0 if commits are not being delayed */
	uint32 catch_up_ms;		/* of that voter */
	uint32 own_catch_up_ms; /* of this node */
	uint64 commits;			/* delayed since the server started */
	uint64 delay_us;
} ThrottleStatus;

extern Size throttle_shmem_size(void);
extern void throttle_shmem_init(void *at, bool found);

/* Count an entry with changes of the current transaction. */
extern void throttle_note_entry(Size bytes);

/* Publish the raft worker's results. Returns whether a backend has waited since the last call. */
extern bool throttle_publish(const FlowControl *control, uint32 own_catch_up_ms);

extern ThrottleStatus throttle_status(void);

#endif
