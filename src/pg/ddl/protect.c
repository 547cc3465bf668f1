/*
 * protect.c: what a member of a cluster needs is not taken from it by an ordinary command.
 *
 * The extension, its schema and tables, and the replicated database are this server's part of the
 * cluster: without the ledger a node applies everything again, or nothing. A script that begins with
 * DROP does not mean that, and neither does an administrator who removes the objects of a role.
 *
 * Invariants:
 * 1. Whatever way leads to a drop (CASCADE, DROP OWNED), it is seen when the object goes.
 * 2. A server that is no member keeps nothing: there the extension can be dropped.
 * 3. Who may own, read, comment, analyze or store these objects elsewhere is no matter of this file.
 *
 * And the functions by which arrays are partitioned (arrays/dimensions.c) stay as long as their operator
 * classes: PostgreSQL would drop them, and the tables could not be used any more.
 */
#include "ddl_internal.h"

#include "session/session.h"
#include "shmem.h"

#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_am.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_namespace.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "nodes/value.h"
#include "parser/parse_func.h"
#include "utils/lsyscache.h"

static object_access_hook_type prev_object_access = NULL;

bool ddl_is_member(void)
{
	return nodedb_shared != NULL &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE && !creating_extension;
}

pg_noreturn static void refuse(const char *what)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_OBJECT_IN_USE),
		 errmsg("cannot change or drop %s because this server is a node of a cluster", what),
		 errdetail("nodedb needs it to store the node's progress and the cluster's shared state."),
		 errhint("To take this server out of the cluster, call nodedb.remove_node() on another "
				 "node, stop this server, and delete its nodedb.directory.")));
}

/* ---- drops ---- */

static bool is_own_table(Oid relid)
{
	return get_rel_namespace(relid) == get_namespace_oid("nodedb", true) &&
		   getExtensionOfObject(RelationRelationId, relid) == get_extension_oid("nodedb", true);
}

static void object_access(ObjectAccessType access, Oid classid, Oid objid, int subid, void *arg)
{
	if (prev_object_access)
		prev_object_access(access, classid, objid, subid, arg);
	if (access != OAT_DROP || !ddl_is_member() || !session_in_replicated_database())
		return;
	if (classid == ExtensionRelationId && objid == get_extension_oid("nodedb", true))
		refuse("extension nodedb");
	if (classid == NamespaceRelationId && objid == get_namespace_oid("nodedb", true))
		refuse("schema nodedb");
	if (classid == RelationRelationId && is_own_table(objid))
		refuse(
			psprintf("%s nodedb.%s", subid == 0 ? "relation" : "a column of", get_rel_name(objid)));
}

/* ---- commands ---- */

static void keep_relation(RangeVar *name)
{
	Oid relid = name == NULL ? InvalidOid : RangeVarGetRelid(name, NoLock, true);

	if (OidIsValid(relid) && is_own_table(relid))
		refuse(psprintf("relation nodedb.%s", name->relname));
}

/* What changes how a table is stored, or whose it is, harms nobody. */
static bool changes_contents(AlterTableStmt *stmt)
{
	ListCell *lc;

	foreach (lc, stmt->cmds)
		switch (lfirst_node(AlterTableCmd, lc)->subtype)
		{
			case AT_ChangeOwner:
			case AT_SetRelOptions:
			case AT_ResetRelOptions:
			case AT_SetTableSpace:
			case AT_SetStatistics:
			case AT_ClusterOn:
			case AT_DropCluster:
				break;
			default:
				return true;
		}
	return false;
}

static void keep_named(ObjectType type, RangeVar *relation, Node *object)
{
	List *name = NIL;

	keep_relation(relation);
	if (object == NULL)
		return;
	if (type == OBJECT_EXTENSION && strcmp(strVal(object), "nodedb") == 0)
		refuse("extension nodedb");
	if (IsA(object, ObjectWithArgs))
		name = ((ObjectWithArgs *) object)->objname;
	if (list_length(name) == 2 && strcmp(strVal(linitial(name)), "nodedb") == 0)
		refuse(psprintf("function nodedb.%s", strVal(llast(name))));
}

