/*
 * attributes.h: the attributes that a member registers for itself in group 0 (attributes.c).
 */
#ifndef ND_ATTRIBUTES_H
#define ND_ATTRIBUTES_H

#include "node.h"

/* Can all members read a key, a zone and the witness flag in a member's record? */
bool node_has_attributes(const Node *n);

/* Set this node's key. The cluster registers it only if the node has no registered key. */
void node_set_key(Node *n, const WireKey *key);

/*
 * Set this node's zone; an empty string means none. It can be changed at any time, and appears in
 * node_members() once it is committed. Returns false, and changes nothing, if it is too long.
 */
bool node_set_zone(Node *n, const char *zone);

/* Return the committed preferred zone, or an empty string. See NODE_CHANGE_PREFERRED_ZONE. */
const char *node_preferred_zone(const Node *n);

/* ---- internal to the driver ---- */

/* The values that the host wants in this node's record. */
typedef struct NodeAttributes
{
	WireKey key;
	bool has_zone; /* the host has called node_set_zone() */
	char zone[ND_ZONE_MAX];
	bool keep_all_data;
	uint64_t request_tick; /* earliest next request to the leader of group 0 */
} NodeAttributes;

void node__attribute_ticks(Node *n);
/* Handle a member's request to the leader of group 0. Returns false for any other proposal. */
bool node__take_attributes(Node *n, NdNodeId from, const WireProposal *p);

#endif
