/*
 * member_health.c: exchanges health reports between members (member_health.h).
 *
 * Each node sends every other node a health report several times per second. The report echoes the
 * time of the last report from that peer, which yields the round-trip time and the clock offset
 * without extra messages (as in NTP, RFC 5905, section 8).
 *
 * Invariants:
 * 1. Health reports never decide an outcome or an election. A wrong or late report only makes a
 *    view wrong, delays commits or a removal, or makes clients or groups prefer another node.
 * 2. A member that has sent no report is judged by its connection alone, because older versions
 *    send none.
 */
#include "member_health.h"

#include <stdio.h>
#include <string.h>

#include "link_map.h"
#include "node_internal.h"
#include "node/placement/replicas_internal.h"
#include "progress.h"
#include "routes.h"
#include "witness.h"
#include "node/placement/sequencer_members.h"

#define FLAPS_MS 300000		  /* three lost connections in this time are flapping */
#define ROUND_MAX_US 60000000 /* a longer round trip means that a clock was set */
#define SETTLED 4			  /* election timeouts to wait for a new connection's first report */
#define SILENCE_MIN_MS 1000
#define SILENCES_UNRESPONSIVE 3 /* a member that is silent for so many limits is not responding */

/* ---- sending ---- */

uint64_t node_stored_position(const Node *n)
{
	uint64_t sum = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
		if (node__is_counted(n->groups[i]))
			sum += n->groups[i]->commit < n->groups[i]->durable ? n->groups[i]->commit
																: n->groups[i]->durable;
	return sum;
}

static void item_health(NdBuf *buf, const void *item)
{
	wire_put_health(buf, item);
}

static bool has_no_successor(const NodeGroup *g)
{
	return node__placement(g) != NULL &&
		   node__other_data_voters(raft_configuration(g->raft), g->node->config.self) == 0;
}

/* A drain ends when this is 0, so a drained node omits the groups that it cannot hand over. */
uint32_t node_leads(const Node *n)
{
	uint32_t leads = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
		leads += n->groups[i]->leads && !(n->drained && has_no_successor(n->groups[i]));
	return leads;
}

/* Returns the number of links that are not flawless. */
static uint32_t rate_links(Node *n, uint64_t now_ms)
{
	const TransportOps *ops = n->transport->ops;
	uint32_t flawed_count = 0;

	for (NodePeer *p = n->peers; p < n->peers + n->n_peers; p++)
	{
		TransportTraffic traffic;

		if (!node__connected(n, p->node))
			p->health.link = (LinkQuality){0};
		else if (ops->traffic != NULL && ops->traffic(n->transport, p->node, &traffic))
			link_quality_step(&p->health.link, &traffic, now_ms);
		flawed_count += !link_quality_is_flawless(&p->health.link, now_ms);
	}
	return flawed_count;
}

void node_tell_health(Node *n, const WireHealth *own)
{
	n->health.reached_before = n->health.reached;
	n->health.reached = node_stored_position(n);
	node_repeat_health(n, own);
}

void node_repeat_health(Node *n, const WireHealth *own)
{
	WireHealth h = *own;
	uint64_t now_ms = n->tick * n->config.tick_ms;
	uint32_t flawed_count;

	n->health.reason = member_health_reported_reason(own);
	n->health.catch_up_ms = own->catch_up_ms;
	if (n->failed != ND_OK)
		return;
	h.reached = node_stored_position(n);
	h.leads = node_leads(n);
	link_map_report(n, &h);
	flawed_count = rate_links(n, now_ms);
	for (uint32_t i = 0; i < n->n_peers; i++)
	{
		const PeerHealth *p = &n->peers[i].health;

		if (!node__connected(n, n->peers[i].node))
			continue;
		h.echoed = p->known ? p->said.sent : 0;
		h.held = p->known && h.sent > p->heard_us ? h.sent - p->heard_us : 0;
		h.link_is_poor = p->link.is_poor;
		h.flawed_links = flawed_count - !link_quality_is_flawless(&p->link, now_ms);
		node__put_item(n, n->peers[i].node, item_health, &h);
	}
}

