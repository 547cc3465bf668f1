/*
 * formats.c: tracks the formats that all members can read, and the node properties (traits) that
 * must match.
 *
 * During a rolling upgrade, a node writes a new format (of entries, snapshot checkpoints or group
 * 0's records) only once all members can read it. Members announce their formats in group 0's
 * gossip. Version 0.1 announces nothing and ignores the field. When all members have announced a
 * higher format, the leader of group 0 records it permanently in the meta record (join.c).
 *
 * From format 3, the meta record also holds the cluster's traits. A trait gets the value that all
 * members share. If they differ, the recorded value stays; if there is none yet, the most common
 * value is used. An update of a library or a setting therefore reaches the record automatically
 * once all nodes have it.
 *
 * Invariants:
 * 1. A member that has announced nothing to this incarnation of the leader counts as version 0.1.
 *    An absent member counts with its last announcement.
 * 2. The leader considers all members of the newest configuration in its log. It admits no node
 *    that reads less than the newest record requires, and no node at all while a record is
 *    uncommitted (join.c). So no member ever has to read a format that it does not support.
 * 3. A recorded format never decreases.
 */
#include <string.h>

#include "formats.h"
#include "node_internal.h"
#include "witness.h"

void node_own_formats(WireFormats *f)
{
	static const WireFormats own = {{
		[WIRE_FORMAT_ENTRY] = ENTRY_FORMAT,
		[WIRE_FORMAT_SCHEMA] = WIRE_SCHEMA_FORMAT,
		[WIRE_FORMAT_CERTIFIER] = CERTIFIER_FORMAT,
		[WIRE_FORMAT_SEQUENCER] = SEQUENCER_FORMAT,
		[WIRE_FORMAT_SEQUENCER_ENTRY] = SEQ_ENTRY_FORMAT,
		[WIRE_FORMAT_META] = WIRE_META_FORMAT,
		[WIRE_FORMAT_MEMBER] = WIRE_MEMBER_FORMAT,
	}};

	for (int i = 0; i < WIRE_FORMATS; i++)
		if (f->newest[i] == 0)
			f->newest[i] = own.newest[i];
}

uint32_t node_format(const Node *n, WireFormat kind)
{
	return n->has_meta ? n->meta.formats.newest[kind] : WIRE_FORMATS_FIRST.newest[kind];
}

/* ---- traits ---- */

void node_set_traits(Node *n, const char *traits)
{
	if (strcmp(n->traits, traits) == 0 || strlen(traits) >= sizeof(n->traits) ||
		!wire_traits_valid(traits))
		return;
	memcpy(n->traits, traits, strlen(traits) + 1);
	n->groups[0]->gossip_due = true;
	node__wake(n->groups[0]);
}

const char *node_cluster_traits(const Node *n)
{
	return n->meta.traits;
}

const char *node_member_traits(const Node *n, NdNodeId node)
{
	const NodePeer *p = node__peer(n, node);

	return node == n->config.self ? n->traits : p != NULL ? p->traits : "";
}

/* Count the members of c that have this value. *told gets the number that have any value. */
static uint32_t count_trait_value(const Node *n, const RaftConfiguration *c, const WireTrait *t,
								  uint32_t *told)
{
	uint32_t same = 0;

	*told = 0;
	for (uint32_t i = 0; i < c->n; i++)
	{
		WireTrait other;

		if (!wire_trait_find(node_member_traits(n, c->members[i].node), t->name, &other))
		{
			/* A witness reports only the traits that matter without tables. */
			same += node__member_is_witness(&c->members[i]);
			continue;
		}
		++*told;
		same += strcmp(other.value, t->value) == 0;
	}
	return same;
}

/* Replace *t, this node's value, with the value that the meta record should have. */
static void choose_trait_value(const Node *n, const RaftConfiguration *c, WireTrait *t)
{
	WireTrait other;
	uint32_t told;
	uint32_t most = count_trait_value(n, c, t, &told);

	if (most == c->n || wire_trait_find(n->meta.traits, t->name, &other))
	{
		if (most < c->n)
			*t = other;
		return;
	}
	for (uint32_t i = 0; i < c->n; i++)
		if (wire_trait_find(node_member_traits(n, c->members[i].node), t->name, &other) &&
			count_trait_value(n, c, &other, &told) > most)
		{
			most = count_trait_value(n, c, &other, &told);
			*t = other;
		}
}

static void want_traits(const Node *n, const RaftConfiguration *c, WireMeta *m)
{
	char traits[WIRE_TRAITS_MAX] = "";
	const char *at = n->traits;
	WireTrait t;

	/* Wait for all members, or a node that has just started would decide alone. */
	for (uint32_t i = 0; i < c->n; i++)
		if (node_member_traits(n, c->members[i].node)[0] == '\0')
			return;
	while (wire_trait_next(&at, &t))
	{
		choose_trait_value(n, c, &t);
		(void) wire_trait_add(traits, &t);
	}
	memcpy(m->traits, traits, sizeof(traits));
}

void node__take_formats(NodePeer *peer, const WireGossip *gossip, NodeGroup *meta)
{
	const char *traits = gossip->traits != NULL ? gossip->traits : "";

	if (memcmp(&peer->formats, &gossip->formats, sizeof(peer->formats)) == 0 &&
		strcmp(peer->traits, traits) == 0)
		return;
	peer->formats = gossip->formats;
	memcpy(peer->traits, traits, strlen(traits) + 1);
	/* group 0's leader may have a record to write */
	node__wake(meta);
}

void node__want_formats(const Node *n, WireMeta *m)
{
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);

	for (int k = 0; k < WIRE_FORMATS; k++)
	{
		uint32_t least = n->config.formats.newest[k];

		for (uint32_t i = 0; i < c->n; i++)
		{
			const NodePeer *p = node__peer(n, c->members[i].node);
			uint32_t reads = p != NULL ? p->formats.newest[k] : WIRE_FORMATS_FIRST.newest[k];

			if (c->members[i].node != n->config.self && reads < least)
				least = reads;
		}
		if (least > m->formats.newest[k])
			m->formats.newest[k] = least;
	}
	/* Traits need format 3 of the meta record. */
	if (m->formats.newest[WIRE_FORMAT_META] < 3)
		m->formats = WIRE_FORMATS_FIRST;
	else if (!n->config.witness) /* it would drop the traits that it does not have */
		want_traits(n, c, m);
}
