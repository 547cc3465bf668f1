/*
 * restore.c: adapts the scripts of pg_dump and pg_restore to the replicated database.
 *
 * A dump was written for another database, so some commands must not be taken literally:
 *
 * - SET default_table_access_method describes the old server, so the restored tables are replicated
 *   whatever it says, and whatever the session's own default is. The setting counts only in a dump
 *   that declares its heap tables node-local (dump_mark.c).
 * - In such a dump, an object that is labeled as node-local is withdrawn from the other nodes
 *   (restore_local.c). In any other dump, the label is skipped, because the tables that depend on
 *   the object could not be replicated otherwise.
 * - A view or a similar object that depends on a node-local object is created on this node only.
 * - For CREATE TABLE ... PARTITION BY, the setting is merely left over from the previous table. The
 *   table is always replicated. SET ACCESS METHOD heap, which follows since PostgreSQL 17
 *   if the table had that access method, is skipped.
 * - DROP EXTENSION nodedb, DROP SCHEMA nodedb and CREATE SCHEMA nodedb, which appear in a cluster's
 *   dump with --clean, are skipped. So are the extension's comment and the schema's owner, unless a
 *   superuser restores the dump.
 * - A table's rows arrive in one COPY, so the default limit on a transaction's size does not apply.
 *
 * This applies only to sessions that restore a dump. Any other session that sets the access method
 * to heap gets node-local tables, with a warning in case the line was copied from a dump.
 *
 * Its hook runs before ddl_utility(), so it also calls protect.c, unlogged.c and convert.c,
 * sets the access method for extension commands (extension_tables.c), and resolves the name of an
 * imported snapshot (snapshot_names.h).
 *
 * Invariants:
 * 1. CREATE TABLE ... USING heap creates a node-local table, even in a dump.
 * 2. A dump's declaration ends where the next dump begins, even in the same session.
 */
#include "access_method.h"
#include "convert.h"
#include "ddl.h"
#include "ddl_internal.h"
#include "dump_mark.h"
#include "restore_local.h"
#include "unlogged.h"

#include "access/parallel.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "access/relation.h"
#include "hooks.h"
#include "state/commit/transaction_limits.h"
#include "state/member/adoption_state.h"
#include "state/member/snapshot_names.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "placement.h"
#include "session/read.h"
#include "session/session.h"
#include "util/process_mode.h"
#include "util/setting_save.h"
#include "util/subtransaction.h"
#include "utils/lsyscache.h"
#include "utils/rls.h"

/* The dump that this session is restoring has declared its heap tables node-local. */
static bool dump_is_marked = false;
/* Such a dump has chosen an access method other than nodedb for its next tables. */
static bool dump_wants_local = false;
/* The dump, marked or not, has created objects on this node only. */
static bool dump_has_local_objects = false;

/*
 * Every dump script starts with all three settings and keeps them. Two are enough, because users
 * often remove the empty search path, and --enable-row-security changes the third.
 */
static bool is_restoring(void)
{
	return !check_function_bodies &&
		   (!row_security || (namespace_search_path != NULL && namespace_search_path[0] == '\0'));
}

bool restore_is_running(void)
{
	return is_restoring();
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
	dump_wants_local = dump_is_marked && strcmp(value, "nodedb") != 0;
	dump_has_local_objects |= dump_wants_local;
	if (dump_is_marked || strcmp(value, "nodedb") == 0)
		return stmt;
	if (strcmp(value, "heap") != 0)
		ereport(WARNING, (errmsg("ignoring table access method \"%s\" of the dump", value),
						  errdetail("Only tables with access method nodedb are replicated."),
						  errhint("To restore a table as node-local, add USING %s to its CREATE "
								  "TABLE command.",
								  value)));
	adapted = copyObject(stmt);
	adapted->kind = VAR_SET_DEFAULT;
	adapted->args = NIL;
	return adapted;
}

