/*
 * convert.c: ALTER TABLE ... SET ACCESS METHOD and SET LOGGED, where they turn a node-local table
 * into a replicated one, or the reverse. Both directions consist of ordinary schema changes and row
 * changes in the user's transaction, so replicas need no knowledge of them.
 *
 * To replicate a table, the origin reads its definition, saves its rows in a temporary file, drops
 * it, and creates and fills a replicated table. To make a table node-local, all nodes first move
 * their own copies of its sequences past the values that the cluster has used. Then each node runs
 * PostgreSQL's SET ACCESS METHOD.
 *
 * Invariants:
 * 1. No property is lost. The new table's definition is compared with the old one before the
 *    command ends.
 * 2. No other object is dropped, and no replicated object ends up depending on a node-local one.
 * 3. The table's expressions are parsed and evaluated as its owner, on every node.
 * 4. If the origin crashes between the commit in the log and its local commit, it replays the entry
 *    like a replica. The old table is then renamed (local_rename.c), so no row is lost.
 * 5. Event triggers see one ALTER command, and none of the generated ones.
 */
#include "convert.h"

#include "access_method.h"
#include "ddl.h"
#include "ddl_internal.h"
#include "event_triggers.h"
#include "gather.h"
#include "locked_rows.h"
#include "table_definition.h"

#include "state/member/databases.h"
#include "internal.h"
#include "placement.h"
#include "session/read.h"
#include "session/session.h"
#include "util/relation_name.h"
#include "util/sequence_tuple.h"
#include "util/setting_save.h"

#include "access/relation.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_am_d.h"
#include "catalog/pg_inherits.h"
#include "commands/tablecmds.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

/* The table whose ALTER TABLE make_local() is running. */
static Oid running = InvalidOid;

/* ---- refusals ---- */

pg_noreturn static void refuse_conversion(Oid relid, const char *detail, const char *hint)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					nodedb_relid_is_distributed(relid)
						? errmsg("cannot make table \"%s\" node-local", get_rel_name(relid))
						: errmsg("cannot replicate relation \"%s\"", get_rel_name(relid)),
					errdetail_internal("%s", detail), errhint("%s", hint)));
}

static void check_command(const AlterTableStmt *stmt, Oid relid)
{
	PreventCommandIfReadOnly("ALTER TABLE");
	PreventCommandDuringRecovery("ALTER TABLE");
	if (!object_ownercheck(RelationRelationId, relid, GetUserId()))
		aclcheck_error(ACLCHECK_NOT_OWNER, get_relkind_objtype(get_rel_relkind(relid)),
					   get_rel_name(relid));
	if (list_length(stmt->cmds) > 1)
		refuse_conversion(relid, "The command has other subcommands.",
						  "Run them as a separate command.");
	if (!nodedb_replicate_ddl)
		refuse_conversion(relid, "nodedb.replicate_ddl is off.", "Set nodedb.replicate_ddl = on.");
}

/* A replicated table may keep its node-local dependents. A table that is re-created has none. */
static void check_links(Oid relid)
{
	Relation rel = relation_open(relid, NoLock);
	bool replicated = nodedb_is_distributed(rel);
	List *keys = copyObject(RelationGetFKeyList(rel));
	List *dependents;
	ListCell *cell;

	CheckTableNotInUse(rel, "ALTER TABLE");
	relation_close(rel, NoLock);
	if (has_superclass(relid) || find_inheritance_children(relid, NoLock) != NIL)
		refuse_conversion(relid, "It is part of a partitioned table or an inheritance tree.",
						  "Detach it first with DETACH PARTITION or NO INHERIT.");
	if (OidIsValid(getExtensionOfObject(RelationRelationId, relid)))
		refuse_conversion(
			relid, "It belongs to an extension.",
			"Create the extension with the default_table_access_method that you want.");
	foreach (cell, keys)
	{
		const ForeignKeyCacheInfo *key = lfirst(cell);

		if (key->confrelid != relid)
			refuse_conversion(relid,
							  psprintf("Its foreign key \"%s\" references table \"%s\".",
									   get_constraint_name(key->conoid),
									   get_rel_name(key->confrelid)),
							  "Drop the foreign key, convert both tables, and add it again.");
	}
	dependents = table_definition_dependents(relid);
	foreach (cell, dependents)
		if (!replicated || ddl_object_scope(lfirst(cell)) == DDL_CLUSTER)
			refuse_conversion(relid,
							  psprintf("Another object depends on it: %s.",
									   getObjectDescription(lfirst(cell), false)),
							  "Drop that object first, and create it again afterward.");
}

