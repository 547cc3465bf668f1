/*
 * conflicts.h: asks this node's certifier about a transaction that is still running.
 */
#ifndef ND_CONFLICTS_H
#define ND_CONFLICTS_H

#include "node.h"

/*
 * Whether it is certain that no entry that this node has certified after the base of the encoded TXN
 * has committed a conflicting key. Nothing is proposed or remembered. Returns false if the bytes are
 * invalid, or if this node cannot tell.
 */
bool node_excludes_conflicts(const Node *n, NdGroupId group, const uint8_t *entry, size_t len);

#endif
