/*
 * database_cleanup.c: the worker that drops hidden databases (database_cleanup.h).
 *
 * PostgreSQL's DROP DATABASE cannot be rolled back and waits for a checkpoint, so it cannot be part
 * of a replicated transaction. That transaction only hides the database.
 *
 * Invariants:
 * 1. The catalog and the directories are the only record of the work that is left, so a crash loses
 *    none of it. If the worker fails or cannot start, the periodic tasks start it again.
 * 2. The worker flushes WAL before it removes a file. The commit that hid the database, and whose
 *    ledger row replaces the database's ledger, is therefore durable by then.
 * 3. A dropped database's rows in pg_shdepend never keep a role from being dropped, although the nodes
 *    delete them at different times.
 */
#include "database_cleanup.h"

#include "stop_event.h"
#include "transaction_end.h"
#include "util/catalog_scan.h"
#include "util/lock_tags.h"
#include "state/member/databases.h"
#include "state/worker/background.h"

#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_tablespace.h"
#include "commands/dbcommands.h"
#include "common/relpath.h"
#include "pgstat.h"
#include "postmaster/bgwriter.h"
#include "storage/bufmgr.h"
#include "storage/fd.h"
#include "storage/lmgr.h"
#include "storage/md.h"
#include "storage/procsignal.h"
#include "utils/acl.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include <unistd.h>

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

LOCKTAG database_cleanup_lock(Oid database)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, database, SUBOBJECT_CLEANUP);
	return tag;
}

