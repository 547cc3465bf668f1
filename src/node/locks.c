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

bool node_lock_blocker(const Node *n, uint64_t i, uint64_t *at, TxnId *blocker)
{
	const NodeGroup *g = node__group(n, NODE_LOCK_GROUP);

	return g != NULL && g->certifier != NULL &&
		   certifier_advisory_blocker(g->certifier, i, at, blocker);
}
