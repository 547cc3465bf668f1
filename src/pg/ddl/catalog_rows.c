/*
 * catalog_rows.c: decides whether a direct change of a catalog row makes the nodes differ.
 *
 * Each catalog row describes an object, and a change matters if that object is replicated. Catalogs
 * and columns are identified by name, so that the tables below hold for every PostgreSQL version.
 *
 * Invariants:
 * 1. The tables list only exceptions. A change of an unknown catalog or column matters.
 * 2. A change is harmless if it affects only what a node-local command, such as ANALYZE, VACUUM or
 *    REINDEX, also changes on one node.
 * 3. A row whose object does not exist is debris of one node, and may be changed.
 */
#include "catalog_rows.h"

#include "ddl/role/role_local.h"

#include "state/member/databases.h"
#include "placement.h"
#include "scope.h"
#include "session/session.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/catalog.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_database.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_publication.h"
#include "catalog/pg_seclabel.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_shseclabel.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"

/* Catalogs that no replicated command writes. */
static const char *const local_catalogs[] = {"pg_replication_origin", "pg_statistic",
											 "pg_statistic_ext_data", "pg_subscription",
											 "pg_subscription_rel",	  "pg_tablespace"};

/* Columns in which each node has its own values. */
static const char *const local_columns[] = {
	"collversion",	"datcollversion", "datfrozenxid",  "datminmxid",   "dattablespace",
	"indcheckxmin", "relallfrozen",	  "relallvisible", "relfrozenxid", "relminmxid",
	"relpages",		"reltablespace",  "reltuples"};

/* Catalogs whose rows are parts of another object. */
static const struct
{
	const char *catalog;
	const char *object_column;
	Oid class_id;			  /* the object's catalog, or */
	const char *class_column; /* the column that has it */
} parts[] = {
	{"pg_aggregate", "aggfnoid", ProcedureRelationId},
	{"pg_amop", "amopfamily", OperatorFamilyRelationId},
	{"pg_amproc", "amprocfamily", OperatorFamilyRelationId},
	{"pg_attrdef", "adrelid", RelationRelationId},
	{"pg_attribute", "attrelid", RelationRelationId},
	{"pg_auth_members", "member", AuthIdRelationId},
	{"pg_constraint", "conrelid", RelationRelationId},
	{"pg_constraint", "contypid", TypeRelationId},
	{"pg_db_role_setting", "setdatabase", DatabaseRelationId},
	{"pg_db_role_setting", "setrole", AuthIdRelationId},
	{"pg_depend", "objid", InvalidOid, "classid"},
	{"pg_description", "objoid", InvalidOid, "classoid"},
	{"pg_enum", "enumtypid", TypeRelationId},
	{"pg_foreign_table", "ftrelid", RelationRelationId},
	{"pg_index", "indrelid", RelationRelationId},
	{"pg_inherits", "inhrelid", RelationRelationId},
	{"pg_init_privs", "objoid", InvalidOid, "classoid"},
	{"pg_largeobject", "loid", LargeObjectRelationId},
	{"pg_largeobject_metadata", "oid", LargeObjectRelationId},
	{"pg_partitioned_table", "partrelid", RelationRelationId},
	{"pg_policy", "polrelid", RelationRelationId},
	{"pg_publication_namespace", "pnpubid", PublicationRelationId},
	{"pg_publication_rel", "prpubid", PublicationRelationId},
	{"pg_range", "rngtypid", TypeRelationId},
	{"pg_rewrite", "ev_class", RelationRelationId},
	{"pg_sequence", "seqrelid", RelationRelationId},
	{"pg_shdepend", "objid", InvalidOid, "classid"},
	{"pg_shdescription", "objoid", InvalidOid, "classoid"},
	{"pg_statistic_ext", "stxrelid", RelationRelationId},
	{"pg_trigger", "tgrelid", RelationRelationId},
	{"pg_ts_config_map", "mapcfg", TSConfigRelationId},
};

static bool is_listed(const char *name, const char *const *list, int count)
{
	for (int i = 0; i < count; i++)
		if (name != NULL && strcmp(name, list[i]) == 0)
			return true;
	return false;
}

static bool holds_labels(Oid catalog)
{
	return catalog == SecLabelRelationId || catalog == SharedSecLabelRelationId;
}

static bool is_local_catalog(Oid catalog)
{
	return (!IsSharedRelation(catalog) && !session_in_replicated_database()) ||
		   is_listed(get_rel_name(catalog), local_catalogs, lengthof(local_catalogs));
}

bool catalog_rows_may_matter(Oid catalog, bool by_statement)
{
	/* largeobject/ deals with C code, and only nodedb's C code writes nodedb's labels. */
	if (!by_statement && (catalog == LargeObjectRelationId ||
						  catalog == LargeObjectMetadataRelationId || holds_labels(catalog)))
		return false;
	return get_rel_relkind(catalog) == RELKIND_RELATION && !is_local_catalog(catalog);
}

/* ---- columns ---- */

/* Returns 0 if the column is null or does not exist. */
static Datum column_value(Relation catalog, HeapTuple row, const char *name)
{
	int number = SPI_fnumber(RelationGetDescr(catalog), name);
	bool is_null;

	return number > 0 ? heap_getattr(row, number, RelationGetDescr(catalog), &is_null) : 0;
}

static Oid column_oid(Relation catalog, HeapTuple row, const char *name)
{
	return DatumGetObjectId(column_value(catalog, row, name));
}

Oid catalog_rows_oid(Relation catalog, HeapTuple row)
{
	return column_oid(catalog, row, "oid");
}

