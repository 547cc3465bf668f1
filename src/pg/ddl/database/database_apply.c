/*
 * database_apply.c: carries out a committed CREATE DATABASE or DROP DATABASE (database_apply.h).
 *
 * Every node does the same at the entry's turn, including the origin. CREATE DATABASE gives a hidden
 * copy of the template (database_build.h) its name and owner, and marks it as replicated. DROP
 * DATABASE unmarks and hides the database.
 *
 * Invariants:
 * 1. A database is marked and unmarked in the transaction that writes the entry's ledger row. So a
 *    marked database is complete, and after a crash the entry is either done or runs again.
 * 2. No file is copied or removed at the turn, unless this node's builder has no copy.
 * 3. No node-local database is dropped. One with the same name is renamed. One with the same OID
 *    makes this node wait for an administrator.
 */
#include "database_apply.h"
#include "database_build.h"
#include "database_catalog.h"
#include "database_cleanup.h"
#include "database_create.h"
#include "database_sessions.h"
#include "database_setup.h"
#include "ddl/role/roles.h"

#include "util/latch_sleep.h"
#include "util/lock_tags.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "state/worker/database_workers.h"
#include "stop_event.h"
#include "util/process_mode.h"

#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "parser/parser.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/snapmgr.h"

#define ORIGIN_POLL_MS 5

Node *database_parse_command(const char *text)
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

static Oid find_owner(const CreatedbStmt *stmt)
{
	return get_role_oid(defGetString(database_option(stmt, "owner")), false);
}

static void create_database(const CreatedbStmt *stmt, const char *text, bool at_origin)
{
	Oid database = defGetObjectId(database_option(stmt, "oid"));
	FormData_pg_database form = {.oid = database,
								 .datdba = find_owner(stmt),
								 .datallowconn = boolean_option(stmt, "allow_connections", true),
								 .datistemplate = boolean_option(stmt, "is_template", false)};

	STOP_EVENT("database-begin");
	database_build_obtain(database, text, at_origin);
	LockSharedObject(DatabaseRelationId, database, 0, AccessExclusiveLock);
	database_make_room(stmt->dbname);
	namestrcpy(&form.datname, stmt->dbname);
	database_publish(&form);
	database_set_defaults(database);
	if (list_length(databases_list()) == 1)
		ddl_roles_mark_local();
	databases_mark(database);
	damage_copy_database(databases_id(get_database_oid(database_template_name(stmt), false)),
						 database);
	STOP_EVENT("database-named");
}

static void drop_database(const DropdbStmt *stmt)
{
	Oid database = get_database_oid(stmt->dbname, true);

	if (!databases_is_replicated(database))
		return;
	LockSharedObject(DatabaseRelationId, database, 0, AccessExclusiveLock);
	database_end_processes(database, true);
	databases_unmark(database);
	database_hide(database);
	database_cleanup_at_commit();
	STOP_EVENT("database-hidden");
}

void database_exclude_replay(void)
{
	LockSharedObject(DatabaseRelationId, InvalidOid, SUBOBJECT_COMMANDS, ExclusiveLock);
}

static bool applier_has_turn(void)
{
	uint64 ticket;
	Oid database;

	return database_workers_next_ticket(&ticket, &database) &&
		   ticket == pg_atomic_read_u64(&nodedb_shared->turn);
}

/*
 * A bulk applier starts only after the commands that its schema change conflicts with. An applier
 * that has the turn precedes the origin, so it must not wait in the lock's queue.
 */
void database_await_origin(void)
{
	while (!apply_ahead && !applier_has_turn() && !database_try_exclude_commands())
		latch_sleep(ORIGIN_POLL_MS, PG_WAIT_EXTENSION);
	AcceptInvalidationMessages();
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
static void check_creation(CreatedbStmt *stmt, const char *text)
{
	Oid database = defGetObjectId(database_option(stmt, "oid"));

	(void) find_owner(stmt);
	/* The checks lock the template, and would queue behind the logins that the builder keeps out. */
	if (database_build_is_ready(database, text))
		return;
	/* The name is not checked, because replaying the command removes a builder's unfinished copy. */
	stmt->dbname = NULL;
	stmt->options = list_delete_ptr(stmt->options, database_option(stmt, "tablespace"));
	database_check_options(make_parsestate(NULL), stmt);
}

void database_apply(const DdlRecord *record, bool at_origin)
{
	MemoryContext context = CurrentMemoryContext;
	Node *stmt = database_parse_command(record->text);

	if (apply_prepares && IsA(stmt, CreatedbStmt))
		check_creation((CreatedbStmt *) stmt, record->text);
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
