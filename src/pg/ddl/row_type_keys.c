/*
 * row_type_keys.c: protects the keys that contain a changed row type (row_type_keys.h).
 *
 * Invariant: the command holds the schema lock by now, so this waits for a table only if the keys of
 * its row locks change. The common commands have locked such a table in advance (classify.c).
 */
#include "row_type_keys.h"

#include "ddl.h"
#include "dependents.h"
#include "table_locks.h"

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

static bool index_has_type(const FieldChange *change, SysScanDesc scan, HeapTuple row)
{
	Form_pg_index index = (Form_pg_index) GETSTRUCT(row);

	return key_has_type(change, index->indrelid, index->indkey.values, index->indnkeyatts,
						read_expressions(scan, row, Anum_pg_index_indexprs));
}

/* Without a key, row locks use the whole row. */
static bool lock_keys_have_type(const FieldChange *change, Oid table)
{
	SysScanDesc scan =
		catalog_scan_by_oid(IndexRelationId, IndexIndrelidIndexId, Anum_pg_index_indrelid, table);
	bool has_key = false;
	bool is_in_key = false;
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		has_key = has_key || ddl_index_names_all_rows(row);
		is_in_key = is_in_key || (((Form_pg_index) GETSTRUCT(row))->indisunique &&
								  index_has_type(change, scan, row));
	}
	catalog_scan_end(scan);
	return is_in_key || !has_key;
}

List *row_type_keys_users(Oid relid)
{
	FieldChange change = {0};
	List *tables = NIL;
	ListCell *cell;

	if (OidIsValid(get_rel_type_id(relid)))
		change.users = ddl_type_users(get_rel_type_id(relid), true);
	foreach (cell, change.users.tables)
		if (lfirst_oid(cell) != relid && nodedb_relid_is_distributed(lfirst_oid(cell)) &&
			lock_keys_have_type(&change, lfirst_oid(cell)))
			tables = lappend_oid(tables, lfirst_oid(cell));
	return tables;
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

		if (index_has_type(change, scan, row) && nodedb_pg_class(index->indexrelid, &class) &&
			!class.relispartition && (class.relam == HASH_AM_OID || !keeps_order(change)))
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
	foreach (cell, change.users.tables != NIL ? row_type_keys_users(field->objectId) : NIL)
		ddl_lock_changed_keys(lfirst_oid(cell));
}

void row_type_keys_check(const DdlCommand *command)
{
	ListCell *cell;

	foreach (cell, command->created)
		check_field(lfirst(cell), true);
	foreach (cell, command->dropped)
		check_field(lfirst(cell), false);
}
