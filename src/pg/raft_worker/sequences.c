/*
 * sequences.c: sends this node's requests for ordered sequences to the holder, and on the holder
 * keeps the requests of all nodes until they can be answered.
 *
 * A backend repeats its request until it has a reply. The holder remembers the last reply to each
 * backend slot of each node and sends it again, so a repeated request does not cause a gap.
 *
 * A message of HOLDER_FORMAT 1 has these fields, in little-endian byte order. A string is its u16
 * length and its bytes.
 *
 *   both     u8 kind, u32 requester's incarnation, u32 slot, u64 request number
 *   request  u32 database ID, string schema, string name, u8 operation, u64 index, u64 wanted,
 *            u64 unused, u64 receipt term, u64 receipt number
 *   reply    u64 index, u64 next, u64 left, u64 increment, u64 generation, u64 receipt term,
 *            u64 receipt number, u8 has position, u64 last, u8 called, u32 SQLSTATE,
 *            string message, string hint
 *
 * Invariant: a reply goes only to the incarnation, slot and request number that asked for it.
 */
#include "sequences.h"

#include "worker.h"

#include "node/messages.h"

#include "lib/ilist.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

/* A backend that has not repeated its request for so long has given up, or asks another node. */
#define ABANDONED_MS ((uint64) 20 * HOLDER_RESEND_MS)
#define FORGET_MS 60000

enum
{
	MESSAGE_REQUEST = 1,
	MESSAGE_REPLY = 2
};

typedef struct Requester
{
	NdNodeId node;
	uint32 slot;
} Requester;

typedef enum CallState
{
	CALL_DROPPED,
	CALL_WAITING, /* it is in the list `waiting` */
	CALL_ANSWERED
} CallState;

/* The latest request of a backend slot. */
typedef struct Call
{
	Requester from; /* hash key */
	uint32 incarnation;
	uint64 number;
	CallState state;
	uint64 heard_ms;
	uint64 awaited; /* for holder_serve() */
	dlist_node link;
	HolderRequest request;
	HolderReply reply;
} Call;

static HTAB *calls = NULL; /* lives as long as the process */
static dlist_head waiting = DLIST_STATIC_INIT(waiting);
static NdBuf buffer;
static uint64 clock_ms; /* as of the last loop iteration */

/* ---- encoding ---- */

static void put_string(const char *text)
{
	nd_buf_u16(&buffer, (uint16) strlen(text));
	nd_buf_bytes(&buffer, text, strlen(text));
}

/* `text` must be zeroed. */
static void read_string(NdReader *r, char *text, size_t size)
{
	size_t len = nd_read_u16(r);
	const uint8 *bytes = nd_read_bytes(r, len);

	if (len >= size)
		r->failed = true;
	else if (bytes != NULL)
		memcpy(text, bytes, len);
}

static void begin_message(uint8 kind, uint32 incarnation, uint32 slot, uint64 number)
{
	nd_buf_reset(&buffer);
	nd_buf_u8(&buffer, kind);
	nd_buf_u32(&buffer, incarnation);
	nd_buf_u32(&buffer, slot);
	nd_buf_u64(&buffer, number);
}

static void send_message(NdNodeId to)
{
	if (!buffer.failed)
		(void) node_message_send(rw.node, to, WIRE_SERVICE_SEQUENCES, buffer.data, buffer.len);
}

static void put_request(const HolderRequest *request)
{
	nd_buf_u32(&buffer, request->sequence.database);
	put_string(request->sequence.schema);
	put_string(request->sequence.name);
	nd_buf_u8(&buffer, request->operation);
	nd_buf_u64(&buffer, request->index);
	nd_buf_u64(&buffer, request->wanted);
	nd_buf_u64(&buffer, request->unused);
	nd_buf_u64(&buffer, request->receipt.term);
	nd_buf_u64(&buffer, request->receipt.number);
}

static bool read_request(NdReader *r, HolderRequest *request)
{
	memset(request, 0, sizeof(*request));
	request->sequence.database = nd_read_u32(r);
	read_string(r, request->sequence.schema, NAMEDATALEN);
	read_string(r, request->sequence.name, NAMEDATALEN);
	request->operation = nd_read_u8(r);
	request->index = nd_read_u64(r);
	request->wanted = nd_read_u64(r);
	request->unused = nd_read_u64(r);
	request->receipt.term = nd_read_u64(r);
	request->receipt.number = nd_read_u64(r);
	return !r->failed && request->operation < HOLDER_OPERATIONS;
}

static void put_reply(const HolderReply *reply)
{
	nd_buf_u64(&buffer, reply->index);
	nd_buf_u64(&buffer, (uint64) reply->values.next);
	nd_buf_u64(&buffer, reply->values.left);
	nd_buf_u64(&buffer, (uint64) reply->values.increment);
	nd_buf_u64(&buffer, (uint64) reply->values.generation);
	nd_buf_u64(&buffer, reply->receipt.term);
	nd_buf_u64(&buffer, reply->receipt.number);
	nd_buf_u8(&buffer, reply->has_position);
	nd_buf_u64(&buffer, (uint64) reply->position.last);
	nd_buf_u8(&buffer, reply->position.called);
	nd_buf_u32(&buffer, (uint32) reply->sqlstate);
	put_string(reply->message);
	put_string(reply->hint);
}

