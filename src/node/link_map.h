/*
 * link_map.h: which members have a working link to each other, according to their health reports.
 *
 * A connection may be a detour through a third member (transport/detour.h), so being connected
 * does not show that two members stay connected when another one leaves.
 *
 * Invariants:
 * 1. A link works unless one of its ends says otherwise. Versions before 0.7 say nothing.
 * 2. A path has one third member at most, like a detour.
 */
#ifndef ND_LINK_MAP_H
#define ND_LINK_MAP_H

#include "node.h"

/* Bit i stands for the member at position i of a configuration. */
typedef uint64_t MemberSet;

typedef struct LinkMap
{
	uint32_t count;
	MemberSet reaches[RAFT_MEMBERS_MAX]; /* by position; each includes the member itself */
} LinkMap;

/* Fill in this node's own `unlinked` and `unlinked_count`. */
void link_map_report(const Node *n, WireHealth *report);

/* Map the paths that would remain if only `relays` forwarded messages. */
void link_map_build(LinkMap *map, const Node *n, const RaftConfiguration *members,
					MemberSet relays);

/* Return a large subset of `among` whose members all reach each other. A larger one may exist. */
MemberSet link_map_connected_subset(const LinkMap *map, MemberSet among);

static inline MemberSet member_set_of(uint32_t position)
{
	return (MemberSet) 1 << position;
}

static inline uint32_t member_set_count(MemberSet set)
{
	return (uint32_t) __builtin_popcountll(set);
}

/* The set must not be empty. */
static inline uint32_t member_set_first(MemberSet set)
{
	return (uint32_t) __builtin_ctzll(set);
}

#endif
