/*
 * detour_packet.h: the header that detour.c puts in front of each frame.
 *
 * The header is field 100 of the protobuf message Frame (core/wire/nodedb.proto), so a release
 * before 0.7 skips it and reads the rest as usual. Its content is the fields of DetourPacket as
 * varints. A reader ignores anything after them, and the kinds that it does not know.
 */
#ifndef ND_DETOUR_PACKET_H
#define ND_DETOUR_PACKET_H

#include "../core/base/base.h"

#define DETOUR_HEADER_BYTES_MAX 72

/* These numbers are on the wire. */
typedef enum DetourKind
{
	DETOUR_DATA = 1,  /* a frame follows; an empty one only tests the path */
	DETOUR_ACK = 2,	  /* carries only `expected` */
	DETOUR_PROBE = 3, /* asks for a DETOUR_ANSWER on the same path */
	DETOUR_ANSWER = 4,
	DETOUR_NO_LINK = 5 /* from a third node, which has no link to `origin` */
} DetourKind;

typedef struct DetourPacket
{
	uint32_t kind;
	NdNodeId origin;
	NdNodeId target;
	uint32_t origin_incarnation;
	uint32_t target_incarnation;
	uint64_t expected; /* the origin has received all of the target's frames below this number */
	uint64_t sequence; /* DETOUR_DATA: the number of this frame */
	uint64_t oldest;   /* DETOUR_DATA: the origin will never send a frame below this number again */
	uint32_t origin_instance;
	uint32_t target_instance; /* 0 if the origin does not know it yet */
} DetourPacket;

/* Write the header so that it ends at `end`, and return its start. */
uint8_t *detour_packet_write(const DetourPacket *packet, uint8_t *end);

/* Does the frame begin with a header, even a malformed one? */
bool detour_packet_is_present(const uint8_t *data, size_t len);

/* Return the size of the header, or 0 if it is missing or malformed. */
size_t detour_packet_read(const uint8_t *data, size_t len, DetourPacket *packet);

#endif
