/*
 * attributes.c: keeps this node's key and zone up to date in its member record (attributes.h).
 *
 * While the committed record differs from the host's values, the node sends them to the leader of
 * group 0, which changes the configuration. A request has these bytes:
 *   u8 format (1)  u8 type ('M')  u32 incarnation  32 bytes key  64 bytes zone, padded with zeros
 *   and one more byte (1) if the node keeps all data, which needs member format 4
 *
 * Invariants:
 * 1. A node changes only its own record. The sender is the node that the transport names.
 * 2. A request never replaces a registered key. Otherwise anyone who could pose as the node once,
 *    before TLS is required, could replace its key unnoticed. With this rule, the real node finds
 *    that the registered key is not its own, and reports that.
 * 3. Attributes are written only if all members can read member format 3 (formats.c).
 *
 * Failures:
 * - If a request is lost, the leader changes or the node restarts, the request is repeated.
 * - A late request from an earlier incarnation is ignored. A late one from this incarnation may
 *   restore an older zone, which the node then corrects.
 * - If the name, address and zone exceed WIRE_MEMBER_TEXT_MAX, the zone stays as it was.
 */
#include "attributes.h"

#include <string.h>

#include "node_internal.h"
#include "node/placement/replicas_internal.h"

#define REQUEST_FORMAT 1
#define REQUEST_TYPE 0x4d /* "M"; distinct from the types in operate.c, address.c and change.c */

bool node_has_attributes(const Node *n)
{
	return node_format(n, WIRE_FORMAT_MEMBER) >= WIRE_MEMBER_FORMAT_ATTRIBUTES;
}

void node_set_key(Node *n, const WireKey *key)
{
	n->attributes.key = *key;
}

bool node_set_zone(Node *n, const char *zone)
{
	if (strlen(zone) >= sizeof(n->attributes.zone))
		return false;
	memset(n->attributes.zone, 0, sizeof(n->attributes.zone));
	memcpy(n->attributes.zone, zone, strlen(zone) + 1);
	n->attributes.has_zone = true;
	return true;
}

void node_set_keep_all_data(Node *n, bool keep)
{
	n->attributes.keep_all_data = keep;
}

const char *node_preferred_zone(const Node *n)
{
	return n->meta.preferred_zone;
}

/* Put the node's record from c, with the given attributes, in *m. Returns true if that differs. */
static bool updated_member(const Node *n, const RaftConfiguration *c, NdNodeId node,
						   const NodeAttributes *wanted, WireMember *m)
{
	const RaftMember *found = raft_configuration_find(c, node);
	bool changed = false;
	size_t text_bytes;

	if (found == NULL || wire_member_from_raft(found, m) != ND_OK || m->leaving)
		return false;
	text_bytes = strlen(m->name) + strlen(m->address);
	if (!wire_key_is_set(&m->key) && wire_key_is_set(&wanted->key) &&
		text_bytes <= WIRE_MEMBER_TEXT_MAX)
	{
		m->key = wanted->key;
		changed = true;
	}
	if (wanted->has_zone && strcmp(m->zone, wanted->zone) != 0 &&
		text_bytes + strlen(wanted->zone) <= WIRE_MEMBER_TEXT_MAX)
	{
		memcpy(m->zone, wanted->zone, sizeof(m->zone));
		changed = true;
	}
	if (m->keep_all_data != wanted->keep_all_data && !m->witness &&
		text_bytes + strlen(m->zone) <= WIRE_MEMBER_TEXT_MAX &&
		node_format(n, WIRE_FORMAT_MEMBER) >= WIRE_MEMBER_FORMAT_KEEP_ALL)
	{
		m->keep_all_data = wanted->keep_all_data;
		changed = true;
	}
	return changed;
}

static void write_attributes(Node *n, NdNodeId node, const NodeAttributes *wanted)
{
	NodeGroup *g = n->groups[0];
	WireMember m;

	if (g->leads && node__ready(g) && node_has_attributes(n) &&
		updated_member(n, raft_configuration(g->raft), node, wanted, &m))
		(void) node__put_member(n, &m);
}

bool node__take_attributes(Node *n, NdNodeId from, const WireProposal *p)
{
	const NodePeer *peer = node__peer(n, from);
	NodeAttributes wanted = {.has_zone = true};
	NdReader r;
	uint32_t incarnation;
	const uint8_t *key;
	const uint8_t *zone;

	nd_reader_init(&r, p->entry, p->len);
	if (nd_read_u8(&r) != REQUEST_FORMAT || nd_read_u8(&r) != REQUEST_TYPE)
		return false;
	incarnation = nd_read_u32(&r);
	key = nd_read_bytes(&r, WIRE_KEY_BYTES);
	zone = nd_read_bytes(&r, ND_ZONE_MAX);
	wanted.keep_all_data = nd_reader_left(&r) > 0 && nd_read_u8(&r) != 0;
	if (r.failed || nd_reader_left(&r) > 0 || memchr(zone, '\0', ND_ZONE_MAX) == NULL ||
		peer == NULL || incarnation < peer->incarnation)
		return true;
	memcpy(wanted.key.bytes, key, WIRE_KEY_BYTES);
	memcpy(wanted.zone, zone, ND_ZONE_MAX);
	write_attributes(n, from, &wanted);
	return true;
}

static void send_attributes(Node *n, const WireMember *m)
{
	NdBuf buf;

	nd_buf_init(&buf);
	nd_buf_u8(&buf, REQUEST_FORMAT);
	nd_buf_u8(&buf, REQUEST_TYPE);
	nd_buf_u32(&buf, n->config.incarnation);
	nd_buf_bytes(&buf, m->key.bytes, WIRE_KEY_BYTES);
	nd_buf_bytes(&buf, m->zone, ND_ZONE_MAX);
	if (m->keep_all_data)
		nd_buf_u8(&buf, 1);
	node__send_wish(n, &buf, false);
}

void node__attribute_ticks(Node *n)
{
	NodeGroup *g = n->groups[0];
	WireMember m;

	if (n->tick < n->attributes.request_tick || !node_has_attributes(n) || !node__ready(g) ||
		!updated_member(n, &n->goal, n->config.self, &n->attributes, &m))
		return;
	n->attributes.request_tick = n->tick + n->config.election_ticks;
	node__wake(g);
	if (g->leads)
		write_attributes(n, n->config.self, &n->attributes);
	else
		send_attributes(n, &m);
}
