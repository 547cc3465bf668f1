/*
 * link_map.c: derives the paths between members from their health reports (link_map.h).
 */
#include "link_map.h"

#include "node_internal.h"

static_assert(RAFT_MEMBERS_MAX < 64, "a MemberSet has a bit for each member");

void link_map_report(const Node *n, WireHealth *report)
{
	report->unlinked_count = 0;
	for (uint32_t i = 0; i < n->n_peers && report->unlinked_count < RAFT_MEMBERS_MAX; i++)
	{
		NdNodeId peer = n->peers[i].node;

		if (!node__connected(n, peer) ||
			(n->transport->ops->via != NULL && n->transport->ops->via(n->transport, peer) != 0))
			report->unlinked[report->unlinked_count++] = peer;
	}
}

static void remove_links(MemberSet *links, const RaftConfiguration *members, uint32_t position,
						 const WireHealth *report)
{
	for (uint32_t i = 0; i < report->unlinked_count; i++)
	{
		const RaftMember *other = raft_configuration_find(members, report->unlinked[i]);

		if (other == NULL || other == &members->members[position])
			continue;
		links[position] &= ~member_set_of((uint32_t) (other - members->members));
		links[other - members->members] &= ~member_set_of(position);
	}
}

void link_map_build(LinkMap *map, const Node *n, const RaftConfiguration *members, MemberSet relays)
{
	MemberSet all = member_set_of(members->n) - 1;
	MemberSet links[RAFT_MEMBERS_MAX];
	WireHealth own;

	link_map_report(n, &own);
	map->count = members->n;
	for (uint32_t i = 0; i < members->n; i++)
		links[i] = all;
	for (uint32_t i = 0; i < members->n; i++)
	{
		const NodePeer *p = node__peer(n, members->members[i].node);

		if (members->members[i].node == n->config.self)
			remove_links(links, members, i, &own);
		else if (p != NULL && p->health.known)
			remove_links(links, members, i, &p->health.said);
	}
	for (uint32_t i = 0; i < members->n; i++)
	{
		map->reaches[i] = links[i];
		for (uint32_t relay = 0; relay < members->n && map->reaches[i] != all; relay++)
			if (links[i] & relays & member_set_of(relay))
				map->reaches[i] |= links[relay];
	}
}

/* The member that reaches the fewest others is dropped, until all reach each other. */
MemberSet link_map_connected_subset(const LinkMap *map, MemberSet among)
{
	for (;;)
	{
		uint32_t fewest = member_set_count(among);
		MemberSet worst = 0;

		for (uint32_t i = 0; i < map->count; i++)
			if ((among & member_set_of(i)) && member_set_count(map->reaches[i] & among) < fewest)
			{
				fewest = member_set_count(map->reaches[i] & among);
				worst = member_set_of(i);
			}
		if (worst == 0)
			return among;
		among &= ~worst;
	}
}
