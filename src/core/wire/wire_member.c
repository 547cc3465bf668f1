/*
 * wire_member.c: what group 0 keeps about the cluster: a member's context in its configuration, and the meta record among its entries.
 *
 * Context of a member (at most RAFT_CONTEXT_MAX bytes; the sizes in wire.h keep it below):
 *   u8 format (1 to 4)  u8 flags (1 = leaving; from format 2: 2 = learns; from format 3: 4 = witness; from format 4: 8 = keeps all data)  u64 host id  u8 name length, name  u8 address length, address
 *   from format 2 on: u32 drained
 *   from format 3 on: 32 bytes key  u8 zone length, zone (name, address and zone together have at most WIRE_MEMBER_TEXT_MAX bytes)
 * Meta record:
 *   u8 format (1, with a replication factor 2, with formats and traits 3, with a number of voters 4, with entries that are given up 5, with TLS or a preferred zone 6)  u8 type (1)  u32 highest node id  u32 data groups  u64 certifier keys_max  u64 ids_max  u8 has token  32 bytes token hash
 *   from format 2 on: u32 replication factor (in 2 never 0)
 *   from format 3 on: u8 n  n times u32 format, in the order of WireFormat (at least as many as there are here)  u16 length, traits
 *   from format 4 on: u32 voters (in 4 never 0)
 *   from format 5 on: u16 n (in 5 never 0)  n times u64 given up, of data groups 1 to n (the last one never 0)
 *   from format 6 on: u8 TLS required  u8 length, preferred zone
 * A wish for more data groups, which is sent to the leader of group 0 and stands in no log:
 *   u8 format (1)  u8 type (2)  u32 data groups
 */
#include <string.h>

#include "wire.h"

#define CONTEXT_FORMAT WIRE_MEMBER_FORMAT
#define CONTEXT_LEAVING 1
#define CONTEXT_LEARNS 2
#define CONTEXT_WITNESS 4
#define CONTEXT_KEEP_ALL 8
#define META_FORMAT WIRE_META_FORMAT_TLS	/* the newest that a meta record has */
#define META_TYPE 1
#define GROWTH_FORMAT 1
#define GROWTH_TYPE 2

_Static_assert(2 + 8 + 1 + (ND_NAME_MAX - 1) + 1 + (ND_ADDRESS_MAX - 1) + 4 <= RAFT_CONTEXT_MAX, "a member's context must fit");
_Static_assert(2 + 8 + 1 + 1 + 4 + WIRE_KEY_BYTES + 1 + WIRE_MEMBER_TEXT_MAX == RAFT_CONTEXT_MAX, "a context of format 3 must fit");

bool wire_key_equal(const WireKey *a, const WireKey *b)
{
	return memcmp(a->bytes, b->bytes, sizeof(a->bytes)) == 0;
}

bool wire_key_is_set(const WireKey *key)
{
	return !wire_key_equal(key, &(WireKey) {{0}});
}

/* Return the oldest format that can hold the member, so that older releases can read it if possible. */
static uint8_t context_format(const WireMember *m)
{
	if (m->keep_all_data)
		return 4;
	if (wire_key_is_set(&m->key) || m->zone[0] != '\0' || m->witness)
		return 3;
	return m->learns || m->drained > 0 ? 2 : 1;
}

/* Length of a text in a field of cap bytes; cap when it is not terminated. */
static size_t text_len(const char *text, size_t cap)
{
	const char *end = memchr(text, '\0', cap);

	return end == NULL ? cap : (size_t) (end - text);
}

NdStatus wire_member_to_raft(const WireMember *m, RaftMember *out)
{
	size_t		name_len = text_len(m->name, ND_NAME_MAX);
	size_t		address_len = text_len(m->address, ND_ADDRESS_MAX);
	size_t		zone_len = text_len(m->zone, ND_ZONE_MAX);
	uint8_t    *p = out->context;
	uint8_t		format = context_format(m);

	if (m->node == 0 || name_len == ND_NAME_MAX || address_len == ND_ADDRESS_MAX || zone_len == ND_ZONE_MAX)
		return ND_INVALID;
	if (format >= 3 && name_len + address_len + zone_len > WIRE_MEMBER_TEXT_MAX)
		return ND_INVALID;
	memset(out, 0, sizeof(*out));
	out->node = m->node;
	out->role = m->role;
	*p++ = format;
	*p++ = (m->leaving ? CONTEXT_LEAVING : 0) | (m->learns ? CONTEXT_LEARNS : 0) | (m->witness ? CONTEXT_WITNESS : 0) |
		(m->keep_all_data ? CONTEXT_KEEP_ALL : 0);
	for (int i = 0; i < 8; i++)
		*p++ = (uint8_t) (m->host_id >> (8 * i));
	*p++ = (uint8_t) name_len;
	memcpy(p, m->name, name_len);
	p += name_len;
	*p++ = (uint8_t) address_len;
	memcpy(p, m->address, address_len);
	p += address_len;
	for (int i = 0; i < 4 && format >= 2; i++)
		*p++ = (uint8_t) (m->drained >> (8 * i));
	if (format >= 3)
	{
		memcpy(p, m->key.bytes, WIRE_KEY_BYTES);
		p += WIRE_KEY_BYTES;
		*p++ = (uint8_t) zone_len;
		memcpy(p, m->zone, zone_len);
		p += zone_len;
	}
	out->context_len = (uint8_t) (p - out->context);
	return ND_OK;
}

