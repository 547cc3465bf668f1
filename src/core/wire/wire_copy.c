/*
 * wire_copy.c: encoding of the messages that carry a copy of a server.
 */
#include "wire_copy.h"

#include <string.h>

static const char magic[8] = "ndcopy\n";

bool wire_copy_is_one(const uint8_t *data, size_t len)
{
	return len > sizeof(magic) && memcmp(data, magic, sizeof(magic)) == 0;
}

void wire_copy_put(NdBuf *out, const WireCopyMessage *m)
{
	nd_buf_bytes(out, magic, sizeof(magic));
	nd_buf_u8(out, WIRE_COPY_VERSION);
	nd_buf_u8(out, (uint8_t) m->kind);
	nd_buf_bytes(out, m->key, sizeof(m->key));
	nd_buf_varint(out, m->node);
	nd_buf_varint(out, m->total);
	nd_buf_u8(out, (uint8_t) m->verdict);
	nd_buf_text(out, m->text);
}

NdStatus wire_copy_get(const uint8_t *data, size_t len, WireCopyMessage *m, NdReader *pieces)
{
	const uint8_t *key;
	uint8_t kind;
	uint8_t verdict;
	uint64_t node;

	memset(m, 0, sizeof(*m));
	if (!wire_copy_is_one(data, len))
		return ND_INVALID;
	nd_reader_init(pieces, data + sizeof(magic), len - sizeof(magic));
	if (nd_read_u8(pieces) != WIRE_COPY_VERSION)
		return ND_VERSION;
	kind = nd_read_u8(pieces);
	key = nd_read_bytes(pieces, sizeof(m->key));
	node = nd_read_varint(pieces);
	m->total = nd_read_varint(pieces);
	verdict = nd_read_u8(pieces);
	if (!nd_read_text(pieces, m->text, sizeof(m->text)) || pieces->failed || key == NULL ||
		kind < WIRE_COPY_ASK || kind > WIRE_COPY_TURN || verdict > WIRE_COPY_OVER ||
		node > UINT32_MAX)
		return ND_INVALID;
	memcpy(m->key, key, sizeof(m->key));
	m->kind = (WireCopyKind) kind;
	m->verdict = (WireCopyVerdict) verdict;
	m->node = (NdNodeId) node;
	return ND_OK;
}

void wire_copy_put_piece(NdBuf *out, const WireCopyPiece *p)
{
	nd_buf_u8(out, (uint8_t) p->kind);
	nd_buf_text(out, p->path);
	nd_buf_varint(out, p->offset);
	nd_buf_varint(out, p->len);
	if (p->kind == WIRE_COPY_DATA)
		nd_buf_bytes(out, p->data, (size_t) p->len);
}

/* Is this a relative path without "." or ".." components? */
static bool stays_below(const char *path)
{
	while (true)
	{
		size_t len = strcspn(path, "/");

		if (len == 0 || (len == 1 && path[0] == '.') ||
			(len == 2 && path[0] == '.' && path[1] == '.'))
			return false;
		if (path[len] == '\0')
			return true;
		path += len + 1;
	}
}

NdStatus wire_copy_get_piece(NdReader *pieces, WireCopyPiece *p)
{
	uint8_t kind;

	if (nd_reader_left(pieces) == 0)
		return ND_NOTFOUND;
	kind = nd_read_u8(pieces);
	if (!nd_read_text(pieces, p->path, sizeof(p->path)) || !stays_below(p->path) ||
		kind < WIRE_COPY_DIRECTORY || kind > WIRE_COPY_HOLE)
		return ND_INVALID;
	p->kind = (WireCopyPieceKind) kind;
	p->offset = nd_read_varint(pieces);
	p->len = nd_read_varint(pieces);
	p->data = NULL;
	if (p->offset > INT64_MAX || p->len > INT64_MAX - p->offset)
		return ND_INVALID;
	if (p->kind == WIRE_COPY_DATA && (p->len > nd_reader_left(pieces) ||
									  (p->data = nd_read_bytes(pieces, (size_t) p->len)) == NULL))
		return ND_INVALID;
	return pieces->failed ? ND_INVALID : ND_OK;
}