static void keep_tile_function(ObjectType type, Node *object)
{
	ObjectWithArgs *named = castNode(ObjectWithArgs, object);
	Oid function;
	List *name;

	/* PostgreSQL looks others up itself, and tells what it finds. */
	if (strncmp(strVal(llast(named->objname)), "tile_", 5) != 0)
		return;
	function = LookupFuncWithArgs(type, named, true);
	if (!OidIsValid(function) || get_func_namespace(function) != get_namespace_oid("nodedb", true))
		return;
	name = list_make2(makeString("nodedb"), makeString(get_func_name(function)));
	if (OidIsValid(get_opclass_oid(HASH_AM_OID, name, true)))
		ereport(ERROR,
				(errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
				 errmsg("cannot drop function %s because other objects depend on it",
						NameListToString(name)),
				 errdetail("Arrays are partitioned by the operator class with the same name."),
				 errhint("Drop the operator family with the same name first.")));
}

static void keep_database(const char *name)
{
	if (name != NULL && strcmp(name, nodedb_database) == 0)
		refuse(psprintf("database \"%s\"", name));
}

/* In any database of the server. */
static void keep_databases(Node *stmt)
{
	ListCell *lc;

	if (IsA(stmt, DropdbStmt))
		keep_database(((DropdbStmt *) stmt)->dbname);
	else if (IsA(stmt, RenameStmt) && ((RenameStmt *) stmt)->renameType == OBJECT_DATABASE)
		keep_database(((RenameStmt *) stmt)->subname);
	else if (IsA(stmt, AlterDatabaseStmt))
		foreach (lc, ((AlterDatabaseStmt *) stmt)->options)
			/* nodedb's own workers could not connect either */
			if (strcmp(lfirst_node(DefElem, lc)->defname, "allow_connections") == 0 &&
				!defGetBoolean(lfirst_node(DefElem, lc)))
				keep_database(((AlterDatabaseStmt *) stmt)->dbname);
}

void ddl_keep(Node *stmt)
{
	ListCell *lc;

	keep_databases(stmt);
	if (!session_in_replicated_database())
		return;
	switch (nodeTag(stmt))
	{
		case T_DropStmt:
			/* PostgreSQL would say that other objects depend on it, and name CASCADE as the way */
			if (((DropStmt *) stmt)->removeType == OBJECT_SCHEMA ||
				((DropStmt *) stmt)->removeType == OBJECT_EXTENSION)
				foreach (lc, ((DropStmt *) stmt)->objects)
					if (strcmp(strVal(lfirst(lc)), "nodedb") == 0)
						refuse("extension nodedb or its schema");
			if (((DropStmt *) stmt)->removeType == OBJECT_FUNCTION ||
				((DropStmt *) stmt)->removeType == OBJECT_ROUTINE)
				foreach (lc, ((DropStmt *) stmt)->objects)
					keep_tile_function(((DropStmt *) stmt)->removeType, lfirst(lc));
			break;
		case T_TruncateStmt:
			foreach (lc, ((TruncateStmt *) stmt)->relations)
				keep_relation(lfirst_node(RangeVar, lc));
			break;
		case T_AlterTableStmt:
			if (changes_contents((AlterTableStmt *) stmt))
				keep_relation(((AlterTableStmt *) stmt)->relation);
			break;
		case T_IndexStmt:
			if (((IndexStmt *) stmt)->unique || ((IndexStmt *) stmt)->excludeOpNames != NIL)
				keep_relation(((IndexStmt *) stmt)->relation);
			break;
		case T_CreateTrigStmt:
			keep_relation(((CreateTrigStmt *) stmt)->relation);
			break;
		case T_RuleStmt:
			keep_relation(((RuleStmt *) stmt)->relation);
			break;
		case T_AlterExtensionContentsStmt:
			if (strcmp(((AlterExtensionContentsStmt *) stmt)->extname, "nodedb") == 0)
				refuse("extension nodedb");
			break;
		case T_RenameStmt:
			if (((RenameStmt *) stmt)->renameType == OBJECT_SCHEMA &&
				strcmp(((RenameStmt *) stmt)->subname, "nodedb") == 0)
				refuse("schema nodedb");
			keep_named(((RenameStmt *) stmt)->renameType, ((RenameStmt *) stmt)->relation,
					   ((RenameStmt *) stmt)->object);
			break;
		case T_AlterObjectSchemaStmt:
			keep_named(((AlterObjectSchemaStmt *) stmt)->objectType,
					   ((AlterObjectSchemaStmt *) stmt)->relation,
					   ((AlterObjectSchemaStmt *) stmt)->object);
			break;
		default:
			break;
	}
}

void ddl_protect_init(void)
{
	prev_object_access = object_access_hook;
	object_access_hook = object_access;
}
