/*
 * privileges.c: decides whether the current role may reserve the relations of its command.
 *
 * PostgreSQL checks the privileges on the objects that a command names before it locks them, and
 * then locks their dependents regardless of owner. A reservation precedes the command, so the same
 * privileges are checked here. Otherwise a role could block tables that it may not even read.
 *
 * Invariants:
 * 1. The result should be true whenever PostgreSQL would allow the command. A false negative only
 *    means that the command runs without a reservation and can fail with a conflict.
 * 2. One missing privilege makes the result false, because PostgreSQL will refuse the command.
 */
#include "privileges.h"

#include "dependents.h"
#include "util/catalog_scan.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_policy.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "commands/user.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_type.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/varlena.h"

/* ---- relations ---- */

static List *parents(Oid relid)
{
	List *found = NIL;
	SysScanDesc scan = catalog_scan_by_oid(InheritsRelationId, InheritsRelidSeqnoIndexId,
										   Anum_pg_inherits_inhrelid, relid);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		found = lappend_oid(found, ((Form_pg_inherits) GETSTRUCT(tuple))->inhparent);
	catalog_scan_end(scan);
	return found;
}

static bool has_privilege(Oid relid, AclMode privilege)
{
	return privilege != 0 &&
		   (pg_class_aclcheck(relid, GetUserId(), privilege) == ACLCHECK_OK ||
			(privilege == ACL_REFERENCES &&
			 pg_attribute_aclcheck_all(relid, GetUserId(), privilege, ACLMASK_ANY) == ACLCHECK_OK));
}

/* A privilege on a parent table also covers its children. */
static bool may_lock(Oid relid, AclMode privilege)
{
	List *above;
	ListCell *lc;

	if (object_ownercheck(RelationRelationId, relid, GetUserId()) ||
		has_privilege(relid, privilege))
		return true;
	above = parents(relid);
	foreach (lc, above)
		if (may_lock(lfirst_oid(lc), privilege))
			return true;
	return false;
}

static bool may_lock_all(List *relids, AclMode privilege)
{
	ListCell *lc;

	foreach (lc, relids)
		if (!may_lock(lfirst_oid(lc), privilege))
			return false;
	return true;
}

/* A missing relation passes, because PostgreSQL reports that error. */
static bool owns(RangeVar *name)
{
	Oid relid = RangeVarGetRelid(name, NoLock, true);

	return !OidIsValid(relid) || object_ownercheck(RelationRelationId, relid, GetUserId());
}

static bool owns_all(List *names)
{
	ListCell *lc;

	foreach (lc, names)
		if (!owns(lfirst_node(RangeVar, lc)))
			return false;
	return true;
}

/* ---- schemas, types and extensions ---- */

static bool owns_schema(const char *name)
{
	Oid schema = get_namespace_oid(name, true);

	return !OidIsValid(schema) || object_ownercheck(NamespaceRelationId, schema, GetUserId());
}

static bool owns_type(TypeName *name)
{
	Oid type = LookupTypeNameOid(NULL, name, true);

	return !OidIsValid(type) || object_ownercheck(TypeRelationId, type, GetUserId());
}

static bool owns_extension(const char *name)
{
	Oid extension = get_extension_oid(name, true);

	return !OidIsValid(extension) || object_ownercheck(ExtensionRelationId, extension, GetUserId());
}

/* The schema's owner may also drop a table. */
static bool may_drop_relation(List *name)
{
	Oid relid = RangeVarGetRelid(makeRangeVarFromNameList(name), NoLock, true);

	return !OidIsValid(relid) || object_ownercheck(RelationRelationId, relid, GetUserId()) ||
		   object_ownercheck(NamespaceRelationId, get_rel_namespace(relid), GetUserId());
}

