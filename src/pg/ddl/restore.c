/*
 * restore.c: scripts of pg_dump and pg_restore, in the replicated database.
 *
 * They were written for another database, and say more than they mean:
 *   SET default_table_access_method = heap   what the old server had; here it means the default of
 *                                            this database, so that the tables are on every node
 *   ... and CREATE TABLE ... PARTITION BY behind it, in a dump of a cluster: whose default was in
 *                                            force there says nothing, for such a table has none
 *   DROP EXTENSION nodedb, DROP SCHEMA nodedb, CREATE SCHEMA nodedb   of a dump of a cluster, with
 *                                            --clean: they are here, and stay
 * Only such a session is read in this way. Anybody else who sets the access method gets local
 * tables, as ever, and is told so, for the line may have been copied from a dump.
 *
 * The hook stands around all others of nodedb, so protect.c is asked here, and commands on extensions
 * get their access method here (extension_tables.c).
 *
 * Invariants:
 * 1. CREATE TABLE ... USING heap makes a local table, in a dump, too.
 * 2. A dump of a cluster means what it says: its local tables stay local. It names nodedb before them.
 */
#include "ddl.h"
#include "ddl_internal.h"

#include "access/parallel.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "session/session.h"
#include "util/process_mode.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

static ProcessUtility_hook_type prev_process_utility = NULL;

/* The script that this session runs is of a cluster's database. */
static bool names_nodedb = false;

/* With these settings every such script begins, and keeps them. */
static bool is_restoring(void)
{
	return namespace_search_path != NULL && namespace_search_path[0] == '\0' &&
		   !check_function_bodies;
}

static bool is_default_here(const char *access_method)
{
	const char *value = GetConfigOptionResetString("default_table_access_method");

	return value != NULL && strcmp(value, access_method) == 0;
}

/* ---- the access method ---- */

static VariableSetStmt *meant_setting(VariableSetStmt *stmt)
{
	const char *value;
	VariableSetStmt *meant;

	if (stmt->kind != VAR_SET_VALUE ||
		pg_strcasecmp(stmt->name, "default_table_access_method") != 0)
		return stmt;
	value = ExtractSetVariableArgs(stmt);
	if (strcmp(value, "nodedb") == 0)
		names_nodedb = true;
	if (names_nodedb || strcmp(value, "heap") != 0 || !is_default_here("nodedb"))
		return stmt;
	meant = copyObject(stmt);
	meant->kind = VAR_SET_DEFAULT;
	meant->args = NIL;
	return meant;
}

/* pg_dump leaves the setting as it was for the table before. */
static bool is_partitioned_in_dump(Node *stmt)
{
	return IsA(stmt, CreateStmt) && ((CreateStmt *) stmt)->partspec != NULL &&
		   ((CreateStmt *) stmt)->accessMethod == NULL && is_restoring() &&
		   is_default_here("nodedb");
}

/* The default under which the command has to run; NULL: that of the session. */
static const char *method_of(Node *stmt)
{
	return is_partitioned_in_dump(stmt) ? "nodedb" : ddl_extension_method(stmt);
}

/* A table that would surprise somebody by being missing on the other nodes. */
static void warn_of_local(RangeVar *name, const char *access_method)
{
	if (name->relpersistence == RELPERSISTENCE_UNLOGGED && is_restoring())
		ereport(WARNING, (errmsg("unlogged table \"%s\" exists on this node only", name->relname),
						  errhint("To replicate it, change it to a logged table in the dump.")));
	if (access_method != NULL || name->relpersistence != RELPERSISTENCE_PERMANENT ||
		is_restoring() || strcmp(default_table_access_method, "heap") != 0 ||
		!is_default_here("nodedb") || ddl_create_scope(name, "nodedb") != DDL_CLUSTER)
		return;
	ereport(WARNING, (errmsg("table \"%s\" exists on this node only", name->relname),
					  errdetail("default_table_access_method is \"heap\" in this session, but "
								"\"nodedb\" for the database."),
					  errhint("To create replicated tables, run RESET default_table_access_method. "
							  "If the table should be node-local, specify USING heap.")));
}

