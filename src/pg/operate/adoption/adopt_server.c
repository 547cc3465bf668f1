/*
 * adopt_server.c: init_cluster(scope => 'server'), which adopts a running server in place.
 *
 * The calling session only coordinates. Workers make all changes, in transactions of their own.
 * README.md lists the steps, and what a crash leaves after each of them.
 *
 * Invariants:
 * 1. Each step finds out from the catalogs what is left to do, so a new call resumes the adoption.
 * 2. The logs begin after an entry that no log contains. So a joining node always gets a node copy,
 *    which has everything that was never in the log.
 * 3. No server joins before every object is replicated and every commit goes through the log.
 */
#include "operate/adoption/adoption_internal.h"

#include "state/member/databases.h"
#include "ddl/dump_mark.h"
#include "jobs/jobs.h"
#include "state/worker/background.h"
#include "state/member/node_properties.h"
#include "stop_event.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define ARGUMENT_LOCAL_DATABASES 4
#define POLL_MS 10

static void check_member_state(void)
{
	MemberState state = adoption_member_state();

	if (adoption_phase() == ADOPTION_LEAVING)
		adoption_refuse_unfinished();
	if (adoption_has_left())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server has left a cluster since it started"),
						errhint("Restart the server first.")));
	if (state != MEMBER_NONE && state != MEMBER_RUNNING)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this node is not currently participating in its cluster"),
						errhint("See nodedb.status().")));
	if (state == MEMBER_RUNNING && adoption_phase() == ADOPTION_NONE)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server is already node %u of a cluster", nodedb_shared->self),
						errhint("To get a new join token, call nodedb.rotate_token().")));
}

/* ---- functions for databases_run() ---- */

static void write_ledger(void *arg)
{
	Relation ledger =
		table_open(get_relname_relid("ledger", nodedb_schema_oid()), RowExclusiveLock);
	SysScanDesc scan = systable_beginscan(ledger, InvalidOid, false, GetActiveSnapshot(), 0, NULL);
	HeapTuple row;

	/*
	 * An interrupted call may have left rows. DELETE would fail under a publication of all tables,
	 * because the ledger has no key, and TRUNCATE would wait for the calling session.
	 */
	while ((row = systable_getnext(scan)) != NULL)
		simple_heap_delete(ledger, &row->t_self);
	systable_endscan(scan);
	table_close(ledger, NoLock);
	objects_execute(psprintf("INSERT INTO nodedb.ledger SELECT generate_series(1, %d), %d",
							 *(int *) arg, ADOPTION_SKIPPED_INDEX));
	ForceSyncCommit();
}

static void store_settings(void *arg)
{
	List *databases = databases_list();
	ListCell *cell;

	foreach (cell, databases)
		sessions_store_setting(lfirst_oid(cell), true);
	sessions_store_setting(InvalidOid, true);
	ForceSyncCommit();
}

/* ---- steps ---- */

static void prepare_databases(List *databases)
{
	ListCell *cell;

	foreach (cell, databases)
		if (adoption_member_state() == MEMBER_NONE || !databases_is_replicated(lfirst_oid(cell)))
			(void) convert_database(lfirst_oid(cell), convert_prepare);
	/* Their statements may have been planned without nodedb's functions. */
	sessions_wait_for_writers(databases);
}

/* A new cluster needs a moment to record what its members support. */
static void wait_until_ready(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout);

	while (adoption_member_state() != MEMBER_RUNNING || !node_properties_agree(PROPERTY_EXTENSION))
	{
		if (GetCurrentTimestamp() > end)
			ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
							errmsg("the new cluster did not become ready within %d ms",
								   nodedb_commit_timeout),
							errhint("See the server log, and call nodedb.init_cluster(scope => "
									"'server') again.")));
		background_sleep(POLL_MS);
	}
}

/* Returns false if there was nothing left to adopt. */
static bool adopt_databases(List *databases)
{
	bool changed = false;
	ListCell *cell;

	databases_run(MyDatabaseId, store_settings, NULL, 0);
	sessions_reload_settings();
	/* They may be creating heap tables. */
	sessions_wait_for_writers(databases);
	foreach (cell, databases)
	{
		if (convert_database(lfirst_oid(cell), convert_to_nodedb) == 0)
			continue;
		changed = true;
		ereport(NOTICE,
				(errmsg("adopted database \"%s\" (%d of %d)", get_database_name(lfirst_oid(cell)),
						foreach_current_index(cell) + 1, list_length(databases))));
	}
	return changed;
}

void adoption_run(FunctionCallInfo fcinfo, int data_groups,
				  void (*create_cluster)(FunctionCallInfo fcinfo, int data_groups))
{
	List *databases;
	List *local;

	state_lock("nodedb.init_cluster(scope => 'server')");
	check_member_state();
	local = report_local_databases(fcinfo, ARGUMENT_LOCAL_DATABASES);
	report_refuse(local);
	report_warn_of_changes(local);
	state_begin(ADOPTION_ADOPTING, local);
	databases = report_databases(local);
	prepare_databases(databases);
	STOP_EVENT("adoption-prepared");
	if (adoption_member_state() == MEMBER_NONE)
	{
		databases_run(MyDatabaseId, write_ledger, &data_groups, sizeof(data_groups));
		STOP_EVENT("adoption-ledger");
		create_cluster(fcinfo, data_groups);
	}
	STOP_EVENT("adoption-founded");
	wait_until_ready();

	/* Clients may create tables and databases meanwhile, so the last round must find nothing. */
	while (adopt_databases(databases) || !equal(databases, report_databases(local)))
	{
		databases = report_databases(local);
		prepare_databases(databases);
	}
	report_refuse(local);
	databases_run_in_each(dump_mark_set, NULL, 0);
	STOP_EVENT("adoption-converted");

	pg_atomic_write_u32(&adoption_shared->commits_locally, 0);
	sessions_wait_for_writers(databases);
	databases_run_in_each(subscriptions_adopt, NULL, 0);
	report_warn_of_sessions(local);
	state_finish();
}
