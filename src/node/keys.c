/*
 * keys.c: decides which keys the transport trusts, and when the cluster requires TLS (keys.h).
 *
 * A member's record in group 0 holds the fingerprint of its key. The first node of a cluster starts
 * with its key, and a joining node sends its key in the join request. The members of an upgraded
 * cluster register theirs once all of them can read the format (attributes.c). When every member
 * has a key, the leader of group 0 records that TLS is required.
 *
 * Invariants:
 * 1. A record requires TLS only if every member has a key in a committed configuration before it,
 *    and no node without a key joins afterward (join.c). So a node that has the record in its log
 *    also has every key, and can obey the record even before it is committed.
 * 2. A node that has required TLS requires it again from the first moment after a restart. It does
 *    not wait for group 0 to be delivered, but reads the newest record from its log.
 * 3. Old configurations, which are delivered again after a restart or a join, make no key trusted.
 *    Otherwise a removed node would be accepted for a moment at every start.
 * 4. A removed node's key is trusted only as long as it is a peer (outbox.c), which gives it time
 *    to learn of its removal.
 * 5. A peer's configuration (the hint) counts only while this node may have missed a change, and
 *    never if it names a removed member. So a member cannot plant a key that outlasts its removal.
 *
 * Failures:
 * - A member that is down before it has registered its key delays the switch until it returns or is
 *   removed. One that is down afterward does not. It may lack keys and the record, so it accepts
 *   the others' keys unverified, as it accepted plaintext, until it has caught up. They verify it.
 * - If the leader fails, the next leader finds the same keys and writes the record.
 * - If the record is overwritten before it is committed, a node may already obey it. That is
 *   harmless, because all members have keys, and use TLS with every peer whose key they know.
 * - A node that restarts refuses a member whose removal is in its log but not committed. If that
 *   member is elected, it hands over to a member that stays (member.c).
 * - If the log cannot be read at startup, the node requires TLS and tries again at the next tick.
 */
#include "keys.h"

#include <string.h>

#include "node_internal.h"

#define JOIN_KEY_LABEL "nodedb join key 1"
/* Election timeouts in which links move to TLS by themselves, before plaintext ones are closed. */
#define SWITCH_TIMEOUTS 2

static_assert(WIRE_KEY_BYTES == TRANSPORT_FINGERPRINT_BYTES, "a key is a fingerprint");
static_assert(WIRE_TOKEN_HASH_BYTES == TRANSPORT_JOIN_KEY_BYTES, "a join key is a hash");

bool node_tls_required(const Node *n)
{
	return n->keys.trust.require_tls;
}

bool node_cluster_requires_tls(const Node *n)
{
	return n->meta.tls_required;
}

void node_require_tls(Node *n)
{
	n->keys.required = true;
	node__update_trust(n);
}

void node_join_key(const uint8_t token_hash[WIRE_TOKEN_HASH_BYTES],
				   uint8_t join_key[TRANSPORT_JOIN_KEY_BYTES])
{
	uint8_t input[sizeof(JOIN_KEY_LABEL) + WIRE_TOKEN_HASH_BYTES];

	memcpy(input, JOIN_KEY_LABEL, sizeof(JOIN_KEY_LABEL));
	memcpy(input + sizeof(JOIN_KEY_LABEL), token_hash, WIRE_TOKEN_HASH_BYTES);
	wire_token_hash(input, sizeof(input), join_key);
}

NdNodeId node__key_owner(const Node *n, const WireKey *key)
{
	WireMember m;

	for (uint32_t i = 0; i < n->goal.n && wire_key_is_set(key); i++)
		if (wire_member_from_raft(&n->goal.members[i], &m) == ND_OK && wire_key_equal(&m.key, key))
			return m.node;
	return 0;
}

/* ---- the cluster record ---- */

