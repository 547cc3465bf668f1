/*
 * messages.c: sends the hosts' messages, and passes received ones to their handlers (messages.h).
 */
#include "messages.h"

#include "node_internal.h"

static void put_message(NdBuf *buf, const void *item)
{
	wire_put_message(buf, item);
}

void node_message_set_handler(Node *n, WireService service, NodeMessageHandler handler, void *ctx)
{
	n->services[service].handler = handler;
	n->services[service].ctx = ctx;
}

bool node_message_send(Node *n, NdNodeId to, WireService service, const uint8_t *data, size_t len)
{
	if (!node__connected(n, to))
		return false;
	node__put_item(n, to, put_message, &(WireMessage){service, data, len});
	return true;
}

void node__take_message(Node *n, NdNodeId from, const WireMessage *m)
{
	if (m->service < WIRE_SERVICES && n->services[m->service].handler != NULL)
		n->services[m->service].handler(n->services[m->service].ctx, from, m->data, m->len);
}
