/*
 * drain_undo.c: returns a node to service after drain_node() has failed or was canceled.
 *
 * The raft worker does this, because the backend may be exiting. The backend only enters the node
 * in nodedb_health->drain_undo (admin/change.c).
 *
 * Invariants:
 * 1. Nothing is undone while this node still repeats the drain request.
 * 2. A drain request may be in the leader's log although this node has not seen it commit. So an
 *    entry is removed only after the drain mark was seen and is gone, or after group 0 has had a
 *    leader and a majority for two election timeouts without the mark appearing.
 * 3. The list is not durable. If this server stops first, the other node stays drained.
 */
#include "changes.h"
#include "worker.h"

#include "state/member/health.h"
#include "state/member/serving.h"

typedef struct Undo
{
	NodeChange resume;
	bool saw_mark;
	uint64 settled_since_ms; /* 0 while a drain request may still take effect */
} Undo;

static bool is_finished(Undo *undo)
{
	const NodedbCommand *c = &nodedb_shared->command;
	uint64 now_ms = serving_clock_ms();
	NdStatus status;

	if (c->kind == COMMAND_CHANGE && c->change.kind == NODE_CHANGE_DRAIN &&
		c->change.node == undo->resume.node)
		return false;
	status = node_change(rw.node, &undo->resume);
	undo->saw_mark |= status == ND_BUSY;
	/* After an error the node is not a member, or is being removed. */
	if (status != ND_OK || undo->saw_mark)
		return status != ND_BUSY;
	if (undo->settled_since_ms == 0 || !node_hears_majority(rw.node) ||
		nodedb_groups[ND_GROUP_META].status.raft.leader == 0)
		undo->settled_since_ms = now_ms;
	return now_ms - undo->settled_since_ms >= 2 * (uint64) nodedb_election_timeout;
}

void drain_undo_turn(void)
{
	static Undo undos[HEALTH_DRAIN_UNDOS];

	for (int i = 0; i < HEALTH_DRAIN_UNDOS; i++)
	{
		uint32 node = pg_atomic_read_u32(&nodedb_health->drain_undo[i]);

		if (node != undos[i].resume.node)
			undos[i] = (Undo){.resume = {.kind = NODE_CHANGE_RESUME, .node = node}};
		if (node == 0 || !is_finished(&undos[i]))
			continue;
		undos[i].resume.node = 0;
		(void) pg_atomic_compare_exchange_u32(&nodedb_health->drain_undo[i], &node, 0);
	}
}