/* ---- receiving ---- */

/* A new sample has a weight of 1/8, which hides a single scheduling delay. */
static void measure_round_trip(PeerHealth *p, const WireHealth *h, uint64_t now)
{
	uint64_t round = now - h->echoed - h->held;
	int64_t clock;

	if (h->echoed == 0 || now < h->echoed + h->held || round > ROUND_MAX_US)
		return;
	clock = (int64_t) (h->sent + round / 2 - now);
	if (p->latency_us == 0)
	{
		p->latency_us = round > 0 ? (uint32_t) round : 1;
		p->clock_us = clock;
		return;
	}
	p->latency_us = (uint32_t) ((7 * (uint64_t) p->latency_us + round + 7) / 8);
	p->clock_us += (clock - p->clock_us) / 8;
}

void node__take_health(Node *n, NdNodeId from, const WireHealth *h)
{
	NodePeer *p = node__peer(n, from);
	uint64_t now = n->callbacks.clock_us != NULL ? n->callbacks.clock_us(n->callbacks.ctx) : 0;

	if (p == NULL)
		return;
	if (now > 0)
		measure_round_trip(&p->health, h, now);
	p->health.said = *h;
	p->health.heard_us = now;
	p->health.known = true;
}

void node__peer_lost(const Node *n, NodePeer *p)
{
	p->health.lost_ticks[p->health.lost++ % HEALTH_LOSSES] = n->tick;
}

static bool is_flapping(const Node *n, const PeerHealth *p)
{
	return p->lost >= HEALTH_LOSSES &&
		   (n->tick - p->lost_ticks[p->lost % HEALTH_LOSSES]) * n->config.tick_ms < FLAPS_MS;
}

/* ---- silence ---- */

/* A failover takes about as long, so a shorter limit would only send clients to a node that waits. */
static uint64_t silence_limit_ticks(const Node *n)
{
	uint64_t ticks = 5 * (uint64_t) n->config.election_ticks / 3;
	uint64_t ticks_min = SILENCE_MIN_MS / (n->config.tick_ms > 0 ? n->config.tick_ms : 1);

	return ticks > ticks_min ? ticks : ticks_min;
}

static bool is_silent(const Node *n, const NodePeer *p, uint64_t limit_ticks)
{
	/* An older version reports too rarely, so only its connection counts. */
	if (node__connected(n, p->node) && (!p->health.known || p->health.said.serving == 0))
		return false;
	return n->tick - p->heard_tick >= limit_ticks;
}

bool node_hears_majority(const Node *n)
{
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);
	uint32_t voters = 0;
	uint32_t heard = 0;

	for (uint32_t i = 0; i < c->n; i++)
	{
		const NodePeer *p = node__peer(n, c->members[i].node);

		if (c->members[i].role != RAFT_VOTER)
			continue;
		voters++;
		heard += c->members[i].node == n->config.self ||
				 (p != NULL && !is_silent(n, p, silence_limit_ticks(n)));
	}
	return voters == 0 || 2 * heard > voters;
}

bool node_is_behind(const Node *n)
{
	uint64_t reached = node_stored_position(n);

	for (uint32_t i = 0; i < n->n_peers; i++)
		if (node__connected(n, n->peers[i].node) && n->peers[i].health.known &&
			n->peers[i].health.said.reached > reached)
			return true;
	return false;
}

/* ---- what the host sees ---- */

