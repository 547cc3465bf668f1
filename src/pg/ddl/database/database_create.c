/*
 * database_create.c: CREATE DATABASE at its origin. It checks the command and completes its
 * options, so that the text means the same on every node. database_apply.c creates the database.
 *
 * Invariants:
 * 1. The schema is reserved before the checks, so no other command changes their results.
 * 2. The OID follows from the log position. It therefore differs from those of dropped databases,
 *    whose state may still be in a node's memory.
 */
#include "database_create.h"
#include "database_apply.h"
#include "database_sessions.h"
#include "ddl/role/role_relay.h"

#include "state/member/databases.h"
#include "placement.h"
#include "shmem.h"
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
#include "storage/proc.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

/* A server's own OID counter rarely gets here, and has few databases when it does. */
#define FIRST_OID 0x60000000U
#define OID_COUNT 0x10000000U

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

/* createdb() checks the name last, and the template's own name is certainly taken. */
void database_check_options(ParseState *pstate, const CreatedbStmt *stmt)
{
	TrialRun trial = {pstate, *stmt};

	trial.stmt.dbname = pstrdup(database_template_name(stmt));
	(void) subtransaction_try(run_createdb, is_duplicate_name, &trial);
	if (OidIsValid(get_database_oid(stmt->dbname, true)))
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_DATABASE),
						errmsg("database \"%s\" already exists", stmt->dbname)));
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
static void choose_template(CreatedbStmt *stmt)
{
	const char *name = database_template_name(stmt);
	Oid template = get_database_oid(name, false);

	if (template == databases_home_oid())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot use the home database \"%s\" as a template", name),
						errdetail("nodedb's own workers are always connected to it."),
						errhint("Create an empty database, and copy the contents with pg_dump.")));
	if (databases_is_replicated(template))
	{
		set_option(stmt, "template", name);
		return;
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
}

static Oid choose_oid(void)
{
	uint64 position = nodedb_watermark(PLACEMENT_DEFAULT);

	while (SearchSysCacheExists1(DATABASEOID, ObjectIdGetDatum(FIRST_OID + position % OID_COUNT)))
		position++;
	return FIRST_OID + position % OID_COUNT;
}

static char *command_text(const CreatedbStmt *stmt)
{
	StringInfoData text;
	ListCell *cell;

	initStringInfo(&text);
	appendStringInfo(&text, "CREATE DATABASE %s OID = %u", quote_identifier(stmt->dbname),
					 choose_oid());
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

/*
 * A session may copy its own database, because it changes nothing meanwhile. But the copy is made
 * by a worker, which must not count this session as a user of the template.
 */
static void execute_from_template(const char *text, List *roles)
{
	PG_TRY();
	{
		MyProc->databaseId = InvalidOid;
		ddl_role_relay_execute(text, roles);
	}
	PG_FINALLY();
	{
		MyProc->databaseId = MyDatabaseId;
	}
	PG_END_TRY();
}

void database_create_replicated(ParseState *pstate, CreatedbStmt *stmt)
{
	List *roles = NIL;
	char *owner;
	Oid template;

	if (database_option(stmt, "oid") != NULL)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot choose the OID of a replicated database"),
						errhint("Omit the option. The database gets the same OID on all nodes.")));
	ddl_role_relay_reserve();
	if (!databases_are_supported())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("not all nodes of the cluster support replicated databases"),
						errhint("Upgrade nodedb on all nodes first. To create a node-local "
								"database, run SET nodedb.scope = database.")));
	database_check_options(pstate, stmt);
	choose_template(stmt);
	set_default(stmt, "owner", GetUserNameFromId(GetUserId(), false));
	owner = defGetString(database_option(stmt, "owner"));
	if (get_role_oid(owner, false) != BOOTSTRAP_SUPERUSERID)
		roles = list_make1(makeString(owner));
	template = get_database_oid(database_template_name(stmt), false);
	database_check_unused(template, true);
	if (template == MyDatabaseId)
		execute_from_template(command_text(stmt), roles);
	else
		ddl_role_relay_execute(command_text(stmt), roles);
}
