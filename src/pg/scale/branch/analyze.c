/*
 * analyze.c: gives a coordinator the statistics of a table, or a sample of its rows.
 *
 * The branch rolls back, so this node's own column statistics do not change.
 */
#include "request.h"

#include "scale/remote/sample.h"
#include "scale/remote/statistics.h"
#include "util/rights.h"
#include "util/setting_save.h"

#include "access/table.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/autovacuum.h"

/*
 * ANALYZE has reset the count of changed rows, although its results are rolled back. Autovacuum must
 * repeat it, or this node would keep its old statistics and the coordinator would copy them later.
 */
static void ask_for_autoanalyze(Relation rel)
{
	if (pgstat_should_count_relation(rel))
		pg_pending_changed_rows(rel) += (int64) rel->rd_rel->reltuples + autovacuum_anl_thresh + 1;
}

static void serve_analyze(Relation rel, StringInfo request, StringInfo reply)
{
	const char *target = psprintf("%u", pq_getmsgint(request, 4));
	/* Functions in the expressions of indexes and statistics objects may need the search_path. */
	Rights rights = rights_of_role(GetUserId(), pq_getmsgrawstring(request));

	command_ids_before(branch_request.command);
	setting_save("default_statistics_target", target);
	statistics_analyze_locally(rel);
	rights_back(&rights);
	CommandCounterIncrement();
	ask_for_autoanalyze(rel);
	statistics_export(reply, rel, true);
	command_ids_after(branch_request.command);
}

static void serve_copy(Relation rel, StringInfo request, StringInfo reply)
{
	bool wants_columns = pq_getmsgbyte(request);
	uint64 fingerprint = pq_getmsgint64(request);

	statistics_export(reply, rel, wants_columns && fingerprint != statistics_fingerprint(rel));
}

void analyze_serve(StringInfo request, StringInfo reply)
{
	StatisticsOp op = (StatisticsOp) pq_getmsgbyte(request);
	Relation rel = storage_open_table(request, op == STATISTICS_ANALYZE ? ShareUpdateExclusiveLock
																		: AccessShareLock);

	if (rel == NULL)
		return;
	if (op == STATISTICS_ANALYZE)
		serve_analyze(rel, request, reply);
	else if (op == STATISTICS_COPY)
		serve_copy(rel, request, reply);
	else
		sample_serve(rel, request, reply);
	table_close(rel, NoLock);
}
