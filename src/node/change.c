/*
 * change.c: administrative changes (change.h): draining, resuming and renaming a member, and
 * setting the number of voters, the join token or a group's leader.
 *
 * Durable changes are stored in group 0: the drain mark and the name in the member's context, and
 * the number of voters and the token in the meta record. Only the leader of group 0 writes them.
 * Other nodes send it a request (a "wish", as in operate.c) and repeat it until the committed state
 * shows the change. Leadership is not stored, so those requests go to all nodes.
 *
 * Invariants:
 * 1. A request is idempotent ("node 3 is drained"), so duplicates and late copies change nothing.
 *    If two administrators request different things, the last request wins.
 * 2. A second member is drained only if a quorum remains without both, so two administrators cannot
 *    stop two of three nodes. The leader of group 0 checks this against the newest configuration in
 *    its log, which serializes the changes.
 * 3. A change is written only if all members can read it. Marks need format 2 of the member
 *    context, and the number of voters needs format 4 of the meta record (formats.c).
 *
 * Failures:
 * - If the request is lost or the leader fails, the request is repeated after an election timeout.
 * - If the requester crashes, the change may still happen. The next call then succeeds at once.
 * - A member that was drained until its next start removes the mark itself after it restarts. Nodes
 *   that know its new incarnation already ignore the mark.
 * - A drained member still leads if no other member can.
 */
#include "change.h"

#include <stdio.h>
#include <string.h>

#include "node_internal.h"
#include "witness.h"
#include "node/placement/replicas_internal.h"
#include "node/placement/sequencer_members.h"

#define WISH_FORMAT 1
#define WISH_CHANGE 0x43   /* "C"; distinct from the types in operate.c and address.c */
#define BALANCE_TIMEOUTS 6 /* election timeouts for which one request moves leaders */

static_assert(ND_ZONE_MAX == ND_NAME_MAX, "a request carries a zone in its name field");

static bool find_member(const RaftConfiguration *c, NdNodeId node, WireMember *out)
{
	const RaftMember *m = raft_configuration_find(c, node);

	return m != NULL && wire_member_from_raft(m, out) == ND_OK;
}

/* ---- draining ---- */

/* Return the newest known incarnation of a node, or 0. */
static uint32_t incarnation_of(const Node *n, NdNodeId node)
{
	const NodePeer *p = node__peer(n, node);

	return node == n->config.self ? n->config.incarnation : p != NULL ? p->incarnation : 0;
}

bool node__is_drained(const Node *n, const RaftMember *m)
{
	WireMember w;

	return wire_member_from_raft(m, &w) == ND_OK && w.drained > 0 &&
		   w.drained >= incarnation_of(n, m->node);
}

bool node_drained(const Node *n)
{
	return n->drained;
}

/* Is another member drained, and would the cluster lose its quorum without this one? */
static bool drain_would_lose_quorum(const Node *n, NodeChange *c)
{
	const RaftConfiguration *members = raft_configuration(n->groups[0]->raft);
	/* A witness cannot take over, so a data node's drain needs the others to be available. */
	bool needs_others = node__has_witness(n) && !node__is_witness(n, c->node);
	char why[NODE_WHY_BYTES];

	for (uint32_t i = 0; i < members->n; i++)
		if (members->members[i].node != c->node &&
			(needs_others || node__is_drained(n, &members->members[i])) &&
			!node_may_stop(n, c->node, why))
		{
			memcpy(c->why, why, sizeof(why));
			return true;
		}
	return false;
}

/* ---- checking whether a change has taken effect ---- */

/* A mistaken call must not disconnect a working node, which the quorum may depend on. */
static NdStatus key_change_status(const Node *n, NodeChange *c, const WireMember *m)
{
	NdNodeId owner = node__key_owner(n, &c->key);

	if (!node_has_attributes(n))
		return ND_VERSION;
	if (owner == c->node)
		return ND_OK;
	if (owner != 0)
		snprintf(c->why, sizeof(c->why), "node %u already has this key", owner);
	else if (!wire_key_is_set(&c->key) ||
			 (c->node == n->config.self && !wire_key_equal(&c->key, &n->attributes.key)))
		snprintf(c->why, sizeof(c->why), "node %u does not have this key", c->node);
	else if (node__connected(n, c->node))
		snprintf(c->why, sizeof(c->why), "node %u is connected with its current key", c->node);
	else if (strlen(m->name) + strlen(m->address) > WIRE_MEMBER_TEXT_MAX)
		snprintf(c->why, sizeof(c->why), "the name and address of node %u are too long", c->node);
	else
		return ND_BUSY;
	return ND_INVALID;
}

