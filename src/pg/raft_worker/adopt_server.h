/*
 * adopt_server.h: the raft worker's part in adopting a server and in leaving a cluster
 * (../operate/adoption/README.md).
 */
#ifndef NODEDB_RAFT_ADOPT_SERVER_H
#define NODEDB_RAFT_ADOPT_SERVER_H

#include "worker.h"

/*
 * Returns true if this state must not be published now. The clients of a server that is being
 * adopted work as on a plain server until the new cluster is completely ready.
 */
extern bool adopt_defers_state(MemberState state);
/* Answer a join request while a conversion is unfinished. Returns false in all other cases. */
extern bool adopt_refuse_join(const uint8 *request, size_t len, NdBuf *answer);
/*
 * Publish a deferred state, and carry out a request of leave_cluster(). Returns true if that has
 * removed the log. It does not return if it stops the node, because a process runs only one node.
 */
extern bool adopt_turn(void);

/* Call this when the node has been created, before it gets its transport. */
extern void adopt_resume_abandonment(void);

/* adopt.c: remove the log unless it may belong to a live node. Returns ND_WRONG_CLUSTER then. */
extern NdStatus adopt_remove_log(bool is_own);

#endif
