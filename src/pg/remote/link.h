/*
 * link.h: the coordinator's end of the connection to a branch on another node.
 *
 * A link belongs to one transaction. It carries messages of any size in both directions, in order
 * and exactly once, until it is lost. The raft workers of the two nodes relay them.
 */
#ifndef NODEDB_REMOTE_LINK_H
#define NODEDB_REMOTE_LINK_H

#include "nodedb.h"

#include "lib/stringinfo.h"

typedef struct Link Link;

/* Ask `node` for a branch in the current database. This does not wait: the first message asks. */
extern Link *link_open(NdNodeId node);

/* Send a message. Waits only for buffer space. A lost link discards the message. */
extern void link_send(Link *link, const char *data, Size len);
/* The same for a short message in an abort callback: no error, and no interrupt is served. */
extern void link_send_quietly(Link *link, const char *data, Size len);

/*
 * Wait for the next message and append it to `into`. Returns false if the link is lost. Raises
 * 53300 if the node has had no free branch for nodedb.commit_timeout. Interrupts are served, and a
 * message that an error has interrupted is returned whole by the next call.
 */
extern bool link_receive(Link *link, StringInfo into);

/* Cancel the request that the branch is serving, if it is serving one. Raises no error. */
extern void link_cancel(Link *link);

/* End the branch, which rolls back even if it is busy. Raises no error and does not wait. */
extern void link_close(Link *link);

#endif
