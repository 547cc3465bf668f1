/*
 * messages.h: carries messages between the hosts of two nodes, outside the Raft logs.
 *
 * The driver does not look at the bytes. A message may be lost, but is never duplicated, and the
 * messages to one peer arrive in order. A node ignores the messages of a service that it has no
 * handler for, and release 0.5 ignores all of them.
 */
#ifndef ND_NODE_MESSAGES_H
#define ND_NODE_MESSAGES_H

#include "node.h"

/* Called inside node_frame(). The bytes are valid during the call. The handler may send. */
typedef void (*NodeMessageHandler)(void *ctx, NdNodeId from, const uint8_t *data, size_t len);

void node_message_set_handler(Node *n, WireService service, NodeMessageHandler handler, void *ctx);

/* Queue a message for the next node_work(). Returns false if the peer is not connected. */
bool node_message_send(Node *n, NdNodeId to, WireService service, const uint8_t *data, size_t len);

#endif
