/*
 * dependents.c: follows pg_depend from an object that is going to be dropped (dependents.h).
 *
 * PostgreSQL locks each dependent object on this node before any hook sees it. Waiting for the other
 * nodes with such a lock would block the applier, so the relations are found before the command runs.
 */
#include "dependents.h"

#include "scope.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"
#include "util/hash_table.h"

#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/partition.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"

typedef struct Walk
{
	DropBehavior behavior;
	HTAB *seen;	 /* ObjectAddress */
	List *queue; /* the same, in the order in which they were found */
} Walk;

static void enqueue(Walk *walk, const ObjectAddress *object)
{
	bool seen;
	ObjectAddress *entry = hash_search(walk->seen, object, HASH_ENTER, &seen);

	if (!seen)
		walk->queue = lappend(walk->queue, entry);
}

static void enqueue_dependents(Walk *walk, const ObjectAddress *object)
{
	SysScanDesc scan = catalog_scan_dependents(object->classId, object->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);

		if (object->objectSubId != 0 && form->refobjsubid != object->objectSubId)
			continue;
		if (form->deptype != DEPENDENCY_NORMAL || walk->behavior == DROP_CASCADE)
			enqueue(walk, &(ObjectAddress){form->classid, form->objid, form->objsubid});
	}
	catalog_scan_end(scan);
}

static bool is_partition(const ObjectAddress *object)
{
	return object->classId == RelationRelationId && object->objectSubId == 0 &&
		   ddl_owning_table(object) == object->objectId && get_rel_relispartition(object->objectId);
}

static List *add_replicated(List *relids, Oid relid)
{
	char relkind = OidIsValid(relid) ? get_rel_relkind(relid) : '\0';

	if (relkind == '\0' || relkind == RELKIND_TOASTVALUE || relkind == RELKIND_COMPOSITE_TYPE ||
		(relids != NIL && llast_oid(relids) == relid) || ddl_relation_scope(relid) != DDL_CLUSTER)
		return relids;
	return lappend_oid(relids, relid);
}

/*
 * The keys of row locks can contain a row type. A view's rule takes the view's type with it, and a
 * generation expression its column.
 */
static List *tables_that_lose_a_field(const ObjectAddress *dropped)
{
	Oid relid = InvalidOid;

	if (dropped->classId == RelationRelationId && dropped->objectSubId > 0)
		relid = dropped->objectId;
	else if (dropped->classId == RewriteRelationId || dropped->classId == AttrDefaultRelationId)
		relid = ddl_owning_table(dropped);
	if (!OidIsValid(relid) || !OidIsValid(get_rel_type_id(relid)))
		return NIL;
	return ddl_tables_with_type(get_rel_type_id(relid), true);
}

List *ddl_dependent_relations(const ObjectAddress *object, DropBehavior behavior)
{
	Walk walk = {.behavior = behavior};
	List *relids = NIL;

	walk.seen = hash_table_create("nodedb dependents", 64, sizeof(ObjectAddress),
								  sizeof(ObjectAddress), CurrentMemoryContext);
	enqueue(&walk, object);
	for (int i = 0; i < list_length(walk.queue); i++)
	{
		const ObjectAddress *next = list_nth(walk.queue, i);
		Oid parent = is_partition(next) ? shard_tree_parent(next->objectId) : InvalidOid;

		relids = add_replicated(relids, parent);
		/* Dropping a statistics object blocks neither readers nor writers. */
		if (next->classId != StatisticExtRelationId)
			relids = add_replicated(relids, ddl_owning_table(next));
		if (OidIsValid(parent))
			relids = add_replicated(relids, get_default_partition_oid(parent));
		if (i > 0)
			relids = list_concat(relids, tables_that_lose_a_field(next));
		enqueue_dependents(&walk, next);
	}
	hash_destroy(walk.seen);
	return relids;
}

List *ddl_dependents_of_subcommand(Oid relid, const AlterTableCmd *command)
{
	ObjectAddress object = {RelationRelationId, relid, 0};

	if (command->subtype == AT_DropConstraint)
		ObjectAddressSet(object, ConstraintRelationId,
						 get_relation_constraint_oid(relid, command->name, true));
	else if (command->subtype == AT_DropColumn || command->subtype == AT_AlterColumnType)
		object.objectSubId = get_attnum(relid, command->name);
	if (!OidIsValid(object.objectId) ||
		(object.classId == RelationRelationId && object.objectSubId <= 0))
		return NIL;
	/* A new type rebuilds the foreign keys that refer to the column. */
	return ddl_dependent_relations(
		&object, command->subtype == AT_AlterColumnType ? DROP_CASCADE : command->behavior);
}

