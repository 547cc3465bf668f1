/*
 * zones.h: what the choice of voters (voters.c) and of leaders (balance.c) share with the rest of
 * the driver. It is internal to the driver. The host sets zones through attributes.h and change.h.
 */
#ifndef ND_ZONES_H
#define ND_ZONES_H

#include "node.h"

/* Does this member have tables, and is it in the cluster's preferred zone? */
bool node__is_in_preferred_zone(const Node *n, const WireMember *m);
/* Forget the leaders that an administrator has chosen, so that balancing may move them again. */
void node__unpin_leaders(Node *n);
/* Wake group 0 if this node leads it and a vote should move. A sleeping leader changes nothing. */
void node__voter_ticks(Node *n);

#endif
