/*
 * session_order.h: makes a snapshot that contains a session's commit contain its earlier commits.
 *
 * One group's log has that property by itself. When a session commits in another group than before,
 * its entry names the earlier commits as *predecessors*, and the nodes respect them
 * (node/predecessors.h). A session that stays in the same groups sends nothing and never waits.
 *
 * Invariants:
 * 1. A part names every group in which the session has committed since its last commit in the part's
 *    group, except the groups of its own transaction. Older commits were named by that last one.
 * 2. With a replication factor, a strong read of the part's group lies between the earlier commits
 *    and the proposal, so the part follows every OUTCOME that they follow in their own groups.
 *    Without a factor that holds anyway, because this node has applied those OUTCOMEs in all groups.
 */
#ifndef NODEDB_SESSION_ORDER_H
#define NODEDB_SESSION_ORDER_H

#include "capture/parts.h"

/* Call this before each proposal. Raises 57P03 if a group that it must read has no majority. */
extern void session_order_prepare(const TxnPart *parts, uint32 n);
/* Begin the entry of the part in this group with its predecessors, if it has any. */
extern void session_order_encode(NdBuf *entry, NdGroupId group);
/* The last proposal is committed, and the indexes of its parts are known. Raises no error. */
extern void session_order_committed(void);

#endif
