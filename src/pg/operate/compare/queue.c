/*
 * queue.c: extends a round of the home database to the other replicated databases.
 *
 * The first step of such a round adds them to nodedb.comparison_queue. When the round has ended, the
 * worker "nodedb comparison queue" on the leader of data group 1 requests a round in one database
 * after the other. So nodedb.compare_rate holds for the server, and idle databases need no timer.
 *
 * Invariant: a database leaves the queue only when its round has ended or it is no longer
 * replicated, so a new leader resumes the queue.
 */
#include "operate/compare/compare.h"

#include "state/member/databases.h"
#include "internal.h"
#include "state/worker/background.h"
#include "shmem.h"

#include "executor/spi.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define POLL_FIRST_MS 500
#define POLL_LAST_MS 10000
#define FAILED_MS 10000

static bool has_queue(void)
{
	return databases_current_is_home() &&
		   OidIsValid(get_relname_relid("comparison_queue", nodedb_schema_oid()));
}

void queue_fill(void)
{
	List *databases = has_queue() ? databases_list() : NIL;
	ListCell *cell;

	for_each_from(cell, databases, 1)
		internal_run("INSERT INTO nodedb.comparison_queue VALUES ($1, pg_catalog.now()) "
					 "ON CONFLICT DO NOTHING",
					 ARGUMENTS(ARGUMENT_OID(lfirst_oid(cell))));
}

/* The result is InvalidOid while the home database has a round of its own. */
static void find_next_database(void *database)
{
	bool isnull;

	internal_read("SELECT datid FROM nodedb.comparison_queue WHERE NOT EXISTS (SELECT FROM "
				  "nodedb.comparison WHERE schema IS NOT NULL) ORDER BY queued_at, datid",
				  NULL, 1);
	*(Oid *) database =
		SPI_processed == 0 ? InvalidOid : DatumGetObjectId(internal_value(0, 1, &isnull));
}

bool queue_start_if_needed(void)
{
	Oid database = InvalidOid;

	if (has_queue() && compare_state()->queue_pid == 0)
		session_internal(find_next_database, &database);
	return !OidIsValid(database) || worker_start(WORKER_COMPARISON_QUEUE, DATABASE_ID_HOME, NULL);
}

/* ---- the worker ---- */

static void remove_database(void *database)
{
	internal_run("DELETE FROM nodedb.comparison_queue WHERE datid = $1",
				 ARGUMENTS(ARGUMENT_OID(*(Oid *) database)));
}

/* These two run in the other database, which may not have the extension yet. */
static void request_round(void *pending)
{
	*(bool *) pending = OidIsValid(nodedb_am_oid());
	if (*(bool *) pending)
		compare_request();
}

static void check_round(void *pending)
{
	*(bool *) pending = compare_is_pending();
}

static bool ask_database(Oid database, void (*function)(void *pending))
{
	bool pending = false;

	background_begin();
	if (databases_is_replicated(database))
		databases_run(database, function, &pending, sizeof(pending));
	background_commit();
	return pending;
}

static void exit_unless_in_charge(void)
{
	if (nodedb_compare_rate == 0 || nodedb_groups[1].status.raft.leader != nodedb_shared->self ||
		pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		proc_exit(0);
}

static bool compare_database(void *arg)
{
	Oid database = *(Oid *) arg;
	bool pending = ask_database(database, request_round);

	for (long ms = POLL_FIRST_MS; pending; ms = Min(ms + ms / 4, POLL_LAST_MS))
	{
		background_sleep(ms);
		exit_unless_in_charge();
		pending = ask_database(database, check_round);
	}
	return true;
}

void nodedb_compare_queue_main(Oid database, MemoryContext context)
{
	worker_claim_or_exit(&compare_state()->queue_pid);
	pgstat_report_activity(STATE_RUNNING, "comparing the other databases");
	for (;;)
	{
		Oid next = InvalidOid;
		bool done;

		MemoryContextReset(context);
		exit_unless_in_charge();
		done = background_try_queries(find_next_database, &next, context);
		if (done && !OidIsValid(next))
			proc_exit(0);
		if (!done || !background_try(compare_database, &next, context) ||
			!background_try_queries(remove_database, &next, context))
			background_sleep(FAILED_MS);
	}
}
