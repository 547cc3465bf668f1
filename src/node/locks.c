/*
 * locks.c: lists the advisory locks for the host's views (locks.h).
 */
#include "locks.h"

#include "node_internal.h"

bool node_lock(const Node *n, uint64_t i, CertifierAdvisory *out)
{
	const NodeGroup *g = node__group(n, NODE_LOCK_GROUP);

	return g != NULL && g->certifier != NULL && certifier_advisory(g->certifier, i, out);
}
