/*
 * node_calls.h: fuzz_node's calls (src/node/calls.h), and what its peers send about calls.
 *
 * Whatever the peers send, only a call that is under way ends, and a failure has no reply.
 */
#ifndef FUZZ_NODE_CALLS_H
#define FUZZ_NODE_CALLS_H

#include "../../src/core/wire/wire_backends.h"
#include "../../src/node/calls.h"

#include "fuzz.h"

#define CALL_SLOTS 3

typedef struct FuzzCalls
{
	Node *node;
	NodeCalls *calls;
	uint32_t incarnation;
	uint64_t count;
	bool is_open[CALL_SLOTS];
} FuzzCalls;

/* The body's last byte chooses the result, and a request that has waited three times is answered. */
static CallStatus serve_call(void *ctx, CallRequest *request, NdBuf *reply)
{
	size_t len = nd_reader_left(&request->body);
	const uint8_t *body = nd_read_bytes(&request->body, len);

	(void) ctx;
	nd_buf_bytes(reply, body, len);
	return len == 0 || request->progress++ == 3 ? CALL_OK : body[len - 1] % (CALL_ELSEWHERE + 1);
}

static void end_call(void *ctx, uint32_t slot, CallStatus status, const uint8_t *reply, size_t len)
{
	FuzzCalls *f = ctx;

	MUST(slot < CALL_SLOTS && f->is_open[slot] && status < CALL_LATER);
	MUST(len == 0 || (status == CALL_OK && reply != NULL));
	f->is_open[slot] = false;
}

static void calls_start(FuzzCalls *f, Node *node, uint32_t incarnation)
{
	*f = (FuzzCalls){.node = node, .incarnation = incarnation};
	f->calls = node_calls_create(node, &(CallHost){serve_call, end_call, f, CALL_SLOTS});
	MUST(f->calls != NULL);
}

/* Begin a call, or receive a message whose ID is near one that is in use. */
static void calls_event(FuzzCalls *f, NdReader *choices, NdNodeId peer)
{
	uint8_t what = nd_read_u8(choices);
	uint8_t how = nd_read_u8(choices);
	uint32_t slot = nd_read_u8(choices) % (CALL_SLOTS + 1);
	uint64_t number = f->count - how % 3;
	bool is_old = what % 4 == 1;
	NdBuf message;
	NdBuf frame;

	nd_buf_init(&message);
	nd_buf_init(&frame);
	if (is_old)
		wire_backends_put(&message,
						  &(WireBackendsMessage){.kind = 1 + what / 4 % 6,
												 .id = (uint64_t) f->incarnation << 48 ^ number});
	else
	{
		nd_buf_u8(&message, what / 4 % 6);
		nd_buf_u32(&message, f->incarnation - (how >= 224));
		nd_buf_u32(&message, slot);
		nd_buf_u64(&message, number);
	}
	for (int i = how / 4 % 8; i > 0; i--)
		nd_buf_u8(&message, nd_read_u8(choices));
	if (what % 4 == 0 && slot < CALL_SLOTS)
	{
		NodeCall call = {how % 3, what / 4 % 5, how % 4, 10 * (how / 8), what >= 128};

		f->count++;
		f->is_open[slot] = node_call(f->calls, slot, call, message.data, message.len) == CALL_LATER;
	}
	else
	{
		wire_put_message(&frame, &(WireMessage){is_old ? WIRE_SERVICE_BACKENDS : WIRE_SERVICE_CALLS,
												message.data, message.len});
		node_frame(f->node, peer, frame.data, frame.len);
	}
	nd_buf_free(&message);
	nd_buf_free(&frame);
}

#endif
