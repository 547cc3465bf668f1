/*
 * conflicts.c: asks this node's certifier about a transaction that is still running (conflicts.h).
 */
#include "conflicts.h"

#include "node_internal.h"

bool node_excludes_conflicts(const Node *n, NdGroupId group, const uint8_t *entry, size_t len)
{
	const NodeGroup *g = node__group(n, group);
	EntryHeader header;
	Verdict verdict;

	if (g == NULL || g->certifier == NULL || g->stopped != NULL ||
		entry_decode(entry, len, &header) != ND_OK ||
		header.base < certifier_window_start(g->certifier))
		return false;
	/* The certifier gives no answer about an ID that it knows. */
	header.txn = (TxnId){0};
	return !certifier_is_lost(g->certifier, &header, &verdict);
}
