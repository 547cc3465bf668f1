/*
 * cache_limit.c: limits the memory that changes of sharded tables keep until their transaction ends.
 *
 * Whenever PostgreSQL changes an open table, it keeps the old row descriptor, with all defaults and
 * checks, until the end of the transaction. The cost is the product of the changes, the columns and
 * the shards, and an extension cannot free it. Each rebuild of a descriptor also leaves garbage in the
 * current context. That is the only cost of a DROP, which can avoid it.
 *
 * Invariant: only the origin checks. It runs a command before its branches and the replicas do, and
 * they need about the same memory.
 */
#include "cache_limit.h"

#include "shard_tree.h"
#include "util/process_mode.h"

#include "access/relation.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_constraint.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#define LIMIT_MIN_KB (1024 * 1024)

static Size size_at_start;

/* The child contexts do not grow in this way, and are too many to visit for each object. */
static Size kept_size(void)
{
	return MemoryContextMemAllocated(CacheMemoryContext, false) +
		   MemoryContextMemAllocated(CurrentMemoryContext, false);
}

void cache_limit_begin(void)
{
	size_at_start = kept_size();
}

void cache_limit_check(const DdlCommand *c)
{
	int limit_kb = Max(LIMIT_MIN_KB, maintenance_work_mem);
	ListCell *cell;

	if (kept_size() <= Max(size_at_start, (Size) limit_kb * 1024) || apply_active ||
		!IsA(c->stmt, AlterTableStmt))
		return;
	foreach (cell, c->relations)
		if (shard_tree_is_shard(lfirst_oid(cell)))
			ereport(
				ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("changes of sharded tables need more than %d MB of memory",
						limit_kb / 1024),
				 errdetail("Every node needs memory for each version of each shard's definition."),
				 errhint("Use several transactions. If all nodes have the memory, you can "
						 "raise maintenance_work_mem above this limit instead.")));
}

/* PostgreSQL is about to open the table, whose descriptor the previous removal has invalidated. */
void cache_limit_before_drop(const ObjectAddress *object)
{
	MemoryContext scratch;
	MemoryContext outer;
	LOCKTAG tag;
	Oid relid;

	if (object->classId != AttrDefaultRelationId && object->classId != ConstraintRelationId)
		return;
	relid = ddl_owning_table(object);
	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	if (!pg_holds_lock(&tag, AccessExclusiveLock))
		return;
	scratch = AllocSetContextCreate(CurrentMemoryContext, "nodedb descriptor rebuild",
									ALLOCSET_DEFAULT_SIZES);
	outer = MemoryContextSwitchTo(scratch);
	relation_close(relation_open(relid, NoLock), NoLock);
	MemoryContextSwitchTo(outer);
	MemoryContextDelete(scratch);
}
