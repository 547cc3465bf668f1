/*
 * database_create.c: CREATE DATABASE at its origin. It checks the command and completes its
 * options, so that the text means the same on every node. It then has all nodes copy the template
 * (database_copies.h), and commits the command.
 *
 * Invariants:
 * 1. Nothing is reserved during the copy. What can change meanwhile is checked again under the
 *    reservation that the commit holds.
 * 2. The OID follows from the log position of a reservation. It therefore differs from those of dropped databases,
 *    whose state may still be in a node's memory.
 */
#include "database_create.h"
#include "database_apply.h"
#include "database_cleanup.h"
#include "database_copies.h"
#include "database_sessions.h"
#include "ddl/role/role_relay.h"

#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "state/worker/database_builders.h"
#include "placement.h"
#include "shmem.h"
#include "util/planted_bugs.h"
#include "util/subtransaction.h"

#include "access/htup_details.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

#define ATTEMPTS_MAX 5

typedef struct TrialRun
{
	ParseState *pstate;
	CreatedbStmt stmt;
} TrialRun;

const char *database_template_name(const CreatedbStmt *stmt)
{
	DefElem *option = database_option(stmt, "template");

	return option != NULL ? defGetString(option) : "template1";
}

static void run_createdb(void *arg)
{
	(void) createdb(((TrialRun *) arg)->pstate, &((TrialRun *) arg)->stmt);
}

static bool is_duplicate_name(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_DUPLICATE_DATABASE;
}

static void check_name_is_free(const char *name)
{
	if (OidIsValid(get_database_oid(name, true)))
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_DATABASE),
						errmsg("database \"%s\" already exists", name)));
}

/* createdb() checks the name last, and the template's own name is certainly taken. */
void database_check_options(ParseState *pstate, const CreatedbStmt *stmt)
{
	TrialRun trial = {pstate, *stmt};

	trial.stmt.dbname = pstrdup(database_template_name(stmt));
	(void) subtransaction_try(run_createdb, is_duplicate_name, &trial);
	if (stmt->dbname != NULL)
		check_name_is_free(stmt->dbname);
}

/* ---- completing the options ---- */

static void set_option(CreatedbStmt *stmt, const char *name, const char *value)
{
	DefElem *option = database_option(stmt, name);
	Node *arg = (Node *) makeString(pstrdup(value));

	if (option != NULL)
		option->arg = arg;
	else
		stmt->options = lappend(stmt->options, makeDefElem(pstrdup(name), arg, -1));
}

static void set_default(CreatedbStmt *stmt, const char *name, const char *value)
{
	if (value != NULL && database_option(stmt, name) == NULL)
		set_option(stmt, name, value);
}

static const char *text_column(HeapTuple row, AttrNumber column)
{
	bool null;
	Datum value = SysCacheGetAttr(DATABASEOID, row, column, &null);

	return null ? NULL : TextDatumGetCString(value);
}

/* Each node has its own template0, whose locale depends on how initdb was called. */
static void name_template_locale(CreatedbStmt *stmt, Oid template)
{
	HeapTuple row = SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(template));
	Form_pg_database form = (Form_pg_database) GETSTRUCT(row);
	const char *provider = collprovider_name(form->datlocprovider);
	bool has_locale = database_option(stmt, "locale") != NULL;

	set_default(stmt, "encoding", pg_encoding_to_char(form->encoding));
	set_default(stmt, "locale_provider", provider);
	if (has_locale)
		return;
	set_default(stmt, "lc_collate", text_column(row, Anum_pg_database_datcollate));
	set_default(stmt, "lc_ctype", text_column(row, Anum_pg_database_datctype));
	if (pg_strcasecmp(defGetString(database_option(stmt, "locale_provider")), provider) == 0)
		set_default(stmt, psprintf("%s_locale", provider),
					text_column(row, Anum_pg_database_datlocale));
}

/* Only template0 and replicated databases have the same contents on all nodes. */
static Oid choose_template(CreatedbStmt *stmt, Oid template)
{
	const char *name = database_template_name(stmt);

	if (template == databases_home_oid())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot use the home database \"%s\" as a template", name),
						errdetail("nodedb's own workers are always connected to it."),
						errhint("Create an empty database, and copy the contents with pg_dump.")));
	if (databases_is_replicated(template))
	{
		set_option(stmt, "template", name);
		return template;
	}
	if (strcmp(name, "template1") == 0)
		ereport(NOTICE, (errmsg("using template0 because database \"template1\" is not replicated"),
						 errdetail("The new database gets none of the objects in template1.")));
	else if (strcmp(name, "template0") != 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot create a replicated database from node-local template \"%s\"", name),
			 errhint("Create an empty database, and copy the contents with pg_dump. To create "
					 "a node-local database, run SET nodedb.scope = database first.")));
	set_option(stmt, "template", "template0");
	name_template_locale(stmt, template);
	return get_database_oid("template0", false);
}

static Oid choose_oid(void)
{
	uint64 position = nodedb_watermark(PLACEMENT_DEFAULT);

	while (SearchSysCacheExists1(
		DATABASEOID, ObjectIdGetDatum(DATABASE_FIRST_OID + position % DATABASE_OID_COUNT)))
		position++;
	return DATABASE_FIRST_OID + position % DATABASE_OID_COUNT;
}

