/*
 * sharded.c: recognizes sharded tables for the commands that treat them specially (sharded.h).
 */
#include "sharded.h"

#include "scope.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_partitioned_table.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

List *sharded_shards(Oid relid)
{
	HeapTuple tuple = SearchSysCache1(PARTRELID, ObjectIdGetDatum(relid));
	bool by_hash;
	List *shards;
	ListCell *cell;

	if (!HeapTupleIsValid(tuple))
		return NIL;
	by_hash = ((Form_pg_partitioned_table) GETSTRUCT(tuple))->partstrat == PARTITION_STRATEGY_HASH;
	ReleaseSysCache(tuple);
	if (!by_hash || get_rel_relispartition(relid))
		return NIL;
	shards = find_inheritance_children(relid, NoLock);
	foreach (cell, shards)
		if (!nodedb_relid_is_distributed(lfirst_oid(cell)) ||
			get_rel_namespace(lfirst_oid(cell)) != get_rel_namespace(relid))
			return NIL;
	return shards;
}

static bool has_key_column(const IndexStmt *stmt, const char *name, AttrNumber column)
{
	ListCell *cell;

	foreach (cell, stmt->indexParams)
	{
		const IndexElem *element = lfirst_node(IndexElem, cell);

		if (element->name != NULL
				? strcmp(element->name, name) == 0
				: IsA(element->expr, Var) && ((Var *) element->expr)->varattno == column)
			return true;
	}
	return false;
}

/* PostgreSQL would check this, and the rarer conditions, only after all shards were indexed. */
void sharded_check_unique_index(Oid relid, const IndexStmt *stmt)
{
	Relation rel = table_open(relid, AccessShareLock);
	PartitionKey key = RelationGetPartitionKey(rel);

	for (int i = 0; i < key->partnatts; i++)
	{
		AttrNumber column = key->partattrs[i];
		const char *name = column == InvalidAttrNumber ? NULL : get_attname(relid, column, false);

		if (name != NULL && !has_key_column(stmt, name, column))
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("unique constraint on partitioned table must include all partitioning "
							"columns"),
					 errdetail("UNIQUE constraint on table \"%s\" lacks column \"%s\" which is "
							   "part of the partition key.",
							   RelationGetRelationName(rel), name)));
	}
	table_close(rel, NoLock);
}