bool node_member_health(const Node *n, NdNodeId member, MemberHealth *out)
{
	const NodePeer *p = node__peer(n, member);

	memset(out, 0, sizeof(*out));
	if (p == NULL)
		return false;
	*out = (MemberHealth){.known = p->health.known,
						  .said = p->health.said,
						  .latency_us = p->health.latency_us,
						  .clock_us = p->health.clock_us,
						  .lost = p->health.lost,
						  .flaps = is_flapping(n, &p->health)};
	out->is_awaited = node__connected(n, member) && !p->health.known &&
					  n->tick - p->up_tick < SETTLED * n->config.election_ticks;
	out->link_is_poor = p->health.link.is_poor || (p->health.known && p->health.said.link_is_poor);
	out->silent = node__connected(n, member) &&
				  is_silent(n, p, SILENCES_UNRESPONSIVE * silence_limit_ticks(n));
	return true;
}

/* ---- whether a member may stop ---- */

static const char *trouble_of(uint32_t reason)
{
	return serving_reason_is_healthy(reason) ? NULL : serving_reason_predicate(reason);
}

/* Return why the cluster cannot rely on this member now, or NULL if it can. */
static const char *unavailable_reason(const Node *n, const RaftMember *m)
{
	NdNodeId node = m->node;
	const NodePeer *p = node__peer(n, node);
	MemberHealth health;
	WireMember w;

	if (wire_member_from_raft(m, &w) != ND_OK || w.leaving)
		return "is leaving";
	if (node == n->config.self)
		return n->drained ? "is drained" : trouble_of(n->health.reason);
	if (p == NULL || !node__connected(n, node))
		return "is not connected";
	if (node__is_drained(n, m))
		return "is drained";
	(void) node_member_health(n, node, &health);
	if (!health.known)
		return health.is_awaited ? "has only just reconnected" : NULL;
	if (trouble_of(member_health_reason(&health)) != NULL)
		return trouble_of(member_health_reason(&health));
	if (p->health.said.reached + NODE_CAUGHT_UP < n->health.reached_before)
		return "has not caught up";
	return NULL;
}

/* The cluster without one member. Both parts go by position in group 0's configuration. */
typedef struct Remainder
{
	const char *troubles[RAFT_MEMBERS_MAX]; /* unavailable_reason() */
	LinkMap paths;
	NdNodeId separated[2]; /* two members whose only path leads through that member; or 0 */
} Remainder;

static void describe_remainder(const Node *n, NdNodeId member, Remainder *rest)
{
	const RaftConfiguration *members = raft_configuration(n->groups[0]->raft);
	MemberSet gone = 0;
	MemberSet staying = 0;
	MemberSet available = 0;
	LinkMap before;

	for (uint32_t i = 0; i < members->n; i++)
	{
		const RaftMember *m = &members->members[i];
		WireMember w;

		rest->troubles[i] = unavailable_reason(n, m);
		if (m->node != n->config.self && !node__connected(n, m->node))
			continue;
		if (m->node == member)
			gone = member_set_of(i);
		else if (wire_member_from_raft(m, &w) == ND_OK && !w.leaving)
			staying |= member_set_of(i);
		if (rest->troubles[i] == NULL)
			available |= member_set_of(i);
	}
	link_map_build(&before, n, members, available | gone);
	link_map_build(&rest->paths, n, members, available & ~gone);
	rest->separated[0] = rest->separated[1] = 0;
	for (uint32_t i = 0; i < members->n && rest->separated[0] == 0; i++)
	{
		MemberSet lost = before.reaches[i] & ~rest->paths.reaches[i] & staying;

		if (lost == 0 || !(staying & member_set_of(i)))
			continue;
		rest->separated[0] = members->members[i].node;
		rest->separated[1] = members->members[member_set_first(lost)].node;
	}
}

bool node_is_only_path(const Node *n, NdNodeId member, NdNodeId ends[2])
{
	Remainder rest;

	describe_remainder(n, member, &rest);
	if (ends != NULL)
		memcpy(ends, rest.separated, sizeof(rest.separated));
	return rest.separated[0] != 0;
}

