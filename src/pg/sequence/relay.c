/*
 * relay.c: the command CALL_SEQUENCE, which carries a request to the holder and its reply back.
 *
 * The bodies of HOLDER_FORMAT 1 have these fields, in little-endian byte order. A string is its u16
 * length and its bytes.
 *
 *   request  u32 database ID, string schema, string name, u8 operation, u64 index, u64 wanted,
 *            u64 unused, u64 receipt term, u64 receipt number
 *   reply    u64 index, u64 next, u64 left, u64 increment, u64 generation, u64 receipt term,
 *            u64 receipt number, u8 has position, u64 last, u8 called, u32 SQLSTATE,
 *            string message, string hint
 *
 * From release 0.7 on, the fields of locks/drawn.c can follow.
 *
 * A request that runs again on the next leader only leaves a gap.
 */
#include "sequence_internal.h"

#include "state/member/mailbox.h"

static void put_string(NdBuf *buf, const char *text)
{
	nd_buf_u16(buf, (uint16) strlen(text));
	nd_buf_bytes(buf, text, strlen(text));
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

static void put_request(NdBuf *buf, const HolderRequest *request)
{
	nd_buf_u32(buf, request->sequence.database);
	put_string(buf, request->sequence.schema);
	put_string(buf, request->sequence.name);
	nd_buf_u8(buf, request->operation);
	nd_buf_u64(buf, request->index);
	nd_buf_u64(buf, request->wanted);
	nd_buf_u64(buf, request->unused);
	nd_buf_u64(buf, request->receipt.term);
	nd_buf_u64(buf, request->receipt.number);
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

static void put_reply(NdBuf *buf, const HolderReply *reply)
{
	nd_buf_u64(buf, reply->index);
	nd_buf_u64(buf, (uint64) reply->values.next);
	nd_buf_u64(buf, reply->values.left);
	nd_buf_u64(buf, (uint64) reply->values.increment);
	nd_buf_u64(buf, (uint64) reply->values.generation);
	nd_buf_u64(buf, reply->receipt.term);
	nd_buf_u64(buf, reply->receipt.number);
	nd_buf_u8(buf, reply->has_position);
	nd_buf_u64(buf, (uint64) reply->position.last);
	nd_buf_u8(buf, reply->position.called);
	nd_buf_u32(buf, (uint32) reply->sqlstate);
	put_string(buf, reply->message);
	put_string(buf, reply->hint);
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

CallStatus relay_serve(CallRequest *call, NdBuf *buf)
{
	HolderRequest request;
	HolderReply reply;
	DrawnLocks locks;
	CallStatus status;

	if (!read_request(&call->body, &request))
		return CALL_UNSUPPORTED;
	if (!drawn_locks_receive(call, &locks))
		return CALL_LATER;
	status = holder_serve(&request, &call->progress, &reply);
	if (status != CALL_OK)
		return status;
	put_reply(buf, &reply);
	drawn_locks_serve(&locks, &reply.values, buf);
	return CALL_OK;
}

/* Returns true if this node is the holder and could answer at once. */
static bool serve_or_encode(const HolderRequest *request, const DrawnLocks *locks,
							HolderReply *reply)
{
	uint64 awaited = 0;
	NdBuf *body;

	if (holder_serve(request, &awaited, reply) == CALL_OK)
		return true;
	body = mailbox_begin();
	put_request(body, request);
	if (locks != NULL)
		drawn_locks_put_request(body, locks);
	return false;
}

void relay_send(const HolderRequest *request)
{
	HolderReply reply;

	if (!serve_or_encode(request, NULL, &reply))
		mailbox_send((NodeCall){.command = CALL_SEQUENCE, .group = HOLDER_GROUP});
}

static NodeCall awaited_call(void)
{
	return (NodeCall){
		.command = CALL_SEQUENCE, .group = HOLDER_GROUP, .timeout_ms = nodedb_commit_timeout};
}

bool relay_call(const HolderRequest *request, HolderReply *reply)
{
	NdReader body;

	return serve_or_encode(request, NULL, reply) ||
		   (mailbox_call(awaited_call(), false, &body) == NULL && read_reply(&body, reply));
}

typedef struct Draw
{
	Oid sequence;
	bool is_changing;
} Draw;

static bool meets_change(void *arg)
{
	Draw *draw = arg;

	draw->is_changing = info_is_being_changed(draw->sequence);
	return draw->is_changing;
}

DrawOutcome relay_draw(const HolderRequest *request, Oid sequence, DrawnLocks *locks,
					   HolderReply *reply)
{
	Draw draw = {.sequence = sequence};
	NdReader body;

	if (serve_or_encode(request, locks, reply))
		return DRAW_ANSWERED;
	if (mailbox_call_until(awaited_call(), meets_change, &draw, &body) != NULL ||
		!read_reply(&body, reply))
		return draw.is_changing ? DRAW_MET_CHANGE : DRAW_TIMED_OUT;
	drawn_locks_read_reply(&body, locks);
	return DRAW_ANSWERED;
}
