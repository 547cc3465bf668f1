/*
 * detour_packet.c: encodes and parses the header of a frame (detour_packet.h).
 */
#include "detour_packet.h"

#include <string.h>

#define TAG "\xa2\x06" /* field 100, with a length */
#define TAG_BYTES 2
#define PREFIX_BYTES (TAG_BYTES + 1)

static_assert(PREFIX_BYTES + 7 * 5 + 3 * 10 <= DETOUR_HEADER_BYTES_MAX, "seven u32 and three u64");

static uint8_t *put_varint(uint8_t *at, uint64_t value)
{
	for (; value >= 0x80; value >>= 7)
		*at++ = (uint8_t) (value | 0x80);
	*at++ = (uint8_t) value;
	return at;
}

uint8_t *detour_packet_write(const DetourPacket *packet, uint8_t *end)
{
	uint8_t header[DETOUR_HEADER_BYTES_MAX] = TAG;
	uint8_t *at = header + PREFIX_BYTES;
	size_t len;

	at = put_varint(at, packet->kind);
	at = put_varint(at, packet->origin);
	at = put_varint(at, packet->target);
	at = put_varint(at, packet->origin_incarnation);
	at = put_varint(at, packet->target_incarnation);
	at = put_varint(at, packet->expected);
	at = put_varint(at, packet->sequence);
	at = put_varint(at, packet->sequence - packet->oldest);
	at = put_varint(at, packet->origin_instance);
	at = put_varint(at, packet->target_instance);
	len = (size_t) (at - header);
	header[TAG_BYTES] = (uint8_t) (len - PREFIX_BYTES);
	return memcpy(end - len, header, len);
}

bool detour_packet_is_present(const uint8_t *data, size_t len)
{
	return len >= TAG_BYTES && memcmp(data, TAG, TAG_BYTES) == 0;
}

static uint32_t read_u32(NdReader *r)
{
	uint64_t value = nd_read_varint(r);

	r->failed |= value > UINT32_MAX;
	return (uint32_t) value;
}

size_t detour_packet_read(const uint8_t *data, size_t len, DetourPacket *packet)
{
	NdReader r;
	uint64_t retained;

	if (!detour_packet_is_present(data, len) || len < PREFIX_BYTES || data[TAG_BYTES] >= 0x80 ||
		data[TAG_BYTES] > len - PREFIX_BYTES)
		return 0;
	nd_reader_init(&r, data + PREFIX_BYTES, data[TAG_BYTES]);
	packet->kind = read_u32(&r);
	packet->origin = read_u32(&r);
	packet->target = read_u32(&r);
	packet->origin_incarnation = read_u32(&r);
	packet->target_incarnation = read_u32(&r);
	packet->expected = nd_read_varint(&r);
	packet->sequence = nd_read_varint(&r);
	retained = nd_read_varint(&r);
	packet->oldest = packet->sequence - retained;
	packet->origin_instance = read_u32(&r);
	packet->target_instance = read_u32(&r);
	return r.failed || retained > packet->sequence ? 0 : PREFIX_BYTES + (size_t) data[TAG_BYTES];
}
