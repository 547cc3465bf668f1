/*
 * wire_backends.c: encodes and decodes the messages of wire_backends.h.
 *
 * A message is its format, kind and ID, followed by a request's filter or a reply's sessions. A
 * string is a 16-bit length and that many bytes, including the terminator. Length 0 means NULL.
 */
#include "wire_backends.h"

#include <string.h>

#define STRING_BYTES_MAX 32768

/* A longer string is truncated, so that any one session fits in a reply. */
static void put_string(NdBuf *buf, const char *string)
{
	size_t len = string != NULL ? strnlen(string, STRING_BYTES_MAX - 1) : 0;

	nd_buf_u16(buf, string != NULL ? (uint16_t) (len + 1) : 0);
	if (string == NULL)
		return;
	nd_buf_bytes(buf, string, len);
	nd_buf_u8(buf, 0);
}

static const char *read_string(NdReader *r)
{
	uint16_t size = nd_read_u16(r);
	const uint8_t *bytes = size > 0 ? nd_read_bytes(r, size) : NULL;

	if (bytes != NULL && (size > STRING_BYTES_MAX || memchr(bytes, 0, size) != bytes + size - 1))
		r->failed = true;
	return r->failed ? NULL : (const char *) bytes;
}

void wire_backends_put(NdBuf *buf, const WireBackendsMessage *message)
{
	nd_buf_u8(buf, WIRE_BACKENDS_FORMAT);
	nd_buf_u8(buf, (uint8_t) message->kind);
	nd_buf_u64(buf, message->id);
	if (!wire_backends_is_request(message->kind))
		return;
	nd_buf_u32(buf, (uint32_t) message->pid);
	nd_buf_u32(buf, (uint32_t) message->after_pid);
	nd_buf_u64(buf, (uint64_t) message->backend_start);
	put_string(buf, message->database);
}

void wire_backends_put_backend(NdBuf *buf, const WireBackend *backend)
{
	nd_buf_u32(buf, (uint32_t) backend->pid);
	nd_buf_u32(buf, (uint32_t) backend->leader_pid);
	nd_buf_u32(buf, (uint32_t) backend->client_port);
	nd_buf_u8(buf, backend->superuser);
	nd_buf_u64(buf, (uint64_t) backend->backend_start);
	nd_buf_u64(buf, (uint64_t) backend->xact_start);
	nd_buf_u64(buf, (uint64_t) backend->query_start);
	nd_buf_u64(buf, (uint64_t) backend->state_change);
	put_string(buf, backend->database);
	put_string(buf, backend->role);
	put_string(buf, backend->application_name);
	put_string(buf, backend->client_addr);
	put_string(buf, backend->wait_event_type);
	put_string(buf, backend->wait_event);
	put_string(buf, backend->state);
	put_string(buf, backend->query);
	put_string(buf, backend->backend_type);
}

bool wire_backends_next(WireBackendsMessage *reply, WireBackend *out)
{
	NdReader *r = &reply->backends;
	uint8_t superuser;

	if (r->failed || nd_reader_left(r) == 0)
		return false;
	out->node = 0;
	out->pid = (int32_t) nd_read_u32(r);
	out->leader_pid = (int32_t) nd_read_u32(r);
	out->client_port = (int32_t) nd_read_u32(r);
	superuser = nd_read_u8(r);
	out->superuser = superuser != 0;
	out->backend_start = (int64_t) nd_read_u64(r);
	out->xact_start = (int64_t) nd_read_u64(r);
	out->query_start = (int64_t) nd_read_u64(r);
	out->state_change = (int64_t) nd_read_u64(r);
	out->database = read_string(r);
	out->role = read_string(r);
	out->application_name = read_string(r);
	out->client_addr = read_string(r);
	out->wait_event_type = read_string(r);
	out->wait_event = read_string(r);
	out->state = read_string(r);
	out->query = read_string(r);
	out->backend_type = read_string(r);
	r->failed = r->failed || superuser > 1;
	return !r->failed;
}

static bool decode_request(NdReader *r, WireBackendsMessage *out)
{
	out->pid = (int32_t) nd_read_u32(r);
	out->after_pid = (int32_t) nd_read_u32(r);
	out->backend_start = (int64_t) nd_read_u64(r);
	out->database = read_string(r);
	/* A signal without a process ID would match every session. */
	return !r->failed && nd_reader_left(r) == 0 &&
		   (out->kind == WIRE_BACKENDS_LIST || out->pid > 0);
}

static bool reply_is_valid(WireBackendsMessage reply)
{
	WireBackend backend;
	int32_t last_pid = 0;

	while (wire_backends_next(&reply, &backend))
	{
		if (backend.pid <= last_pid)
			return false;
		last_pid = backend.pid;
	}
	return !reply.backends.failed && (reply.kind != WIRE_BACKENDS_PAGE || last_pid > 0);
}

NdStatus wire_backends_decode(const uint8_t *data, size_t len, WireBackendsMessage *out)
{
	NdReader r;
	uint8_t kind;

	nd_reader_init(&r, data, len);
	if (nd_read_u8(&r) != WIRE_BACKENDS_FORMAT)
		return r.failed ? ND_INVALID : ND_VERSION;
	kind = nd_read_u8(&r);
	if (kind < WIRE_BACKENDS_LIST || kind > WIRE_BACKENDS_NO_WORKER)
		return ND_INVALID;
	*out = (WireBackendsMessage){.kind = (WireBackendsKind) kind, .id = nd_read_u64(&r)};
	if (wire_backends_is_request(out->kind))
		return len <= WIRE_BACKENDS_REQUEST_BYTES_MAX && decode_request(&r, out) ? ND_OK
																				 : ND_INVALID;
	out->backends = r;
	return len <= WIRE_BACKENDS_REPLY_BYTES_MAX && reply_is_valid(*out) ? ND_OK : ND_INVALID;
}
