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
							"Sets how long sessions have to finish their transactions when their "
							"node is being drained.",
							"After this time, the node disconnects the remaining sessions. -1 "
							"means no limit. Raise it for long transactions, or lower it if the "
							"node must stop sooner.",
							&nodedb_drain_timeout, 60000, -1, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS,
							NULL, NULL, NULL);
}
