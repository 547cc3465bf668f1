/*
 * link.h: the coordinator's end of the connection to a branch on another node.
 *
 * A link belongs to one transaction. It carries messages of any size in both directions, in order
 * and exactly once, until it is lost. They travel on a channel between the two processes, or the
 * raft workers of the two nodes relay them.
 */
#ifndef NODEDB_REMOTE_LINK_H
#define NODEDB_REMOTE_LINK_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

typedef struct Link Link;

/*
 * Ask `node` for a branch in the current database. This does not wait: the first message asks. The
 * node refuses the link if it has no free branch within `wait_ms`. An urgent link may take any of
 * the reserved branches.
 */
extern Link *link_open(NdNodeId node, int wait_ms, bool is_urgent);

/*
 * Send a message. Waits only for buffer space, and serves interrupts meanwhile. After an error the
 * message is not delivered, and the link is still usable. A lost link discards the message.
 */
extern void link_send(Link *link, const char *data, Size len);
/* The same for a short message in an abort callback: no error, and no interrupt is served. */
extern void link_send_quietly(Link *link, const char *data, Size len);

typedef enum LinkResult
{
	LINK_RECEIVED,
	LINK_TIMED_OUT,
	LINK_WAS_REFUSED, /* the node had no free branch, so no message was served */
	LINK_WAS_LOST
} LinkResult;

/*
 * Wait for the next message and append it to `into`. Interrupts are served, and a message that an
 * error has interrupted is returned whole by the next call.
 */
extern LinkResult link_receive(Link *link, StringInfo into, int timeout_ms);

/*
 * Call node_excludes_conflicts() on the link's node, with up to LINK_PIECE_BYTES. The link must have
 * sent a message. Returns false if it is lost. After an error, the caller must close the link.
 */
extern bool link_excludes_conflicts(Link *link, NdGroupId group, const void *entry, Size len);

/* Cancel the last message, if the branch is serving it or has yet to. Raises no error. */
extern void link_cancel(Link *link);

/* End the branch, even if it is busy, and free the link. Raises no error and does not wait. */
extern void link_close(Link *link);

/* Whether the link is known to be lost. This does not wait. */
extern bool link_is_lost(Link *link);

/*
 * Allow a timer to end the branches of these links, because the process may be waiting for its client
 * by then. That happens after a second, unless a function of this header is called before. Each of
 * them revokes the permission.
 */
extern void link_park(const List *spare_links);
extern bool link_any_is_parked(void);
/* Whether the timer or a last reply has ended the link's branch. The link then counts as lost. */
extern bool link_was_reclaimed(Link *link);

/* Allow the branch to end with its first reply. This has no effect after the first message. */
extern void link_expect_one_request(Link *link);

/* ---- the branch's end (branch/worker.c) ---- */

struct BranchSlot;

/* The next link of this idle branch, or NULL. It counts as lost once the slot says that it ended. */
extern Link *link_accept(struct BranchSlot *slot);
/* Send a reply and end the link, if the coordinator allows that. Otherwise returns false. */
extern bool link_send_last(Link *link, const char *data, Size len);
/* The next message in memory that the caller must pfree(), or NULL if none is complete yet. */
extern char *link_poll(Link *link, Size *len);
/* Like link_is_lost(), but without reading, which could complete a message unnoticed. */
extern bool link_was_lost(Link *link);

#endif
