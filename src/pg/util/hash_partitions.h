/*
 * hash_partitions.h: recognizes a table that is partitioned by hash, as every sharded table is.
 */
#ifndef NODEDB_HASH_PARTITIONS_H
#define NODEDB_HASH_PARTITIONS_H

#include "compat.h"

#include "access/htup_details.h"
#include "catalog/pg_partitioned_table.h"
#include "nodes/parsenodes.h"
#include "utils/syscache.h"

/* Returns the hashed column, 0 for an expression or several columns, or -1 for any other table. */
static inline int hash_partition_column(Oid relid)
{
	HeapTuple row = SearchSysCache1(PARTRELID, ObjectIdGetDatum(relid));
	Form_pg_partitioned_table key;
	int column = -1;

	if (!HeapTupleIsValid(row))
		return -1;
	key = (Form_pg_partitioned_table) GETSTRUCT(row);
	if (key->partstrat == PARTITION_STRATEGY_HASH)
		column = key->partnatts == 1 ? key->partattrs.values[0] : 0;
	ReleaseSysCache(row);
	return column;
}

#endif