static bool creates_replicated_tables_of_dump(Node *stmt)
{
	if (!is_restoring() || !nodedb_replicate_ddl || !OidIsValid(nodedb_am_oid()))
		return false;
	/* pg_dump leaves the setting as it was for the table before. */
	if (IsA(stmt, CreateStmt) && ((CreateStmt *) stmt)->partspec != NULL)
		return true;
	return !dump_wants_local && (IsA(stmt, CreateStmt) || IsA(stmt, CreateTableAsStmt) ||
								 IsA(stmt, CreateExtensionStmt));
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
	const char *method = ddl_extension_method(stmt);

	return method == NULL && creates_replicated_tables_of_dump(stmt) ? "nodedb" : method;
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

/* ---- labels ---- */

static const SecLabelStmt *own_label(Node *stmt)
{
	const SecLabelStmt *label = (const SecLabelStmt *) stmt;

	return IsA(stmt, SecLabelStmt) && label->provider != NULL && label->label != NULL &&
				   strcmp(label->provider, PLACEMENT_PROVIDER) == 0
			   ? label
			   : NULL;
}

/*
 * Track the dump's declaration, and return true if the command must be skipped. The declaration
 * describes the dumped server, so no server stores it, not even one outside a cluster.
 */
static bool read_dump_mark(Node *stmt)
{
	const SecLabelStmt *label = own_label(stmt);

	if (IsA(stmt, VariableSetStmt) && ((VariableSetStmt *) stmt)->name != NULL &&
		strcmp(((VariableSetStmt *) stmt)->name, "check_function_bodies") == 0)
		dump_is_marked = dump_wants_local = dump_has_local_objects = false;
	if (IsA(stmt, CreateForeignTableStmt) ||
		(IsA(stmt, CreateStmt) &&
		 ((CreateStmt *) stmt)->relation->relpersistence == RELPERSISTENCE_UNLOGGED) ||
		(label != NULL && dump_is_marked && strcmp(label->label, PLACEMENT_LOCAL) == 0))
		dump_has_local_objects = true;
	if (label == NULL || strcmp(label->label, DUMP_MARK_LABEL) != 0 || !is_restoring())
		return false;
	dump_is_marked = true;
	return true;
}

/* Return false if the command must be skipped, because the object stays replicated. */
static bool follow_local_label(const SecLabelStmt *label)
{
	Relation rel = NULL;
	ObjectAddress object =
		get_object_address(label->objtype, label->object, &rel, AccessShareLock, false);

	if (rel != NULL)
		relation_close(rel, AccessShareLock);
	if (ddl_object_scope(&object) != DDL_CLUSTER ||
		(dump_is_marked && restore_local_recreate(&object)))
		return true;
	ereport(WARNING, (errmsg("%s is restored on every node", getObjectDescription(&object, false)),
					  errdetail("It was node-local in the dumped database.")));
	return false;
}

/* The sequence of a serial column has no label, because it is node-local with its table. */
static void follow_sequence_owner(const AlterSeqStmt *stmt)
{
	const DefElem *option = linitial(stmt->options);
	ObjectAddress sequence = {RelationRelationId, RangeVarGetRelid(stmt->sequence, NoLock, true),
							  0};
	List *table;

	if (strcmp(option->defname, "owned_by") != 0 || list_length((List *) option->arg) < 2)
		return;
	table = list_delete_last(list_copy((List *) option->arg));
	if (ddl_relation_scope(sequence.objectId) == DDL_CLUSTER &&
		ddl_relation_scope(RangeVarGetRelid(makeRangeVarFromNameList(table), NoLock, true)) ==
			DDL_NODE)
		(void) restore_local_recreate(&sequence);
}

/* Act on a command which says that an object is node-local. Returns false to skip the command. */
static bool follow_local_object(Node *stmt)
{
	const SecLabelStmt *label = own_label(stmt);

	if (!nodedb_replicate_ddl)
		return true;
	if (IsA(stmt, AlterSeqStmt))
		follow_sequence_owner((AlterSeqStmt *) stmt);
	return label == NULL || strcmp(label->label, PLACEMENT_LOCAL) != 0 || follow_local_label(label);
}

/* An update of the extension may make the database eligible for the label. */
static void mark_after_update(Node *stmt)
{
	if (IsA(stmt, AlterExtensionStmt) &&
		strcmp(((AlterExtensionStmt *) stmt)->extname, "nodedb") == 0 && ddl_is_member() &&
		session_in_replicated_database() && adoption_phase() == ADOPTION_NONE)
		dump_mark_set(NULL);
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

static bool is_named_nodedb(const Node *name)
{
	return strcmp(((const String *) name)->sval, "nodedb") == 0;
}

/*
 * Does the command concern only nodedb's own extension or schema? Every database has them, so they
 * are in the dump of an ordinary role too, which does not own them.
 */
static bool concerns_nodedb_alone(Node *stmt)
{
	if (IsA(stmt, DropStmt))
		return drops_only_nodedb((DropStmt *) stmt);
	if (IsA(stmt, CommentStmt) && ((CommentStmt *) stmt)->objtype == OBJECT_EXTENSION)
		return is_named_nodedb(((CommentStmt *) stmt)->object) && !superuser();
	if (IsA(stmt, AlterOwnerStmt) && ((AlterOwnerStmt *) stmt)->objectType == OBJECT_SCHEMA)
		return is_named_nodedb(((AlterOwnerStmt *) stmt)->object) && !superuser();
	return IsA(stmt, CreateSchemaStmt) && ((CreateSchemaStmt *) stmt)->schemaname != NULL &&
		   strcmp(((CreateSchemaStmt *) stmt)->schemaname, "nodedb") == 0;
}

/* ---- objects that depend on node-local ones ---- */

/* Only a superuser may run a command on one node. */
static bool may_depend_on_local_objects(Node *stmt)
{
	return dump_has_local_objects && is_restoring() && nodedb_replicate_ddl && superuser() &&
		   (IsA(stmt, ViewStmt) || IsA(stmt, CreateFunctionStmt) || IsA(stmt, CreateDomainStmt) ||
			IsA(stmt, CompositeTypeStmt) || IsA(stmt, CreateForeignTableStmt) ||
			(IsA(stmt, CreateTableAsStmt) &&
			 ((CreateTableAsStmt *) stmt)->objtype == OBJECT_MATVIEW));
}

static bool is_local_dependency(void *arg, const ErrorData *error)
{
	return error->message_id != NULL &&
		   strcmp(error->message_id, "replicated object cannot depend on a node-local object") == 0;
}

/* A dump labels such an object as node-local only after it has created it, if at all. */
static void create_where_possible(UtilityCall *call)
{
	int level;

	call->read_only_tree = true;
	if (subtransaction_try(utility_next_callback, is_local_dependency, call))
		return;
	level = NewGUCNestLevel();
	setting_save("nodedb.replicate_ddl", "off");
	utility_next(call);
	AtEOXact_GUC(true, level);
	if (!dump_is_marked)
		ereport(WARNING, (errmsg("%s takes effect on this node only",
								 GetCommandTagName(CreateCommandTag(call->pstmt->utilityStmt))),
						  errdetail("The new object depends on a node-local object.")));
}

/* ---- the utility hook ---- */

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
		if (concerns_nodedb_alone(stmt))
		{
			ereport(NOTICE, (errmsg("keeping extension nodedb and its schema because this server "
									"is a node of a cluster")));
			return NULL;
		}
		if (sets_heap_on_replicated_parent(stmt) || !follow_local_object(stmt))
			return NULL;
		if (IsA(stmt, VariableSetStmt))
			adapted = (Node *) adapt_setting((VariableSetStmt *) stmt);
		else
			transaction_limits_lift_default();
	}
	if (IsA(adapted, VariableSetStmt))
		adapted = (Node *) snapshot_names_resolve((VariableSetStmt *) adapted);
	if (adapted != stmt)
	{
		PlannedStmt *changed = makeNode(PlannedStmt);

		*changed = *pstmt;
		changed->utilityStmt = adapted;
		return changed;
	}
	return pstmt;
}

