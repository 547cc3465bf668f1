/*
 * statistics_worker.c: the background worker "nodedb statistics", which does for remote tables and
 * for sharded tables as a whole what autovacuum does for local tables (statistics.h).
 *
 * It runs once every autovacuum_naptime, and visits one database after another. For each remote
 * table it asks a replica for the current size, and for the column statistics if they differ from
 * this node's. Then it analyzes the parents that are due.
 *
 * Invariants:
 * 1. The worker keeps no state and changes only this node's statistics, so it can end at any time.
 * 2. Each table has its own transaction. A table that is locked, has no reachable replica or causes
 *    an error is skipped until the next round.
 */
#include "statistics.h"

#include "state/member/databases.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "state/worker/background.h"
#include "util/catalog_scan.h"
#include "util/rights.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_inherits.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/autovacuum.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

/* The replicas have caught up with a manual ANALYZE after this many rounds (branch/analyze.c). */
#define MANUAL_ROUNDS 2

static bool is_reachable(Oid relid)
{
	NdNodeId nodes[RAFT_MEMBERS_MAX];
	NdGroupId group = placement_group(relid);

	return !replicas_group_is_remote(group) || replicas_ready_nodes(group, nodes) > 0;
}

static bool was_just_analyzed(Relation rel)
{
	const PgStat_StatTabEntry *entry = pgstat_fetch_stat_tabentry(RelationGetRelid(rel));

	return entry != NULL && GetCurrentTimestamp() - pg_last_analyze_time(entry) <
								(int64) MANUAL_ROUNDS * autovacuum_naptime * USECS_PER_SEC;
}

static void copy_from_replica(Relation rel)
{
	StringInfo request = statistics_begin_request(STATISTICS_COPY, rel);
	uint64 fingerprint = statistics_fingerprint(rel);
	/* A type's input function runs as the table's owner. */
	Rights rights = rights_of_role(rel->rd_rel->relowner, NULL);

	pq_sendbyte(request, fingerprint == 0 || !was_just_analyzed(rel));
	pq_sendint64(request, fingerprint);
	statistics_import(statistics_send_request(request, rel), rel);
	rights_back(&rights);
}

static bool has_reachable_partitions(Oid parent)
{
	ListCell *cell;

	foreach (cell, find_all_inheritors(parent, NoLock, NULL))
		if (!is_reachable(lfirst_oid(cell)))
			return false;
	return true;
}

static void refresh_table(Oid relid)
{
	Relation rel;

	if (!ConditionalLockRelationOid(relid, ShareUpdateExclusiveLock))
		return;
	rel = try_relation_open(relid, NoLock);
	if (rel == NULL)
		return;
	pgstat_report_activity(STATE_RUNNING, psprintf("updating the statistics of table \"%s\"",
												   RelationGetRelationName(rel)));
	if (replicas_table_is_remote(rel) && is_reachable(relid))
		copy_from_replica(rel);
	else if (statistics_parent_is_spread(relid) && has_reachable_partitions(relid) &&
			 statistics_parent_is_due(rel))
		statistics_analyze_parent(rel);
	relation_close(rel, NoLock);
}

/* Busy tables, schema changes and failovers cause these. */
static bool is_transient(int sqlerrcode)
{
	int category = ERRCODE_TO_CATEGORY(sqlerrcode);

	return sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE || category == ERRCODE_TRANSACTION_ROLLBACK ||
		   category == ERRCODE_OPERATOR_INTERVENTION;
}

static void try_to_refresh(Oid relid, MemoryContext context)
{
	PG_TRY();
	{
		background_begin();
		refresh_table(relid);
		background_commit();
	}
	PG_CATCH();
	{
		HOLD_INTERRUPTS();
		if (!is_transient(geterrcode()))
			EmitErrorReport();
		MemoryContextSwitchTo(context);
		FlushErrorState();
		AbortCurrentTransaction();
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
}

/* The remote tables, and then the partitioned tables, which need the partitions' sizes. */
static List *list_tables(MemoryContext context)
{
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	List *relids = NIL;
	HeapTuple row;

	MemoryContextSwitchTo(context);
	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(row);

		if (form->oid < FirstNormalObjectId || form->relpersistence == RELPERSISTENCE_TEMP)
			continue;
		if (form->relkind == RELKIND_PARTITIONED_TABLE && statistics_parent_is_spread(form->oid))
			relids = lappend_oid(relids, form->oid);
		else if (form->relkind == RELKIND_RELATION &&
				 replicas_group_is_remote(placement_group(form->oid)))
			relids = lcons_oid(form->oid, relids);
	}
	catalog_scan_end(scan);
	return relids;
}

static void visit_database(Oid database)
{
	BackgroundWorkerHandle *worker;

	if (!worker_start(WORKER_STATISTICS, database, &worker))
		return;
	(void) WaitForBackgroundWorkerShutdown(worker);
	pfree(worker);
}

void nodedb_statistics_main(Oid database, MemoryContext context)
{
	List *databases = NIL;
	List *relids;
	ListCell *cell;

	background_begin();
	relids = list_tables(context);
	if (databases_current_is_home())
		databases = list_delete_first(databases_list());
	background_commit();
	foreach (cell, relids)
		try_to_refresh(lfirst_oid(cell), context);
	pgstat_report_activity(STATE_IDLE, NULL);
	foreach (cell, databases)
		visit_database(lfirst_oid(cell));
}

long statistics_worker_start_if_due(void)
{
	static BackgroundWorkerHandle *worker = NULL;
	static TimestampTz last_round = 0;
	TimestampTz now = GetCurrentTimestamp();
	long interval_ms = autovacuum_naptime * 1000L;
	long elapsed_ms;

	if (last_round == 0 || last_round > now)
		last_round = now;
	elapsed_ms = TimestampDifferenceMilliseconds(last_round, now);
	if (elapsed_ms < interval_ms)
		return interval_ms - elapsed_ms;
	last_round = now;
	if (placement_groups() > 1 && AutoVacuumingActive() && !worker_is_running(&worker))
		(void) worker_start(WORKER_STATISTICS, DATABASE_ID_HOME, &worker);
	return interval_ms;
}
