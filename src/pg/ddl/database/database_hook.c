/*
 * database_hook.c: the utility hook for commands on databases.
 *
 * CREATE DATABASE and DROP DATABASE cannot run in a transaction with other work. The session checks
 * them, and a worker commits them as an entry of the home database (role_relay.c).
 *
 * All other commands on a replicated database are transactional, and hook.c has already recorded
 * them like role commands. This hook only replaces the steps in which PostgreSQL would take
 * nodedb's workers for users of the database.
 */
#include "database_hook.h"
#include "database_apply.h"
#include "database_catalog.h"
#include "database_cleanup.h"
#include "database_copies.h"
#include "database_create.h"
#include "database_sessions.h"
#include "database_setup.h"
#include "ddl/role/role_relay.h"
#include "ddl/role/roles.h"

#include "capture/value_names.h"
#include "hooks.h"
#include "session/read.h"
#include "shmem.h"
#include "state/applier/give_way.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "state/member/serving.h"
#include "util/latch_sleep.h"
#include "util/process_mode.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_subscription.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

#define HOLD_AGAIN_MS 100

/* The OID of a replicated database other than the home database, or InvalidOid. */
static Oid find_marked(const char *name)
{
	Oid database = get_database_oid(name, true);

	return database != databases_home_oid() && databases_is_replicated(database) ? database
																				 : InvalidOid;
}

static void check_name(const char *name)
{
	if (strncmp(name, DATABASE_PREFIX_NEW, strlen(DATABASE_PREFIX_NEW)) == 0 ||
		strncmp(name, DATABASE_PREFIX_DROPPED, strlen(DATABASE_PREFIX_DROPPED)) == 0)
	{
		const char *suffix = strrchr(name, '_') + 1;

		if (suffix[0] != '\0' && suffix[strspn(suffix, "0123456789")] == '\0')
			ereport(ERROR,
					(errcode(ERRCODE_RESERVED_NAME),
					 errmsg("database name \"%s\" is reserved", name),
					 errdetail("nodedb uses such names while it creates or drops a database."),
					 errhint("Choose another name.")));
	}
}

static FormData_pg_database check_owner(Oid database)
{
	FormData_pg_database form;

	if (!database_read_row(database, &form))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_DATABASE),
						errmsg("database with OID %u does not exist", database)));
	if (!has_privs_of_role(GetUserId(), form.datdba))
		aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_DATABASE, NameStr(form.datname));
	return form;
}

static bool may_create_databases(void)
{
	HeapTuple row = SearchSysCacheCopy1(AUTHOID, ObjectIdGetDatum(GetUserId()));

	return superuser() || (HeapTupleIsValid(row) && ((Form_pg_authid) GETSTRUCT(row))->rolcreatedb);
}

static void refuse_on_one_node(const char *name)
{
	if (!nodedb_replicate_ddl)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot drop or rename replicated database \"%s\" on one node", name),
				 errhint("Set nodedb.replicate_ddl to on.")));
}

static void check_context(Node *stmt, ProcessUtilityContext context)
{
	PreventCommandIfReadOnly(CreateCommandName(stmt));
	PreventCommandDuringRecovery(CreateCommandName(stmt));
	PreventInTransactionBlock(context == PROCESS_UTILITY_TOPLEVEL, CreateCommandName(stmt));
}

typedef struct Exclusion
{
	UtilityCall *call;
	Oid database;
	LOCKMODE mode;
} Exclusion;

static void finish_command(Node *stmt);

static void exclude_workers_and_run(void *arg)
{
	const Exclusion *exclusion = arg;

	LockSharedObject(DatabaseRelationId, exclusion->database, 0, exclusion->mode);
	databases_stop_workers(exclusion->database);
	utility_next(exclusion->call);
	finish_command(exclusion->call->pstmt->utilityStmt);
}

/* A hold is lost if a late session has changed the database, or if another node is moving it. */
static void keep_other_nodes_out(Copies *holds, const Exclusion *exclusion)
{
	for (;;)
	{
		if (database_copies_make(holds))
		{
			database_check_unused(exclusion->database, exclusion->mode == ShareLock);
			if (database_copies_confirm(holds))
				return;
		}
		database_copies_abandon(holds);
		latch_sleep(HOLD_AGAIN_MS, PG_WAIT_EXTENSION);
		database_check_unused(exclusion->database, exclusion->mode == ShareLock);
	}
}