static bool read_text(NdReader *r, char *out, size_t cap)
{
	size_t		len = nd_read_u8(r);
	const uint8_t *p = len < cap ? nd_read_bytes(r, len) : NULL;

	if (p == NULL || r->failed)
		return false;
	memcpy(out, p, len);
	out[len] = '\0';
	return true;
}

NdStatus wire_member_from_raft(const RaftMember *m, WireMember *out)
{
	NdReader	r;
	uint8_t		format;
	uint8_t		flags;

	memset(out, 0, sizeof(*out));
	nd_reader_init(&r, m->context, m->context_len);
	format = nd_read_u8(&r);
	if (!r.failed && format > CONTEXT_FORMAT)
		return ND_VERSION;
	out->node = m->node;
	out->role = m->role;
	flags = nd_read_u8(&r);
	out->leaving = (flags & CONTEXT_LEAVING) != 0;
	out->learns = format >= 2 && (flags & CONTEXT_LEARNS) != 0;
	out->host_id = nd_read_u64(&r);
	if (!read_text(&r, out->name, sizeof(out->name)) || !read_text(&r, out->address, sizeof(out->address)))
		return ND_INVALID;
	if (format >= 2)
		out->drained = nd_read_u32(&r);
	if (format >= 3)
	{
		const uint8_t *key = nd_read_bytes(&r, WIRE_KEY_BYTES);

		if (key == NULL || !read_text(&r, out->zone, sizeof(out->zone)))
			return ND_INVALID;
		memcpy(out->key.bytes, key, WIRE_KEY_BYTES);
		out->witness = (flags & CONTEXT_WITNESS) != 0;
		out->keep_all_data = format >= 4 && (flags & CONTEXT_KEEP_ALL) != 0;
	}
	return r.failed || format != context_format(out) || nd_reader_left(&r) > 0 ? ND_INVALID : ND_OK;
}

/* A record that says nothing new is one that the first release reads. */
static bool has_formats(const WireMeta *m)
{
	return m->formats.newest[WIRE_FORMAT_META] >= 3;
}

static void put_formats(const WireMeta *m, NdBuf *out)
{
	size_t		len = text_len(m->traits, WIRE_TRAITS_MAX - 1);
	int			count = WIRE_FORMATS;

	/* A record that uses none of the formats added after version 0.5 has the same bytes as in that version. */
	while (count > WIRE_FORMAT_ROWS && m->formats.newest[count - 1] == 0)
		count--;
	nd_buf_u8(out, (uint8_t) count);
	for (int i = 0; i < count; i++)
		nd_buf_u32(out, m->formats.newest[i]);
	nd_buf_u16(out, (uint16_t) len);
	nd_buf_bytes(out, m->traits, len);
}

/* Formats that an older version did not know are as the first release's: the first ones that wrote them at all ended before WIRE_FORMAT_COPY. */
static bool take_formats(NdReader *r, WireMeta *out)
{
	uint8_t		n = nd_read_u8(r);
	size_t		len;
	const uint8_t *traits;

	for (int i = 0; i < n; i++)
	{
		uint32_t	format = nd_read_u32(r);

		if (i < WIRE_FORMATS)
			out->formats.newest[i] = format;
	}
	len = nd_read_u16(r);
	traits = len < sizeof(out->traits) ? nd_read_bytes(r, len) : NULL;
	if (r->failed || traits == NULL || n < WIRE_FORMAT_COPY || memchr(traits, '\0', len) != NULL || !has_formats(out))
		return false;
	memcpy(out->traits, traits, len);
	out->traits[len] = '\0';
	return wire_traits_valid(out->traits);
}

/* Data groups up to the last one of which something is given up. */
static uint32_t given_up(const WireMeta *m)
{
	uint32_t	n = WIRE_DATA_GROUPS_MAX;

	while (n > 0 && m->given_up[n] == 0)
		n--;
	return n;
}

