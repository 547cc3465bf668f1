/*
 * disputes.h: how the raft worker handles entries that nodes cannot apply.
 */
#ifndef NODEDB_RAFT_WORKER_DISPUTES_H
#define NODEDB_RAFT_WORKER_DISPUTES_H

#include "worker.h"

/* NodeCallbacks. */
extern void disputes_outcome(void *ctx, const Dispute *d);
extern bool disputes_holds(void *ctx, NdGroupId group, uint64_t index);

extern void disputes_serve(void); /* answer a StuckRequest, if any */
extern void disputes_tick(void); /* report a stuck applier; quarantine a node with a voided entry */

#endif