static char *command_text(const CreatedbStmt *stmt, Oid database)
{
	StringInfoData text;
	ListCell *cell;

	initStringInfo(&text);
	appendStringInfo(&text, "CREATE DATABASE %s OID = %u", quote_identifier(stmt->dbname),
					 database);
	foreach (cell, stmt->options)
	{
		DefElem *option = lfirst_node(DefElem, cell);

		if (option->arg != NULL && strcmp(option->defname, "location") != 0)
			appendStringInfo(&text, " %s = %s", quote_identifier(option->defname),
							 IsA(option->arg, String) ? quote_literal_cstr(strVal(option->arg))
													  : defGetString(option));
	}
	return text.data;
}

/* ---- the command ---- */

/* One attempt, after the checks. */
typedef struct Command
{
	const CreatedbStmt *stmt;
	const char *owner_name;
	Oid owner;
	Oid template;
	char *text;
	Copies *copies; /* NULL: the nodes copy the template at the entry's turn */
	bool is_committed;
} Command;

static Command check_command(ParseState *pstate, CreatedbStmt *stmt, Oid database)
{
	Command command = {.stmt = stmt};
	Oid checked = get_database_oid(database_template_name(stmt), true);

	database_check_options(pstate, stmt);
	if (get_database_oid(database_template_name(stmt), false) != checked)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("source database \"%s\" was concurrently replaced",
							   database_template_name(stmt))));
	command.template = choose_template(stmt, checked);
	set_default(stmt, "owner", GetUserNameFromId(GetUserId(), false));
	command.owner_name = defGetString(database_option(stmt, "owner"));
	command.owner = get_role_oid(command.owner_name, false);
	command.text = command_text(stmt, database);
	database_check_unused(command.template, true);
	return command;
}

/* Returns false if something has changed since the checks. */
static bool reserve_again(const Command *command)
{
	ddl_role_relay_reserve_for((Node *) command->stmt);
	check_name_is_free(command->stmt->dbname);
	if (get_role_oid(command->owner_name, false) == command->owner &&
		get_database_oid(database_template_name(command->stmt), false) == command->template &&
		database_copies_confirm(command->copies))
		return true;
	ddl_role_relay_release();
	return false;
}

static void copy_and_commit(Command *command)
{
	List *roles = NIL;

	if (command->copies != NULL &&
		!(database_copies_make(command->copies) && reserve_again(command)))
		return;
	if (command->owner != BOOTSTRAP_SUPERUSERID)
		roles = list_make1(makeString(pstrdup(command->owner_name)));
	ddl_role_relay_execute(command->text, roles);
	command->is_committed = true;
}

/*
 * A session may copy its own database, because it changes nothing meanwhile. But the copy is made by
 * a worker, which must not count this session as a user of the template. The lock shows it to DROP
 * DATABASE instead.
 */
static void hide_session(void)
{
	LockSharedObject(DatabaseRelationId, MyDatabaseId, 0, AccessShareLock);
	MyProc->databaseId = InvalidOid;
}

/* The builders of other commands have overlooked the session too, and it may write from now on. */
static void show_session(void)
{
	MyProc->databaseId = MyDatabaseId;
	database_builders_stop_all(MyDatabaseId);
}

static void end_attempt(const Command *command, bool may_be_committed)
{
	if (command->template == MyDatabaseId)
		show_session();
	if (command->copies != NULL && !may_be_committed)
		database_copies_abandon(command->copies);
}

static void run_command(Command *command)
{
	if (command->template == MyDatabaseId)
		hide_session();
	PG_TRY();
	{
		copy_and_commit(command);
	}
	PG_CATCH();
	{
		end_attempt(command, geterrcode() == ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN);
		PG_RE_THROW();
	}
	PG_END_TRY();
	end_attempt(command, command->is_committed);
}

/* Tests turn the preparation off to see what a node does without it. */
static bool copies_ahead(void)
{
	return cluster_runs_0_7() && apply_bug != APPLY_BUG_UNPREPARED_SCHEMA_CHANGE;
}

static Command begin_attempt(ParseState *pstate, const CreatedbStmt *stmt)
{
	bool is_ahead;
	Command command;
	Oid database;

	ddl_role_relay_reserve_for((Node *) stmt);
	if (!databases_are_supported())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("not all nodes of the cluster support replicated databases"),
						errhint("Upgrade nodedb on all nodes first. To create a node-local "
								"database, run SET nodedb.scope = database.")));
	database = choose_oid();
	is_ahead = copies_ahead();
	if (is_ahead)
		ddl_role_relay_release();
	command = check_command(pstate, (CreatedbStmt *) copyObjectImpl(stmt), database);
	if (is_ahead)
		command.copies = database_copies_plan(database, command.text);
	return command;
}

void database_create_replicated(ParseState *pstate, const CreatedbStmt *stmt)
{
	if (database_option(stmt, "oid") != NULL)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot choose the OID of a replicated database"),
						errhint("Omit the option. The database gets the same OID on all nodes.")));
	for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++)
	{
		Command command = begin_attempt(pstate, stmt);

		run_command(&command);
		if (command.is_committed)
			return;
	}
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_IN_USE),
			 errmsg("source database \"%s\" is being accessed by other users",
					database_template_name(stmt)),
			 errdetail("The copy was interrupted %d times by a change of the source database, or "
					   "because a node needed its worker slot.",
					   ATTEMPTS_MAX),
			 errhint("Retry the command.")));
}
