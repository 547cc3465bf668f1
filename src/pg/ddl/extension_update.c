/*
 * extension_update.c: runs the scripts of the extension nodedb in all replicated databases, and as
 * the bootstrap superuser.
 *
 * Each database is updated by a replicated transaction of its own. These run before the client's
 * command reserves the schema change key, because each of them needs that key.
 *
 * Invariant: the home database is updated last. Its version is the one that the nodes report, so
 * after a failure the update is visibly incomplete, and repeating the command finishes it.
 */
#include "ddl/extension_update.h"

#include "state/worker/databases_run.h"
#include "ddl/ddl.h"
#include "ddl/ddl_internal.h"
#include "util/rights.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "commands/dbcommands.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "utils/guc.h"

/* The update to 0.7 may print several commands for each shard. */
#define DETAIL_BYTES ((Size) 8 * 1024 * 1024)

static bool is_delegated = false; /* this process updates one database for a client */

/* A database that was just created gets the extension in the home database's version. */
static void run_update(void *command)
{
	is_delegated = true;
	SetConfigOption("nodedb.replicate_ddl", "on", PGC_SUSET, PGC_S_OVERRIDE);
	if (OidIsValid(nodedb_am_oid()))
		ddl_run(command);
}

static void update_database(void *command)
{
	databases_call_as_caller(run_update, command);
}

static void describe_database(void *name)
{
	errcontext("updating extension \"nodedb\" in database \"%s\"", (const char *) name);
}

static void delegate_update(Oid database, char *command)
{
	ErrorContextCallback context = {error_context_stack, describe_database,
									get_database_name(database)};

	if (context.arg == NULL)
		return; /* dropped meanwhile */
	error_context_stack = &context;
	databases_run_with_detail(database, update_database, command, strlen(command) + 1,
							  DETAIL_BYTES);
	error_context_stack = context.previous;
}

void ddl_extension_update_others(Node *stmt, bool toplevel)
{
	List *databases;
	ListCell *cell;
	char *command;

	if (!IsA(stmt, AlterExtensionStmt) || strcmp(ddl_extension_name(stmt), "nodedb") != 0 ||
		is_delegated || !nodedb_replicate_ddl)
		return;
	databases = databases_list();
	if (list_length(databases) <= 1)
		return;
	if (!superuser())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to update extension \"nodedb\""),
						errdetail("Only superusers can update it, because the command changes "
								  "all replicated databases.")));
	PreventInTransactionBlock(toplevel, "ALTER EXTENSION nodedb UPDATE");
	command = ddl_extension_text(stmt);
	if (command == NULL)
		return; /* PostgreSQL reports that the extension has no default version */
	for_each_from(cell, databases, 1) delegate_update(lfirst_oid(cell), command);
	if (!databases_current_is_home())
		delegate_update(linitial_oid(databases), command);
}

/* ---- the owner ---- */

static void run_command(void *call)
{
	utility_next(call);
}

/* The event triggers of ALTER EXTENSION itself still run as its caller. */
static bool creates_own_objects(Node *stmt)
{
	if (creating_extension)
		return CurrentExtensionObject == get_extension_oid("nodedb", true);
	return IsA(stmt, CreateExtensionStmt) && strcmp(ddl_extension_name(stmt), "nodedb") == 0;
}

/* nodedb's views and functions need an owner that stays a superuser and is never dropped. */
void extension_owner_utility(UtilityCall *call)
{
	if (creates_own_objects(call->pstmt->utilityStmt) && GetUserId() != BOOTSTRAP_SUPERUSERID &&
		superuser())
		rights_in_session(GetSessionUserId(), BOOTSTRAP_SUPERUSERID, 0, run_command, call);
	else
		utility_next(call);
}
