/*
 * restore.c: adapts the scripts of pg_dump and pg_restore to the replicated database.
 *
 * A dump was written for another database, so some commands must not be taken literally:
 *
 * - SET default_table_access_method = heap describes the old server. It is replaced by this
 *   database's default, so that the restored tables are replicated.
 * - For CREATE TABLE ... PARTITION BY, the setting is merely left over from the previous table. The
 *   database's default is used instead. SET ACCESS METHOD heap, which follows since PostgreSQL 17
 *   if the table had that access method, is skipped.
 * - DROP EXTENSION nodedb, DROP SCHEMA nodedb and CREATE SCHEMA nodedb, which appear in a cluster's
 *   dump with --clean, are skipped.
 *
 * This applies only to sessions that restore a dump. Any other session that sets the access method
 * to heap gets node-local tables, with a warning in case the line was copied from a dump.
 *
 * This is nodedb's outermost utility hook, so it also calls protect.c, unlogged.c and convert.c,
 * and sets the access method for extension commands (extension_tables.c).
 *
 * Invariants:
 * 1. CREATE TABLE ... USING heap creates a node-local table, even in a dump.
 * 2. The node-local tables in a cluster's dump stay node-local. Such a dump is recognized because
 *    it mentions nodedb before its tables.
 */
#include "access_method.h"
#include "convert.h"
#include "ddl.h"
#include "ddl_internal.h"
#include "unlogged.h"

#include "access/parallel.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "session/read.h"
#include "session/session.h"
#include "util/process_mode.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

static ProcessUtility_hook_type prev_process_utility = NULL;

/* This session is restoring a dump of a cluster. */
static bool is_cluster_dump = false;

/* Every dump script starts with these settings and keeps them. */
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

static VariableSetStmt *adapt_setting(VariableSetStmt *stmt)
{
	const char *value;
	VariableSetStmt *adapted;

	if (stmt->kind != VAR_SET_VALUE ||
		pg_strcasecmp(stmt->name, "default_table_access_method") != 0)
		return stmt;
	value = ExtractSetVariableArgs(stmt);
	if (strcmp(value, "nodedb") == 0)
		is_cluster_dump = true;
	if (is_cluster_dump || strcmp(value, "heap") != 0 || !is_default_here("nodedb"))
		return stmt;
	adapted = copyObject(stmt);
	adapted->kind = VAR_SET_DEFAULT;
	adapted->args = NIL;
	return adapted;
}

/* pg_dump leaves the setting as it was for the table before. */
static bool is_partitioned_in_dump(Node *stmt)
{
	return IsA(stmt, CreateStmt) && ((CreateStmt *) stmt)->partspec != NULL &&
		   ((CreateStmt *) stmt)->accessMethod == NULL && is_restoring() &&
		   is_default_here("nodedb");
}

static bool sets_heap_on_replicated_parent(Node *stmt)
{
	const AlterTableStmt *alter = (const AlterTableStmt *) stmt;
	const AlterTableCmd *cmd;
	Oid relid;

	if (!IsA(stmt, AlterTableStmt) || list_length(alter->cmds) != 1)
		return false;
	cmd = linitial(alter->cmds);
	if (cmd->subtype != AT_SetAccessMethod || cmd->name == NULL || strcmp(cmd->name, "heap") != 0)
		return false;
	relid = RangeVarGetRelid(alter->relation, NoLock, true);
	return get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE &&
		   ddl_relation_scope(relid) == DDL_CLUSTER;
}

/* The default access method for the command, or NULL to use the session's. */
static const char *method_of(Node *stmt)
{
	return is_partitioned_in_dump(stmt) ? "nodedb" : ddl_extension_method(stmt);
}