static void obey_record(NodeKeys *k, const WireMeta *m)
{
	k->required |= m->tls_required;
	k->trust.has_join_key = m->has_token;
	node_join_key(m->token_hash, k->trust.join_key);
}

/* Group 0's log is never truncated. */
bool node__read_record_before(const Node *n, uint64_t end, uint64_t *index, WireMeta *record)
{
	uint64_t first = store_first_index(n->store, ND_GROUP_META);

	*index = 0;
	for (uint64_t i = end - 1; i > 0 && i >= first && *index == 0; i--)
	{
		RaftEntry e;
		uint32_t got = 0;

		if (store_entries(n->store, ND_GROUP_META, i, i + 1, UINT32_MAX, &e, 1, &got) != ND_OK ||
			got == 0)
			return false;
		if (e.kind == RAFT_ENTRY_DATA && e.payload != NULL &&
			wire_decode_meta(e.payload->data, e.payload->len, record) == ND_OK)
			*index = i;
		nd_blob_unref(e.payload);
	}
	return true;
}

/* Invariant 2. */
static void read_newest_record(Node *n)
{
	NodeKeys *k = &n->keys;
	WireMeta record;

	k->log_is_read = node__read_record_before(n, store_last_index(n->store, ND_GROUP_META) + 1,
											  &k->record_index, &record);
	if (k->record_index > 0)
		obey_record(k, &record);
}

static bool all_have_keys(const RaftConfiguration *c)
{
	WireMember m;

	for (uint32_t i = 0; i < c->n; i++)
		if (wire_member_from_raft(&c->members[i], &m) != ND_OK || !wire_key_is_set(&m.key))
			return false;
	return true;
}

bool node__wants_tls(const Node *n, const WireMeta *m)
{
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);
	uint64_t since = n->keys.complete_tick;

	if (m->tls_required || m->formats.newest[WIRE_FORMAT_META] < WIRE_META_FORMAT_TLS ||
		c->index > n->groups[0]->commit || !all_have_keys(c))
		return false;
	return c->n == 1 ||
		   (since > 0 && n->tick >= since + (uint64_t) SWITCH_TIMEOUTS * n->config.election_ticks);
}

/* ---- hints ---- */

static bool names_removed_member(const Node *n, const RaftConfiguration *c)
{
	for (uint32_t i = 0; i < c->n; i++)
		if (c->members[i].node <= n->highest_seen &&
			raft_configuration_find(&n->goal, c->members[i].node) == NULL)
			return true;
	return false;
}

static bool is_up_to_date(const Node *n)
{
	const NodeGroup *g = n->groups[0];

	return g->leads || (n->keys.confirmed_by != 0 && n->keys.confirmed_by == g->leader);
}

/* Invariant 5. */
static void check_hint(Node *n)
{
	if (n->keys.confirmed_by != 0 && !node__connected(n, n->keys.confirmed_by))
		n->keys.confirmed_by = 0;
	if (n->hint.index == 0 || (!is_up_to_date(n) && !names_removed_member(n, &n->hint)))
		return;
	n->hint.index = 0;
	n->hint.n = 0;
	n->changed = true;
}

void node__take_hint(Node *n, NdNodeId from, const WireMembers *m)
{
	bool from_leader = from == n->groups[0]->leader;

	if (from_leader)
		n->keys.confirmed_by = m->index <= n->goal.index ? from : 0;
	check_hint(n);
	if (m->index <= n->goal.index || (m->index <= n->hint.index && !from_leader) ||
		is_up_to_date(n) || names_removed_member(n, m->configuration))
		return;
	n->hint = *m->configuration;
	n->hint.index = m->index;
	n->changed = true;
}

/* ---- the trusted keys ---- */

/* The first key that is added for a node counts. */
static void add_key(TransportTrust *t, NdNodeId node, const uint8_t *fingerprint)
{
	for (uint32_t i = 0; i < t->n_members; i++)
		if (t->members[i].node == node)
			return;
	if (t->n_members == TRANSPORT_MEMBERS_MAX)
		return;
	t->members[t->n_members].node = node;
	memcpy(t->members[t->n_members++].fingerprint, fingerprint, TRANSPORT_FINGERPRINT_BYTES);
}