/* ---- generated commands ---- */

static void describe_step(void *command)
{
	/* A position in the generated command would be applied to the client's command. */
	errposition(0);
	errcontext("generated command \"%s\"", (const char *) command);
}

static void run_command(char *command)
{
	ErrorContextCallback context = {error_context_stack, describe_step, command};

	error_context_stack = &context;
	event_triggers_run_silently(command);
	error_context_stack = context.previous;
}

static void run_steps(const List *steps)
{
	/* The bodies of functions in indexes may need the session's path. */
	const char *own_path = rights_search_path();
	const char *path = psprintf("pg_catalog%s%s", own_path[0] != '\0' ? ", " : "", own_path);
	const ListCell *cell;

	foreach (cell, steps)
	{
		const DefinitionStep *step = lfirst(cell);
		Rights caller = rights_of_role(step->role, path);

		setting_save("default_tablespace", step->tablespace);
		run_command(step->command);
		rights_back(&caller);
	}
}

/* ---- sequences ---- */

/* Run a query in which $1 is the sequence, and return its first value, or NULL. */
static char *query_sequence(Oid sequence, const char *query)
{
	MemoryContext context = CurrentMemoryContext;
	char *result = NULL;
	Rights caller;

	session_internal_begin(&caller);
	internal_run(query, ARGUMENTS(ARGUMENT_OID(sequence)));
	MemoryContextSwitchTo(context);
	if (SPI_processed > 0 && SPI_tuptable != NULL)
		result = internal_text(0, 1);
	session_internal_end(&caller);
	return result;
}

#define CLUSTER_POSITION                                                                           \
	"nodedb.sequences WHERE (schema, name) = (SELECT nspname, relname FROM pg_catalog.pg_class c"  \
	" JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace WHERE c.oid = $1)"

/*
 * Return the command that makes the sequence continue after a position, or NULL if there is none.
 * `position` is a FROM clause that has the columns last_value and is_called.
 */
static char *restart_command(Oid sequence, const char *position)
{
	return query_sequence(
		sequence, psprintf("SELECT format('ALTER SEQUENCE %%s RESTART WITH %%s',"
						   "  $1::pg_catalog.regclass,"
						   " CASE WHEN seqcycle AND next > seqmax THEN seqmin"
						   " WHEN seqcycle AND next < seqmin THEN seqmax ELSE next END)"
						   " FROM pg_catalog.pg_sequence, LATERAL (SELECT last_value::numeric"
						   " + is_called::int * seqincrement FROM %s) p (next) WHERE seqrelid = $1",
						   position));
}

static List *restarts_of_local_sequences(Oid relid)
{
	List *sequences = get_rel_relkind(relid) == RELKIND_SEQUENCE ? list_make1_oid(relid)
																 : getOwnedSequences(relid);
	List *commands = NIL;
	ListCell *cell;

	foreach (cell, sequences)
	{
		Oid sequence = lfirst_oid(cell);
		int64 last_value;
		bool is_called;

		LockRelationOid(sequence, AccessExclusiveLock);
		sequence_tuple_read(sequence, &last_value, &is_called);
		commands =
			lappend(commands, restart_command(sequence, psprintf("(VALUES (" INT64_FORMAT
																 ", %d)) v (last_value, is_called)",
																 last_value, is_called)));
	}
	return commands;
}

/* A node's own copy of a replicated sequence may lag behind the values that were handed out. */
static void hand_sequence_to_nodes(Oid sequence)
{
	char *restart;

	/* This command changes nothing, but no node can allocate another range after it. */
	run_command(query_sequence(sequence, "SELECT format('ALTER SEQUENCE %s START WITH %s',"
										 " $1::pg_catalog.regclass, seqstart)"
										 "  FROM pg_catalog.pg_sequence"
										 " WHERE seqrelid = $1"));
	restart = restart_command(sequence, CLUSTER_POSITION);
	if (restart != NULL)
		run_command(restart);
	/* A later sequence with the same name must not inherit the position. */
	(void) query_sequence(sequence, "DELETE FROM " CLUSTER_POSITION);
}

/* ---- rows ---- */

static SavedRows save_rows(Oid relid)
{
	Relation rel = table_open(relid, NoLock);
	SavedRows rows = locked_rows_save(rel);

	table_close(rel, NoLock);
	return rows;
}

/* Unlike a RowSink, this passes the access method, which replicates the row. */
static void insert_row(TupleTableSlot *row, void *rel)
{
	table_tuple_insert(rel, row, GetCurrentCommandId(true), 0, NULL);
}