static bool keeps_quorum_without(const NodeGroup *g, NdNodeId member, const Remainder *rest,
								 char *why)
{
	const RaftConfiguration *members = raft_configuration(g->node->groups[0]->raft);
	NdNodeId ids[RAFT_MEMBERS_MAX];
	uint32_t voters = node__group_voters(g, ids);
	char where[32] = "";
	const char *trouble = NULL;
	NdNodeId who = 0;
	MemberSet fit = 0;
	MemberSet connected;
	uint32_t stay;

	for (uint32_t i = 0; i < voters; i++)
	{
		const RaftMember *m = raft_configuration_find(members, ids[i]);
		const char *unfitness = m != NULL ? rest->troubles[m - members->members] : "is leaving";

		if (ids[i] == member)
			continue;
		if (unfitness == NULL && !node__has_ready_replica(g, ids[i]))
			unfitness = "is loading its replica";
		if (unfitness == NULL && node__placement(g) != NULL &&
			!(node__fresh_report(g, ids[i]) & REPORT_CAUGHT_UP))
			unfitness = "has not caught up";
		if (unfitness == NULL)
			fit |= member_set_of((uint32_t) (m - members->members));
		else
		{
			trouble = unfitness;
			who = ids[i];
		}
	}
	connected = link_map_connected_subset(&rest->paths, fit);
	stay = member_set_count(connected);
	if (connected != fit)
	{
		trouble = "has a broken link and would be cut off";
		who = members->members[member_set_first(fit & ~connected)].node;
	}
	if (node__placement(g) != NULL)
		snprintf(where, sizeof(where), " of group %u", g->id);
	else if (g->id == ND_GROUP_SEQUENCER && node_limits_sequencer(g->node))
		snprintf(where, sizeof(where), " of the sequencer");
	if (trouble != NULL)
		snprintf(why, NODE_WHY_BYTES, "%u of %u voters%s would remain available: node %u %s", stay,
				 voters, where, who, trouble);
	else
		snprintf(why, NODE_WHY_BYTES, "%u of %u voters%s would remain available", stay, voters,
				 where);
	return 2 * stay > voters;
}

/* A quorum is not enough, because witnesses take no clients. */
static bool is_last_data_node(const RaftConfiguration *members, NdNodeId member,
							  const char *const *troubles)
{
	bool has_data = false;

	for (uint32_t i = 0; i < members->n; i++)
	{
		WireMember w;

		if (wire_member_from_raft(&members->members[i], &w) != ND_OK || w.witness)
			continue;
		if (members->members[i].node == member)
			has_data = true;
		else if (troubles[i] == NULL)
			return false;
	}
	return has_data;
}

bool node_may_stop(const Node *n, NdNodeId member, char why[NODE_WHY_BYTES])
{
	const RaftConfiguration *members = raft_configuration(n->groups[0]->raft);
	Remainder rest;
	bool votes = false;

	describe_remainder(n, member, &rest);
	/* Groups in which the member does not vote may need it as a path. */
	for (uint32_t i = 0; i < n->n_groups && rest.separated[0] != 0; i++)
		if (!keeps_quorum_without(n->groups[i], member, &rest, why))
			return false;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const RaftConfiguration *c = node__known_configuration(n->groups[i]);

		if (!node__is_placed(n->groups[i], member))
			continue;
		if (c->joint || node__group_leader(n->groups[i]) == 0)
		{
			const char *problem = c->joint ? "is changing its voters" : "has no leader";

			if (n->groups[i]->id == ND_GROUP_SEQUENCER)
				snprintf(why, NODE_WHY_BYTES, "the sequencer %s", problem);
			else
				snprintf(why, NODE_WHY_BYTES, "group %u %s", n->groups[i]->id, problem);
			return false;
		}
		if (!node__is_group_voter(n->groups[i], member))
			continue;
		votes = true;
		if (!keeps_quorum_without(n->groups[i], member, &rest, why))
			return false;
	}
	if (is_last_data_node(members, member, rest.troubles))
	{
		snprintf(why, NODE_WHY_BYTES, "no other node could serve clients");
		return false;
	}
	if (!votes)
		snprintf(why, NODE_WHY_BYTES, "the node is not a voter");
	return true;
}
