/*
 * database_build.c: builds the hidden database of CREATE DATABASE on this node (database_build.h).
 *
 * One transaction copies the template. A second one connects to the copy and prepares it. A builder
 * (database_builders.h) does that before the commit. Without one, it happens at the entry's turn.
 *
 * Invariants:
 * 1. No process has changed the template between the copy and the entry's turn, so all nodes get the
 *    same rows.
 * 2. One process at a time builds under an OID. It first removes what an earlier one has left.
 * 3. The origin has checked the privileges, and no step runs a user's code.
 * 4. No node-local database is dropped.
 */
#include "database_build.h"
#include "database_apply.h"
#include "database_catalog.h"
#include "database_cleanup.h"
#include "database_create.h"
#include "database_sessions.h"
#include "database_setup.h"
#include "ddl/dump_mark.h"
#include "ddl/type_oids.h"

#include "activity/backends.h"
#include "placement.h"
#include "session/read.h"
#include "shmem.h"
#include "state/member/databases.h"
#include "state/replica/held_rows.h"
#include "state/replica/replicas.h"
#include "state/worker/background.h"
#include "state/worker/database_builders.h"
#include "stop_event.h"
#include "util/process_mode.h"
#include "util/unused_snapshot.h"

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/inval.h"
#include "utils/snapmgr.h"

#define IDLE_MS 60000
#define WATCH_ORIGIN_MS 1000

/* The argument of the workers that build a database. */
typedef struct Creation
{
	Oid database;
	bool at_origin;
	char version[NAMEDATALEN]; /* of the extension */
	char command[FLEXIBLE_ARRAY_MEMBER];
} Creation;

static Size creation_size(const char *command)
{
	return offsetof(Creation, command) + strlen(command) + 1;
}

static Creation *describe_creation(Oid database, const char *command, bool at_origin)
{
	Creation *creation = palloc0(creation_size(command));

	creation->database = database;
	creation->at_origin = at_origin;
	strlcpy(creation->version, database_extension_version(), sizeof(creation->version));
	memcpy(creation->command, command, strlen(command) + 1);
	return creation;
}

static Oid find_template(const char *command)
{
	return get_database_oid(
		database_template_name(castNode(CreatedbStmt, database_parse_command(command))), false);
}

/* ---- the steps ---- */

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

/* The entry's transaction sets these. Until then, the copy must not keep a role from being dropped. */
static bool is_set_later(const char *option)
{
	return strcmp(option, "is_template") == 0 || strcmp(option, "allow_connections") == 0 ||
		   strcmp(option, "owner") == 0;
}

