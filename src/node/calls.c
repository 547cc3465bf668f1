/*
 * calls.c: the caller's and the server's side of a call (calls.h).
 *
 * A message is its u8 kind, the caller's u32 incarnation, the u32 slot and the u64 number, and then:
 *
 *   SEQUENCE  the body of a CALL_SEQUENCE for any incarnation
 *   REQUEST   u8 command, u32 incarnation of the receiver or 0 for any, and the body
 *   REPLY     the body
 *   FAILURE   u8 CallStatus
 *
 * Release 0.6 knows SEQUENCE and REPLY, and ignores the other kinds.
 */
#include "calls.h"

#include "core/wire/wire_backends.h"
#include "node/placement/replicas_internal.h"
#include "node_internal.h"

#define RESEND_MS 50 /* doubles, so that a slow link is not flooded with copies */
#define RESEND_MS_MAX 200
#define ABANDON_MS 1000 /* a caller that is silent for so long has given up or asks another node */
#define FORGET_MS 60000
#define BUCKETS 1024

#define OLD_ID_OFFSET 2 /* of WireBackendsMessage.id */
#define OLD_SLOTS 256	/* requests of release 0.6 take turns in these, from CALL_SLOTS_MAX on */
#define OLD_ABANDON_MS 10000

enum
{
	MESSAGE_SEQUENCE = 1,
	MESSAGE_REPLY = 2,
	MESSAGE_REQUEST = 3,
	MESSAGE_FAILURE = 4
};

typedef struct CallId
{
	uint32_t incarnation;
	uint32_t slot;
	uint64_t number;
} CallId;

/* The call in one of this node's slots. */
typedef struct Outgoing
{
	CallId id; /* number 0: there is none */
	NodeCall call;
	NdBuf body;
	bool is_old;		  /* it is in the format of release 0.6, and so must not be repeated */
	NdNodeId sent_to;	  /* 0: it has not been sent, or the connection has broken since */
	uint32_t incarnation; /* of call.node when the request was first sent; else 0 */
	uint32_t resend_ms;
	uint64_t resend_tick;
	uint64_t deadline_tick;
} Outgoing;

/* The latest request from one slot of one node. */
typedef struct Incoming
{
	struct Incoming *next; /* in its bucket */
	struct Incoming *next_waiting;
	bool is_waiting;
	CallId id;
	CallRequest request;
	CallStatus status;
	NdBuf bytes;	 /* the request's body, and then the reply's */
	uint64_t old_id; /* of a request in the format of release 0.6 */
	uint64_t abandon_tick;
} Incoming;

struct NodeCalls
{
	Node *node;
	CallHost host;
	uint64_t last_tick;
	uint64_t last_number;
	NdBuf message; /* this and the next: scratch space */
	NdBuf reply;
	Incoming *buckets[BUCKETS];
	Incoming *waiting; /* those that a handler has yet to answer, oldest first */
	Incoming **waiting_end;
	uint64_t old_count;
	Outgoing outgoing[]; /* by slot */
};

static uint64_t ticks_of(const NodeCalls *c, uint32_t ms)
{
	return (uint64_t) ms / c->node->config.tick_ms + 1;
}

static void begin_message(NodeCalls *c, uint8_t kind, CallId id)
{
	nd_buf_reset(&c->message);
	nd_buf_u8(&c->message, kind);
	nd_buf_u32(&c->message, id.incarnation);
	nd_buf_u32(&c->message, id.slot);
	nd_buf_u64(&c->message, id.number);
}

static void take_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len);

/* A message to this node is handled at once. One that found no memory counts as lost. */
static void send_message(NodeCalls *c, NdNodeId to, WireService service)
{
	if (c->message.failed)
		return;
	if (to == c->node->config.self)
		take_message(c, to, c->message.data, c->message.len);
	else
		(void) node_message_send(c->node, to, service, c->message.data, c->message.len);
}

/* Release 0.6 has the ID of a CALL_SESSIONS inside the body, and a service for it. */
static void send_old_message(NodeCalls *c, NdNodeId to, uint64_t id, const NdBuf *body)
{
	size_t rest = OLD_ID_OFFSET + sizeof(id);

	if (body->len < rest)
		return;
	nd_buf_reset(&c->message);
	nd_buf_bytes(&c->message, body->data, OLD_ID_OFFSET);
	nd_buf_u64(&c->message, id);
	nd_buf_bytes(&c->message, body->data + rest, body->len - rest);
	send_message(c, to, WIRE_SERVICE_BACKENDS);
}

