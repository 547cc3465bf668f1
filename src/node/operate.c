/*
 * operate.c: member removal from any node, and queries for administrators (operate.h).
 *
 * Invariants:
 * 1. A node is reported as removed only on the basis of group 0's committed configuration. IDs
 *    ascend and are never reused, so an assigned ID that is missing there is gone permanently.
 * 2. A removal request (a "wish") is not a log entry. The leader of group 0 handles it like a local
 *    call, and the requester repeats it until the committed configuration shows the change.
 */
#include "operate.h"

#include <stdio.h>
#include <string.h>

#include "node_internal.h"
#include "witness.h"

/* ---- removing from any node ---- */

/* Request types follow the record types of wire_member.c, whose decoders reject them. */
#define WISH_FORMAT 1
#define WISH_REMOVAL 0x52

static bool leaves(const RaftMember *m)
{
	WireMember w;

	return wire_member_from_raft(m, &w) == ND_OK && w.leaving;
}

static void send_removal_request(Node *n, NdNodeId member)
{
	NdBuf buf;

	nd_buf_init(&buf);
	nd_buf_u8(&buf, WISH_FORMAT);
	nd_buf_u8(&buf, WISH_REMOVAL);
	nd_buf_u32(&buf, member);
	node__send_wish(n, &buf, false);
}

void node__take_removal(Node *n, const uint8_t *wish, size_t len)
{
	NdReader r;
	bool known;
	NdNodeId member;

	nd_reader_init(&r, wish, len);
	known = nd_read_u8(&r) == WISH_FORMAT;
	known &= nd_read_u8(&r) == WISH_REMOVAL;
	member = nd_read_u32(&r);
	if (known && !r.failed && nd_reader_left(&r) == 0)
		(void) node_remove_member(n, member);
}

static NdNodeId highest_id(const Node *n)
{
	return n->has_meta && n->meta.highest_node > n->highest_seen ? n->meta.highest_node
																 : n->highest_seen;
}

NdStatus node_want_removal(Node *n, NdNodeId member, uint64_t *again_tick)
{
	NodeGroup *g = n->groups[0];
	const RaftMember *m = raft_configuration_find(&n->goal, member);
	NdStatus status;

	if (n->failed != ND_OK)
		return n->failed;
	if (m == NULL)
		return member > 0 && member <= highest_id(n) ? ND_OK : ND_NOTFOUND;
	if (leaves(m))
		return ND_OK;
	if (node__other_data_voters(&n->goal, member) == 0)
		return ND_INVALID;
	node__wake(g);
	if (g->leads)
	{
		status = node_remove_member(n, member);
		return status == ND_NOTLEADER ? ND_BUSY : status;
	}
	if (g->leader != 0 && node__connected(n, g->leader) && n->tick >= *again_tick)
	{
		send_removal_request(n, member);
		*again_tick = n->tick + n->config.election_ticks;
	}
	return ND_BUSY;
}

bool node_member_is_in_service(const Node *n, NdNodeId member)
{
	const RaftMember *m = raft_configuration_find(&n->goal, member);
	MemberHealth health;

	if (m == NULL || leaves(m) || node__is_drained(n, m))
		return false;
	if (member == n->config.self)
		return serving_reason_is_healthy(n->health.reason);
	return node__connected(n, member) && node_member_health(n, member, &health) &&
		   serving_reason_is_healthy(member_health_reason(&health));
}

void node_set_clock(Node *n, uint64_t (*clock_us)(void *ctx))
{
	n->callbacks.clock_us = clock_us;
}

/* ---- which member delays truncation ---- */

NdNodeId node_log_held_by(Node *n)
{
	NdNodeId holder = 0;
	uint64_t most = NODE_CAUGHT_UP;

	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];
		const RaftConfiguration *c = raft_configuration(g->raft);
		uint64_t cut = g->applied_durable < g->checkpoint ? g->applied_durable : g->checkpoint;

		for (uint32_t k = 0; g->id != ND_GROUP_META && k < c->n; k++)
		{
			NdNodeId node = c->members[k].node;
			const GroupPeer *p = node__group_peer(g, node, false);
			uint64_t stored = p != NULL ? p->stored : 0;

			if (node != n->config.self && cut > stored && cut - stored > most &&
				(!node__ships(g) || node__is_retained_after(g, stored)))
			{
				most = cut - stored;
				holder = node;
			}
		}
	}
	return holder;
}

/* ---- membership check ---- */

#define QUESTION "standing of node "
#define ANSWER_REMOVED "removed"
#define ANSWER_OTHER "not removed"

NdStatus node_encode_standing(NdNodeId self, NdBuf *question)
{
	char text[64];

	snprintf(text, sizeof(text), QUESTION "%u", self);
	nd_buf_bytes(question, text, strlen(text));
	return question->failed ? ND_NOMEM : ND_OK;
}

bool node_removed_says(const uint8_t *answer, size_t len)
{
	return len == strlen(ANSWER_REMOVED) && memcmp(answer, ANSWER_REMOVED, len) == 0;
}

bool node__answer_standing(const Node *n, const uint8_t *request, size_t len, NdBuf *answer)
{
	size_t at = strlen(QUESTION);
	uint64_t id = 0;
	bool removed;

	if (len <= at || len > at + 10 || memcmp(request, QUESTION, at) != 0)
		return false;
	for (; at < len; at++)
	{
		if (request[at] < '0' || request[at] > '9')
			return false;
		id = id * 10 + (request[at] - '0');
	}
	removed = n->goal.n > 0 && id > 0 && id <= highest_id(n) &&
			  raft_configuration_find(&n->goal, (NdNodeId) id) == NULL;
	nd_buf_bytes(answer, removed ? ANSWER_REMOVED : ANSWER_OTHER,
				 strlen(removed ? ANSWER_REMOVED : ANSWER_OTHER));
	return true;
}
