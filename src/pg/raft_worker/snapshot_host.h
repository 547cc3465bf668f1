/*
 * snapshot_host.h: connects the protocol of cluster snapshots (node/snapshots.h) to the backends'
 * requests and to this replica's history.
 */
#ifndef NODEDB_SNAPSHOT_HOST_H
#define NODEDB_SNAPSHOT_HOST_H

#include "worker.h"

extern void snapshot_host_start(void);
/* Call this in each iteration. Returns true if node_work() has messages to send. */
extern bool snapshot_host_turn(void);
/* NodeCallbacks.deliver: passes the entry to requests_deliver(), and records an OUTCOME. */
extern NdStatus snapshot_host_deliver(void *ctx, const NodeDelivery *d);

#endif