static bool read_reply(NdReader *r, HolderReply *reply)
{
	memset(reply, 0, sizeof(*reply));
	reply->index = nd_read_u64(r);
	reply->values.next = (int64) nd_read_u64(r);
	reply->values.left = nd_read_u64(r);
	reply->values.increment = (int64) nd_read_u64(r);
	reply->values.generation = (int64) nd_read_u64(r);
	reply->receipt.term = nd_read_u64(r);
	reply->receipt.number = nd_read_u64(r);
	reply->has_position = nd_read_u8(r) != 0;
	reply->position.last = (int64) nd_read_u64(r);
	reply->position.called = nd_read_u8(r) != 0;
	reply->sqlstate = (int) nd_read_u32(r);
	read_string(r, reply->message, HOLDER_TEXT_BYTES);
	read_string(r, reply->hint, HOLDER_TEXT_BYTES);
	return !r->failed;
}

/* ---- the holder ---- */

static void send_reply(const Call *call)
{
	if (call->from.node == nodedb_shared->self)
	{
		relay_deliver(call->from.slot, call->number, &call->reply);
		return;
	}
	begin_message(MESSAGE_REPLY, call->incarnation, call->from.slot, call->number);
	put_reply(&call->reply);
	send_message(call->from.node);
}

static void take_request(Requester from, uint32 incarnation, uint64 number,
						 const HolderRequest *request)
{
	bool found;
	Call *call = hash_search(calls, &from, HASH_ENTER_NULL, &found);

	if (call == NULL)
		return;
	if (!found || call->incarnation != incarnation || call->number != number)
	{
		if (found && call->state == CALL_WAITING)
			dlist_delete(&call->link);
		*call = (Call){from, incarnation, number, CALL_DROPPED, .request = *request};
	}
	call->heard_ms = clock_ms;
	if (call->state == CALL_ANSWERED)
		send_reply(call);
	else if (call->state == CALL_DROPPED)
	{
		call->state = CALL_WAITING;
		dlist_push_tail(&waiting, &call->link);
	}
}

/* Returns true if a request waits for the applier. */
static bool serve_waiting(void)
{
	dlist_mutable_iter iter;
	bool behind = false;

	dlist_foreach_modify (iter, &waiting)
	{
		Call *call = dlist_container(Call, link, iter.cur);
		HolderResult result = holder_serve(&call->request, &call->awaited, &call->reply);

		if (result == HOLDER_ANSWERED)
		{
			call->state = CALL_ANSWERED;
			send_reply(call);
		}
		else if (result == HOLDER_ELSEWHERE || clock_ms - call->heard_ms > ABANDONED_MS)
			call->state = CALL_DROPPED;
		if (call->state != CALL_WAITING)
			dlist_delete(&call->link);
		behind |= result == HOLDER_BEHIND;
	}
	return behind;
}

/* Free the memory for backends and nodes that have stopped asking. */
static void forget_old_calls(void)
{
	HASH_SEQ_STATUS scan;
	Call *call;

	hash_seq_init(&scan, calls);
	while ((call = hash_seq_search(&scan)) != NULL)
		if (call->state != CALL_WAITING && clock_ms - call->heard_ms > FORGET_MS)
			hash_search(calls, &call->from, HASH_REMOVE, NULL);
}

/* ---- all nodes ---- */

/* A request is dropped if there is no leader, because its backend will repeat it. */
static void route_request(uint32 slot, uint64 number, const HolderRequest *request)
{
	static RaftStatus status;
	const Raft *raft = node_raft(rw.node, HOLDER_GROUP);

	if (raft == NULL)
		return;
	raft_status(raft, &status);
	if (status.leader == nodedb_shared->self)
		take_request((Requester){status.leader, slot}, nodedb_shared->incarnation, number, request);
	else if (status.leader != 0)
	{
		begin_message(MESSAGE_REQUEST, nodedb_shared->incarnation, slot, number);
		put_request(request);
		send_message(status.leader);
	}
}

static void receive_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	NdReader r;
	HolderRequest request;
	HolderReply reply;
	uint8 kind;
	uint32 incarnation;
	uint32 slot;
	uint64 number;

	nd_reader_init(&r, data, len);
	kind = nd_read_u8(&r);
	incarnation = nd_read_u32(&r);
	slot = nd_read_u32(&r);
	number = nd_read_u64(&r);
	if (kind == MESSAGE_REQUEST && read_request(&r, &request))
		take_request((Requester){from, slot}, incarnation, number, &request);
	else if (kind == MESSAGE_REPLY && incarnation == nodedb_shared->incarnation &&
			 read_reply(&r, &reply))
		relay_deliver(slot, number, &reply);
}

void sequences_start(void)
{
	HASHCTL ctl = {.keysize = sizeof(Requester), .entrysize = sizeof(Call)};

	if (calls == NULL)
	{
		calls = hash_create("nodedb sequence requests", 64, &ctl, HASH_ELEM | HASH_BLOBS);
		nd_buf_init(&buffer);
	}
	node_message_set_handler(rw.node, WIRE_SERVICE_SEQUENCES, receive_message, NULL);
}

bool sequences_turn(uint64 now_ms)
{
	bool forgets = now_ms / FORGET_MS != clock_ms / FORGET_MS;

	clock_ms = now_ms;
	relay_collect(route_request);
	if (forgets)
		forget_old_calls();
	return serve_waiting();
}