static NdStatus member_change_status(const Node *n, NodeChange *c)
{
	WireMember m;
	WireMember other;

	if (!find_member(&n->goal, c->node, &m))
		return ND_NOTFOUND;
	if (m.leaving)
	{
		snprintf(c->why, sizeof(c->why), "node %u is being removed", c->node);
		return ND_INVALID;
	}
	if (c->kind == NODE_CHANGE_KEY)
		return key_change_status(n, c, &m);
	if (c->kind == NODE_CHANGE_RESUME)
		return m.drained == 0 ? ND_OK : ND_BUSY;
	if (c->kind == NODE_CHANGE_DRAIN && node__has_witness(n) &&
		node__other_data_voters(&n->goal, c->node) == 0)
	{
		snprintf(c->why, sizeof(c->why), "node %u is the last data node", c->node);
		return ND_INVALID;
	}
	if (c->kind == NODE_CHANGE_DRAIN)
	{
		if (node__is_drained(n, raft_configuration_find(&n->goal, c->node)) &&
			(c->number > 0 || m.drained == WIRE_DRAINED))
			return ND_OK;
		return node_format(n, WIRE_FORMAT_MEMBER) < 2 ? ND_VERSION : ND_BUSY;
	}
	for (uint32_t i = 0; i < n->goal.n; i++)
		if (n->goal.members[i].node != c->node &&
			wire_member_from_raft(&n->goal.members[i], &other) == ND_OK &&
			strcmp(other.name, c->name) == 0)
		{
			snprintf(c->why, sizeof(c->why), "node %u already has this name", other.node);
			return ND_INVALID;
		}
	if (strcmp(m.name, c->name) == 0)
		return ND_OK;
	if (strlen(c->name) + strlen(m.address) + strlen(m.zone) <= WIRE_MEMBER_TEXT_MAX)
		return ND_BUSY;
	snprintf(c->why, sizeof(c->why),
			 "the name, address and zone of a node must not be longer than %d bytes in total",
			 WIRE_MEMBER_TEXT_MAX);
	return ND_INVALID;
}

static NdStatus placed_leader_status(const NodeGroup *g, NodeChange *c)
{
	const PlacedReplica *r = placement_find(node__placement(g), c->node);

	if (raft_configuration_find(&g->node->goal, c->node) == NULL)
		return ND_NOTFOUND;
	if (node__group_leader(g) == c->node)
		return ND_OK;
	if (r != NULL && r->votes && (r->stage == PLACED_HELD || r->stage == PLACED_LEAVING))
		return ND_BUSY;
	snprintf(c->why, sizeof(c->why), "node %u is not a voter in that group", c->node);
	return ND_INVALID;
}

static NdStatus leader_change_status(const Node *n, NodeChange *c)
{
	const NodeGroup *g = node__group(n, c->number);
	const RaftMember *m =
		g != NULL ? raft_configuration_find(node__known_configuration(g), c->node) : NULL;

	if (g != NULL && node__placement(g) != NULL)
		return placed_leader_status(g, c);
	if (m == NULL && (c->number != ND_GROUP_SEQUENCER || node_replication_factor(n) == 0 ||
					  raft_configuration_find(&n->goal, c->node) == NULL))
		return ND_NOTFOUND;
	if (node__is_witness(n, c->node))
	{
		snprintf(c->why, sizeof(c->why), "node %u is a witness, which cannot lead", c->node);
		return ND_INVALID;
	}
	if (node__group_leader(g) == c->node)
		return ND_OK;
	if (m != NULL && m->role == RAFT_VOTER)
		return ND_BUSY;
	snprintf(c->why, sizeof(c->why), "node %u is not a voter in that group", c->node);
	return ND_INVALID;
}

