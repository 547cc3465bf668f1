/*
 * database_cleanup.c: the worker that drops hidden databases (database_cleanup.h).
 *
 * PostgreSQL's DROP DATABASE cannot be rolled back and waits for a checkpoint, so it cannot be part
 * of a replicated transaction. That transaction only hides the database.
 *
 * Invariants:
 * 1. The catalog is the only record of the work that is left, so a crash loses none of it. If the
 *    worker fails or cannot start, the periodic tasks start it again.
 * 2. The worker flushes WAL before it removes a file. The commit that hid the database, and whose
 *    ledger row replaces the database's ledger, is therefore durable by then.
 */
#include "database_cleanup.h"

#include "transaction_end.h"
#include "util/catalog_scan.h"
#include "util/lock_tags.h"
#include "state/member/databases.h"
#include "state/worker/background.h"

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "pgstat.h"
#include "storage/lock.h"
#include "utils/syscache.h"

static bool wanted_at_commit = false;

char *database_hidden_name(const char *prefix, Oid database)
{
	return psprintf("%s%u", prefix, database);
}

bool database_is_leftover(Form_pg_database database)
{
	const char *name = NameStr(database->datname);

	return !database->datallowconn &&
		   (strcmp(name, database_hidden_name(DATABASE_PREFIX_NEW, database->oid)) == 0 ||
			strcmp(name, database_hidden_name(DATABASE_PREFIX_DROPPED, database->oid)) == 0) &&
		   !databases_is_replicated(database->oid);
}

static List *find_leftovers(void)
{
	SysScanDesc scan = catalog_scan_all(DatabaseRelationId);
	List *found = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
		if (database_is_leftover((Form_pg_database) GETSTRUCT(row)))
			found = lappend_oid(found, ((Form_pg_database) GETSTRUCT(row))->oid);
	catalog_scan_end(scan);
	return found;
}

static bool lock_out_others(Oid database, bool waits)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, database, SUBOBJECT_CLEANUP);
	return LockAcquire(&tag, ExclusiveLock, false, !waits) != LOCKACQUIRE_NOT_AVAIL;
}

void database_cleanup_exclude(Oid database)
{
	(void) lock_out_others(database, true);
}

/* ---- the worker ---- */

static bool drop_leftover(void *arg)
{
	Oid database = *(Oid *) arg;

	background_begin();
	if (lock_out_others(database, false) && list_member_oid(find_leftovers(), database))
		dropdb(get_database_name(database), true, true);
	background_commit();
	return true;
}

void nodedb_database_cleanup_main(Oid database, MemoryContext context)
{
	List *leftovers;
	ListCell *cell;

	pgstat_report_activity(STATE_RUNNING, "removing the files of dropped databases");
	background_begin();
	MemoryContextSwitchTo(context);
	leftovers = find_leftovers();
	background_commit();
	foreach (cell, leftovers)
		(void) background_try(drop_leftover, &lfirst_oid(cell), context);
}

/* ---- starting it ---- */

bool database_cleanup_start(void)
{
	return find_leftovers() == NIL || worker_start(WORKER_DATABASE_CLEANUP, DATABASE_ID_HOME, NULL);
}

void database_cleanup_at_commit(void)
{
	wanted_at_commit = true;
}

void database_cleanup_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_COMMIT && wanted_at_commit)
		(void) worker_start(WORKER_DATABASE_CLEANUP, DATABASE_ID_HOME, NULL);
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		wanted_at_commit = false;
}
