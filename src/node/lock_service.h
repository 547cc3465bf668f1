/*
 * lock_service.h: runs the cluster's row and table locks (core/locks) on a node.
 */
#ifndef ND_NODE_LOCK_SERVICE_H
#define ND_NODE_LOCK_SERVICE_H

#include "../core/locks/locks.h"
#include "node.h"

/*
 * Starts the service. The node owns it, and does everything that locks.h asks of a node driver; the
 * host calls the other functions on *out, and node_work() afterwards. Returns ND_OK or ND_NOMEM.
 *
 * A host that calls this also sets WIRE_FORMAT_LOCKS in NodeConfig.formats, and takes locks only
 * when node_format() says that all members read it.
 */
NdStatus node_start_locks(Node *n, const LockHost *host, Locks **out);

#endif
