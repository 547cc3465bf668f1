/*
 * statistics_worker.c: the background worker "nodedb statistics", which sends and executes the
 * requests to repeat an ANALYZE (analyze_requests.h). For remote tables and for sharded tables as a
 * whole, it also does what autovacuum does for local tables (statistics.h).
 *
 * It starts in the home database when a request is queued, and visits the databases that have some.
 * Once every autovacuum_naptime it makes a *round* through all databases. For each remote table it
 * asks a replica for the current size, and for the column statistics if they differ from this
 * node's. Then it analyzes the parents that are due. On the leader of group 0, a round ends with
 * measuring the data groups.
 *
 * Invariants:
 * 1. The worker keeps no state and changes only statistics, so it can end at any time.
 * 2. Each table has its own transaction. A table that is locked, has no reachable replica or causes
 *    an error is skipped until the next round. A request is retried unless its error is permanent.
 * 3. The worker gives up a table within three YIELD_CHECK_MS if another process waits for its lock.
 */
#include "statistics.h"

#include "group_sizes.h"
#include "state/member/databases.h"
#include "placement.h"
#include "state/replica/analyze_requests.h"
#include "state/replica/replicas.h"
#include "state/worker/background.h"
#include "state/worker/database_workers.h"
#include "util/catalog_scan.h"
#include "util/monotonic.h"
#include "util/rights.h"

#include "access/relation.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/autovacuum.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

/* The replicas have caught up with a manual ANALYZE after this many rounds (branch/analyze.c). */
#define MANUAL_ROUNDS 2
/* The time between two starts for requests, which doubles until a new request arrives. */
#define PAUSE_FIRST_MS 100
#define PAUSE_LAST_MS 10000

#define YIELD_CHECK_MS 30

typedef void Task(void *arg);

static TimeoutId yield_timeout;
static List *locked_tables; /* the table that is being analyzed, and then its partitions */

/* ---- yielding to other processes ---- */

/* This reads the lock table without its locks. A wrong result only causes a retry or a delay. */
static bool is_blocking(const volatile PGPROC *proc)
{
	const volatile LOCK *lock = proc->waitLock;

	if (lock == NULL || lock->tag.locktag_type != LOCKTAG_RELATION ||
		lock->tag.locktag_field1 != MyDatabaseId)
		return false;
	if (proc->waitLockMode == AccessExclusiveLock)
		return list_member_oid(locked_tables, lock->tag.locktag_field2);
	return proc->waitLockMode >= ShareUpdateExclusiveLock &&
		   lock->tag.locktag_field2 == linitial_oid(locked_tables);
}

/* A signal handler. It ignores a short wait, such as that of another node's statistics worker. */
static void cancel_if_blocking(void)
{
	static bool was_blocking = false;
	bool blocks = false;

	for (uint32 i = 0; i < ProcGlobal->allProcCount && !blocks; i++)
		blocks = is_blocking(&ProcGlobal->allProcs[i]);
	if (blocks && was_blocking)
		QueryCancelPending = InterruptPending = true;
	was_blocking = blocks;
}

void statistics_yield_table(Oid relid)
{
	locked_tables = statistics_list_inheritors(relid);
	enable_timeout_every(yield_timeout, GetCurrentTimestamp(), YIELD_CHECK_MS);
}

static void stop_yielding(void)
{
	disable_timeout(yield_timeout, false);
	QueryCancelPending = false;
}

/* ---- rounds ---- */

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

	foreach (cell, statistics_list_inheritors(parent))
		if (!is_reachable(lfirst_oid(cell)))
			return false;
	return true;
}

static void refresh_table(void *arg)
{
	Oid relid = *(Oid *) arg;
	Relation rel;

	if (!ConditionalLockRelationOid(relid, ShareUpdateExclusiveLock))
		return;
	rel = try_relation_open(relid, NoLock);
	if (rel == NULL)
		return;
	statistics_yield_table(relid);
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
		   category == ERRCODE_OPERATOR_INTERVENTION || sqlerrcode == ERRCODE_TOO_MANY_CONNECTIONS;
}