static void copy_template(const Creation *creation)
{
	CreatedbStmt *stmt = castNode(CreatedbStmt, database_parse_command(creation->command));
	ListCell *cell;

	apply_active = true;
	/* This waits for the worker of an abandoned attempt. */
	LockSharedObject(DatabaseRelationId, creation->database, 0, AccessExclusiveLock);
	database_cleanup_remove_orphaned_files(creation->database);
	stmt->dbname = database_hidden_name(DATABASE_PREFIX_NEW, creation->database);
	foreach (cell, stmt->options)
	{
		const char *name = lfirst_node(DefElem, cell)->defname;

		if (is_set_later(name) || (strcmp(name, "tablespace") == 0 && !creation->at_origin))
			stmt->options = foreach_delete_current(stmt->options, cell);
	}
	stmt->options =
		lappend(stmt->options, makeDefElem("allow_connections", (Node *) makeInteger(0), -1));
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

/* ---- at the entry's turn ---- */

/* The command is committed, so a session that has connected since the origin's check must go. */
static void seize_and_copy_template(void *creation)
{
	Oid template = find_template(((const Creation *) creation)->command);

	LockSharedObject(DatabaseRelationId, template, 0, ShareLock);
	database_end_processes(template, false);
	copy_template(creation);
}

bool database_build_is_ready(Oid database, const char *command)
{
	return database_builders_have_copy(database, command, database_extension_version());
}

void database_build_obtain(Oid database, const char *command, bool at_origin)
{
	LOCKTAG tag = database_cleanup_lock(database);
	Creation *creation = describe_creation(database, command, at_origin);
	bool is_ready;

	database_builders_stop_unfinished(database);
	(void) LockAcquire(&tag, DATABASE_LOCK_BUILD, false, false);
	is_ready = database_build_is_ready(database, command);
	database_builders_release(database);
	if (is_ready)
		return;
	ereport(LOG,
			(errmsg("nodedb: copying the template of new database %u after its commit", database),
			 errdetail("Other commits on this node wait meanwhile.")));
	clear_oid(database);
	databases_run(DATABASE_ID_HOME, seize_and_copy_template, creation, creation_size(command));
	STOP_EVENT("database-copied");
	databases_run(database, prepare_copy, creation, creation_size(command));
}

/* ---- the builder ---- */

/* Otherwise an earlier entry of the template would arrive during the copy, and end it. */
static void catch_up(void)
{
	background_begin();
	for (NdGroupId group = PLACEMENT_DEFAULT; group <= placement_groups(); group++)
		if (!replicas_group_is_remote(group))
			read_know(group);
	background_commit();
}

/* The process reads no table of its database, so CREATE INDEX CONCURRENTLY need not wait for it. */
static void begin_long_transaction(void)
{
	StartTransactionCommand();
	unused_snapshot_declare(true);
	PushActiveSnapshot(GetTransactionSnapshot());
}

/*
 * These locks last until the process exits. Without the schema gate, the mover could wait for the
 * template while it keeps all schema changes out.
 */
static void lock_template(Oid template)
{
	LOCKTAG gate = held_rows_schema_gate();

	(void) LockAcquire(&gate, ShareLock, true, false);
	LockSharedObjectForSession(DatabaseRelationId, template, 0, ShareLock);
	AcceptInvalidationMessages();
}

static void build_ahead(const BuilderJob *job, MemoryContext context)
{
	LOCKTAG copy = database_cleanup_lock(job->database);
	Creation *creation;
	Oid template;

	catch_up();
	begin_long_transaction();
	MemoryContextSwitchTo(context);
	template = find_template(job->command);
	database_builder_report_template(template);
	(void) LockAcquire(&copy, DATABASE_LOCK_KEEP, true, false);
	(void) LockAcquire(&copy, DATABASE_LOCK_BUILD, true, false);
	lock_template(template);
	/* The template has been replaced, so the origin must check the command again. */
	if (find_template(job->command) != template)
		proc_exit(0);
	database_builder_report_locked();
	creation = describe_creation(job->database, job->command, job->origin == nodedb_shared->self);
	databases_stop_workers(template);
	clear_oid(job->database);
	copy_template(creation);
	background_commit();
	STOP_EVENT("database-copied");

	begin_long_transaction();
	databases_run(job->database, prepare_copy, creation, creation_size(job->command));
	background_commit();
	database_builder_report_ready(creation->version);
	(void) LockRelease(&copy, DATABASE_LOCK_BUILD, true);
}

/* Identifies the statement that the origin runs. Returns -1 if the origin is gone or unreachable. */
static int64 read_origin_state(const BuilderJob *job)
{
	List *found;
	int64 changed_at;

	background_begin();
	found =
		backends_list((BackendFilter){.node = job->origin, .pid = (int) job->origin_pid}, DEBUG1);
	changed_at = found != NIL ? ((const WireBackend *) linitial(found))->state_change : -1;
	background_commit();
	return changed_at;
}

/* Normally the origin ends this. But it may fail, or its request may be lost. */
static void hold_database(const BuilderJob *job)
{
	int64 origin_state = read_origin_state(job);

	catch_up();
	begin_long_transaction();
	database_builder_report_template(job->database);
	lock_template(job->database);
	database_builder_report_locked();
	databases_stop_workers(job->database);
	background_commit();
	database_builder_report_ready("");
	do
		background_sleep(WATCH_ORIGIN_MS);
	while (origin_state != -1 && read_origin_state(job) == origin_state);
	proc_exit(0);
}

void nodedb_database_builder_main(Oid database, MemoryContext context)
{
	const BuilderJob *job = database_builder_attach();

	pgstat_report_activity(STATE_RUNNING, job->command);
	PG_TRY();
	{
		if (strcmp(job->command, BUILDER_HOLD) == 0)
			hold_database(job);
		else
			build_ahead(job, context);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		database_builder_report_error(CopyErrorData());
		PG_RE_THROW();
	}
	PG_END_TRY();
	pgstat_report_activity(STATE_IDLE, NULL);
	for (;;)
		background_sleep(IDLE_MS);
}