static NdStatus change_status(const Node *n, NodeChange *c)
{
	switch (c->kind)
	{
		case NODE_CHANGE_DRAIN:
		case NODE_CHANGE_RESUME:
		case NODE_CHANGE_NAME:
		case NODE_CHANGE_KEY:
			return member_change_status(n, c);
		case NODE_CHANGE_VOTERS:
			if (n->has_meta && n->meta.voters == c->number)
				return ND_OK;
			return node_format(n, WIRE_FORMAT_META) < 4 || node_format(n, WIRE_FORMAT_MEMBER) < 2
					   ? ND_VERSION
					   : ND_BUSY;
		case NODE_CHANGE_TOKEN:
			return n->has_meta && n->meta.has_token &&
						   wire_token_equal(n->meta.token_hash, c->token_hash)
					   ? ND_OK
					   : ND_BUSY;
		case NODE_CHANGE_PREFERRED_ZONE:
			if (n->has_meta && strcmp(n->meta.preferred_zone, c->name) == 0)
				return ND_OK;
			return node_format(n, WIRE_FORMAT_META) < WIRE_META_FORMAT_TLS ? ND_VERSION : ND_BUSY;
		case NODE_CHANGE_LEADER:
			return leader_change_status(n, c);
		case NODE_CHANGE_BALANCE:
			return node__is_balanced(n) ? ND_OK : ND_BUSY;
		case NODE_CHANGE_FACTOR:
		case NODE_CHANGE_MOVE:
		case NODE_CHANGE_REBALANCE:
			return node__placement_change_status(n, c);
	}
	return ND_INVALID;
}

/* ---- making a change ---- */

static void write_member(Node *n, NodeChange *c)
{
	WireMember m;

	if (!find_member(raft_configuration(n->groups[0]->raft), c->node, &m))
		return;
	if (c->kind == NODE_CHANGE_NAME)
		memcpy(m.name, c->name, sizeof(m.name));
	else if (c->kind == NODE_CHANGE_KEY)
		m.key = c->key;
	else if (c->kind == NODE_CHANGE_RESUME)
		m.drained = 0;
	else if (drain_would_lose_quorum(n, c))
		return;
	else
		m.drained = c->number > 0 && incarnation_of(n, c->node) > 0 ? incarnation_of(n, c->node)
																	: WIRE_DRAINED;
	(void) node__put_member(n, &m);
}

static void write_meta(Node *n, const NodeChange *c)
{
	WireMeta m = n->meta;

	if (!node__meta_settled(n) || !n->has_meta)
		return;
	if (c->kind == NODE_CHANGE_VOTERS)
		m.voters = c->number;
	else
		memcpy(m.preferred_zone, c->name, sizeof(m.preferred_zone));
	(void) node__propose_meta(n, &m);
}

/* Prevent automatic balancing from undoing a requested leader. */
static void pin_leader(Node *n, const NodeChange *c)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
		if (c->kind == NODE_CHANGE_BALANCE)
			n->groups[i]->placed_at = 0;
		else if (c->kind == NODE_CHANGE_LEADER && n->groups[i]->id == c->number)
			n->groups[i]->placed_at = c->node;
}

/*
 * Handle a request from this node or another. If it cannot be done now, the requester repeats it.
 */
static void attempt_change(Node *n, NodeChange *c)
{
	NodeGroup *meta = n->groups[0];
	NodeGroup *g;

	pin_leader(n, c);
	if (c->kind == NODE_CHANGE_BALANCE)
		n->balance_until = n->tick + BALANCE_TIMEOUTS * n->config.election_ticks;
	if (change_status(n, c) != ND_BUSY)
		return;
	if (c->kind == NODE_CHANGE_LEADER)
	{
		g = node__group(n, c->number);
		if (g->leads && node__ready(g))
			(void) node_transfer(n, g->id, c->node);
		return;
	}
	if (c->kind == NODE_CHANGE_BALANCE || !meta->leads || !node__ready(meta))
		return;
	node__wake(meta);
	if (c->kind == NODE_CHANGE_VOTERS || c->kind == NODE_CHANGE_PREFERRED_ZONE)
		write_meta(n, c);
	else if (c->kind >= NODE_CHANGE_FACTOR)
		node__write_placement_change(n, c);
	else if (c->kind == NODE_CHANGE_TOKEN)
	{
		memcpy(n->token_hash, c->token_hash, sizeof(n->token_hash));
		n->want_token = true;
		n->token_term = meta->term;
	}
	else
		write_member(n, c);
}