void restore_utility(UtilityCall *call)
{
	PlannedStmt *pstmt = call->pstmt;
	bool concerned = needs_inspection(pstmt, call->context);
	/* Other commands may end the transaction and free their parse tree. */
	bool alters_table = (concerned || apply_active) && IsA(pstmt->utilityStmt, AlterTableStmt);
	bool alters_extension = IsA(pstmt->utilityStmt, AlterExtensionStmt);
	const char *method = NULL;
	const char *remembered = NULL;
	int level = 0;

	if (!apply_active && read_dump_mark(pstmt->utilityStmt))
		return;
	if (concerned)
	{
		if (call->context == PROCESS_UTILITY_TOPLEVEL && is_restoring())
			remembered = restore_local_before(pstmt, call->source);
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
				read_before_utility(pstmt, call->context);
			if (convert_run(pstmt->utilityStmt))
				return;
		}
		if (session_in_replicated_database() && (method = method_of(pstmt->utilityStmt)) != NULL)
		{
			level = NewGUCNestLevel();
			setting_save("default_table_access_method", method);
		}
		if (session_in_replicated_database() && OidIsValid(nodedb_am_oid()))
			unlogged_adapt(&pstmt, &call->source, is_restoring());
	}
	call->pstmt = pstmt;
	if (concerned && may_depend_on_local_objects(pstmt->utilityStmt))
		create_where_possible(call);
	else
		utility_next(call);
	if (level > 0)
		AtEOXact_GUC(true, level);
	if (alters_table)
		convert_after_command(pstmt->utilityStmt);
	if (remembered != NULL)
		restore_local_after(remembered);
	if (alters_extension)
		mark_after_update(pstmt->utilityStmt);
	if (concerned && method == NULL && IsTransactionState() && session_in_replicated_database())
		warn_of_local_tables(pstmt->utilityStmt);
}