/* The table has no index and no trigger yet, as in CREATE TABLE AS. */
static void restore_rows(Oid relid, const SavedRows *rows)
{
	Relation rel = table_open(relid, RowExclusiveLock);
	Rights caller = rights_of_role(rel->rd_rel->relowner, NULL);

	locked_rows_read_saved(rows, insert_row, rel);
	rights_back(&caller);
	table_close(rel, NoLock);
	CommandCounterIncrement();
}

/* ---- from node-local to replicated ---- */

static void require_same_steps(Oid relid, const List *old, const List *new)
{
	const char *difference = table_definition_difference(old, new);

	if (difference != NULL)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot replicate relation \"%s\"", get_rel_name(relid)),
						errdetail("The replicated relation would differ from the original in: %s",
								  difference),
						errhint("Remove that property first, and add it again afterward.")));
}

/* The new relation has the owner's default privileges, which the old one may have lacked. */
static void restore_privileges(Oid relid, const TableDefinition *old)
{
	TableDefinition new = table_definition_read(relid);

	if (table_definition_difference(old->grants, new.grants) != NULL)
	{
		run_steps(table_definition_revokes(relid));
		run_steps(old->grants);
		new = table_definition_read(relid);
	}
	require_same_steps(relid, old->before_rows, new.before_rows);
	require_same_steps(relid, old->after_rows, new.after_rows);
	require_same_steps(relid, old->grants, new.grants);
}

static void make_replicated(Oid relid)
{
	Oid schema = get_rel_namespace(relid);
	char *name = get_rel_name(relid);
	bool is_table = get_rel_relkind(relid) == RELKIND_RELATION;
	const char *obstacle = table_definition_obstacle(relid);
	int level = NewGUCNestLevel();
	TableDefinition definition;
	List *restarts;
	SavedRows rows = {0};
	ListCell *cell;

	check_links(relid);
	if (obstacle != NULL)
		refuse_conversion(relid, obstacle, "Change that first, and restore it afterward.");
	/* With these settings, constants keep their values when they are printed and parsed. */
	setting_save("DateStyle", "ISO");
	setting_save("IntervalStyle", "postgres");
	setting_save("extra_float_digits", "3");
	setting_save("array_nulls", "on");
	setting_save("xmloption", "content");
	setting_save("transform_null_equals", "off");
	definition = table_definition_read(relid);
	restarts = restarts_of_local_sequences(relid);
	if (is_table)
		rows = save_rows(relid);
	run_command(
		psprintf("DROP %s %s", is_table ? "TABLE" : "SEQUENCE", relation_qualified_name(relid)));
	run_steps(definition.before_rows);
	relid = get_relname_relid(name, schema);
	if (is_table)
		restore_rows(relid, &rows);
	run_steps(definition.after_rows);
	foreach (cell, restarts)
		run_command(lfirst(cell));
	restore_privileges(relid, &definition);
	AtEOXact_GUC(false, level);
	/* This changes nothing, but fires the event triggers. */
	ddl_run(psprintf(is_table ? "ALTER TABLE %s SET ACCESS METHOD nodedb"
							  : "ALTER SEQUENCE %s SET LOGGED",
					 relation_qualified_name(relid)));
}

/* ---- from replicated to node-local ---- */

static void make_local(Oid relid, const char *method)
{
	Oid outer = running;
	List *sequences;
	ListCell *cell;

	/* After this, no node can create an object that depends on the table. */
	ddl_reserve_schema();
	if (!databases_are_supported())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("not all nodes of the cluster support SET ACCESS METHOD"),
						errhint("Upgrade nodedb on all nodes first.")));
	check_links(relid);
	/* Every node keeps a copy, so the nodes that lack the rows must get them first. */
	if (gather_must_ship(relid))
		run_command(psprintf("SECURITY LABEL FOR " PLACEMENT_PROVIDER " ON TABLE %s IS NULL",
							 relation_qualified_name(relid)));
	sequences = getOwnedSequences(relid);
	foreach (cell, sequences)
		hand_sequence_to_nodes(lfirst_oid(cell));
	running = relid;
	PG_TRY();
	{
		ddl_run(psprintf("ALTER TABLE %s SET ACCESS METHOD %s", relation_qualified_name(relid),
						 quote_identifier(method)));
	}
	PG_FINALLY();
	{
		running = outer;
	}
	PG_END_TRY();
	ereport(NOTICE, (errmsg("table \"%s\" is no longer replicated", get_rel_name(relid)),
					 errdetail("Each node keeps its own copy of the table and its rows.")));
}

