/*
 * adopt.c: a new cluster that begins with another one's tables: those of a restored backup, or of
 * a server whose cluster is lost.
 *
 * Such tables are a prefix of what a node of the old cluster committed, and their ledger says up to
 * which entry of each data group: S. The new cluster has logs of its own. That of a data group begins
 * behind S, as if all before had been cut, so the ledger goes on ascending and nothing in the tables
 * has to be changed.
 *
 * Invariants:
 * 1. Nothing of the old cluster counts but the tables: group 0 and the sequencer's group are new,
 *    with new ids of nodes, and nobody owns or waits for keys.
 * 2. Whoever joins with empty tables lacks S, a commit, so he gets a copy of this node's (ship.c,
 *    copy_checkpoint.h), never the log alone.
 * 3. A transaction that was begun in the old cluster has a base below S, or is not in the tables.
 *
 * Nothing is durable before the node's first flush, which has all groups, whole or not at all.
 */
#include "adopt.h"
#include "node_internal.h"

static NdStatus begin_behind(Store *store, const NodeMember *self, NdGroupId group, uint64_t shown,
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
		c->members[0].node = self->node;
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
			status = begin_behind(store, self, g, shown[g], limits);
	return status;
}