/* A new file for an index or a sequence changes no row of a table. */
static bool is_local_column(const char *name, HeapTuple row)
{
	if (strcmp(name, "relfilenode") == 0)
		return ((Form_pg_class) GETSTRUCT(row))->relkind != RELKIND_RELATION &&
			   ((Form_pg_class) GETSTRUCT(row))->relkind != RELKIND_MATVIEW;
	return is_listed(name, local_columns, lengthof(local_columns));
}

/* Return the first column other than a node-local one that an update has changed, or NULL. */
static const char *find_changed_column(const CatalogChange *change)
{
	TupleDesc columns = RelationGetDescr(change->catalog);

	for (int i = 0; i < columns->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(columns, i);
		bool was_null;
		bool is_null;
		Datum old = heap_getattr(change->old_row, i + 1, columns, &was_null);
		Datum new = heap_getattr(change->new_row, i + 1, columns, &is_null);

		if ((was_null != is_null ||
			 (!is_null && !datum_image_eq(old, new, column->attbyval, column->attlen))) &&
			!is_local_column(NameStr(column->attname), change->old_row))
			return NameStr(column->attname);
	}
	return NULL;
}

/* ---- objects ---- */

static ObjectAddress object_of_row(Relation catalog, HeapTuple row)
{
	ObjectAddress object = {RelationGetRelid(catalog), catalog_rows_oid(catalog, row), 0};

	if (object.classId == SharedDependRelationId)
	{
		Oid database = ((Form_pg_shdepend) GETSTRUCT(row))->dbid;

		if (OidIsValid(database) && database != MyDatabaseId)
			return (ObjectAddress){DatabaseRelationId, database, 0};
	}
	for (int i = 0; i < lengthof(parts); i++)
		if (strcmp(parts[i].catalog, RelationGetRelationName(catalog)) == 0 &&
			OidIsValid(column_oid(catalog, row, parts[i].object_column)))
			return (ObjectAddress){parts[i].class_column != NULL
									   ? column_oid(catalog, row, parts[i].class_column)
									   : parts[i].class_id,
								   column_oid(catalog, row, parts[i].object_column), 0};
	return object;
}

bool catalog_rows_object_exists(const ObjectAddress *object)
{
	Relation catalog;
	HeapTuple row;

	if (!is_objectclass_supported(object->classId))
		return true;
	catalog = table_open(object->classId, AccessShareLock);
	row = get_catalog_object_by_oid(catalog, get_object_attnum_oid(object->classId),
									object->objectId);
	table_close(catalog, AccessShareLock);
	return row != NULL;
}

static bool object_is_listed(const ObjectAddress *object, const List *objects)
{
	const ListCell *cell;

	foreach (cell, objects)
		if (memcmp(lfirst(cell), object, sizeof(*object)) == 0)
			return true;
	return false;
}

static bool object_is_replicated(const ObjectAddress *object)
{
	if (object->classId == DatabaseRelationId)
		return databases_is_replicated(object->objectId);
	if (object->classId == AuthIdRelationId)
		return !role_local_is_marked(object->objectId);
	if (object->classId == NamespaceRelationId && isAnyTempNamespace(object->objectId))
		return false;
	return !is_local_catalog(object->classId) &&
		   (IsSharedRelation(object->classId) || ddl_object_scope(object) != DDL_NODE);
}

static bool row_is_replicated(const CatalogChange *change, HeapTuple row, const List *dropped_local)
{
	Oid catalog = RelationGetRelid(change->catalog);
	ObjectAddress object = object_of_row(change->catalog, row);

	/* nodedb's labels say which databases are replicated, and in which group a table is. */
	if (holds_labels(catalog))
		return change->by_statement &&
			   strcmp(TextDatumGetCString(column_value(change->catalog, row, "provider")),
					  PLACEMENT_PROVIDER) == 0;
	if (object.classId == LargeObjectRelationId)
		return change->by_statement && session_in_replicated_database();
	/* The change itself may have made the table node-local, so only the row can tell. */
	if (catalog == RelationRelationId)
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(row);

		if (form->relpersistence != RELPERSISTENCE_PERMANENT)
			return false;
		if (form->relkind == RELKIND_RELATION)
			return OidIsValid(form->relam) && form->relam == nodedb_am_oid();
	}
	if (object_is_listed(&object, dropped_local))
		return false;
	if (!catalog_rows_object_exists(&object) &&
		(object.classId != catalog || change->new_row != NULL))
		return false;
	return object_is_replicated(&object);
}

static const char *describe_object(Relation catalog, HeapTuple row)
{
	ObjectAddress object = object_of_row(catalog, row);
	const char *description = NULL;

	if (object.classId == LargeObjectRelationId || is_objectclass_supported(object.classId))
		description = getObjectDescription(&object, true);
	return description != NULL ? description : "a replicated object";
}

const char *catalog_rows_replicated_object(const CatalogChange *change, const List *dropped_local)
{
	HeapTuple rows[] = {change->old_row, change->new_row};
	const char *column = NULL;

	if (change->old_row != NULL && change->new_row != NULL &&
		(column = find_changed_column(change)) == NULL)
		return NULL;
	for (int i = 0; i < lengthof(rows); i++)
	{
		const char *object;

		if (rows[i] == NULL || !row_is_replicated(change, rows[i], dropped_local))
			continue;
		object = describe_object(change->catalog, rows[i]);
		return column != NULL ? psprintf("\"%s\" of %s", column, object) : object;
	}
	return NULL;
}
