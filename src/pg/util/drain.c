/*
 * drain.c: defines nodedb.drain_timeout.
 */
#include "drain.h"

#include <limits.h>

#include "utils/guc.h"

int nodedb_drain_timeout = 60000;

void drain_guc_init(void)
{
	DefineCustomIntVariable(
		"nodedb.drain_timeout",
		"How long sessions of a drained node may end what they have begun; -1: as long as it "
		"takes.",
		"Raise it for clients with long transactions, lower it where the node has to stop soon.",
		&nodedb_drain_timeout, 60000, -1, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
}
