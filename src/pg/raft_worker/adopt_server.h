/*
 * adopt_server.h: the raft worker's part in adopting a server and in leaving a cluster
 * (../adoption/README.md).
 */
#ifndef NODEDB_RAFT_ADOPT_SERVER_H
#define NODEDB_RAFT_ADOPT_SERVER_H

#include "worker.h"

/* Is the cluster being created on a server whose clients must not notice it? */
extern bool adopt_is_founding(void);
/* Answer a join request while a conversion is unfinished. Returns false in all other cases. */
extern bool adopt_refuse_join(const uint8 *request, size_t len, NdBuf *answer);
/*
 * Carry out a request of leave_cluster(), if there is one. Returns true if that has removed the
 * log. It does not return if the node was running, because a process runs only one node.
 */
extern bool adopt_serve_leaving(void);

/* adopt.c: remove the log unless it may belong to a live node. Returns ND_WRONG_CLUSTER then. */
extern NdStatus adopt_remove_log(bool is_own);

#endif
