/*
 * analyze.c: analyzes a table for a coordinator, and returns the statistics.
 *
 * The branch rolls back, so this node's own column statistics do not change.
 */
#include "request.h"

#include "remote/statistics.h"

#include "access/table.h"
#include "access/xact.h"
#include "commands/vacuum.h"
#include "libpq/pqformat.h"
#include "storage/bufmgr.h"
#include "utils/guc.h"

void analyze_serve(StringInfo request, StringInfo reply)
{
	Relation rel = storage_open_table(request, ShareUpdateExclusiveLock);
	VacuumParams options = {.options = VACOPT_ANALYZE, .log_min_duration = -1};

	if (rel == NULL)
		return;
	(void) set_config_option("default_statistics_target", psprintf("%u", pq_getmsgint(request, 4)),
							 PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	analyze_rel(RelationGetRelid(rel), NULL, &options, NIL, true, GetAccessStrategy(BAS_VACUUM));
	CommandCounterIncrement();
	statistics_export(reply, rel);
	table_close(rel, NoLock);
}
