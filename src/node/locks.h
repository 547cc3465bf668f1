/*
 * locks.h: the cluster's advisory locks, as of the entries that this node has delivered
 * (core/certifier/advisory.c).
 */
#ifndef ND_NODE_LOCKS_H
#define ND_NODE_LOCKS_H

#include "node.h"

/* The group whose log holds the advisory locks. */
#define NODE_LOCK_GROUP 1

/* certifier_advisory() of that group. */
bool node_lock(const Node *n, uint64_t i, CertifierAdvisory *out);
/* certifier_advisory_blocker() of that group. */
bool node_lock_blocker(const Node *n, uint64_t i, uint64_t *at, TxnId *blocker);

#endif