/* Warn about a new table that the user probably expects to be replicated. */
static void warn_of_local(RangeVar *name, const char *access_method)
{
	if (access_method != NULL || name->relpersistence != RELPERSISTENCE_PERMANENT ||
		strcmp(default_table_access_method, "heap") != 0 ||
		ddl_create_scope(name, "nodedb") != DDL_CLUSTER)
		return;
	if (!is_default_here("nodedb") && nodedb_scope == SCOPE_SERVER &&
		session_in_replicated_database())
		ereport(WARNING,
				(errmsg("table \"%s\" exists on this node only", name->relname),
				 errdetail("This session started with default_table_access_method \"heap\"."),
				 errhint("To create replicated tables, run ALTER DATABASE ... SET "
						 "default_table_access_method = nodedb, reset that setting for the role, "
						 "and reconnect. If the table should be node-local, specify USING heap.")));
	if (is_restoring() || !is_default_here("nodedb"))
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
		warn_of_local(((CreateStmt *) stmt)->relation, ddl_new_table_method((CreateStmt *) stmt));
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

/* Does the command only drop or create nodedb's own extension or schema? */
static bool concerns_nodedb_alone(Node *stmt)
{
	if (IsA(stmt, DropStmt))
		return drops_only_nodedb((DropStmt *) stmt);
	return IsA(stmt, CreateSchemaStmt) && ((CreateSchemaStmt *) stmt)->schemaname != NULL &&
		   strcmp(((CreateSchemaStmt *) stmt)->schemaname, "nodedb") == 0;
}

/* ---- the outermost utility hook ---- */

static bool needs_inspection(PlannedStmt *pstmt, ProcessUtilityContext context)
{
	return !IsA(pstmt->utilityStmt, TransactionStmt) && context != PROCESS_UTILITY_SUBCOMMAND &&
		   !apply_active && !IsParallelWorker() && IsNormalProcessingMode() &&
		   !IsAbortedTransactionBlockState() && ddl_is_member();
}

/* Return the command to run instead of pstmt, or NULL to skip it. */
static PlannedStmt *adapt_command(PlannedStmt *pstmt)
{
	Node *stmt = pstmt->utilityStmt;
	Node *adapted = stmt;

	if (is_restoring())
	{
		if (IsA(stmt, CreateExtensionStmt) &&
			strcmp(((CreateExtensionStmt *) stmt)->extname, "nodedb") == 0)
			is_cluster_dump = true;
		if (concerns_nodedb_alone(stmt))
		{
			is_cluster_dump = true;
			ereport(NOTICE, (errmsg("keeping extension nodedb and its schema because this server "
									"is a node of a cluster")));
			return NULL;
		}
		if (sets_heap_on_replicated_parent(stmt))
			return NULL;
		if (IsA(stmt, VariableSetStmt))
			adapted = (Node *) adapt_setting((VariableSetStmt *) stmt);
	}
	if (adapted != stmt)
	{
		PlannedStmt *changed = makeNode(PlannedStmt);

		*changed = *pstmt;
		changed->utilityStmt = adapted;
		return changed;
	}
	return pstmt;
}

static void process_utility(PlannedStmt *pstmt, const char *source, bool read_only_tree,
							ProcessUtilityContext context, ParamListInfo params,
							QueryEnvironment *env, DestReceiver *dest, QueryCompletion *qc)
{
	bool concerned = needs_inspection(pstmt, context);
	/* Other commands may end the transaction and free their parse tree. */
	bool alters_table = (concerned || apply_active) && IsA(pstmt->utilityStmt, AlterTableStmt);
	const char *method;
	int level = 0;

	if (concerned)
	{
		if (session_in_replicated_database())
			pstmt = adapt_command(pstmt);
		if (pstmt == NULL)
			return;
		ddl_keep(pstmt->utilityStmt);
		if (nodedb_replicate_ddl && session_in_replicated_database() &&
			IsA(pstmt->utilityStmt, CreateExtensionStmt) &&
			((CreateExtensionStmt *) pstmt->utilityStmt)->if_not_exists)
			ddl_extension_make_room(((CreateExtensionStmt *) pstmt->utilityStmt)->extname);
		if (session_in_replicated_database() && OidIsValid(nodedb_am_oid()))
		{
			/* A conversion takes locks, after which the snapshot cannot be exchanged. */
			if (alters_table && IsolationUsesXactSnapshot())
				read_before_utility(pstmt, context);
			if (convert_run(pstmt->utilityStmt))
				return;
			unlogged_adapt(&pstmt, &source, is_restoring());
		}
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
	if (alters_table)
		convert_after_command(pstmt->utilityStmt);
	if (concerned && IsTransactionState() && session_in_replicated_database())
		warn_of_local_tables(pstmt->utilityStmt);
}

void ddl_restore_init(void)
{
	ddl_protect_init();
	prev_process_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
}
