/*
 * analyze.c: analyzes a table for a coordinator, and returns the statistics.
 *
 * The branch rolls back, so this node's own column statistics do not change.
 */
#include "request.h"

#include "remote/statistics.h"
#include "util/rights.h"
#include "util/setting_save.h"

#include "access/table.h"
#include "access/xact.h"
#include "commands/vacuum.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "utils/memutils.h"

/* Unlike analyze_rel(), the command refuses a nested ANALYZE in an index expression. */
static void run_analyze(Relation rel)
{
	VacuumStmt *command = makeNode(VacuumStmt);
	MemoryContext portal_context = PortalContext;

	command->rels = list_make1(makeVacuumRelation(NULL, RelationGetRelid(rel), NIL));
	PortalContext = CurrentMemoryContext; /* the parent of the command's memory */
	PG_TRY();
	{
		ExecVacuum(make_parsestate(NULL), command, false);
	}
	PG_FINALLY();
	{
		PortalContext = portal_context;
	}
	PG_END_TRY();
}

void analyze_serve(StringInfo request, StringInfo reply)
{
	Relation rel = storage_open_table(request, ShareUpdateExclusiveLock);
	const char *target;
	Rights rights;

	if (rel == NULL)
		return;
	target = psprintf("%u", pq_getmsgint(request, 4));
	/* Functions in the expressions of indexes and statistics objects may need the search_path. */
	rights = rights_of_role(GetUserId(), pq_getmsgrawstring(request));
	setting_save("default_statistics_target", target);
	run_analyze(rel);
	rights_back(&rights);
	CommandCounterIncrement();
	statistics_export(reply, rel);
	table_close(rel, NoLock);
}