static bool may_drop(const DdlCommand *c, const DropStmt *stmt)
{
	ListCell *lc;

	foreach (lc, stmt->objects)
	{
		Node *object = lfirst(lc);

		switch (stmt->removeType)
		{
			case OBJECT_SCHEMA:
				if (!owns_schema(strVal(object)))
					return false;
				break;
			case OBJECT_TYPE:
			case OBJECT_DOMAIN:
				if (!owns_type(castNode(TypeName, object)))
					return false;
				break;
			case OBJECT_EXTENSION:
				if (!owns_extension(strVal(object)))
					return false;
				break;
			case OBJECT_TABLE:
			case OBJECT_INDEX:
			case OBJECT_SEQUENCE:
			case OBJECT_VIEW:
			case OBJECT_MATVIEW:
			case OBJECT_FOREIGN_TABLE:
				if (!may_drop_relation((List *) object))
					return false;
				break;
			default:
				return may_lock_all(c->checked, 0); /* the tables that the objects belong to */
		}
	}
	return true;
}

/* For these object types, the grammar gives a name list instead of a TypeName. */
static bool names_type(ObjectType type, Node *object)
{
	return (type == OBJECT_TYPE || type == OBJECT_DOMAIN || type == OBJECT_DOMCONSTRAINT) &&
		   object != NULL && IsA(object, List) && IsA(linitial((List *) object), String);
}

static bool may_change(const DdlCommand *c, ObjectType type, Node *object)
{
	if (names_type(type, object))
		return owns_type(makeTypeNameFromNameList((List *) object));
	return may_lock_all(c->checked, 0);
}

/* ---- objects owned by roles ---- */

static bool has_roles(List *rolespecs)
{
	ListCell *lc;

	foreach (lc, rolespecs)
		if (!has_privs_of_role(GetUserId(), get_rolespec_oid(lfirst_node(RoleSpec, lc), true)))
			return false;
	return true;
}

/* DROP OWNED drops a policy only if it names no other role. */
static bool drops_policy(const DropOwnedStmt *drop, Oid policy)
{
	SysScanDesc scan =
		catalog_scan_by_oid(PolicyRelationId, PolicyOidIndexId, Anum_pg_policy_oid, policy);
	HeapTuple row = systable_getnext(scan);
	List *dropped = roleSpecsToIds(drop->roles);
	bool result = row != NULL;
	bool is_null;
	ArrayType *roles =
		result ? DatumGetArrayTypeP(heap_getattr(row, Anum_pg_policy_polroles,
												 RelationGetDescr(scan->heap_rel), &is_null))
			   : NULL;

	for (int i = 0; result && i < ARR_DIMS(roles)[0]; i++)
		result = list_member_oid(dropped, ((Oid *) ARR_DATA_PTR(roles))[i]);
	catalog_scan_end(scan);
	return result;
}

static List *add_relations_of(List *relids, Oid role, const DropOwnedStmt *drop)
{
	Relation catalog = table_open(SharedDependRelationId, AccessShareLock);
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&keys[0], Anum_pg_shdepend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(AuthIdRelationId));
	ScanKeyInit(&keys[1], Anum_pg_shdepend_refobjid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(role));
	scan = systable_beginscan(catalog, SharedDependReferenceIndexId, true, NULL, 2, keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_shdepend form = (Form_pg_shdepend) GETSTRUCT(tuple);

		if (form->dbid != MyDatabaseId || !(form->deptype == SHARED_DEPENDENCY_OWNER ||
											(form->deptype == SHARED_DEPENDENCY_POLICY &&
											 drop != NULL && drops_policy(drop, form->objid))))
			continue;
		if (form->classid == RelationRelationId && ddl_relation_scope(form->objid) == DDL_CLUSTER)
			relids = lappend_oid(relids, form->objid);
		if (drop != NULL)
			relids = list_concat(
				relids, ddl_dependent_relations(&(ObjectAddress){form->classid, form->objid, 0},
												drop->behavior));
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return relids;
}

List *ddl_relations_of_roles(List *rolespecs, const DropOwnedStmt *drop)
{
	List *relids = NIL;
	ListCell *lc;

	foreach (lc, rolespecs)
		relids = add_relations_of(relids, get_rolespec_oid(lfirst_node(RoleSpec, lc), true), drop);
	return relids;
}

/* ---- commands ---- */

/* Sharding locks several tables, but the role must own only the named one. */
static bool owns_sharded(const CallStmt *stmt)
{
	const Const *name = linitial(stmt->funcexpr->args);

	return name->constisnull || owns(makeRangeVarFromNameList(
									textToQualifiedNameList(DatumGetTextPP(name->constvalue))));
}