/* ---- requests between nodes ---- */

bool node__take_change(Node *n, const WireProposal *p)
{
	NodeChange c = {};
	NdReader r;
	const uint8_t *name;
	const uint8_t *hash;

	nd_reader_init(&r, p->entry, p->len);
	if (nd_read_u8(&r) != WISH_FORMAT || nd_read_u8(&r) != WISH_CHANGE)
		return false;
	c.kind = (NodeChangeKind) nd_read_u8(&r);
	c.node = nd_read_u32(&r);
	c.number = nd_read_u32(&r);
	name = nd_read_bytes(&r, sizeof(c.name));
	hash = nd_read_bytes(&r, sizeof(c.token_hash));
	if (r.failed || nd_reader_left(&r) > 0 || memchr(name, '\0', sizeof(c.name)) == NULL)
		return true;
	memcpy(c.name, name, sizeof(c.name));
	memcpy(c.token_hash, hash, sizeof(c.token_hash));
	attempt_change(n, &c);
	return true;
}

void node__send_wish(Node *n, NdBuf *wish, bool to_all)
{
	WireProposal item = {.group = ND_GROUP_META, .entry = wish->data, .len = wish->len};

	if (!wish->failed && to_all)
		node__broadcast(n, node__item_proposal, &item);
	else if (!wish->failed)
		node__put_item(n, n->groups[0]->leader, node__item_proposal, &item);
	nd_buf_free(wish);
}

/* Requests about leaders go to every node. */
static bool concerns_leaders(const NodeChange *c)
{
	return c->kind == NODE_CHANGE_LEADER || c->kind == NODE_CHANGE_BALANCE;
}

static void send_change_request(Node *n, const NodeChange *c)
{
	NdBuf buf;

	nd_buf_init(&buf);
	nd_buf_u8(&buf, WISH_FORMAT);
	nd_buf_u8(&buf, WISH_CHANGE);
	nd_buf_u8(&buf, (uint8_t) c->kind);
	nd_buf_u32(&buf, c->node);
	nd_buf_u32(&buf, c->number);
	nd_buf_bytes(&buf, c->name, sizeof(c->name));
	nd_buf_bytes(&buf, c->token_hash, sizeof(c->token_hash));
	node__send_wish(n, &buf, concerns_leaders(c));
}

NdStatus node_change(Node *n, NodeChange *c)
{
	NdStatus status;

	if (n->failed != ND_OK)
		return n->failed;
	status = change_status(n, c);
	/* Send the request once even if the node already leads, so that all nodes pin the leader. */
	if (status == ND_OK && concerns_leaders(c) && c->again_tick == 0)
		status = ND_BUSY;
	if (status != ND_BUSY || n->tick < c->again_tick)
		return status;
	/* While replicas move, the leader of group 0 is often busy with another record. */
	c->again_tick = n->tick + (c->kind >= NODE_CHANGE_FACTOR ? n->config.heartbeat_ticks
															 : n->config.election_ticks);
	c->why[0] = '\0';
	attempt_change(n, c);
	send_change_request(n, c); /* sends nothing if this node is the leader */
	if (c->kind == NODE_CHANGE_DRAIN && c->why[0] == '\0')
		(void) drain_would_lose_quorum(n, c);
	return ND_BUSY;
}

/* Remove a drain mark that applied to an earlier incarnation of this node. */
void node__change_ticks(Node *n)
{
	NodeChange c = {.kind = NODE_CHANGE_RESUME, .node = n->config.self};
	WireMember self;

	if (n->tick % n->config.election_ticks == 0 && !n->drained &&
		find_member(&n->goal, n->config.self, &self) && self.drained > 0 && !self.leaving)
		(void) node_change(n, &c);
}
