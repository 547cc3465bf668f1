/*
 * witness_host.c: what the raft worker does differently on a witness (witness_host.h).
 */
#include "witness_host.h"

#include "state/member/node_properties.h"
#include "state/member/witness.h"

void witness_host_join(const WireJoinAnswer *answer, bool as_witness)
{
	/* Releases up to 0.5 ignore the request's flag, and add a data node. */
	for (uint32 i = 0; i < answer->n_members; i++)
		if (answer->members[i].node == answer->node && answer->members[i].witness != as_witness)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("some nodes of the cluster are too old for a witness"),
							errhint("Run SELECT nodedb.remove_node(%u) on a node of the cluster, "
									"install the newest version of nodedb on all nodes, and join "
									"again.",
									answer->node)));
	witness_remember(as_witness);
}

bool witness_host_cluster_has_one(void)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].witness)
			return true;
	return false;
}

void witness_host_turn(void)
{
	char traits[WIRE_TRAITS_MAX];
	NodeGroupStatus status;

	if (!witness_is_self())
		return;
	/* The entries that a snapshot skips are never delivered. */
	for (uint32 i = 1; i < raft_worker_groups(); i++)
		if (node_group_status(rw.node, i, &status) == ND_OK &&
			status.delivered > nodedb_watermark(status.group))
			nodedb_entry_passed(status.group, status.delivered);
	node_properties_of_witness(traits);
	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	strlcpy(nodedb_shared->traits, traits, sizeof(nodedb_shared->traits));
	LWLockRelease(nodedb_shared->status_lock);
}