static bool try_lock_out_others(Oid database)
{
	LOCKTAG tag = database_cleanup_lock(database);

	return LockAcquire(&tag, AccessExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

/* ---- dependencies on roles ---- */

/* Returns whether there are such rows. */
static bool visit_dependencies(Oid database, Oid role, bool deletes)
{
	SysScanDesc scan = catalog_scan_by_oid(SharedDependRelationId, SharedDependDependerIndexId,
										   Anum_pg_shdepend_dbid, database);
	bool found = false;
	HeapTuple row;

	while ((deletes || !found) && (row = systable_getnext(scan)) != NULL)
	{
		Form_pg_shdepend form = (Form_pg_shdepend) GETSTRUCT(row);

		if (form->refclassid != AuthIdRelationId || form->refobjid != role)
			continue;
		found = true;
		if (deletes)
			CatalogTupleDelete(scan->heap_rel, &row->t_self);
	}
	catalog_scan_end(scan);
	return found;
}

/* Commands on different roles share the lock, which only keeps the worker away from the rows. */
static void release_role(Oid database, Oid role)
{
	LOCKTAG tag = database_cleanup_lock(database);

	if (!visit_dependencies(database, role, false))
		return;
	(void) LockAcquire(&tag, DATABASE_LOCK_KEEP, false, false);
	LockRelationOid(SharedDependRelationId, RowExclusiveLock);
	InvalidateCatalogSnapshot();
	(void) visit_dependencies(database, role, true);
	CommandCounterIncrement();
}

/* A copy that is being built will be published, so its dependencies count. */
static bool is_dropped(Oid database)
{
	const char *name = get_database_name(database);

	return name != NULL &&
		   strcmp(name, database_hidden_name(DATABASE_PREFIX_DROPPED, database)) == 0;
}

void database_cleanup_release_roles(const List *roles)
{
	ListCell *database;
	ListCell *cell;

	foreach (database, find_leftovers())
		foreach (cell, is_dropped(lfirst_oid(database)) ? roles : NIL)
			if (lfirst_node(RoleSpec, cell)->roletype == ROLESPEC_CSTRING)
				release_role(lfirst_oid(database), get_rolespec_oid(lfirst(cell), true));
}

/* ---- files without a catalog row ---- */

static List *existing_directories(Oid database)
{
	SysScanDesc scan = catalog_scan_all(TableSpaceRelationId);
	List *paths = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Oid tablespace = ((Form_pg_tablespace) GETSTRUCT(row))->oid;

		if (tablespace != GLOBALTABLESPACE_OID &&
			access(GetDatabasePath(database, tablespace), F_OK) == 0)
			paths = lappend(paths, GetDatabasePath(database, tablespace));
	}
	catalog_scan_end(scan);
	return paths;
}

void database_cleanup_remove_orphaned_files(Oid database)
{
	List *paths = existing_directories(database);
	ListCell *cell;

	if (paths == NIL || get_database_name(database) != NULL)
		return;
	DropDatabaseBuffers(database);
	ForgetDatabaseSyncRequests(database);
	/* Crash recovery must not replay the first copy after the files are gone. */
	RequestCheckpoint(CHECKPOINT_IMMEDIATE | CHECKPOINT_FORCE | CHECKPOINT_WAIT);
	WaitForProcSignalBarrier(EmitProcSignalBarrier(PROCSIGNAL_BARRIER_SMGRRELEASE));
	foreach (cell, paths)
		if (!rmtree(lfirst(cell), true))
			ereport(ERROR, (errcode(ERRCODE_IO_ERROR),
							errmsg("could not remove directory \"%s\"", (char *) lfirst(cell))));
}

static List *add_orphans(List *orphans, Oid tablespace)
{
	char *path = GetDatabasePath(DATABASE_FIRST_OID, tablespace);
	struct dirent *entry;
	DIR *directory;

	get_parent_directory(path);
	directory = AllocateDir(path);
	while ((entry = ReadDirExtended(directory, path, DEBUG1)) != NULL)
	{
		Oid database = atooid(entry->d_name);

		if (database - DATABASE_FIRST_OID < DATABASE_OID_COUNT &&
			!SearchSysCacheExists1(DATABASEOID, ObjectIdGetDatum(database)))
			orphans = list_append_unique_oid(orphans, database);
	}
	FreeDir(directory);
	return orphans;
}

/* The result includes databases that are being created. */
static List *find_orphans(void)
{
	SysScanDesc scan = catalog_scan_all(TableSpaceRelationId);
	List *orphans = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
		if (((Form_pg_tablespace) GETSTRUCT(row))->oid != GLOBALTABLESPACE_OID)
			orphans = add_orphans(orphans, ((Form_pg_tablespace) GETSTRUCT(row))->oid);
	catalog_scan_end(scan);
	return orphans;
}

/*
 * Every CREATE DATABASE, even a node-local one, holds a conflicting lock while its files have no
 * visible row. Later ones refuse an OID whose directory exists.
 */
static bool is_certainly_orphan(Oid database)
{
	bool is_orphan;

	if (!ConditionalLockRelationOid(DatabaseRelationId, ShareLock))
		return false;
	is_orphan = list_member_oid(find_orphans(), database);
	UnlockRelationOid(DatabaseRelationId, ShareLock);
	return is_orphan;
}

/* ---- the worker ---- */

/* This has its own transaction, so that DROP ROLE does not wait for the checkpoint. */
static bool drop_dependencies(void *arg)
{
	Oid database = *(Oid *) arg;

	background_begin();
	if (try_lock_out_others(database) && is_dropped(database) &&
		list_member_oid(find_leftovers(), database))
		dropDatabaseDependencies(database);
	background_commit();
	return true;
}

static bool drop_leftover(void *arg)
{
	Oid database = *(Oid *) arg;

	background_begin();
	if (try_lock_out_others(database))
	{
		if (list_member_oid(find_leftovers(), database))
			dropdb(get_database_name(database), true, true);
		else if (is_certainly_orphan(database))
			database_cleanup_remove_orphaned_files(database);
	}
	background_commit();
	return true;
}

void nodedb_database_cleanup_main(Oid database, MemoryContext context)
{
	List *leftovers;
	ListCell *cell;

	pgstat_report_activity(STATE_RUNNING, "removing the files of dropped databases");
	STOP_EVENT("database-cleanup");
	background_begin();
	MemoryContextSwitchTo(context);
	leftovers = list_concat(find_leftovers(), find_orphans());
	background_commit();
	foreach (cell, leftovers)
		(void) background_try(drop_dependencies, &lfirst_oid(cell), context);
	foreach (cell, leftovers)
		(void) background_try(drop_leftover, &lfirst_oid(cell), context);
}

/* ---- starting it ---- */

bool database_cleanup_start(void)
{
	return (find_leftovers() == NIL && find_orphans() == NIL) ||
		   worker_start(WORKER_DATABASE_CLEANUP, DATABASE_ID_HOME, NULL);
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
