/*
 * report.c: encodes a node's report as an entry of group 0, whose other entries are meta records
 * (wire.h).
 *
 *   u8 format  u8 type (3)  u8 says  u32 node  u32 incarnation  u64 number
 *   u32 node  u32 incarnation  u64 counter         the transaction
 *   u16 parts, then for each { u32 group, u64 index }, sorted by group
 *   u8 length, reason
 *
 * Format 1 concerns a whole transaction. Format 2 has one part and concerns it alone. It is written
 * only in a cluster with a replication factor, where all members can read it.
 *
 * Format 3 is a DISPUTE_DISCARD, which is written only once all members run release 0.7. In place of
 * `says` it has 1 if it concerns its one part alone, and otherwise 0.
 *
 * Version 0.1 mistakes type 3 for a newer meta record and stops its group 0. Reports are therefore
 * written only after all members have announced that they can read them (src/node/formats.c).
 */
#include "dispute.h"

#include <string.h>

#define TYPE 3
#define FORMAT_WHOLE 1
#define FORMAT_ALONE 2
#define FORMAT_DISCARD 3
#define PART_BYTES 12

static_assert(DISPUTE_REASON_MAX <= 256, "its length is a byte");

NdStatus dispute_encode(const DisputeReport *s, const DisputePart *parts, NdBuf *out)
{
	size_t reason = strnlen(s->reason, DISPUTE_REASON_MAX - 1);
	bool discards = s->says == DISPUTE_DISCARD;

	if (s->n_parts == 0 || s->n_parts > (s->alone ? 1 : ENTRY_GROUPS_MAX))
		return ND_INVALID;
	nd_buf_u8(out, discards ? FORMAT_DISCARD : s->alone ? FORMAT_ALONE : FORMAT_WHOLE);
	nd_buf_u8(out, TYPE);
	nd_buf_u8(out, discards ? s->alone : (uint8_t) s->says);
	nd_buf_u32(out, s->node);
	nd_buf_u32(out, s->incarnation);
	nd_buf_u64(out, s->number);
	nd_buf_u32(out, s->txn.node);
	nd_buf_u32(out, s->txn.incarnation);
	nd_buf_u64(out, s->txn.counter);
	nd_buf_u16(out, (uint16_t) s->n_parts);
	for (uint32_t i = 0; i < s->n_parts; i++)
	{
		nd_buf_u32(out, parts[i].group);
		nd_buf_u64(out, parts[i].index);
	}
	nd_buf_u8(out, (uint8_t) reason);
	nd_buf_bytes(out, s->reason, reason);
	return out->failed ? ND_NOMEM : ND_OK;
}

bool dispute_is_report(const void *data, size_t len)
{
	return len >= 2 && ((const uint8_t *) data)[1] == TYPE;
}

DisputePart dispute_part(const DisputeReport *s, uint32_t i)
{
	NdReader r;
	DisputePart part;

	nd_reader_init(&r, s->parts + (size_t) i * PART_BYTES, PART_BYTES);
	part.group = nd_read_u32(&r);
	part.index = nd_read_u64(&r);
	return part;
}

static bool parts_are_valid(const DisputeReport *s)
{
	for (uint32_t i = 0; i < s->n_parts; i++)
	{
		DisputePart part = dispute_part(s, i);

		if (part.index == 0 || part.group <= (i > 0 ? dispute_part(s, i - 1).group : 0))
			return false;
	}
	return s->n_parts > 0 && s->n_parts <= (s->alone ? 1 : ENTRY_GROUPS_MAX);
}

NdStatus dispute_decode(const void *data, size_t len, DisputeReport *out)
{
	NdReader r;
	uint8_t format;
	uint8_t type;
	uint8_t says;
	bool says_is_valid;
	size_t reason;
	const uint8_t *text;

	memset(out, 0, sizeof(*out));
	nd_reader_init(&r, data, len);
	format = nd_read_u8(&r);
	type = nd_read_u8(&r);
	if (!r.failed && format > DISPUTE_FORMAT)
		return ND_VERSION;
	says = nd_read_u8(&r);
	says_is_valid =
		format == FORMAT_DISCARD ? says <= 1 : says >= DISPUTE_CANNOT && says <= DISPUTE_TRIES;
	if (!says_is_valid)
		return ND_INVALID;
	out->alone = format == FORMAT_DISCARD ? says == 1 : format == FORMAT_ALONE;
	out->says = format == FORMAT_DISCARD ? DISPUTE_DISCARD : (DisputeSays) says;
	out->node = nd_read_u32(&r);
	out->incarnation = nd_read_u32(&r);
	out->number = nd_read_u64(&r);
	out->txn.node = nd_read_u32(&r);
	out->txn.incarnation = nd_read_u32(&r);
	out->txn.counter = nd_read_u64(&r);
	out->n_parts = nd_read_u16(&r);
	out->parts = nd_read_bytes(&r, (size_t) out->n_parts * PART_BYTES);
	reason = nd_read_u8(&r);
	text = nd_read_bytes(&r, reason);
	if (r.failed || nd_reader_left(&r) > 0 || format < 1 || type != TYPE || out->node == 0 ||
		out->number == 0 || out->txn.node == 0 || out->txn.counter == 0 || !parts_are_valid(out))
		return ND_INVALID;
	if (reason > 0)
		memcpy(out->reason, text, reason);
	return ND_OK;
}
