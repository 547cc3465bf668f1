/*
 * diagnose_flow.c: what nodedb.status() says about nodes that apply too slowly (../state/commit/throttle.h).
 */
#include "diagnose.h"

#include "state/member/serving.h"
#include "state/commit/throttle.h"

bool diagnose_far_behind(Diagnosis *t)
{
	if (serving_check().reason != SERVING_BEHIND)
		return false;
	t->state = psprintf("FAR BEHIND (needs about %u s to catch up)",
						(throttle_status().own_catch_up_ms + 500) / 1000);
	t->clients = "Writes and strong reads on this node wait or fail, and new sessions are refused.";
	t->remedy = "Check this node's disk, memory and CPU load, or reduce the write load. The node "
				"returns to service when it has caught up.";
	return true;
}

static const char *member_name(NdNodeId node)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == node)
			return nodedb_shared->members[i].name;
	return "?";
}

bool diagnose_throttled(Diagnosis *t)
{
	ThrottleStatus status = throttle_status();

	if (status.waits_for == 0)
		return false;
	t->state =
		psprintf("running, but commits are throttled by node %u \"%s\" (needs %u ms to catch "
				 "up)",
				 status.waits_for, member_name(status.waits_for), status.catch_up_ms);
	t->clients = "Commits on this node take up to 1 second longer, because no other voter applies "
				 "them fast enough to take over promptly after a failure.";
	t->remedy =
		"Nothing, if the load is temporary. Otherwise, check the disks, memory and CPU load "
		"of the other nodes.";
	return true;
}