static List *add_after_ancestors(List *ordered, HTAB *missing, Oid relid)
{
	Oid parent = shard_tree_parent(relid);

	if (OidIsValid(parent))
		ordered = add_after_ancestors(ordered, missing, parent);
	if (hash_search(missing, &relid, HASH_REMOVE, NULL) != NULL)
		ordered = lappend_oid(ordered, relid);
	return ordered;
}

List *ddl_ancestors_first(const List *relids)
{
	HTAB *missing;
	List *ordered = NIL;
	ListCell *cell;

	if (relids == NIL)
		return NIL;
	missing = hash_table_create("nodedb lock order", list_length(relids), sizeof(Oid), sizeof(Oid),
								CurrentMemoryContext);
	foreach (cell, relids)
		(void) hash_search(missing, &lfirst_oid(cell), HASH_ENTER, NULL);
	foreach (cell, relids)
		ordered = add_after_ancestors(ordered, missing, lfirst_oid(cell));
	hash_destroy(missing);
	return ordered;
}

static void add_type_user(TypeUsers *users, const FormData_pg_depend *dependency)
{
	Oid type = dependency->classid == TypeRelationId ? dependency->objid : InvalidOid;

	if (dependency->classid == RelationRelationId)
	{
		Oid indexed = IndexGetRelation(dependency->objid, true);

		users->tables = list_append_unique_oid(users->tables,
											   OidIsValid(indexed) ? indexed : dependency->objid);
		type = get_rel_type_id(dependency->objid);
	}
	if (OidIsValid(type))
		users->types = list_append_unique_oid(users->types, type);
}

TypeUsers ddl_type_users(Oid type, bool is_transitive)
{
	TypeUsers users = {.types = list_make1_oid(type)};

	for (int i = 0; i < (is_transitive ? list_length(users.types) : 1); i++)
	{
		SysScanDesc scan = catalog_scan_dependents(TypeRelationId, list_nth_oid(users.types, i));
		HeapTuple row;

		while (HeapTupleIsValid(row = systable_getnext(scan)))
			add_type_user(&users, (Form_pg_depend) GETSTRUCT(row));
		catalog_scan_end(scan);
	}
	return users;
}

List *ddl_tables_with_type(Oid type, bool is_transitive)
{
	List *tables = ddl_type_users(type, is_transitive).tables;
	ListCell *cell;

	foreach (cell, tables)
		if (!nodedb_relid_is_distributed(lfirst_oid(cell)))
			tables = foreach_delete_current(tables, cell);
	return tables;
}

List *ddl_tables_with_column(bool (*matches)(Oid type), int flags)
{
	SysScanDesc scan =
		catalog_scan_user_oids(AttributeRelationId, InvalidOid, Anum_pg_attribute_attrelid);
	List *other_types = NIL;
	List *tables = NIL;
	HeapTuple row;

	while (!((flags & COLUMNS_ONLY_FIRST) && tables != NIL) &&
		   HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_attribute column = (Form_pg_attribute) GETSTRUCT(row);
		Oid type = column->atttypid;
		Oid table = column->attrelid;

		if (column->attnum <= 0 || column->attisdropped || list_member_oid(other_types, type))
			continue;
		if ((flags & COLUMNS_OF_INDEXES) && get_rel_relkind(table) == RELKIND_INDEX)
			table = IndexGetRelation(table, true);
		/* The type of a node-local table's column can be dropped concurrently. */
		if (type >= FirstNormalObjectId && !nodedb_relid_is_distributed(table))
			continue;
		if (!matches(type))
		{
			if (type < FirstNormalObjectId)
				other_types = lappend_oid(other_types, type);
		}
		else if (nodedb_relid_is_distributed(table))
			tables = lappend_oid(tables, table);
	}
	catalog_scan_end(scan);
	list_free(other_types);
	list_sort(tables, list_oid_cmp);
	list_deduplicate_oid(tables);
	return tables;
}
