/*
 * database_apply.c: carries out a committed CREATE DATABASE or DROP DATABASE (database_apply.h).
 *
 * Every node does the same at the entry's turn, including the origin. CREATE DATABASE has three
 * transactions. A worker copies the node's own template to a hidden database (database_cleanup.h).
 * A second worker connects to the copy and prepares it. Then the caller's transaction gives it its
 * name and marks it as replicated. DROP DATABASE unmarks and hides the database.
 *
 * Invariants:
 * 1. A database is marked and unmarked in the transaction that writes the entry's ledger row. So a
 *    marked database is complete, and after a crash the entry is either done or runs again.
 * 2. An attempt first removes whatever an earlier attempt has left under the database's OID.
 * 3. A template is copied while the turnstile stands at the entry, so all nodes copy the same rows.
 * 4. The origin has checked the privileges, and no step runs a user's code.
 * 5. No node-local database is dropped. One with the same name is renamed. One with the same OID
 *    makes this node wait for an administrator.
 */
#include "database_apply.h"
#include "database_catalog.h"
#include "database_cleanup.h"
#include "database_create.h"
#include "database_sessions.h"
#include "database_setup.h"
#include "ddl/dump_mark.h"
#include "ddl/role/roles.h"
#include "ddl/type_oids.h"

#include "util/catalog_scan.h"
#include "util/lock_tags.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "stop_event.h"
#include "util/process_mode.h"

#include "catalog/pg_tablespace.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "common/relpath.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parser.h"
#include "postmaster/bgwriter.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/md.h"
#include "storage/procsignal.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/snapmgr.h"

#include <unistd.h>

/* The argument of the workers that build a database. */
typedef struct Creation
{
	Oid database;
	bool at_origin;
	char version[NAMEDATALEN]; /* of the extension */
	char text[FLEXIBLE_ARRAY_MEMBER];
} Creation;

static Node *parse_command(const char *text)
{
	return linitial_node(RawStmt, raw_parser(text, RAW_PARSE_DEFAULT))->stmt;
}

DefElem *database_option(const CreatedbStmt *stmt, const char *name)
{
	ListCell *cell;

	foreach (cell, stmt->options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, name) == 0 &&
			lfirst_node(DefElem, cell)->arg != NULL)
			return lfirst(cell);
	return NULL;
}

static bool boolean_option(const CreatedbStmt *stmt, const char *name, bool otherwise)
{
	DefElem *option = database_option(stmt, name);

	return option != NULL ? defGetBoolean(option) : otherwise;
}

/* ---- in the workers ---- */

/*
 * Also keeps the database from being published, so that the worker of an abandoned attempt cannot
 * touch the result of a later one.
 */
static void lock_hidden_database(Oid database)
{
	FormData_pg_database form;

	LockSharedObject(DatabaseRelationId, database, 0, AccessShareLock);
	if (!database_read_row(database, &form) || !database_is_leftover(&form))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("database %u has changed while it was being created", database)));
}

static void drop_earlier_attempt(void *arg)
{
	apply_active = true;
	dropdb(database_hidden_name(DATABASE_PREFIX_NEW, *(Oid *) arg), true, true);
}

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

/* A crash during the copy leaves files without a catalog row, and they would block the OID. */
static void remove_orphaned_files(Oid database)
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

static void copy_template(void *arg)
{
	const Creation *creation = arg;
	CreatedbStmt *stmt = castNode(CreatedbStmt, parse_command(creation->text));
	Oid template = get_database_oid(defGetString(database_option(stmt, "template")), false);
	ListCell *cell;

	apply_active = true;
	/* This waits for the worker of an abandoned attempt. */
	LockSharedObject(DatabaseRelationId, creation->database, 0, AccessExclusiveLock);
	remove_orphaned_files(creation->database);
	stmt->dbname = database_hidden_name(DATABASE_PREFIX_NEW, creation->database);
	foreach (cell, stmt->options)
	{
		const char *name = lfirst_node(DefElem, cell)->defname;

		if (strcmp(name, "is_template") == 0 || strcmp(name, "allow_connections") == 0 ||
			(strcmp(name, "tablespace") == 0 && !creation->at_origin))
			stmt->options = foreach_delete_current(stmt->options, cell);
	}
	stmt->options =
		lappend(stmt->options, makeDefElem("allow_connections", (Node *) makeInteger(0), -1));
	LockSharedObject(DatabaseRelationId, template, 0, ShareLock);
	database_end_processes(template);
	(void) createdb(make_parsestate(NULL), stmt);
	STOP_EVENT("database-copying");
}

static void install_extension(void *creation)
{
	database_install_extension(((const Creation *) creation)->version);
}

static void prepare_copy(void *arg)
{
	const Creation *creation = arg;

	apply_active = true;
	lock_hidden_database(creation->database);
	if (database_extension_version() != NULL)
		database_forget_template();
	else
		type_oids_run(TYPE_OIDS_FIXED_BLOCK, install_extension, arg);
	dump_mark_set(NULL);
}

/* ---- in the caller ---- */

