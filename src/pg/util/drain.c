/*
 * drain.c: defines nodedb.drain_delay and nodedb.drain_timeout.
 */
#include "drain.h"

#include <limits.h>

#include "utils/guc.h"

int nodedb_drain_delay = 5000;
int nodedb_drain_timeout = 60000;

void drain_guc_init(void)
{
	DefineCustomIntVariable("nodedb.drain_delay",
							"Sets how long a draining node gives load balancers and connection "
							"pools to move away.",
							"If a load balancer checks the node over HTTP, the node accepts new "
							"sessions for this long after it has begun to report that it is not "
							"ready. Sessions that are in constant use then get the same time to "
							"disconnect by themselves. Raise the value above the time that the "
							"load balancer needs to mark a node as down, and above the pool's "
							"connection lifetime.",
							&nodedb_drain_delay, 5000, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL,
							NULL, NULL);
	DefineCustomIntVariable("nodedb.drain_timeout",
							"Sets how long a draining node waits for open transactions to finish.",
							"After this time, the node disconnects the remaining sessions. -1 "
							"means no limit. Raise the value if transactions need more time, or "
							"lower it if the node must stop sooner.",
							&nodedb_drain_timeout, 60000, -1, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS,
							NULL, NULL, NULL);
}
