/*
 * adopt.c: creates a new cluster from the tables of another one, such as a restored backup or a
 * server whose cluster is lost.
 *
 * The tables hold a prefix of the old cluster's commits. For each data group, the ledger records
 * the last applied index, S. The new log of that group starts after S, as if the earlier entries
 * had been truncated. The ledger therefore keeps ascending, and the tables need no change.
 *
 * Invariants:
 * 1. Only the tables survive from the old cluster. Group 0, the sequencer group and the node IDs
 *    are new, and there are no reservations or waiters.
 * 2. A node that joins with empty tables lacks the commit at S, so it always gets a node copy
 *    (ship.c, copy_checkpoint.h) and never the log alone.
 * 3. A transaction that started in the old cluster has a base below S, or is not in the tables.
 *
 * Nothing is durable before the node's first flush, which writes all groups atomically.
 */
#include "adopt.h"
#include "node/recovery/recovery_internal.h"

NdStatus node__start_log_after(Store *store, NdNodeId voter, NdGroupId group, uint64_t shown,
							   CertifierLimits limits)
{
	RaftConfiguration *c = nd_zalloc(sizeof(*c));
	RaftHardState hard = {.term = 1, .commit = shown};
	Certifier *certifier = NULL;
	NdStatus status = c != NULL ? certifier_create_behind(limits, shown, &certifier) : ND_NOMEM;
	NdBuf state;

	nd_buf_init(&state);
	if (status == ND_OK)
		status = certifier_save(certifier, &state);
	if (status == ND_OK)
		status = store_hard_state(store, group, &hard);
	if (status == ND_OK)
	{
		c->n = 1;
		c->members[0].node = voter;
		c->members[0].role = RAFT_VOTER;
		status = store_reset_group(store, group, shown, hard.term, c, shown, state.data, state.len);
	}
	nd_buf_free(&state);
	certifier_destroy(certifier);
	nd_free(c);
	return status;
}

NdStatus node_bootstrap_adopted(Store *store, const NodeMember *self, uint32_t n_data_groups,
								const uint64_t *shown, CertifierLimits limits)
{
	NdStatus status = node_bootstrap(store, self, n_data_groups);

	for (NdGroupId g = 1; status == ND_OK && g <= n_data_groups; g++)
		if (shown[g] > 0)
			status = node__start_log_after(store, self->node, g, shown[g], limits);
	return status;
}
