/*
 * sharded.c: recognizes sharded tables for the commands that treat them specially (sharded.h).
 */
#include "sharded.h"

#include "locks/polite.h"
#include "scope.h"
#include "session/session.h"
#include "shard_tree.h"
#include "state/member/conversion.h"
#include "util/hash_partitions.h"

#include "access/table.h"
#include "catalog/pg_inherits.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/rel.h"

List *sharded_shards(Oid relid)
{
	List *shards;
	ListCell *cell;

	if (hash_partition_column(relid) < 0 ||
		(get_rel_relispartition(relid) && !conversion_is_running() &&
		 !(shard_tree_is_sharded(relid) && shard_tree_is_supported())))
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

const char *sharded_missing_column(Oid relid, const IndexStmt *stmt)
{
	Relation rel = table_open(relid, AccessShareLock);
	PartitionKey key = RelationGetPartitionKey(rel);
	const char *missing = NULL;

	for (int i = 0; missing == NULL && i < key->partnatts; i++)
	{
		AttrNumber column = key->partattrs[i];
		const char *name = column == InvalidAttrNumber ? NULL : get_attname(relid, column, false);

		if (name != NULL && !has_key_column(stmt, name, column))
			missing = name;
	}
	table_close(rel, NoLock);
	return missing;
}

/* PostgreSQL would check this, and the rarer conditions, only after all shards were indexed. */
void sharded_check_unique_index(Oid relid, const IndexStmt *stmt)
{
	const char *name = sharded_missing_column(relid, stmt);

	if (name != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("unique constraint on partitioned table must include all partitioning "
						"columns"),
				 errdetail("UNIQUE constraint on table \"%s\" lacks column \"%s\" which is "
						   "part of the partition key.",
						   get_rel_name(relid), name)));
}

/* Writers lock the parent before any shard, so none of them can hold a shard and wait for another. */
void sharded_lock_politely(Oid relid, LOCKMODE mode)
{
	List *relids;
	List *modes = NIL;

	session_before_utility();
	relids = lcons_oid(relid, sharded_shards(relid));
	while (list_length(modes) < list_length(relids))
		modes = lappend_int(modes, mode);
	(void) polite_locks_acquire(relids, modes);
}