static void warn_of_local_tables(Node *stmt)
{
	IntoClause *into;

	if (IsA(stmt, CreateStmt))
		warn_of_local(((CreateStmt *) stmt)->relation, ((CreateStmt *) stmt)->accessMethod);
	else if (IsA(stmt, CreateTableAsStmt) && ((CreateTableAsStmt *) stmt)->objtype == OBJECT_TABLE)
	{
		into = ((CreateTableAsStmt *) stmt)->into;
		warn_of_local(into->rel, into->accessMethod);
	}
}

/* ---- nodedb itself ---- */

static bool drops_only_nodedb(DropStmt *stmt)
{
	ListCell *lc;

	if (stmt->removeType != OBJECT_EXTENSION && stmt->removeType != OBJECT_SCHEMA)
		return false;
	foreach (lc, stmt->objects)
		if (strcmp(strVal(lfirst(lc)), "nodedb") != 0)
			return false;
	return true;
}

/* Is there nothing to do, for the cluster has it already, or needs it? */
static bool concerns_nodedb_alone(Node *stmt)
{
	if (IsA(stmt, DropStmt))
		return drops_only_nodedb((DropStmt *) stmt);
	return IsA(stmt, CreateSchemaStmt) && ((CreateSchemaStmt *) stmt)->schemaname != NULL &&
		   strcmp(((CreateSchemaStmt *) stmt)->schemaname, "nodedb") == 0;
}

/* ---- the hook, around all others of nodedb ---- */

static bool is_concerned(PlannedStmt *pstmt, ProcessUtilityContext context)
{
	return !IsA(pstmt->utilityStmt, TransactionStmt) && context != PROCESS_UTILITY_SUBCOMMAND &&
		   !apply_active && !IsParallelWorker() && IsNormalProcessingMode() &&
		   !IsAbortedTransactionBlockState() && ddl_is_member();
}

/* The command as it is meant here; NULL: none. */
static PlannedStmt *meant_here(PlannedStmt *pstmt)
{
	Node *stmt = pstmt->utilityStmt;
	Node *meant = stmt;

	if (is_restoring())
	{
		if (IsA(stmt, CreateExtensionStmt) &&
			strcmp(((CreateExtensionStmt *) stmt)->extname, "nodedb") == 0)
			names_nodedb = true;
		if (concerns_nodedb_alone(stmt))
		{
			names_nodedb = true;
			ereport(NOTICE, (errmsg("keeping extension nodedb and its schema because this server "
									"is a node of a cluster")));
			return NULL;
		}
		if (IsA(stmt, VariableSetStmt))
			meant = (Node *) meant_setting((VariableSetStmt *) stmt);
	}
	if (meant != stmt)
	{
		PlannedStmt *changed = makeNode(PlannedStmt);

		*changed = *pstmt;
		changed->utilityStmt = meant;
		return changed;
	}
	return pstmt;
}

static void process_utility(PlannedStmt *pstmt, const char *source, bool read_only_tree,
							ProcessUtilityContext context, ParamListInfo params,
							QueryEnvironment *env, DestReceiver *dest, QueryCompletion *qc)
{
	bool concerned = is_concerned(pstmt, context);
	const char *method;
	int level = 0;

	if (concerned)
	{
		if (session_in_replicated_database())
			pstmt = meant_here(pstmt);
		if (pstmt == NULL)
			return;
		ddl_keep(pstmt->utilityStmt);
		if (nodedb_replicate_ddl && session_in_replicated_database() &&
			IsA(pstmt->utilityStmt, CreateExtensionStmt) &&
			((CreateExtensionStmt *) pstmt->utilityStmt)->if_not_exists)
			ddl_extension_make_room(((CreateExtensionStmt *) pstmt->utilityStmt)->extname);
		if (session_in_replicated_database() && (method = method_of(pstmt->utilityStmt)) != NULL)
		{
			level = NewGUCNestLevel();
			(void) set_config_option("default_table_access_method", method, PGC_USERSET,
									 PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
		}
	}
	(prev_process_utility ? prev_process_utility : standard_ProcessUtility)(
		pstmt, source, read_only_tree, context, params, env, dest, qc);
	if (level > 0)
		AtEOXact_GUC(true, level);
	if (concerned && IsTransactionState() && session_in_replicated_database())
		warn_of_local_tables(pstmt->utilityStmt);
}

void ddl_restore_init(void)
{
	ddl_protect_init();
	prev_process_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
}
