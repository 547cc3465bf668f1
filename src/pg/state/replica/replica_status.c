/*
 * replica_status.c: interprets what the raft worker publishes about replicas (replica_status.h).
 */
#include "replica_status.h"

#include "state/member/health.h"
#include "move_state.h"
#include "placement.h"
#include "replicas.h"
#include "shmem.h"

uint32 replica_status_factor(void)
{
	return nodedb_health == NULL ? 0 : pg_atomic_read_u32(&nodedb_health->replicas.factor);
}

NdGroupId replica_status_missing_group(void)
{
	if (!replicas_are_partial())
		return 0;
	/* A restored backup is in no cluster, so the number of groups is not known. */
	for (NdGroupId group = PLACEMENT_DEFAULT + 1; group <= ENTRY_GROUPS_MAX; group++)
		if (replicas_group_is_remote(group))
			return group;
	return 0;
}

bool replica_status_is_placed(NdGroupId group)
{
	return group > PLACEMENT_DEFAULT && group <= ENTRY_GROUPS_MAX && replicas_are_partial();
}

bool replica_status_has_log(NdGroupId group)
{
	NodeGroupReplicas all;

	if (!replica_status_is_placed(group))
		return true;
	replicas_get(group, &all);
	return all.has_log;
}

const NodeMember *replica_status_member(NdNodeId node)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == node)
			return &nodedb_shared->members[i];
	return NULL;
}

bool replica_status_is_connected(NdNodeId node)
{
	const NodeMember *member = replica_status_member(node);

	return member != NULL && nodedb_shared->member_connected[member - nodedb_shared->members];
}

List *replica_status_responding_nodes(void)
{
	const NodedbShared *shared = nodedb_shared;
	List *nodes = NIL;

	LWLockAcquire(shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < shared->n_members; i++)
		if (!shared->members[i].witness && shared->member_connected[i] &&
			!shared->member_health[i].seen.silent)
			nodes = lappend_int(nodes, (int) shared->members[i].node);
	LWLockRelease(shared->status_lock);
	return nodes;
}

ReplicaCounts replica_status_count(NdGroupId group)
{
	NodeGroupReplicas all;
	ReplicaCounts regular = {0};
	ReplicaCounts extra = {0};

	replicas_get(group, &all);
	for (uint32 i = 0; i < all.count; i++)
	{
		const NodeReplica *replica = &all.replicas[i];
		const NodeMember *member = replica_status_member(replica->node);
		ReplicaCounts *counts = member != NULL && member->keep_all_data ? &extra : &regular;

		if (!node_replica_counts_toward_majority(replica))
			continue;
		counts->voters++;
		counts->connected += replica->connected;
		counts->serving += replica->connected && replica->state == REPLICA_READY;
	}
	/* A node that keeps all data votes only while there are too few others. */
	if (regular.voters >= replica_status_factor() && replica_status_factor() > 0)
		return regular;
	return (ReplicaCounts){regular.voters + extra.voters, regular.connected + extra.connected,
						   regular.serving + extra.serving};
}

bool replica_status_is_unavailable(NdGroupId group)
{
	ReplicaCounts counts;

	if (!replica_status_is_placed(group))
		return false;
	counts = replica_status_count(group);
	return counts.connected <= counts.voters / 2;
}

bool replica_status_is_under_replicated(NdGroupId group)
{
	return replica_status_is_placed(group) &&
		   replica_status_count(group).serving < replica_status_factor();
}

bool replica_status_is_sole_survivor(NdGroupId group)
{
	const ReplicaStatus *status = &nodedb_health->replicas;

	for (const RecoveryStatus *r = status->recoveries;
		 r < status->recoveries + status->recovery_count; r++)
		if (r->group == group)
			return r->survivor == nodedb_shared->self && replica_status_has_lost_parts(r) &&
				   replica_status_count(group).voters == 1;
	return false;
}

static bool last_step_has_failed(NdNodeId node, NdGroupId group)
{
	MoveProgress progress;

	return node != 0 && move_progress_of(node, group, &progress) && progress.error[0] != '\0';
}

NdNodeId replica_status_working_node(const NodeMove *move)
{
	return move->to == 0 || move->state == REPLICA_READY ? move->from : move->to;
}

char *replica_status_obstacle(const NodeMove *move)
{
	const NodeMember *target = replica_status_member(move->to);
	NdNodeId worker = replica_status_working_node(move);
	uint32 reason;

	if (move->from == RECOVERY_AWAITED_NODE)
		return psprintf("no restored backup holds group %u", move->group);
	if (replica_status_is_unavailable(move->group))
		return psprintf("group %u has no majority", move->group);
	if (last_step_has_failed(worker, move->group))
		return psprintf("node %u has to retry a step (nodedb.replicas shows why)", worker);
	if (target == NULL)
		return NULL;
	if (!replica_status_is_connected(move->to))
		return psprintf("node %u is not connected", move->to);
	reason =
		member_health_reason(&nodedb_shared->member_health[target - nodedb_shared->members].seen);
	if (serving_reason_is_healthy(reason) || reason == SERVING_STARTING)
		return NULL;
	return psprintf("node %u %s", move->to, serving_reason_predicate(reason));
}

char *replica_status_describe(const NodeMove *move)
{
	if (move->from == 0 || move->from == RECOVERY_AWAITED_NODE)
		return psprintf("group %u to node %u", move->group, move->to);
	if (move->to == 0)
		return psprintf("group %u away from node %u", move->group, move->from);
	return psprintf("group %u from node %u to node %u", move->group, move->from, move->to);
}
