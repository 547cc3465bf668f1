/*
 * protect.c: refuses commands that would drop or damage the objects that a cluster member needs.
 *
 * These are the extension, its schema and tables, and the replicated database. Without the ledger,
 * for example, a node would apply the whole log again or nothing at all. A script that starts with
 * DROP, or an administrator who removes a role's objects, does not intend that.
 *
 * Invariants:
 * 1. Every drop is caught in the object access hook, including those by CASCADE and DROP OWNED.
 * 2. Nothing is protected on a server that is not a member, so the extension can be dropped there.
 * 3. Changes to privileges, comments, statistics and tablespaces are not restricted. The extension
 *    keeps an owner that is a superuser.
 *
 * The hash functions of arrays (arrays/dimensions.c) are also protected while their operator
 * classes exist. PostgreSQL would allow dropping them, which would make the tables unusable.
 */
#include "ddl_internal.h"
#include "restore_local.h"

#include "hooks.h"
#include "session/session.h"
#include "shmem.h"
#include "util/catalog_scan.h"

#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_am.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_namespace.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "nodes/value.h"
#include "parser/parse_func.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"

bool ddl_is_member(void)
{
	return nodedb_shared != NULL &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE && !creating_extension;
}

pg_noreturn static void raise_protected(const char *what)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_OBJECT_IN_USE),
		 errmsg("cannot change or drop %s because this server is a node of a cluster", what),
		 errdetail("nodedb needs it to store the node's progress and the cluster's shared state."),
		 errhint("To take this server out of the cluster, call nodedb.remove_node() on another "
				 "node, and then nodedb.leave_cluster() on this server.")));
}

/* ---- drops ---- */

static bool is_own_table(Oid relid)
{
	return get_rel_namespace(relid) == get_namespace_oid("nodedb", true) &&
		   getExtensionOfObject(RelationRelationId, relid) == get_extension_oid("nodedb", true);
}

void protect_object_access(ObjectAccessType access, Oid classid, Oid objid, int subid, void *arg)
{
	if (access == OAT_POST_CREATE)
		restore_local_note_created(classid, objid);
	if (access != OAT_DROP || !ddl_is_member() || !session_in_replicated_database())
		return;
	if (classid == ExtensionRelationId && objid == get_extension_oid("nodedb", true))
		raise_protected("extension nodedb");
	if (classid == NamespaceRelationId && objid == get_namespace_oid("nodedb", true))
		raise_protected("schema nodedb");
	if (classid == RelationRelationId && is_own_table(objid))
		raise_protected(
			psprintf("%s nodedb.%s", subid == 0 ? "relation" : "a column of", get_rel_name(objid)));
}

/* ---- commands ---- */

static void protect_relation(RangeVar *name)
{
	Oid relid = name == NULL ? InvalidOid : RangeVarGetRelid(name, NoLock, true);

	if (OidIsValid(relid) && is_own_table(relid))
		raise_protected(psprintf("relation nodedb.%s", name->relname));
}

/* Changing the storage or the owner is harmless, and so is a validation. */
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
			case AT_ValidateConstraint:
				break;
			default:
				return true;
		}
	return false;
}

static void protect_named_object(ObjectType type, RangeVar *relation, Node *object)
{
	List *name = NIL;

	protect_relation(relation);
	if (object == NULL)
		return;
	if (type == OBJECT_EXTENSION && strcmp(strVal(object), "nodedb") == 0)
		raise_protected("extension nodedb");
	if (IsA(object, ObjectWithArgs))
		name = ((ObjectWithArgs *) object)->objname;
	if (list_length(name) == 2 && strcmp(strVal(linitial(name)), "nodedb") == 0)
		raise_protected(psprintf("function nodedb.%s", strVal(llast(name))));
}

static void protect_tile_function(ObjectType type, Node *object)
{
	ObjectWithArgs *named = castNode(ObjectWithArgs, object);
	Oid function;
	List *name;

	/* Leave other names to PostgreSQL, which reports its own lookup errors. */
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

/*
 * catalog_guard.c refuses the file swap with which pg_repack ends, but pg_repack would then leave
 * its trigger and its tables behind. The trigger is part of its first transaction, so an error here
 * leaves nothing.
 */
static void refuse_repack(const CreateTrigStmt *stmt)
{
	if (strcmp(NameListToString(stmt->funcname), "repack.repack_trigger") == 0 &&
		ddl_relation_scope(RangeVarGetRelid(stmt->relation, NoLock, true)) == DDL_CLUSTER)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot run pg_repack on replicated table \"%s\"", stmt->relation->relname),
				 errdetail("pg_repack would replace the table's files on one node only."),
				 errhint("Run VACUUM FULL or CLUSTER on one node at a time.")));
}

static void protect_database(const char *name)
{
	if (name != NULL && strcmp(name, nodedb_database) == 0)
		raise_protected(psprintf("database \"%s\"", name));
}

/* These commands are checked in every database of the server. */
static void check_database_command(Node *stmt)
{
	ListCell *lc;

	if (IsA(stmt, DropdbStmt))
		protect_database(((DropdbStmt *) stmt)->dbname);
	else if (IsA(stmt, RenameStmt) && ((RenameStmt *) stmt)->renameType == OBJECT_DATABASE)
		protect_database(((RenameStmt *) stmt)->subname);
	else if (IsA(stmt, AlterDatabaseStmt))
		foreach (lc, ((AlterDatabaseStmt *) stmt)->options)
			/* This would also lock out nodedb's own workers. */
			if (strcmp(lfirst_node(DefElem, lc)->defname, "allow_connections") == 0 &&
				!defGetBoolean(lfirst_node(DefElem, lc)))
				protect_database(((AlterDatabaseStmt *) stmt)->dbname);
}

