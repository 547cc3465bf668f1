/*
 * local_resolve.c: changes or drops permanent node-local objects that block a replicated command.
 *
 * The origin does not know these objects, so the command succeeds there and must be applied here
 * too. Waiting for an administrator would stop this node from applying the log, so the conflict is
 * resolved automatically:
 *
 * - An object whose name the command needs becomes NAME_local (local_rename.c).
 * - A column whose type is dropped or changed becomes text, which preserves its values.
 * - A typed table (CREATE TABLE ... OF) keeps its columns and is dissociated from the type.
 * - Any other dependent object, such as a view, default, trigger or function, is dropped. The
 *   server log records its definition.
 *
 * None of this happens until the command has failed twice (local_conflicts.c).
 *
 * Invariants:
 * 1. A command from another node never drops node-local rows, even with CASCADE. ddl_keep_rows()
 *    sees each drop and refuses it. An extension's own tables are dropped with the extension.
 * 2. These changes are made in the command's transaction, so both commit or neither does.
 */
#include "ddl_internal.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"
#include "util/relation_name.h"
#include "util/rights.h"

#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "commands/schemacmds.h"
#include "commands/tablecmds.h"
#include "commands/user.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

/* ---- dependent objects ---- */

static bool is_view(const ObjectAddress *object)
{
	char relkind = object->classId == RelationRelationId ? get_rel_relkind(object->objectId) : '\0';

	return relkind == RELKIND_VIEW || relkind == RELKIND_MATVIEW;
}

static char *object_definition(const ObjectAddress *object)
{
	Datum oid = ObjectIdGetDatum(object->objectId);

	if (is_view(object))
		return TextDatumGetCString(OidFunctionCall1(F_PG_GET_VIEWDEF_OID, oid));
	if (object->classId == ProcedureRelationId &&
		get_func_prokind(object->objectId) != PROKIND_AGGREGATE)
		return TextDatumGetCString(OidFunctionCall1(F_PG_GET_FUNCTIONDEF, oid));
	if (object->classId == ConstraintRelationId)
		return TextDatumGetCString(OidFunctionCall1(F_PG_GET_CONSTRAINTDEF_OID, oid));
	if (object->classId == TriggerRelationId)
		return TextDatumGetCString(OidFunctionCall1(F_PG_GET_TRIGGERDEF_OID, oid));
	return NULL;
}

static void drop_object(const ObjectAddress *object);

/* Drop the views one at a time, so that the server log records each definition. */
static void drop_views_on(const ObjectAddress *view)
{
	SysScanDesc scan = catalog_scan_dependents(view->classId, view->objectId);
	HeapTuple tuple;
	List *found = NIL;
	ListCell *lc;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress rule;

		ObjectAddressSet(rule, form->classid, form->objid);
		if (form->classid == RewriteRelationId && form->deptype == DEPENDENCY_NORMAL)
			found = list_append_unique_oid(found, ddl_owning_table(&rule));
	}
	catalog_scan_end(scan);
	foreach (lc, found)
	{
		ObjectAddress other;

		ObjectAddressSet(other, RelationRelationId, lfirst_oid(lc));
		if (other.objectId != view->objectId && is_view(&other))
			drop_object(&other);
	}
}

static void drop_object(const ObjectAddress *object)
{
	char *description;
	char *text;

	/* A session on this node may be dropping the object too. */
	AcquireDeletionLock(object, 0);
	if (is_view(object))
		drop_views_on(object);
	description = getObjectDescription(object, true);
	if (description == NULL)
		return; /* already dropped with another object */
	text = object_definition(object);
	ereport(LOG, (errmsg("nodedb: dropping node-local %s because another node dropped or changed "
						 "an object that it depends on",
						 description),
				  text == NULL ? 0 : errdetail("Its definition was: %s", text)));
	performDeletion(object, DROP_CASCADE, 0);
	CommandCounterIncrement();
}

/* Run as the owner, because PostgreSQL reevaluates the owner's index and check expressions. */
static void alter_as(Oid owner, const char *command)
{
	Rights before = rights_of_role(owner, NULL);

	if (SPI_connect() != SPI_OK_CONNECT || SPI_execute(command, false, 0) != SPI_OK_UTILITY)
		elog(ERROR, "nodedb: could not run \"%s\"", command);
	SPI_finish();
	rights_back(&before);
}

static void convert_column_to_text(Oid relid, const char *column)
{
	const char *name = quote_identifier(column);
	char *table = relation_qualified_name(relid);
	FormData_pg_class form;

	if (!nodedb_pg_class(relid, &form))
		return;
	if (form.relkind == RELKIND_COMPOSITE_TYPE)
		alter_as(form.relowner,
				 psprintf("ALTER TYPE %s ALTER ATTRIBUTE %s TYPE pg_catalog.text", table, name));
	else
		alter_as(form.relowner,
				 psprintf("ALTER TABLE %s ALTER %s DROP DEFAULT, ALTER %s TYPE pg_catalog.text%s",
						  table, name, name,
						  form.relkind == RELKIND_FOREIGN_TABLE
							  ? ""
							  : psprintf(" USING %s::pg_catalog.text", name)));
	ereport(LOG, (errmsg("nodedb: changed column %s of node-local table %s to type text because "
						 "another node dropped or changed its type",
						 name, table)));
}

static bool is_of_a_type(Oid relid)
{
	FormData_pg_class form;

	return nodedb_pg_class(relid, &form) && OidIsValid(form.reloftype);
}