bool convert_is_running(Oid relid)
{
	return relid == running;
}

/* ---- recognizing a conversion ---- */

static const AlterTableCmd *find_subcommand(const Node *stmt, AlterTableType type)
{
	const ListCell *cell;

	if (IsA(stmt, AlterTableStmt))
		foreach (cell, ((const AlterTableStmt *) stmt)->cmds)
			if (lfirst_node(AlterTableCmd, cell)->subtype == type)
				return lfirst(cell);
	return NULL;
}

/* Since PostgreSQL 17 the subcommand may say DEFAULT. */
static const char *method_of(const AlterTableCmd *cmd)
{
	return cmd->name != NULL ? cmd->name : default_table_access_method;
}

static bool is_owned_sequence(Oid relid)
{
	Oid table;
	int32 column;

	return sequenceIsOwned(relid, DEPENDENCY_AUTO, &table, &column) ||
		   sequenceIsOwned(relid, DEPENDENCY_INTERNAL, &table, &column);
}

/* Return the scope that the command gives the relation, or DDL_PASS if it is no conversion. */
static DdlScope scope_after(const AlterTableStmt *stmt, Oid relid)
{
	const AlterTableCmd *set_method = find_subcommand((const Node *) stmt, AT_SetAccessMethod);
	FormData_pg_class form;
	bool uses_nodedb;

	if (!nodedb_pg_class(relid, &form) || IsCatalogRelationOid(relid) || relid == running ||
		form.relpersistence == RELPERSISTENCE_TEMP ||
		(form.relpersistence == RELPERSISTENCE_UNLOGGED && nodedb_scope != SCOPE_SERVER))
		return DDL_PASS;
	if (form.relkind == RELKIND_SEQUENCE)
		return form.relpersistence == RELPERSISTENCE_UNLOGGED && set_method == NULL &&
					   !is_owned_sequence(relid)
				   ? DDL_CLUSTER
				   : DDL_PASS;
	if (form.relkind != RELKIND_RELATION || stmt->objtype != OBJECT_TABLE)
		return DDL_PASS;
	uses_nodedb = set_method != NULL ? strcmp(method_of(set_method), "nodedb") == 0
									 : form.relam == nodedb_am_oid();
	if (uses_nodedb == nodedb_relid_is_distributed(relid))
		return DDL_PASS;
	return uses_nodedb ? DDL_CLUSTER : DDL_NODE;
}

Oid convert_find_relation(const RangeVar *name)
{
	if (!OidIsValid(RangeVarGetRelid(name, NoLock, true)) && nodedb_replicate_ddl)
	{
		session_before_utility();
		read_know_schema();
		AcceptInvalidationMessages();
	}
	return RangeVarGetRelid(name, NoLock, true);
}

bool convert_run(Node *stmt)
{
	const AlterTableStmt *alter = (const AlterTableStmt *) stmt;
	const AlterTableCmd *set_method = find_subcommand(stmt, AT_SetAccessMethod);

	if (set_method == NULL && find_subcommand(stmt, AT_SetLogged) == NULL)
		return false;
	/* The name can mean another relation, or the relation can change, during the wait. */
	for (;;)
	{
		Oid relid = convert_find_relation(alter->relation);
		DdlScope scope = scope_after(alter, relid);

		if (scope == DDL_PASS)
			return false;
		check_command(alter, relid);
		if (scope == DDL_NODE)
			ddl_run(psprintf("LOCK TABLE ONLY %s", relation_qualified_name(relid)));
		else
			LockRelationOid(relid, AccessExclusiveLock);
		if (convert_find_relation(alter->relation) != relid || scope_after(alter, relid) != scope)
			continue;
		check_command(alter, relid);
		if (scope == DDL_CLUSTER)
			make_replicated(relid);
		else if (set_method != NULL)
			make_local(relid, method_of(set_method));
		return true;
	}
}

/* PostgreSQL does not know about the table's data group and the marks of its indexes. */
void convert_after_command(Node *stmt)
{
	FormData_pg_class form;
	Oid relid;

	if (find_subcommand(stmt, AT_SetAccessMethod) == NULL || !OidIsValid(nodedb_am_oid()))
		return;
	CommandCounterIncrement();
	relid = RangeVarGetRelid(((AlterTableStmt *) stmt)->relation, NoLock, true);
	if (nodedb_pg_class(relid, &form) && form.relkind == RELKIND_RELATION &&
		form.relam == HEAP_TABLE_AM_OID)
		ddl_switch_access_method(relid, false);
}