static uint64_t old_id_of(CallId id)
{
	return ((uint64_t) id.incarnation << 48) ^ id.number;
}

/* ---- the caller ---- */

static void end_call(NodeCalls *c, Outgoing *out, CallStatus status, const uint8_t *reply,
					 size_t len)
{
	out->id.number = 0;
	c->host.done(c->host.ctx, out->id.slot, status, reply, status == CALL_OK ? len : 0);
}

static void send_request(NodeCalls *c, const Outgoing *out)
{
	if (out->call.command == CALL_SEQUENCE && out->incarnation == 0)
		begin_message(c, MESSAGE_SEQUENCE, out->id);
	else
	{
		begin_message(c, MESSAGE_REQUEST, out->id);
		nd_buf_u8(&c->message, (uint8_t) out->call.command);
		nd_buf_u32(&c->message, MUTANT(NODE_CALL_ANY_INCARNATION) ? 0 : out->incarnation);
	}
	nd_buf_bytes(&c->message, out->body.data, out->body.len);
	send_message(c, out->sent_to, WIRE_SERVICE_CALLS);
}

/* Send the request if that is due. Returns false if the call needs a connection and has none. */
static bool pursue_call(NodeCalls *c, Outgoing *out)
{
	const Node *n = c->node;
	const NodeGroup *g = out->call.node == 0 ? node__group(n, out->call.group) : NULL;
	NdNodeId to = g != NULL ? node__group_leader(g) : out->call.node;
	const NodePeer *peer = node__peer(n, to);

	if (to != n->config.self && (peer == NULL || !peer->up))
	{
		out->sent_to = 0;
		return !out->call.needs_connection;
	}
	if (to != out->sent_to)
		out->resend_ms = RESEND_MS;
	else if (n->tick < out->resend_tick)
		return true;
	else if (out->resend_ms < RESEND_MS_MAX)
		out->resend_ms *= 2;
	out->sent_to = to;
	out->resend_tick = c->node->tick + ticks_of(c, out->resend_ms);
	if (out->is_old && out->incarnation != 0)
		return true;
	if (out->call.node != 0 && peer != NULL && out->incarnation == 0)
		out->incarnation = peer->incarnation;
	if (out->is_old)
		send_old_message(c, to, old_id_of(out->id), &out->body);
	else
		send_request(c, out);
	return true;
}

CallStatus node_call(NodeCalls *c, uint32_t slot, NodeCall call, const void *body, size_t len)
{
	const Node *n = c->node;
	Outgoing *out = &c->outgoing[slot];

	*out = (Outgoing){.id = {n->config.incarnation, slot, ++c->last_number},
					  .call = call,
					  .body = out->body,
					  .is_old = call.command == CALL_SESSIONS && call.node != 0 &&
								call.node != n->config.self && node_format(n, WIRE_FORMAT_ROWS) < 2,
					  .deadline_tick = c->node->tick + ticks_of(c, call.timeout_ms)};
	nd_buf_reset(&out->body);
	nd_buf_bytes(&out->body, body, len);
	if (!out->body.failed && pursue_call(c, out))
		return CALL_LATER;
	node_call_cancel(c, slot);
	return out->body.failed ? CALL_FAILED : CALL_DISCONNECTED;
}

void node_call_cancel(NodeCalls *c, uint32_t slot)
{
	c->outgoing[slot].id.number = 0;
}

static void review_calls(NodeCalls *c)
{
	for (Outgoing *out = c->outgoing; out < c->outgoing + c->host.slot_count; out++)
	{
		if (out->id.number == 0)
			continue;
		if (c->node->tick >= out->deadline_tick)
			end_call(c, out, CALL_TIMED_OUT, NULL, 0);
		else if (!pursue_call(c, out))
			end_call(c, out, CALL_DISCONNECTED, NULL, 0);
	}
}

/* ---- the server ---- */

static void send_reply(NodeCalls *c, const Incoming *in)
{
	if (in->id.slot >= CALL_SLOTS_MAX)
	{
		send_old_message(c, in->request.from, in->old_id, &in->bytes);
		return;
	}
	begin_message(c, in->status == CALL_OK ? MESSAGE_REPLY : MESSAGE_FAILURE, in->id);
	if (in->status == CALL_OK)
		nd_buf_bytes(&c->message, in->bytes.data, in->bytes.len);
	else
		nd_buf_u8(&c->message, (uint8_t) in->status);
	send_message(c, in->request.from, WIRE_SERVICE_CALLS);
}