static void dissociate_from_type(Oid relid)
{
	char *table = relation_qualified_name(relid);
	FormData_pg_class form;

	if (!nodedb_pg_class(relid, &form))
		return;
	alter_as(form.relowner, psprintf("ALTER TABLE %s NOT OF", table));
	ereport(LOG, (errmsg("nodedb: dissociated node-local table %s from type %s because another "
						 "node dropped or changed the type",
						 table, format_type_be(form.reloftype))));
}

static void resolve_conflict(const ObjectAddress *object)
{
	ObjectAddress whole = *object;
	char *column;

	if (object->classId == RewriteRelationId)
		ObjectAddressSet(whole, RelationRelationId, ddl_owning_table(object));
	if (is_view(&whole))
		drop_object(&whole);
	else if (object->classId != RelationRelationId ||
			 (object->objectSubId == 0 &&
			  get_rel_relkind(object->objectId) == RELKIND_FOREIGN_TABLE))
		drop_object(object);
	else if (object->objectSubId > 0 &&
			 (column = get_attname(object->objectId, object->objectSubId, true)) != NULL)
		convert_column_to_text(shard_tree_root(object->objectId), column);
	else if (is_of_a_type(object->objectId))
		dissociate_from_type(object->objectId);
}

void ddl_local_resolve(const DdlRefused *refused)
{
	ListCell *lc;

	foreach (lc, refused->objects)
		resolve_conflict(lfirst(lc));
}

/* ---- protecting node-local rows ---- */

static bool has_own_rows(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_RELATION &&
		   get_rel_persistence(relid) != RELPERSISTENCE_TEMP &&
		   ddl_relation_scope(relid) == DDL_NODE && !IsToastNamespace(get_rel_namespace(relid)) &&
		   !OidIsValid(getExtensionOfObject(RelationRelationId, relid));
}

void ddl_keep_rows(Oid relid, int column, int flags)
{
	ObjectAddress object;

	if ((flags & PERFORM_DELETION_INTERNAL) || !has_own_rows(relid))
		return;
	ObjectAddressSubSet(object, RelationRelationId, relid, column);
	ddl_refused_by(&object);
	ereport(ERROR, (errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
					errmsg("a command from another node cannot drop node-local rows"),
					errdetail("The rows are in %s.", getObjectDescription(&object, false))));
}

typedef struct Sheltered
{
	ObjectAddress object; /* a table, or a schema with such a table */
	Oid owner;
} Sheltered;

static void add_sheltered(List **sheltered, const List *owners, Oid classid, Oid objid, Oid owner)
{
	Sheltered *s;
	ListCell *lc;

	foreach (lc, *sheltered)
		if (((Sheltered *) lfirst(lc))->object.objectId == objid)
			return;
	if (!list_member_oid(owners, owner))
		return;
	s = palloc(sizeof(Sheltered));
	ObjectAddressSet(s->object, classid, objid);
	s->owner = owner;
	*sheltered = lappend(*sheltered, s);
}

static Oid owner_of_schema(Oid schema)
{
	HeapTuple tuple = SearchSysCache1(NAMESPACEOID, ObjectIdGetDatum(schema));
	Oid owner = ((Form_pg_namespace) GETSTRUCT(tuple))->nspowner;

	ReleaseSysCache(tuple);
	return owner;
}

static void change_owner(const Sheltered *s, Oid owner)
{
	if (s->object.classId == NamespaceRelationId)
		AlterSchemaOwner_oid(s->object.objectId, owner);
	else
		ATExecChangeOwner(s->object.objectId, owner, true, AccessExclusiveLock);
}

/* Hide node-local tables from DROP OWNED by giving them to another owner while it runs. */
List *ddl_shelter_owned(DropOwnedStmt *stmt)
{
	List *owners = roleSpecsToIds(stmt->roles);
	List *sheltered = NIL;
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	HeapTuple tuple;
	ListCell *lc;
	Rights before;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(tuple);

		if (form->oid < FirstNormalObjectId || !has_own_rows(form->oid))
			continue;
		add_sheltered(&sheltered, owners, RelationRelationId, form->oid, form->relowner);
		add_sheltered(&sheltered, owners, NamespaceRelationId, form->relnamespace,
					  owner_of_schema(form->relnamespace));
	}
	catalog_scan_end(scan);
	before = rights_of_nodedb(NULL);
	foreach (lc, sheltered)
		change_owner(lfirst(lc), BOOTSTRAP_SUPERUSERID);
	rights_back(&before);
	CommandCounterIncrement();
	return sheltered;
}

/* Treat the schema as in DROP SCHEMA, because the other nodes have dropped it. */
static void drop_replicated_content(Oid schema)
{
	DropStmt *stmt = makeNode(DropStmt);

	stmt->removeType = OBJECT_SCHEMA;
	stmt->behavior = DROP_CASCADE;
	stmt->objects = list_make1(makeString(get_namespace_name(schema)));
	ddl_schemas_drop(stmt);
}

void ddl_shelter_ends(List *sheltered)
{
	ListCell *lc;
	Rights before;

	if (sheltered == NIL)
		return;
	before = rights_of_nodedb(NULL);
	foreach (lc, sheltered)
	{
		Sheltered *s = lfirst(lc);

		change_owner(s, s->owner);
		if (s->object.classId == NamespaceRelationId)
			drop_replicated_content(s->object.objectId);
	}
	rights_back(&before);
}