static void clear_oid(Oid database)
{
	FormData_pg_database form;

	if (!database_read_row(database, &form))
		return;
	if (strcmp(NameStr(form.datname), database_hidden_name(DATABASE_PREFIX_NEW, database)) != 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("node-local database \"%s\" has the OID of a new replicated database",
						NameStr(form.datname)),
				 errhint("On this node, set nodedb.replicate_ddl = off, copy the database with "
						 "CREATE DATABASE ... TEMPLATE, and drop the original.")));
	databases_run(DATABASE_ID_HOME, drop_earlier_attempt, &database, sizeof(database));
}

static void create_database(const CreatedbStmt *stmt, const char *text, bool at_origin)
{
	Size size = offsetof(Creation, text) + strlen(text) + 1;
	Creation *creation = palloc0(size);
	Oid database = defGetObjectId(database_option(stmt, "oid"));
	FormData_pg_database form = {.oid = database,
								 .datallowconn = boolean_option(stmt, "allow_connections", true),
								 .datistemplate = boolean_option(stmt, "is_template", false)};

	creation->database = database;
	creation->at_origin = at_origin;
	strlcpy(creation->version, database_extension_version(), sizeof(creation->version));
	memcpy(creation->text, text, strlen(text) + 1);

	STOP_EVENT("database-begin");
	database_cleanup_exclude(database);
	clear_oid(database);
	databases_run(DATABASE_ID_HOME, copy_template, creation, size);
	STOP_EVENT("database-copied");
	databases_run(database, prepare_copy, creation, size);

	LockSharedObject(DatabaseRelationId, database, 0, AccessExclusiveLock);
	database_make_room(stmt->dbname);
	namestrcpy(&form.datname, stmt->dbname);
	database_write_row(&form);
	database_set_defaults(database);
	if (list_length(databases_list()) == 1)
		ddl_roles_mark_local();
	databases_mark(database);
	damage_copy_database(
		databases_id(get_database_oid(defGetString(database_option(stmt, "template")), false)),
		database);
	STOP_EVENT("database-named");
}

static void drop_database(const DropdbStmt *stmt)
{
	Oid database = get_database_oid(stmt->dbname, true);

	if (!databases_is_replicated(database))
		return;
	LockSharedObject(DatabaseRelationId, database, 0, AccessExclusiveLock);
	database_end_processes(database);
	databases_unmark(database);
	database_hide(database);
	database_cleanup_at_commit();
	STOP_EVENT("database-hidden");
}

void database_exclude_replay(void)
{
	LockSharedObject(DatabaseRelationId, InvalidOid, SUBOBJECT_COMMANDS, ExclusiveLock);
}

void database_await_origin(void)
{
	LockSharedObject(DatabaseRelationId, InvalidOid, SUBOBJECT_COMMANDS, ShareLock);
}

bool database_try_exclude_commands(void)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, InvalidOid, SUBOBJECT_COMMANDS);
	return LockAcquire(&tag, ShareLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

bool database_is_command_record(const DdlRecord *record)
{
	for (int i = 0; record->kind == DDL_RECORD_COMMAND && i < record->n_pairs; i++)
		if (strcmp(record->keys[i], DATABASE_RECORD_SETTING) == 0)
			return true;
	return false;
}

/* The applier retries transient errors silently, and reports 55000 in nodedb.status(). */
static void raise_for_applier(const ErrorData *error)
{
	int category = ERRCODE_TO_CATEGORY(error->sqlerrcode);

	if (category == ERRCODE_INSUFFICIENT_RESOURCES || category == ERRCODE_OPERATOR_INTERVENTION ||
		category == ERRCODE_TRANSACTION_ROLLBACK || category == ERRCODE_SYSTEM_ERROR)
		ReThrowError((ErrorData *) error);
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("could not create or drop a replicated database on this node: %s%s%s",
					error->message, error->detail != NULL ? ": " : "",
					error->detail != NULL ? error->detail : ""),
			 errhint("%s", error->hint != NULL ? error->hint
											   : "Remove the cause on this node, for example by "
												 "installing a missing locale.")));
}

/* The origin's checks of the owner, the template and the locale, repeated before the commit. */
static void check_creation(CreatedbStmt *stmt)
{
	stmt->dbname =
		database_hidden_name(DATABASE_PREFIX_NEW, defGetObjectId(database_option(stmt, "oid")));
	stmt->options = list_delete_ptr(stmt->options, database_option(stmt, "tablespace"));
	database_check_options(make_parsestate(NULL), stmt);
}

void database_apply(const DdlRecord *record, bool at_origin)
{
	MemoryContext context = CurrentMemoryContext;
	Node *stmt = parse_command(record->text);

	if (apply_prepares && IsA(stmt, CreatedbStmt))
		check_creation((CreatedbStmt *) stmt);
	if (!at_origin && !apply_alone)
		apply_ask_alone();
	database_exclude_replay(); /* the guard sees an applier's wait, but not its workers' */
	AcceptInvalidationMessages();
	PushActiveSnapshot(GetLatestSnapshot());
	PG_TRY();
	{
		if (IsA(stmt, CreatedbStmt))
			create_database((CreatedbStmt *) stmt, record->text, at_origin);
		else
			drop_database(castNode(DropdbStmt, stmt));
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		raise_for_applier(error);
	}
	PG_END_TRY();
	PopActiveSnapshot();
}