/* Returns NULL if memory is lacking. */
static Incoming *get_incoming(NodeCalls *c, NdNodeId from, uint32_t slot)
{
	Incoming **link = &c->buckets[(from * 131 + slot) % BUCKETS];

	while (*link != NULL && ((*link)->request.from != from || (*link)->id.slot != slot))
		link = &(*link)->next;
	if (*link == NULL && (*link = nd_alloc(sizeof(Incoming))) != NULL)
		**link = (Incoming){.id.slot = slot, .request.from = from, .status = CALL_FAILED};
	return *link;
}

static int compare_ids(CallId a, CallId b)
{
	if (a.incarnation != b.incarnation)
		return a.incarnation < b.incarnation ? -1 : 1;
	return a.number < b.number ? -1 : a.number > b.number;
}

/* Returns NULL if the request is outdated or memory is lacking. */
static Incoming *take_request(NodeCalls *c, CallId id, CallRequest request, uint32_t incarnation)
{
	Incoming *in = get_incoming(c, request.from, id.slot);

	if (in == NULL || (compare_ids(id, in->id) < 0 && !MUTANT(NODE_CALL_LATE_REQUEST)))
		return NULL;
	if (compare_ids(id, in->id) != 0 || (in->status == CALL_OK && MUTANT(NODE_CALL_RUNS_AGAIN)))
	{
		in->id = id;
		in->request = request;
		nd_buf_reset(&in->bytes);
		nd_buf_bytes(&in->bytes, request.body.p, nd_reader_left(&request.body));
		in->status = incarnation == 0 || incarnation == c->node->config.incarnation
						 ? CALL_LATER
						 : CALL_RESTARTED;
	}
	in->abandon_tick = c->node->tick + ticks_of(c, ABANDON_MS);
	if (in->status < CALL_LATER)
		send_reply(c, in);
	else if (!in->is_waiting)
	{
		in->is_waiting = true;
		in->next_waiting = NULL;
		*c->waiting_end = in;
		c->waiting_end = &in->next_waiting;
	}
	return in;
}

static void serve_request(NodeCalls *c, Incoming *in)
{
	nd_reader_init(&in->request.body, in->bytes.data, in->bytes.len);
	nd_buf_reset(&c->reply);
	in->status =
		in->bytes.failed ? CALL_FAILED : c->host.serve(c->host.ctx, &in->request, &c->reply);
	if (in->status >= CALL_LATER)
		return;
	if (in->status == CALL_NO_WORKER && in->id.slot >= CALL_SLOTS_MAX)
		wire_backends_put(&c->reply, &(WireBackendsMessage){.kind = WIRE_BACKENDS_NO_WORKER});
	nd_buf_reset(&in->bytes);
	nd_buf_bytes(&in->bytes, c->reply.data, c->reply.len);
	if (c->reply.failed || in->bytes.failed)
	{
		in->status = CALL_FAILED;
		nd_buf_free(&in->bytes);
	}
	send_reply(c, in);
	if (in->id.slot >= CALL_SLOTS_MAX)
		nd_buf_free(&in->bytes); /* it will not be asked for again */
}

static bool serve_waiting(NodeCalls *c)
{
	Incoming **link = &c->waiting;
	bool is_behind = false;

	while (*link != NULL)
	{
		Incoming *in = *link;
		bool is_wanted = in->status >= CALL_LATER && c->node->tick < in->abandon_tick;

		if (is_wanted)
			serve_request(c, in);
		is_behind |= in->status == CALL_BEHIND;
		in->is_waiting = is_wanted && (in->status == CALL_LATER || in->status == CALL_BEHIND);
		if (in->is_waiting)
			link = &in->next_waiting;
		else
			*link = in->next_waiting;
	}
	c->waiting_end = link;
	return is_behind;
}

/* Free what no caller has asked for lately. A member's IDs stay, so that late copies do not run. */
static void forget_requests(NodeCalls *c, bool all)
{
	for (Incoming **bucket = c->buckets; bucket < c->buckets + BUCKETS; bucket++)
		for (Incoming **link = bucket, *in; (in = *link) != NULL;)
		{
			NdNodeId from = in->request.from;
			bool is_idle = all || c->node->tick >= in->abandon_tick + ticks_of(c, FORGET_MS);

			if (is_idle)
			{
				in->status = CALL_FAILED;
				nd_buf_free(&in->bytes);
			}
			if (all ||
				(is_idle && from != c->node->config.self && node__peer(c->node, from) == NULL))
			{
				*link = in->next;
				nd_free(in);
			}
			else
				link = &in->next;
		}
}