/*
 * Before release 0.7, the extension belonged to the role that had created it. PostgreSQL itself
 * refuses a caller without that role's privileges, and keeps the bootstrap superuser's objects.
 */
static bool owns_extension(const RoleSpec *role)
{
	SysScanDesc scan =
		catalog_scan_by_oid(ExtensionRelationId, ExtensionOidIndexId, Anum_pg_extension_oid,
							get_extension_oid("nodedb", true));
	HeapTuple row = systable_getnext(scan);
	Oid owner = row != NULL ? ((Form_pg_extension) GETSTRUCT(row))->extowner : InvalidOid;

	catalog_scan_end(scan);
	return OidIsValid(owner) && owner != BOOTSTRAP_SUPERUSERID &&
		   owner == get_rolespec_oid(role, true) && has_privs_of_role(GetUserId(), owner);
}

pg_noreturn static void raise_needs_superuser(const RoleSpec *role, const char *hint)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_IN_USE),
			 errmsg("the objects of extension nodedb must belong to a superuser"),
			 errdetail("Role \"%s\" owns them.", get_rolespec_name(role)), errhint("%s", hint)));
}

/* PostgreSQL 16 and later protect the bootstrap superuser themselves. */
static void check_demotion(const AlterRoleStmt *stmt)
{
	ListCell *lc;

	foreach (lc, stmt->options)
	{
		DefElem *option = lfirst(lc);

		if (strcmp(option->defname, "superuser") != 0 || defGetBoolean(option))
			continue;
		if (get_rolespec_oid(stmt->role, true) == BOOTSTRAP_SUPERUSERID)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("permission denied to alter role"),
							errdetail("nodedb runs its own statements as the bootstrap superuser."),
							errhint("Use NOLOGIN to keep clients from using the role.")));
		if (owns_extension(stmt->role))
			raise_needs_superuser(stmt->role,
								  "Use REASSIGN OWNED to give them to another superuser first.");
	}
}

static void check_reassignment(const ReassignOwnedStmt *stmt)
{
	ListCell *lc;

	foreach (lc, stmt->roles)
		if (owns_extension(lfirst(lc)) && !superuser_arg(get_rolespec_oid(stmt->newrole, false)))
			raise_needs_superuser(lfirst(lc), "Change the owner of the role's other objects one by "
											  "one, and reassign the rest to a superuser.");
}

void ddl_keep(Node *stmt)
{
	ListCell *lc;

	check_database_command(stmt);
	if (IsA(stmt, AlterRoleStmt) && superuser())
		check_demotion((AlterRoleStmt *) stmt);
	if (!session_in_replicated_database())
		return;
	switch (nodeTag(stmt))
	{
		case T_DropStmt:
			/* PostgreSQL's own error would suggest CASCADE. */
			if (((DropStmt *) stmt)->removeType == OBJECT_SCHEMA ||
				((DropStmt *) stmt)->removeType == OBJECT_EXTENSION)
				foreach (lc, ((DropStmt *) stmt)->objects)
					if (strcmp(strVal(lfirst(lc)), "nodedb") == 0)
						raise_protected("extension nodedb or its schema");
			if (((DropStmt *) stmt)->removeType == OBJECT_FUNCTION ||
				((DropStmt *) stmt)->removeType == OBJECT_ROUTINE)
				foreach (lc, ((DropStmt *) stmt)->objects)
					protect_tile_function(((DropStmt *) stmt)->removeType, lfirst(lc));
			/* A schema comparison tool takes these for the application's. */
			if (((DropStmt *) stmt)->removeType == OBJECT_POLICY)
				foreach (lc, ((DropStmt *) stmt)->objects)
					protect_relation(makeRangeVarFromNameList(
						list_truncate(list_copy(lfirst(lc)), list_length(lfirst(lc)) - 1)));
			break;
		case T_ReassignOwnedStmt:
			check_reassignment((ReassignOwnedStmt *) stmt);
			break;
		case T_TruncateStmt:
			foreach (lc, ((TruncateStmt *) stmt)->relations)
				protect_relation(lfirst_node(RangeVar, lc));
			break;
		case T_AlterTableStmt:
			if (changes_contents((AlterTableStmt *) stmt))
				protect_relation(((AlterTableStmt *) stmt)->relation);
			break;
		case T_IndexStmt:
			if (((IndexStmt *) stmt)->unique || ((IndexStmt *) stmt)->excludeOpNames != NIL)
				protect_relation(((IndexStmt *) stmt)->relation);
			break;
		case T_CreateTrigStmt:
			refuse_repack((CreateTrigStmt *) stmt);
			protect_relation(((CreateTrigStmt *) stmt)->relation);
			break;
		case T_RuleStmt:
			protect_relation(((RuleStmt *) stmt)->relation);
			break;
		case T_AlterExtensionContentsStmt:
			if (strcmp(((AlterExtensionContentsStmt *) stmt)->extname, "nodedb") == 0)
				raise_protected("extension nodedb");
			break;
		case T_RenameStmt:
			if (((RenameStmt *) stmt)->renameType == OBJECT_SCHEMA &&
				strcmp(((RenameStmt *) stmt)->subname, "nodedb") == 0)
				raise_protected("schema nodedb");
			protect_named_object(((RenameStmt *) stmt)->renameType, ((RenameStmt *) stmt)->relation,
								 ((RenameStmt *) stmt)->object);
			break;
		case T_AlterObjectSchemaStmt:
			protect_named_object(((AlterObjectSchemaStmt *) stmt)->objectType,
								 ((AlterObjectSchemaStmt *) stmt)->relation,
								 ((AlterObjectSchemaStmt *) stmt)->object);
			break;
		default:
			break;
	}
}
