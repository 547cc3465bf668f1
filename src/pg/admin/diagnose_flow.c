/*
 * diagnose_flow.c: what nodedb.status() says about nodes that do not keep up (node/progress.h,
 * ../state/commit/throttle.h).
 */
#include "diagnose.h"

#include "node/progress.h"
#include "state/member/health.h"
#include "state/member/serving.h"
#include "state/commit/throttle.h"

#define CHECK_LOG_DISK                                                                             \
	"Check the disk that holds nodedb.directory. The node returns to service when it works again."
#define CHECK_NETWORK "Check the network between this node and each of the others."

static const struct
{
	const char *state;
	const char *remedy;
} troubles[] = {
	[TROUBLE_FLUSH] = {"ITS LOG DISK IS NOT RESPONDING", CHECK_LOG_DISK},
	[TROUBLE_SLOW_LOG] = {"ITS LOG DISK IS MUCH SLOWER THAN THOSE OF THE OTHER NODES",
						  CHECK_LOG_DISK},
	[TROUBLE_LINKS] = {"ITS NETWORK LOSES OR DELAYS PACKETS", CHECK_NETWORK},
	[TROUBLE_RECEIVE] = {"DOES NOT RECEIVE THE CHANGES THAT OTHER NODES COMMIT", CHECK_NETWORK},
	[TROUBLE_APPLY] =
		{"FAR BEHIND (one commit is holding up the later ones)",
		 "Check the server log, the data disk, and the wait event of the nodedb "
		 "applier in pg_stat_activity. The node returns to service when it has caught "
		 "up."},
	[TROUBLE_SLOW_APPLY] = {"FAR BEHIND (it applies commits much more slowly than the other nodes)",
							"Check this node's data disk, memory and CPU load. The node returns to "
							"service when it has caught up."},
	[TROUBLE_UNREACHED] = {"CANNOT REACH A DATA GROUP THAT OTHER NODES REACH", CHECK_NETWORK},
	[TROUBLE_RECOVERING] = {"RECOVERING (it has recently failed to keep up with the other nodes)",
							"Nothing. The node returns to service when it has kept up for some "
							"seconds."},
};

bool diagnose_far_behind(Diagnosis *t)
{
	ServingReason reason = serving_check().reason;
	Trouble trouble = (Trouble) pg_atomic_read_u32(&nodedb_health->trouble);

	/* A node that is not applying has a more precise diagnosis, unless its log is the cause. */
	if (reason != SERVING_BEHIND && trouble != TROUBLE_FLUSH && trouble != TROUBLE_UNREACHED)
		return false;
	t->clients = "Writes and strong reads on this node wait or fail, and new sessions are refused.";
	if (trouble != TROUBLE_NONE)
	{
		t->state = pstrdup(troubles[trouble].state);
		t->remedy = pstrdup(troubles[trouble].remedy);
		return true;
	}
	t->state = psprintf("FAR BEHIND (needs about %u s to catch up)",
						(throttle_status().own_catch_up_ms + 500) / 1000);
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
