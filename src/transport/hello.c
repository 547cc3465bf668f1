/*
 * hello.c: encodes, parses and checks the handshake message (hello.h).
 */
#include "hello.h"

#include <inttypes.h>
#include <stdio.h>

#include "transport.h"

Hello hello_own(uint64_t cluster_id, NdNodeId self, uint32_t incarnation)
{
	return (Hello){
		.cluster_id = cluster_id,
		.node = self,
		.incarnation = incarnation,
		.wire_min = WIRE_VERSION_MIN,
		.wire_max = WIRE_VERSION_MAX,
		.little_endian = __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__,
	};
}

void hello_write(const Hello *hello, char text[HELLO_TEXT_BYTES])
{
	snprintf(text, HELLO_TEXT_BYTES, "1 %016" PRIx64 " %u %u %u %u %c", hello->cluster_id,
			 hello->node, hello->incarnation, hello->wire_min, hello->wire_max,
			 hello->little_endian ? 'l' : 'b');
}

/* Read an unsigned number of at most `max` in the given base, and the space after it. */
static bool read_number(NdReader *r, unsigned base, uint64_t max, uint64_t *out)
{
	uint64_t value = 0;
	unsigned digits = 0;

	for (;;)
	{
		uint8_t c = nd_read_u8(r);
		unsigned digit;

		if (r->failed)
			return false;
		if (c == ' ')
			break;
		if (c >= '0' && c <= '9')
			digit = c - '0';
		else if (c >= 'a' && c <= 'f')
			digit = c - 'a' + 10u;
		else
			return false;
		if (digit >= base || value > (max - digit) / base)
			return false;
		value = value * base + digit;
		digits++;
	}
	*out = value;
	return digits > 0;
}

static bool read_u32(NdReader *r, uint32_t *out)
{
	uint64_t value = 0;
	bool good = read_number(r, 10, UINT32_MAX, &value);

	*out = (uint32_t) value;
	return good;
}

bool hello_read(const void *text, size_t len, Hello *hello)
{
	NdReader r;
	uint32_t form;
	uint8_t order;

	nd_reader_init(&r, text, len);
	if (!read_u32(&r, &form) || form != 1 || !read_number(&r, 16, UINT64_MAX, &hello->cluster_id) ||
		!read_u32(&r, &hello->node) || !read_u32(&r, &hello->incarnation) ||
		!read_u32(&r, &hello->wire_min) || !read_u32(&r, &hello->wire_max))
		return false;
	order = nd_read_u8(&r);
	hello->little_endian = order == 'l';
	return !r.failed && nd_reader_left(&r) == 0 && (order == 'l' || order == 'b');
}

bool hello_fits(const Hello *ours, const Hello *theirs, bool request, char *why, size_t why_len)
{
	bool other = theirs->cluster_id != ours->cluster_id;

	if (request && (theirs->cluster_id == 0 || ours->cluster_id == 0))
		other = false;
	/* Key hashes and parts of the entries depend on the machine's byte order. */
	if (ours->little_endian != theirs->little_endian)
		snprintf(why, why_len, "the byte orders of the two machines differ");
	else if (theirs->wire_max < ours->wire_min || theirs->wire_min > ours->wire_max)
		snprintf(why, why_len,
				 "no common wire version: one server supports %u to %u, and the other %u to %u",
				 theirs->wire_min, theirs->wire_max, ours->wire_min, ours->wire_max);
	else if (other)
		snprintf(why, why_len,
				 "one server belongs to another cluster (cluster IDs %016" PRIx64 " and %016" PRIx64
				 ")",
				 theirs->cluster_id, ours->cluster_id);
	else if (!request && (theirs->node == 0 || ours->node == 0))
		snprintf(why, why_len, "a server without a node ID can only send a join request");
	else if (!request && theirs->node == ours->node)
		snprintf(why, why_len,
				 "both servers claim to be node %u; check whether one runs on a copy of the data "
				 "directory",
				 ours->node);
	else
		return true;
	return false;
}

bool hello_incarnation_fits(const Hello *theirs, uint32_t seen, uint32_t alive, char *why,
							size_t why_len)
{
	if (theirs->incarnation < seen)
		snprintf(why, why_len,
				 "an older incarnation of node %u connected (%u after %u); check whether it runs "
				 "on a copy of the data directory",
				 theirs->node, theirs->incarnation, seen);
	else if (alive != 0 && alive < theirs->incarnation)
		snprintf(why, why_len,
				 "node %u is still connected in incarnation %u; check whether incarnation %u is a "
				 "copy of that node",
				 theirs->node, alive, theirs->incarnation);
	else
		return true;
	return false;
}