/* An entry can still need the database, for example if it comes from a node without a hold. */
static void run_or_give_way(Exclusion exclusion)
{
	char *name = get_database_name(exclusion.database);

	if (!give_way_node_serves())
		exclude_workers_and_run(&exclusion);
	else if (!give_way_try(exclude_workers_and_run, &exclusion))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("database \"%s\" is being accessed by other users", name),
				 errdetail("Another node changed the database while its files were being copied."),
				 errhint("Keep clients out of the database, or drain this node, and then retry the "
						 "command.")));
}

/*
 * The lock keeps the workers out until the transaction ends. An entry of theirs would hold up all
 * commits of this node. So on a ready node the sessions of other nodes count as users too, and later
 * logins wait on all nodes.
 */
static void run_without_workers(UtilityCall *call, Oid database, LOCKMODE mode)
{
	Exclusion exclusion = {call, database, mode};
	bool is_ready = serving_check().ready;
	Copies *holds = is_ready && cluster_runs_0_7() ? database_copies_plan_hold(database) : NULL;

	if (is_ready)
		database_check_unused(database, mode == ShareLock);
	PG_TRY();
	{
		if (holds != NULL)
			keep_other_nodes_out(holds, &exclusion);
		run_or_give_way(exclusion);
	}
	PG_FINALLY();
	{
		if (holds != NULL)
			database_copies_abandon(holds);
	}
	PG_END_TRY();
}

/* ---- commands; each returns true if it has done PostgreSQL's work ---- */

static bool handle_create(CreatedbStmt *stmt, UtilityCall *call)
{
	ParseState *pstate = make_parsestate(NULL);
	Oid template = find_marked(database_template_name(stmt));
	bool replicated = nodedb_scope == SCOPE_SERVER && nodedb_replicate_ddl;

	check_name(stmt->dbname);
	if (!replicated && !OidIsValid(template))
		return false;
	pstate->p_sourcetext = call->source;
	check_context((Node *) stmt, call->context);
	/* A session in the template may hold the schema reservation, so do not wait for that first. */
	if (replicated && OidIsValid(template) && may_create_databases())
		database_check_unused(template, true);
	if (replicated)
		database_create_replicated(pstate, stmt);
	else
	{
		database_check_options(pstate, stmt);
		/* A copy is a read. With replicate_ddl off, a stuck node must be able to make one. */
		if (nodedb_replicate_ddl && nodedb_read_consistency >= READ_BOUNDED &&
			pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING)
			read_know_local_groups();
		run_without_workers(call, template, ShareLock);
	}
	return true;
}

static bool is_forced(const DropdbStmt *stmt)
{
	ListCell *cell;

	foreach (cell, stmt->options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "force") == 0)
			return true;
	return false;
}

static void clear_sessions(Oid database, const DropdbStmt *stmt)
{
	if (is_forced(stmt))
		database_terminate_sessions(database);
	else
		database_check_unused(database, false);
}

/* Whether check_drop() would pass on the catalogs as they are now. */
static bool may_drop(Oid database)
{
	FormData_pg_database form;

	return database_read_row(database, &form) && has_privs_of_role(GetUserId(), form.datdba) &&
		   !form.datistemplate && database != MyDatabaseId && CountDBSubscriptions(database) == 0;
}

static void check_drop(Oid database)
{
	FormData_pg_database form = check_owner(database);
	int subscriptions = CountDBSubscriptions(database);

	InvokeObjectDropHook(DatabaseRelationId, database, 0);
	if (form.datistemplate)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("cannot drop a template database")));
	if (database == MyDatabaseId)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("cannot drop the currently open database")));
	if (subscriptions > 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("database \"%s\" is being used by logical replication subscription",
							   NameStr(form.datname)),
						errhint("Drop its subscriptions first.")));
}

/* As on one server, a running CREATE DATABASE keeps its template from being dropped. */
static void await_copies(Oid database)
{
	LockSharedObject(DatabaseRelationId, database, 0, RowExclusiveLock);
	UnlockSharedObject(DatabaseRelationId, database, 0, RowExclusiveLock);
}

static bool handle_drop(DropdbStmt *stmt, ProcessUtilityContext context)
{
	/* A database that is missing here may have just been created on another node. */
	bool may_lag = nodedb_scope == SCOPE_SERVER && nodedb_replicate_ddl &&
				   !OidIsValid(get_database_oid(stmt->dbname, true));
	Oid database = find_marked(stmt->dbname);

	if (!may_lag && !OidIsValid(database))
		return false;
	check_context((Node *) stmt, context);
	refuse_on_one_node(stmt->dbname);
	/* One of the database's sessions may hold the schema reservation. */
	if (may_drop(database))
	{
		await_copies(database);
		clear_sessions(database, stmt);
	}
	ddl_role_relay_reserve_for((Node *) stmt);
	database = find_marked(stmt->dbname);
	if (!OidIsValid(database))
	{
		ddl_role_relay_release();
		return false;
	}
	check_drop(database);
	clear_sessions(database, stmt);
	ddl_role_relay_execute(psprintf("DROP DATABASE %s", quote_identifier(stmt->dbname)), NIL);
	return true;
}

