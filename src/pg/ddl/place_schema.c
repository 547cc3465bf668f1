/*
 * place_schema.c: nodedb.place_schema(), and the label 'group N' on a schema (place_schema.h).
 *
 * Invariant: only a table's own label says where its rows are. The origin of a CREATE TABLE reads
 * the schema's label and replicates the result (place.c), so changing that label locks no table.
 */
#include "place_schema.h"

#include "ddl.h"
#include "ddl_internal.h"

#include "placement.h"
#include "session/session.h"
#include "state/member/cluster_version.h"
#include "util/catalog_scan.h"
#include "util/hash_partitions.h"
#include "util/process_mode.h"
#include "util/relation_name.h"

#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_namespace.h"
#include "commands/seclabel.h"

PG_FUNCTION_INFO_V1(nodedb_place_schema);

NdGroupId place_schema_group(Oid schema)
{
	ObjectAddress object = {NamespaceRelationId, schema, 0};

	return placement_of_label(GetSecurityLabel(&object, PLACEMENT_PROVIDER));
}

/* Shards and reference tables have a placement of their own. */
static bool follows_schema(Oid relid)
{
	List *ancestors = get_rel_relispartition(relid) ? get_partition_ancestors(relid) : NIL;
	ListCell *cell;

	foreach (cell, ancestors)
		if (hash_partition_column(lfirst_oid(cell)) >= 0)
			return false;
	return get_rel_relkind(relid) == RELKIND_RELATION && ddl_relation_scope(relid) == DDL_CLUSTER &&
		   !placement_is_reference(relid);
}

NdGroupId place_schema_group_of_new(Oid relid)
{
	NdGroupId group = place_schema_group(get_rel_namespace(relid));

	return group != 0 && follows_schema(relid) ? group : 0;
}

bool place_schema_is_label(const SecLabelStmt *stmt)
{
	if (stmt->objtype != OBJECT_SCHEMA ||
		(stmt->provider != NULL && strcmp(stmt->provider, PLACEMENT_PROVIDER) != 0))
		return false;
	if (stmt->label == NULL)
		return place_schema_group(get_namespace_oid(strVal(stmt->object), true)) != 0;
	return placement_of_label(stmt->label) != 0;
}

void place_schema_check(Oid schema, NdGroupId group)
{
	ObjectAddress object = {NamespaceRelationId, schema, 0};

	if (apply_active)
		return;
	if (schema == nodedb_schema_oid() || isAnyTempNamespace(schema) ||
		ddl_object_scope(&object) != DDL_CLUSTER)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("cannot place schema \"%s\" in a data group", get_namespace_name(schema)),
				 errdetail("The schema is node-local, or belongs to nodedb.")));
	if (group > placement_groups())
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("there is no data group %u in this cluster", group),
						errhint("See nodedb.groups.")));
	if (!cluster_runs_0_7())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot place a schema until all nodes run nodedb 0.7 or later"),
						errhint("Upgrade the remaining nodes.")));
}

static void set_label(const char *kind, const char *name, NdGroupId group)
{
	ddl_run(psprintf("SECURITY LABEL FOR " PLACEMENT_PROVIDER " ON %s %s IS %s", kind, name,
					 group != 0 ? quote_literal_cstr(placement_label(group)) : "NULL"));
}

void place_schema_label(Oid schema, NdGroupId group)
{
	const char *name = get_namespace_name(schema);

	if (name == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("schema with OID %u does not exist", schema)));
	if (group != 0 || place_schema_group(schema) != 0)
		set_label("SCHEMA", quote_identifier(name), group);
}

static void place_tables(Oid schema, NdGroupId group)
{
	SysScanDesc scan =
		catalog_scan_by_oid(RelationRelationId, InvalidOid, Anum_pg_class_relnamespace, schema);
	List *names = NIL;
	ListCell *cell;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Oid relid = ((Form_pg_class) GETSTRUCT(row))->oid;
		char *name = relation_qualified_name(relid);

		if (name != NULL && follows_schema(relid) && placement_group(relid) != group)
			names = lappend(names, name);
	}
	catalog_scan_end(scan);
	foreach (cell, names)
		set_label("TABLE", lfirst(cell), group);
}

/* place_schema(schema regnamespace, group_id int): with NULL, new tables no longer follow. */
Datum nodedb_place_schema(PG_FUNCTION_ARGS)
{
	int group = PG_ARGISNULL(1) ? 0 : PG_GETARG_INT32(1);

	session_check_node();
	if (PG_ARGISNULL(0))
		ereport(ERROR,
				(errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("schema must not be null")));
	if (!PG_ARGISNULL(1) && group < 1)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("data group number must be at least 1")));
	place_schema_label(PG_GETARG_OID(0), (NdGroupId) group);
	if (group != 0)
		place_tables(PG_GETARG_OID(0), (NdGroupId) group);
	PG_RETURN_VOID();
}
