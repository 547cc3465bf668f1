/*
 * row_type_keys.c: refuses a change of a row type that would invalidate a key (row_type_keys.h).
 *
 * Invariant: this reads only catalogs, so it waits for no table while it holds the schema lock.
 */
#include "row_type_keys.h"

#include "ddl.h"
#include "dependents.h"

#include "capture/writeset_internal.h"
#include "scope.h"
#include "util/catalog_scan.h"

#include "catalog/pg_am.h"
#include "catalog/pg_index.h"
#include "catalog/pg_partitioned_table.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/typcache.h"

typedef struct FieldChange
{
	Oid added_type; /* InvalidOid if the field was dropped */
	TypeUsers users;
} FieldChange;

/* ---- keys ---- */

static List *read_expressions(SysScanDesc scan, HeapTuple row, AttrNumber column)
{
	bool is_null;
	Datum stored = heap_getattr(row, column, RelationGetDescr(scan->heap_rel), &is_null);

	return is_null ? NIL : stringToNode(TextDatumGetCString(stored));
}

static bool key_has_type(const FieldChange *change, Oid table, const int16 *columns, int count,
						 const List *expressions)
{
	for (int i = 0, next = 0; i < count; i++)
		if (list_member_oid(change->users.types, columns[i] != 0
													 ? get_atttype(table, columns[i])
													 : exprType(list_nth(expressions, next++))))
			return true;
	return false;
}

/*
 * A new field is null in all stored values, so their order remains. Its type must also leave the
 * choice of a hash for certification keys as it is (key_column_init()).
 */
static bool keeps_order(const FieldChange *change)
{
	const TypeCacheEntry *type;

	if (!OidIsValid(change->added_type) || value_holds_oids(change->added_type))
		return false;
	type = lookup_type_cache(change->added_type, TYPECACHE_CMP_PROC | TYPECACHE_HASH_EXTENDED_PROC);
	return OidIsValid(type->cmp_proc) && OidIsValid(type->hash_extended_proc);
}

pg_noreturn static void refuse_change(const FieldChange *change, const char *key, Oid relation,
									  const char *hint)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot change the fields of type %s because %s \"%s\" uses it",
					format_type_be(linitial_oid(change->users.types)), key, get_rel_name(relation)),
			 errdetail("Stored values would compare or hash differently, so searches could "
					   "find the wrong rows."),
			 errhint("%s", hint)));
}

static void check_indexes(const FieldChange *change, Oid table)
{
	SysScanDesc scan =
		catalog_scan_by_oid(IndexRelationId, IndexIndrelidIndexId, Anum_pg_index_indrelid, table);
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_index index = (Form_pg_index) GETSTRUCT(row);
		FormData_pg_class class;

		if (key_has_type(change, table, index->indkey.values, index->indnkeyatts,
						 read_expressions(scan, row, Anum_pg_index_indexprs)) &&
			nodedb_pg_class(index->indexrelid, &class) && !class.relispartition &&
			(class.relam == HASH_AM_OID || !keeps_order(change)))
			refuse_change(
				change, "index", index->indexrelid,
				"Drop the index or its constraint, and create it again after the change.");
	}
	catalog_scan_end(scan);
}

static void check_partition_key(const FieldChange *change, Oid table)
{
	SysScanDesc scan = catalog_scan_by_oid(PartitionedRelationId, PartitionedRelidIndexId,
										   Anum_pg_partitioned_table_partrelid, table);
	HeapTuple row = systable_getnext(scan);
	Form_pg_partitioned_table key = row != NULL ? (void *) GETSTRUCT(row) : NULL;

	if (key != NULL &&
		key_has_type(change, table, key->partattrs.values, key->partnatts,
					 read_expressions(scan, row, Anum_pg_partitioned_table_partexprs)) &&
		(key->partstrat == PARTITION_STRATEGY_HASH || !keeps_order(change)))
		refuse_change(change, "the partition key of table", table,
					  "Call nodedb.undistribute_table() first if the table is sharded. Otherwise, "
					  "move its rows to a table with another key.");
	catalog_scan_end(scan);
}

/* ---- commands ---- */

static void check_field(const ObjectAddress *field, bool is_added)
{
	FieldChange change = {0};
	ListCell *cell;

	if (field->classId != RelationRelationId || field->objectSubId == 0 ||
		!OidIsValid(get_rel_type_id(field->objectId)))
		return;
	if (is_added)
		change.added_type = get_atttype(field->objectId, (AttrNumber) field->objectSubId);
	change.users = ddl_type_users(get_rel_type_id(field->objectId), true);
	/* The table itself can have an index on the whole row. */
	foreach (cell, list_append_unique_oid(list_copy(change.users.tables), field->objectId))
		if (ddl_relation_scope(lfirst_oid(cell)) == DDL_CLUSTER)
		{
			check_partition_key(&change, lfirst_oid(cell));
			check_indexes(&change, lfirst_oid(cell));
		}
}

void row_type_keys_check(const DdlCommand *command)
{
	ListCell *cell;

	foreach (cell, command->created)
		check_field(lfirst(cell), true);
	foreach (cell, command->dropped)
		check_field(lfirst(cell), false);
}