/* Run a task in its own transaction. Returns false if a later attempt may succeed. */
static bool try_task(Task *task, void *arg, MemoryContext context)
{
	volatile bool is_finished = true;

	PG_TRY();
	{
		background_begin();
		task(arg);
		stop_yielding();
		background_commit();
	}
	PG_CATCH();
	{
		HOLD_INTERRUPTS();
		stop_yielding();
		is_finished = !is_transient(geterrcode());
		if (is_finished)
			EmitErrorReport();
		MemoryContextSwitchTo(context);
		FlushErrorState();
		AbortCurrentTransaction();
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	return is_finished;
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

/* ---- requests ---- */

static void execute_request(void *request)
{
	StringInfo body = analyze_requests_take(request);

	pgstat_report_activity(STATE_RUNNING, "repeating an ANALYZE of another node");
	if (body != NULL)
		statistics_execute_request(body);
}

static void execute_requests(Oid database, MemoryContext context)
{
	ListCell *cell;

	foreach (cell, analyze_requests_list())
	{
		AnalyzeRequest *request = lfirst(cell);

		if (request->node == nodedb_shared->self && request->database == database &&
			try_task(execute_request, request, context))
			analyze_requests_finish(request);
	}
}

/* This node may not have created the request's database yet. */
static void remove_if_dropped(void *request)
{
	statistics_await_group(PLACEMENT_DEFAULT);
	if (!databases_is_replicated(((AnalyzeRequest *) request)->database) &&
		analyze_requests_take(request) != NULL)
		analyze_requests_finish(request);
}

/* Return those of the other databases that have requests for this node. */
static List *find_requested(const List *databases, MemoryContext context)
{
	List *requested = NIL;
	ListCell *cell;

	foreach (cell, analyze_requests_list())
	{
		AnalyzeRequest *request = lfirst(cell);

		if (request->node != nodedb_shared->self || request->database == DATABASE_ID_HOME)
			continue;
		if (list_member_oid(databases, request->database))
			requested = list_append_unique_oid(requested, request->database);
		else if (!try_task(remove_if_dropped, request, context))
			break;
	}
	return requested;
}

/* ---- the worker ---- */

static void visit_database(Oid database, bool is_round)
{
	BackgroundWorkerHandle *worker;

	if (!worker_start_with(WORKER_STATISTICS, database, &is_round, sizeof(is_round), &worker))
		return;
	(void) WaitForBackgroundWorkerShutdown(worker);
	pfree(worker);
}

void nodedb_statistics_main(Oid database, MemoryContext context)
{
	bool is_round = *(bool *) MyBgworkerEntry->bgw_extra;
	List *databases = NIL;
	List *relids = NIL;
	ListCell *cell;

	yield_timeout = RegisterTimeout(USER_TIMEOUT, cancel_if_blocking);
	background_begin();
	MemoryContextSwitchTo(context);
	if (is_round)
		relids = list_tables(context);
	if (database == DATABASE_ID_HOME)
		databases = list_delete_first(databases_list());
	background_commit();
	MemoryContextSwitchTo(context);
	if (database == DATABASE_ID_HOME)
	{
		List *requested;

		analyze_requests_send();
		requested = find_requested(databases, context);
		databases = is_round ? databases : requested;
	}
	execute_requests(database, context);
	foreach (cell, relids)
		(void) try_task(refresh_table, &lfirst_oid(cell), context);
	pgstat_report_activity(STATE_IDLE, NULL);
	foreach (cell, databases)
		visit_database(lfirst_oid(cell), is_round);
	if (is_round && database == DATABASE_ID_HOME)
		(void) try_task(group_sizes_record_if_leader, NULL, context);
}

/* ---- starting it: the lease worker ---- */

static BackgroundWorkerHandle *home_worker = NULL;

static void start_worker(bool is_round)
{
	(void) worker_start_with(WORKER_STATISTICS, DATABASE_ID_HOME, &is_round, sizeof(is_round),
							 &home_worker);
}

/* Both of these return the milliseconds until the next call is due. */
static long start_for_round(void)
{
	static uint64 last_ms = 0;
	uint64 now_ms = monotonic_ms();
	long interval_ms = autovacuum_naptime * 1000L;

	if (last_ms == 0)
		last_ms = now_ms;
	if (now_ms < last_ms + interval_ms)
		return (long) (last_ms + interval_ms - now_ms);
	if (worker_is_running(&home_worker))
		return PAUSE_LAST_MS; /* its exit sets the latch */
	last_ms = now_ms;
	if (placement_groups() > 1 && AutoVacuumingActive())
		start_worker(true);
	return interval_ms;
}

static long start_for_requests(bool has_new_request)
{
	static long pause_ms = PAUSE_FIRST_MS; /* 0: the queue is empty */
	static uint64 last_ms = 0;
	uint64 now_ms = monotonic_ms();
	List *requests;
	ListCell *cell;

	if (has_new_request)
		pause_ms = PAUSE_FIRST_MS;
	if (pause_ms == 0)
		return PG_INT32_MAX;
	if (now_ms < last_ms + pause_ms)
		return (long) (last_ms + pause_ms - now_ms);
	if (worker_is_running(&home_worker))
		return pause_ms;
	last_ms = now_ms;
	requests = analyze_requests_list();
	pause_ms = requests == NIL ? 0 : Min(2 * pause_ms, PAUSE_LAST_MS);
	foreach (cell, requests)
		if (!analyze_requests_must_wait(lfirst(cell)))
		{
			start_worker(false);
			break;
		}
	return requests == NIL ? PG_INT32_MAX : pause_ms;
}

long statistics_worker_start_if_due(uint32 work)
{
	long round_ms = start_for_round();
	long requests_ms = start_for_requests((work & DATABASE_WORK_ANALYZE) != 0);

	return Min(round_ms, requests_ms);
}