static bool may_alter_table(const DdlCommand *c, const AlterTableStmt *stmt)
{
	/* The command may also name other tables in foreign keys. */
	return stmt->objtype == OBJECT_TYPE
			   ? owns(stmt->relation)
			   : owns(stmt->relation) && may_lock_all(c->checked, ACL_REFERENCES);
}

bool ddl_owns_object(const ObjectAddress *object)
{
	Oid relid = ddl_owning_table(object);
	Oid owner;
	Relation catalog;
	HeapTuple tuple;
	bool null = true;

	if (OidIsValid(relid))
		return object_ownercheck(RelationRelationId, relid, GetUserId()) ||
			   object_ownercheck(NamespaceRelationId, get_rel_namespace(relid), GetUserId());
	if (superuser() || !is_objectclass_supported(object->classId) ||
		get_object_attnum_owner(object->classId) == InvalidAttrNumber)
		return superuser();
	catalog = table_open(object->classId, AccessShareLock);
	tuple = get_catalog_object_by_oid(catalog, get_object_attnum_oid(object->classId),
									  object->objectId);
	owner = HeapTupleIsValid(tuple)
				? DatumGetObjectId(heap_getattr(tuple, get_object_attnum_owner(object->classId),
												RelationGetDescr(catalog), &null))
				: InvalidOid;
	table_close(catalog, AccessShareLock);
	return !null && has_privs_of_role(GetUserId(), owner);
}

bool ddl_may_reserve(DdlCommand *c)
{
	Node *stmt = c->stmt;

	switch (nodeTag(stmt))
	{
		case T_AlterTableStmt:
			return may_alter_table(c, (AlterTableStmt *) stmt);
		case T_CreateForeignTableStmt:
		case T_CreateStmt:
			return owns_all(((CreateStmt *) stmt)->inhRelations) &&
				   may_lock_all(c->checked, ACL_REFERENCES);
		case T_CreateTrigStmt:
			return may_lock_all(c->checked, ACL_TRIGGER);
		case T_RefreshMatViewStmt:
			return may_lock_all(c->checked, ACL_MAINTAIN);
		case T_TruncateStmt:
			return may_lock_all(c->checked, ACL_TRUNCATE);
		case T_DropStmt:
			return may_drop(c, (DropStmt *) stmt);
		case T_RenameStmt:
			if (((RenameStmt *) stmt)->renameType == OBJECT_SCHEMA)
				return owns_schema(((RenameStmt *) stmt)->subname);
			return may_change(c, ((RenameStmt *) stmt)->renameType, ((RenameStmt *) stmt)->object);
		case T_AlterObjectSchemaStmt:
			return may_change(c, ((AlterObjectSchemaStmt *) stmt)->objectType,
							  ((AlterObjectSchemaStmt *) stmt)->object);
		case T_AlterOwnerStmt:
			return may_change(c, ((AlterOwnerStmt *) stmt)->objectType,
							  ((AlterOwnerStmt *) stmt)->object);
		case T_AlterDomainStmt:
			return owns_type(makeTypeNameFromNameList(((AlterDomainStmt *) stmt)->typeName));
		case T_AlterEnumStmt:
			return owns_type(makeTypeNameFromNameList(((AlterEnumStmt *) stmt)->typeName));
		case T_AlterTypeStmt:
			return owns_type(makeTypeNameFromNameList(((AlterTypeStmt *) stmt)->typeName));
		case T_CreateExtensionStmt:
		case T_AlterExtensionStmt:
		case T_AlterExtensionContentsStmt:
			return owns_extension(ddl_extension_name(stmt));
		case T_DropOwnedStmt:
			return has_roles(((DropOwnedStmt *) stmt)->roles);
		case T_ReassignOwnedStmt:
			return has_roles(((ReassignOwnedStmt *) stmt)->roles) &&
				   has_roles(list_make1(((ReassignOwnedStmt *) stmt)->newrole));
		case T_CallStmt:
			return owns_sharded((CallStmt *) stmt);
		default:
			return may_lock_all(c->checked, 0);
	}
}
