/*
 * drain.c: defines nodedb.drain_timeout.
 */
#include "drain.h"

#include <limits.h>

#include "utils/guc.h"

int nodedb_drain_timeout = 60000;

void drain_guc_init(void)
{
	DefineCustomIntVariable("nodedb.drain_timeout",
							"Sets how long a draining node waits for open transactions to finish.",
							"After this time, the node disconnects the remaining sessions. -1 "
							"means no limit. Raise the value if transactions need more time, or "
							"lower it if the node must stop sooner.",
							&nodedb_drain_timeout, 60000, -1, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS,
							NULL, NULL, NULL);
}
