/*
 * schemas.c: keeps a schema that another node drops if it contains node-local objects.
 *
 * On the origin, the schema was empty or CASCADE emptied it. On this node it remains and becomes
 * node-local. Otherwise one local table would either stop the node from applying the log, or lose
 * its rows to a command that did not know about them. If another node later creates a schema of
 * that name, as a restore does, this schema becomes replicated again.
 *
 * Invariant: after CREATE SCHEMA, the owner and privileges match those on the other nodes.
 */
#include "ddl_internal.h"

#include "util/catalog_scan.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_namespace.h"
#include "commands/schemacmds.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/rel.h"
#include "utils/syscache.h"

/*
 * Return the schema's objects as ObjectAddress pointers. An extension represents its members. With
 * `attached`, return instead what PostgreSQL drops automatically with the schema: default
 * privileges and publication memberships.
 */
static List *objects_in(Oid schema, bool attached)
{
	SysScanDesc scan = catalog_scan_dependents(NamespaceRelationId, schema);
	HeapTuple tuple;
	List *found = NIL;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		Oid extension = getExtensionOfObject(form->classid, form->objid);
		ObjectAddress *object = palloc(sizeof(ObjectAddress));

		if (attached != (form->deptype == DEPENDENCY_AUTO))
			continue;
		if (OidIsValid(extension))
			ObjectAddressSet(*object, ExtensionRelationId, extension);
		else
			ObjectAddressSet(*object, form->classid, form->objid);
		found = lappend(found, object);
	}
	catalog_scan_end(scan);
	return found;
}

/* Drop the replicated objects. If none is node-local, do nothing and return false. */
static bool drop_content(List *objects)
{
	ObjectAddresses *shared = new_object_addresses();
	int n = 0;
	ListCell *lc;

	foreach (lc, objects)
		if (ddl_object_scope(lfirst(lc)) != DDL_NODE)
		{
			n++;
			if (!object_address_present(lfirst(lc), shared))
				add_exact_object_address(lfirst(lc), shared);
		}
	if (n == list_length(objects))
		return false;
	performMultipleDeletions(shared, DROP_CASCADE, 0);
	free_object_addresses(shared);
	return true;
}

void ddl_schemas_drop(DropStmt *stmt)
{
	ListCell *lc;

	if (stmt->removeType != OBJECT_SCHEMA)
		return;
	foreach (lc, stmt->objects)
	{
		ObjectAddress schema;
		List *objects;

		ObjectAddressSet(schema, NamespaceRelationId, get_namespace_oid(strVal(lfirst(lc)), true));
		objects = OidIsValid(schema.objectId) ? objects_in(schema.objectId, false) : NIL;
		if (objects == NIL || (stmt->behavior == DROP_CASCADE && !drop_content(objects)))
			continue;
		(void) drop_content(objects_in(schema.objectId, true));
		ddl_mark_local(&schema);
		ereport(
			LOG,
			(errmsg(
				"nodedb: keeping schema \"%s\" on this node because it contains node-local objects",
				strVal(lfirst(lc)))));
		stmt->objects = foreach_delete_current(stmt->objects, lc);
	}
}

/* Reset the privileges, because the new schema on the other nodes has no earlier grants. */
static void clear_privileges(Oid schema)
{
	Relation catalog = table_open(NamespaceRelationId, RowExclusiveLock);
	HeapTuple tuple = SearchSysCacheCopy1(NAMESPACEOID, ObjectIdGetDatum(schema));
	Datum values[Natts_pg_namespace] = {0};
	bool nulls[Natts_pg_namespace] = {0};
	bool replace[Natts_pg_namespace] = {0};
	Datum acl;
	bool isnull;
	Oid *members;
	int n;

	acl = SysCacheGetAttr(NAMESPACEOID, tuple, Anum_pg_namespace_nspacl, &isnull);
	if (!isnull)
	{
		n = aclmembers(DatumGetAclPCopy(acl), &members);
		nulls[Anum_pg_namespace_nspacl - 1] = replace[Anum_pg_namespace_nspacl - 1] = true;
		tuple = heap_modify_tuple(tuple, RelationGetDescr(catalog), values, nulls, replace);
		CatalogTupleUpdate(catalog, &tuple->t_self, tuple);
		updateAclDependencies(NamespaceRelationId, schema, 0,
							  ((Form_pg_namespace) GETSTRUCT(tuple))->nspowner, n, members, 0,
							  NULL);
	}
	table_close(catalog, RowExclusiveLock);
	CommandCounterIncrement();
}

bool ddl_schemas_create(CreateSchemaStmt *stmt)
{
	ObjectAddress schema;
	Oid owner;

	if (stmt->schemaname == NULL || stmt->schemaElts != NIL)
		return true;
	ObjectAddressSet(schema, NamespaceRelationId, get_namespace_oid(stmt->schemaname, true));
	if (!OidIsValid(schema.objectId) || ddl_object_scope(&schema) != DDL_NODE)
		return true;
	owner = stmt->authrole ? get_rolespec_oid(stmt->authrole, false) : GetUserId();
	clear_privileges(schema.objectId);
	AlterSchemaOwner_oid(schema.objectId, owner);
	ddl_unmark_local(&schema);
	return false;
}