static void check_rename(const RenameStmt *stmt, Oid database)
{
	PreventCommandIfReadOnly("ALTER DATABASE");
	PreventCommandDuringRecovery("ALTER DATABASE");
	refuse_on_one_node(stmt->subname);
	(void) check_owner(database);
	if (!may_create_databases())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to rename database")));
	if (OidIsValid(get_database_oid(stmt->newname, true)))
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_DATABASE),
						errmsg("database \"%s\" already exists", stmt->newname)));
	if (database == MyDatabaseId)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("current database cannot be renamed")));
	database_check_unused(database, false);
}

static bool handle_rename(RenameStmt *stmt, ProcessUtilityContext context)
{
	Oid database = find_marked(stmt->subname);

	check_name(stmt->newname);
	if (!OidIsValid(database))
		return false;
	/* The origin has checked a replayed command, but not one that a user's function runs in it. */
	if (apply_active && context == PROCESS_UTILITY_SUBCOMMAND)
		database_make_room(stmt->newname);
	else
		check_rename(stmt, database);
	/* For a session of a node-local database, the relay worker takes this key. */
	if (!apply_active && databases_current_is_replicated())
		value_names_end_name(DatabaseRelationId, stmt->subname);
	database_rename(database, stmt->newname);
	InvokeObjectPostAlterHook(DatabaseRelationId, database, 0);
	return true;
}

bool database_moves_files(const AlterDatabaseStmt *stmt)
{
	ListCell *cell;

	foreach (cell, stmt->options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "tablespace") == 0)
			return true;
	return false;
}

static bool handle_alter(AlterDatabaseStmt *stmt, UtilityCall *call)
{
	Oid database = find_marked(stmt->dbname);

	if (!OidIsValid(database) || database == MyDatabaseId || !database_moves_files(stmt))
		return false;
	check_context((Node *) stmt, call->context);
	(void) check_owner(database);
	run_without_workers(call, database, AccessExclusiveLock);
	return true;
}

static bool handle_command(Node *stmt, UtilityCall *call)
{
	if (IsA(stmt, CreatedbStmt))
		return handle_create((CreatedbStmt *) stmt, call);
	if (IsA(stmt, DropdbStmt))
		return handle_drop((DropdbStmt *) stmt, call->context);
	if (IsA(stmt, AlterDatabaseStmt))
		return handle_alter((AlterDatabaseStmt *) stmt, call);
	return IsA(stmt, RenameStmt) && handle_rename((RenameStmt *) stmt, call->context);
}

static void finish_command(Node *stmt)
{
	if (IsA(stmt, CreatedbStmt) && nodedb_replicate_ddl)
		ereport(
			WARNING,
			(errmsg("database \"%s\" exists on this node only", ((CreatedbStmt *) stmt)->dbname),
			 errdetail("nodedb.scope is \"database\", so new databases are not replicated."),
			 errhint("To create replicated databases, run ALTER ROLE ALL SET nodedb.scope = "
					 "server and reconnect.")));
	else if (IsA(stmt, AlterDatabaseSetStmt) &&
			 ((AlterDatabaseSetStmt *) stmt)->setstmt->kind == VAR_RESET_ALL)
	{
		Oid database = find_marked(((AlterDatabaseSetStmt *) stmt)->dbname);

		/* Otherwise the database's next tables would silently be node-local. */
		CommandCounterIncrement();
		if (OidIsValid(database))
			database_set_defaults(database);
	}
}

static bool is_database_command(Node *stmt)
{
	return IsA(stmt, CreatedbStmt) || IsA(stmt, DropdbStmt) || IsA(stmt, AlterDatabaseStmt) ||
		   IsA(stmt, AlterDatabaseSetStmt) ||
		   (IsA(stmt, RenameStmt) && ((RenameStmt *) stmt)->renameType == OBJECT_DATABASE);
}

void database_utility(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;
	bool concerned =
		is_database_command(stmt) && IsUnderPostmaster && !IsBinaryUpgrade && ddl_is_member();

	if (IsA(stmt, DropRoleStmt))
		database_cleanup_release_roles(((DropRoleStmt *) stmt)->roles);
	if (concerned && handle_command(stmt, call))
		return;
	utility_next(call);
	if (concerned)
		finish_command(stmt);
	ddl_roles_republish(stmt);
}
