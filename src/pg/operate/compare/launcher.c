/*
 * launcher.c: starts the reader and the coordinator when there is work for them. This code runs in
 * the lease worker. Both processes exit by themselves.
 */
#include "operate/compare/compare.h"

#include "state/member/databases.h"
#include "state/worker/background.h"
#include "util/commit_action.h"
#include "util/subtransaction.h"
#include "internal.h"
#include "state/replica/replicas.h"
#include "placement.h"
#include "session/read.h"
#include "session/session.h"
#include "shmem.h"
#include "state/member/node_properties.h"

#include "executor/spi.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

PG_FUNCTION_INFO_V1(nodedb_compare_tables);

/* How long it can take for the row that requests a round to commit and become visible. */
#define ASKED_MS 5000
#define REQUEST_ATTEMPTS 10
#define STALLED_MS 30000 /* longer than any range takes */

/*
 * Check whether a round is due, or has stalled because its coordinator is gone. The first round is
 * due one interval after the cluster was created. In other databases than the home database, a round
 * is due only on request (queue.c).
 */
static void check_round_due(void *arg)
{
	static int64 last_number = -1;
	static TimestampTz since = 0;
	bool *due = arg;
	int64 number = -1;
	bool isnull;

	internal_read(
		"SELECT CASE WHEN schema IS NOT NULL THEN number ELSE -1 END FROM nodedb.comparison "
		"WHERE " COMPARE_IS_PENDING,
		NULL, 1);
	if (SPI_processed > 0)
		number = DatumGetInt64(internal_value(0, 1, &isnull));
	if (number != last_number)
	{
		last_number = number;
		since = GetCurrentTimestamp();
	}
	*due = SPI_processed > 0 &&
		   (number == -1 || TimestampDifferenceExceeds(since, GetCurrentTimestamp(), STALLED_MS));
	if (SPI_processed == 0 && databases_current_is_home())
		internal_run(
			"INSERT INTO nodedb.comparison (due) SELECT CASE WHEN $1 = 0 THEN 'infinity' ELSE "
			"pg_catalog.now() + pg_catalog.make_interval(mins => $1) END WHERE NOT EXISTS "
			"(SELECT FROM nodedb.comparison)",
			ARGUMENTS(ARGUMENT_INT4(nodedb_compare_interval)));
}

/* Check whether another coordinator has handed the round over to this node (passes.c). */
static void check_pass_due(void *due)
{
	internal_read("SELECT FROM nodedb.comparison WHERE schema = '' AND asked_by = $1",
				  ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self)), 1);
	*(bool *) due = SPI_processed > 0;
}

/* Whether a round was requested so recently that its row may not be visible yet. */
static bool requested_recently(void)
{
	return !TimestampDifferenceExceeds((TimestampTz) pg_atomic_read_u64(&compare_state()->asked_at),
									   GetCurrentTimestamp(), ASKED_MS);
}

/* If no background worker is available, this retries at the next turn or after a minute. */
static bool start_workers(void)
{
	bool due = false;
	bool leads = nodedb_groups[1].status.raft.leader == nodedb_shared->self;

	/* A node answers votes whatever its nodedb.compare_rate is. */
	if (pg_atomic_exchange_u32(&compare_state()->reader_wanted, 0) != 0 &&
		compare_state()->reader_pid == 0)
		(void) worker_start(WORKER_READER, databases_current_id(), NULL);
	if (nodedb_compare_rate == 0 ||
		!OidIsValid(get_relname_relid("comparison", nodedb_schema_oid())))
		return true;
	/* Wait while the cluster is new or is being upgraded. */
	if (!node_properties_agree(PROPERTY_EXTENSION))
		return !requested_recently();
	if (compare_state()->reader_pid == 0 &&
		pg_atomic_exchange_u64(&compare_state()->missed_turn, 0) != 0)
		(void) worker_start(WORKER_READER, databases_current_id(), NULL);
	if (compare_state()->coordinator_pid != 0)
		return !replicas_are_partial() || !requested_recently();
	if (replicas_are_partial())
		session_internal(check_pass_due, &due);
	if (!due && leads)
		session_internal(check_round_due, &due);
	if (due)
		(void) worker_start(WORKER_COMPARER, databases_current_id(), NULL);
	if (!leads)
		return due || !replicas_are_partial() || !requested_recently();
	return queue_start_if_needed() && (due || !requested_recently());
}

static void query_pending(void *pending)
{
	internal_read("SELECT FROM nodedb.comparison WHERE " COMPARE_IS_PENDING, NULL, 1);
	*(bool *) pending = SPI_processed > 0;
}

bool compare_is_pending(void)
{
	bool pending = false;

	if (OidIsValid(get_relname_relid("comparison", nodedb_schema_oid())))
		session_internal(query_pending, &pending);
	return pending;
}

/* Any node may have to resume a round, so its lease worker stays until the round has ended. */
bool compare_start_if_needed(void)
{
	return start_workers() && (databases_current_is_home() || nodedb_compare_rate == 0 ||
							   !(requested_recently() || compare_is_pending()));
}

/* ---- nodedb.compare_tables() ---- */

/* A round that is already running, or has just been requested, satisfies the request. */
static void request_round(void *arg)
{
	internal_run(
		"INSERT INTO nodedb.comparison (due) VALUES (pg_catalog.now()) ON CONFLICT (only_row) "
		"DO UPDATE SET due = pg_catalog.now() WHERE comparison.schema IS NULL AND comparison.due"
		" NOT BETWEEN pg_catalog.now() - $1 * interval '1 ms' AND pg_catalog.clock_timestamp()",
		ARGUMENTS(ARGUMENT_INT4(ASKED_MS)));
}

void compare_request(void)
{
	session_internal(request_round, NULL);
	commit_action_set(compare_wake, NULL, false);
}

static void run_request(void *arg)
{
	compare_request();
}

/* The request can conflict with a step, which must not abort the caller's transaction. */
static void request_in_worker(void *arg)
{
	/* On a lagging node, a round that has ended would satisfy the request. */
	read_know(PLACEMENT_DEFAULT);
	databases_run(MyDatabaseId, run_request, NULL, 0);
}

static bool may_retry(void *attempts, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_T_R_SERIALIZATION_FAILURE &&
		   *(int *) attempts < REQUEST_ATTEMPTS;
}

/* compare_tables() returns void */
Datum nodedb_compare_tables(PG_FUNCTION_ARGS)
{
	session_check_node();
	if (nodedb_compare_rate == 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot compare tables because nodedb.compare_rate is 0")));
	PreventCommandIfReadOnly("nodedb.compare_tables()");
	for (int attempts = 1; !subtransaction_try(request_in_worker, may_retry, &attempts);)
		attempts++;
	PG_RETURN_VOID();
}