static bool take_given_up(NdReader *r, uint8_t format, WireMeta *out)
{
	uint32_t	n = nd_read_u16(r);

	if (n > WIRE_DATA_GROUPS_MAX)
		return false;
	for (uint32_t i = 1; i <= n; i++)
		out->given_up[i] = nd_read_u64(r);
	return n > 0 ? out->given_up[n] > 0 : format > 5;
}

static bool needs_format_6(const WireMeta *m)
{
	return m->tls_required || m->preferred_zone[0] != '\0';
}

NdStatus wire_encode_meta(const WireMeta *m, NdBuf *out)
{
	uint32_t	n = given_up(m);
	uint8_t		format = needs_format_6(m) ? 6 : n > 0 ? 5 : m->voters > 0 ? 4 : has_formats(m) ? 3 : m->replication_factor > 0 ? 2 : 1;
	size_t		zone_len = text_len(m->preferred_zone, ND_ZONE_MAX - 1);

	nd_buf_u8(out, format);
	nd_buf_u8(out, META_TYPE);
	nd_buf_u32(out, m->highest_node);
	nd_buf_u32(out, m->n_data_groups);
	nd_buf_u64(out, m->certifier_keys_max);
	nd_buf_u64(out, m->certifier_ids_max);
	nd_buf_u8(out, m->has_token);
	nd_buf_bytes(out, m->token_hash, sizeof(m->token_hash));
	if (m->replication_factor > 0 || has_formats(m))
		nd_buf_u32(out, m->replication_factor);
	if (has_formats(m))
		put_formats(m, out);
	if (format >= 4)
		nd_buf_u32(out, m->voters);
	if (format >= 5)
		nd_buf_u16(out, (uint16_t) n);
	for (uint32_t i = 1; i <= n; i++)
		nd_buf_u64(out, m->given_up[i]);
	if (format >= 6)
	{
		nd_buf_u8(out, m->tls_required);
		nd_buf_u8(out, (uint8_t) zone_len);
		nd_buf_bytes(out, m->preferred_zone, zone_len);
	}
	return out->failed ? ND_NOMEM : ND_OK;
}

NdStatus wire_decode_meta(const uint8_t *data, size_t len, WireMeta *out)
{
	NdReader	r;
	uint8_t		format;
	uint8_t		type;
	const uint8_t *hash;

	memset(out, 0, sizeof(*out));
	nd_reader_init(&r, data, len);
	format = nd_read_u8(&r);
	type = nd_read_u8(&r);
	if (!r.failed && (format > META_FORMAT || type > META_TYPE))
		return ND_VERSION;
	out->highest_node = nd_read_u32(&r);
	out->n_data_groups = nd_read_u32(&r);
	out->certifier_keys_max = nd_read_u64(&r);
	out->certifier_ids_max = nd_read_u64(&r);
	out->has_token = nd_read_u8(&r) != 0;
	hash = nd_read_bytes(&r, sizeof(out->token_hash));
	out->formats = WIRE_FORMATS_FIRST;
	if (format >= 2)
		out->replication_factor = nd_read_u32(&r);
	if (format >= 3 && !take_formats(&r, out))
		return ND_INVALID;
	if (format >= 4)
		out->voters = nd_read_u32(&r);
	if (format >= 5 && !take_given_up(&r, format, out))
		return ND_INVALID;
	if (format >= 6)
	{
		out->tls_required = nd_read_u8(&r) != 0;
		if (!read_text(&r, out->preferred_zone, sizeof(out->preferred_zone)) || !needs_format_6(out))
			return ND_INVALID;
	}
	if (r.failed || format < 1 || (format == 2 && out->replication_factor == 0) || (format == 4 && out->voters == 0) || type != META_TYPE || nd_reader_left(&r) > 0)
		return ND_INVALID;
	memcpy(out->token_hash, hash, sizeof(out->token_hash));
	return ND_OK;
}

NdStatus wire_encode_growth(uint32_t n_data_groups, NdBuf *out)
{
	nd_buf_u8(out, GROWTH_FORMAT);
	nd_buf_u8(out, GROWTH_TYPE);
	nd_buf_u32(out, n_data_groups);
	return out->failed ? ND_NOMEM : ND_OK;
}

NdStatus wire_decode_growth(const uint8_t *data, size_t len, uint32_t *n_data_groups)
{
	NdReader	r;
	uint8_t		format;
	uint8_t		type;

	nd_reader_init(&r, data, len);
	format = nd_read_u8(&r);
	type = nd_read_u8(&r);
	if (!r.failed && (format > GROWTH_FORMAT || type > GROWTH_TYPE))
		return ND_VERSION;
	*n_data_groups = nd_read_u32(&r);
	return r.failed || format != GROWTH_FORMAT || type != GROWTH_TYPE || nd_reader_left(&r) > 0 ? ND_INVALID : ND_OK;
}