/* ---- messages ---- */

static void take_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	NodeCalls *c = ctx;
	CallRequest request = {.from = from, .command = CALL_SEQUENCE};
	NdReader *r = &request.body;
	uint32_t incarnation = 0;
	uint8_t status = CALL_OK;
	uint8_t kind;
	CallId id;

	nd_reader_init(r, data, len);
	kind = nd_read_u8(r);
	id.incarnation = nd_read_u32(r);
	id.slot = nd_read_u32(r);
	id.number = nd_read_u64(r);
	if (kind == MESSAGE_REQUEST)
	{
		request.command = nd_read_u8(r);
		incarnation = nd_read_u32(r);
	}
	else if (kind == MESSAGE_FAILURE)
		status = nd_read_u8(r);
	if (r->failed || id.slot >= CALL_SLOTS_MAX || id.number == 0)
		return;
	if (kind == MESSAGE_SEQUENCE || kind == MESSAGE_REQUEST)
		(void) take_request(c, id, request, incarnation);
	else if ((kind == MESSAGE_REPLY || kind == MESSAGE_FAILURE) && id.slot < c->host.slot_count &&
			 compare_ids(id, c->outgoing[id.slot].id) == 0)
		end_call(c, &c->outgoing[id.slot], status < CALL_LATER ? status : CALL_FAILED, r->p,
				 nd_reader_left(r));
}

static void take_old_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	NodeCalls *c = ctx;
	WireBackendsMessage m;

	if (wire_backends_decode(data, len, &m) != ND_OK)
		return;
	if (wire_backends_is_request(m.kind))
	{
		uint64_t number = ++c->old_count;
		CallId id = {.slot = CALL_SLOTS_MAX + number % OLD_SLOTS, .number = number};
		Incoming *in = take_request(
			c, id, (CallRequest){from, CALL_SESSIONS, {data, data + len, false}, 0}, 0);

		if (in == NULL)
			return;
		in->old_id = m.id;
		in->abandon_tick = c->node->tick + ticks_of(c, OLD_ABANDON_MS);
		return;
	}
	for (Outgoing *out = c->outgoing; out < c->outgoing + c->host.slot_count; out++)
		if (out->id.number != 0 && out->is_old && out->call.node == from &&
			old_id_of(out->id) == m.id)
			end_call(c, out, m.kind == WIRE_BACKENDS_NO_WORKER ? CALL_NO_WORKER : CALL_OK, data,
					 len);
}

bool node_calls_work(NodeCalls *c)
{
	uint64_t last_tick = c->last_tick;
	bool is_behind;

	c->last_tick = c->node->tick;
	if (c->last_tick != last_tick)
		review_calls(c);
	is_behind = serve_waiting(c);
	/* This comes last, because it must not free a request that is still in the waiting list. */
	if (c->last_tick / ticks_of(c, FORGET_MS) != last_tick / ticks_of(c, FORGET_MS))
		forget_requests(c, false);
	return is_behind;
}

NodeCalls *node_calls_create(Node *n, const CallHost *host)
{
	NodeCalls *c = nd_zalloc(sizeof(NodeCalls) + host->slot_count * sizeof(Outgoing));

	if (c == NULL)
		return NULL;
	c->node = n;
	c->host = *host;
	c->waiting_end = &c->waiting;
	node_message_set_handler(n, WIRE_SERVICE_CALLS, take_message, c);
	node_message_set_handler(n, WIRE_SERVICE_BACKENDS, take_old_message, c);
	return c;
}

void node_calls_destroy(NodeCalls *c)
{
	node_message_set_handler(c->node, WIRE_SERVICE_CALLS, NULL, NULL);
	node_message_set_handler(c->node, WIRE_SERVICE_BACKENDS, NULL, NULL);
	forget_requests(c, true);
	for (uint32_t slot = 0; slot < c->host.slot_count; slot++)
		nd_buf_free(&c->outgoing[slot].body);
	nd_buf_free(&c->message);
	nd_buf_free(&c->reply);
	nd_free(c);
}
