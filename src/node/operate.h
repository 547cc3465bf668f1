/*
 * operate.h: administrative operations and queries, in addition to those in node.h.
 */
#ifndef ND_OPERATE_H
#define ND_OPERATE_H

#include "node.h"

/*
 * Like node_remove_member(), but works on any node. Set *again_tick to 0, and repeat the call about
 * once per tick while it returns ND_BUSY. The member may also be removed after the caller gives up.
 *
 * Returns ND_OK if the member is leaving or has left, ND_INVALID if it is the last voter, and
 * ND_NOTFOUND if it never existed.
 */
NdStatus node_want_removal(Node *n, NdNodeId member, uint64_t *again_tick);

/*
 * Whether the member is connected, healthy and not drained, as far as this node knows. A joining
 * node must not replace such a member, because its ID is more likely a mistake.
 */
bool node_member_is_in_service(const Node *n, NdNodeId member);

/* Replace NodeCallbacks.clock_us. */
void node_set_clock(Node *n, uint64_t (*clock_us)(void *ctx));

/* Return the lagging member that prevents log truncation, or 0. */
NdNodeId node_log_held_by(Node *n);

/*
 * A node without connections asks another node whether it is still a member, with a one-shot
 * request (transport.h). node_encode_standing() builds the request, and node_removed_says() reads
 * the response. Version 0.1 does not know the request, and its response is ignored.
 */
NdStatus node_encode_standing(NdNodeId self, NdBuf *question);
bool node_removed_says(const uint8_t *answer, size_t len);

/* For join.c: if the request is that membership check, fill in the answer and return true. */
bool node__answer_standing(const Node *n, const uint8_t *request, size_t len, NdBuf *answer);
/* For grow.c: on the leader of group 0, handle another node's node_want_removal() request. */
void node__take_removal(Node *n, const uint8_t *wish, size_t len);

#endif
