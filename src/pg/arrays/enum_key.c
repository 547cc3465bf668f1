/*
 * enum_key.c: hashes an enum by its label, because the OIDs that PostgreSQL hashes differ between
 * nodes and change in a restore. Like the classes of tiles, the operator class has only the seeded
 * hash function, so PostgreSQL uses it for nothing but partitions.
 *
 * Invariant: a label does not change while a table is partitioned by its hash.
 */
#include "enum_key.h"

#include "nodedb.h"
#include "util/catalog_scan.h"

#include "catalog/pg_am.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_opclass.h"
#include "catalog/pg_partitioned_table.h"
#include "common/hashfn.h"
#include "nodes/makefuncs.h"
#include "parser/parse_type.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

PG_FUNCTION_INFO_V1(nodedb_enum_label_hash);

Datum nodedb_enum_label_hash(PG_FUNCTION_ARGS)
{
	char *label = DatumGetCString(DirectFunctionCall1(enum_out, PG_GETARG_DATUM(0)));
	Datum hash =
		hash_any_extended((unsigned char *) label, (int) strlen(label), PG_GETARG_INT64(1));

	pfree(label);
	return hash;
}

Oid enum_key_class(Oid type)
{
	if (!type_is_enum(type))
		return InvalidOid;
	return GetSysCacheOid3(CLAAMNAMENSP, Anum_pg_opclass_oid, ObjectIdGetDatum(HASH_AM_OID),
						   CStringGetDatum("enum_label_ops"),
						   ObjectIdGetDatum(nodedb_schema_oid()));
}

void enum_key_check_command(const AlterEnumStmt *stmt)
{
	SysScanDesc scan;
	HeapTuple row;
	Oid type;

	if (stmt->oldVal == NULL)
		return;
	type = typenameTypeId(NULL, makeTypeNameFromNameList(stmt->typeName));
	scan = catalog_scan_all(PartitionedRelationId);
	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_partitioned_table *key = (Form_pg_partitioned_table) GETSTRUCT(row);
		bool is_null;
		const oidvector *classes = (oidvector *) DatumGetPointer(heap_getattr(
			row, Anum_pg_partitioned_table_partclass, RelationGetDescr(scan->heap_rel), &is_null));

		for (int i = 0; i < key->partnatts; i++)
			if (classes->values[i] == enum_key_class(type) &&
				get_atttype(key->partrelid, key->partattrs.values[i]) == type)
				ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
								errmsg("cannot rename a value of enum %s", format_type_be(type)),
								errdetail("Table \"%s\" is sharded by the labels of this type.",
										  get_rel_name(key->partrelid)),
								errhint("Add a new value and update the rows, or call "
										"nodedb.undistribute_table() first.")));
	}
	catalog_scan_end(scan);
}