static void add_configuration(TransportTrust *t, const RaftConfiguration *c)
{
	WireMember m;

	for (uint32_t i = 0; i < c->n; i++)
		if (wire_member_from_raft(&c->members[i], &m) == ND_OK)
			add_key(t, m.node, m.key.bytes);
}

/* Any other peer keeps the key that was trusted before, and otherwise has none. */
static void add_other_peers(const Node *n, TransportTrust *t, const TransportTrust *before)
{
	static const WireKey none;

	for (uint32_t i = 0; i < before->n_members; i++)
		if (node__peer(n, before->members[i].node) != NULL)
			add_key(t, before->members[i].node, before->members[i].fingerprint);
	for (uint32_t i = 0; i < n->n_peers; i++)
		add_key(t, n->peers[i].node, none.bytes);
}

static const RaftConfiguration *newest_configuration(const Node *n)
{
	const RaftConfiguration *in_log = raft_configuration(n->groups[0]->raft);

	return n->hint.index > in_log->index ? &n->hint : in_log;
}

/* A joining node's log may still end before the configuration that added the node. */
static bool seeds_are_newest(const Node *n)
{
	return n->n_seeds > 0 && n->highest_seen < n->config.self &&
		   raft_configuration_find(newest_configuration(n), n->config.self) == NULL;
}

/* A new cluster has no record yet. Nothing is lost by refusing plaintext if there is no peer. */
static bool is_alone_with_key(const Node *n)
{
	const RaftConfiguration *c = newest_configuration(n);

	return c->n == 1 && c->members[0].node == n->config.self && all_have_keys(c);
}

void node__update_trust(Node *n)
{
	const NodeGroup *g = n->groups[0];
	NodeKeys *k = &n->keys;
	TransportTrust t;
	bool knows_nobody = n->n_seeds == 0 && newest_configuration(n)->n == 0;

	if (n->transport == NULL || n->transport->ops->set_trust == NULL)
		return;
	if (!k->log_is_read)
		read_newest_record(n);
	/* The record from the log is newer than the delivered one, unless it has been overwritten. */
	k->is_provisional =
		!k->log_is_read || (g->delivered < k->record_index &&
							k->record_index <= store_last_index(n->store, ND_GROUP_META));
	if (n->has_meta && !k->is_provisional)
		obey_record(k, &n->meta);
	t = k->trust;
	t.require_tls = k->required || !k->log_is_read || knows_nobody || is_alone_with_key(n);
	t.highest_node = 0;
	t.n_members = 0;
	memset(t.members, 0, sizeof(t.members));
	if (seeds_are_newest(n))
		for (uint32_t i = 0; i < n->n_seeds; i++)
			add_key(&t, n->seeds[i].node, n->seeds[i].key.bytes);
	else
	{
		add_configuration(&t, newest_configuration(n));
		t.highest_node = n->highest_seen;
	}
	add_other_peers(n, &t, &k->trust);
	k->trust = t;
	n->transport->ops->set_trust(n->transport, &k->trust);
}

void node__key_ticks(Node *n)
{
	NodeKeys *k = &n->keys;
	NodeGroup *g = n->groups[0];

	if (g->leader != 0)
		k->leader_tick = n->tick;
	check_hint(n);
	if (k->is_provisional)
		node__update_trust(n);
	if (n->meta.tls_required || n->tick % n->config.heartbeat_ticks != 0)
		return;
	if (n->goal.n == 0 || !all_have_keys(&n->goal))
		k->complete_tick = 0;
	else if (k->complete_tick == 0)
		k->complete_tick = n->tick;
	if (g->leads && node__wants_tls(n, &n->meta))
		node__wake(g);
}
