/*
 * cache_limit.c: limits the memory that changes of sharded tables keep until their transaction ends.
 *
 * Whenever PostgreSQL changes an open table, it keeps the old row descriptor, with all defaults and
 * checks, until the end of the transaction. The cost is the product of the changes, the columns and
 * the shards, and an extension cannot free it.
 *
 * Invariant: only the origin checks. It runs a command before its branches and the replicas do, and
 * they need about the same memory.
 */
#include "cache_limit.h"

#include "shard_tree.h"
#include "util/process_mode.h"

#include "miscadmin.h"
#include "utils/memutils.h"

#define LIMIT_MIN_KB (1024 * 1024)

static Size size_at_start;

/* The child contexts have indexes, plans and partition bounds, of which no old versions are kept. */
static Size cache_size(void)
{
	return MemoryContextMemAllocated(CacheMemoryContext, false);
}

void cache_limit_begin(void)
{
	size_at_start = cache_size();
}

void cache_limit_check(const DdlCommand *c)
{
	int limit_kb = Max(LIMIT_MIN_KB, maintenance_work_mem);
	ListCell *cell;

	if (cache_size() <= Max(size_at_start, (Size) limit_kb * 1024) || apply_active ||
		!IsA(c->stmt, AlterTableStmt))
		return;
	foreach (cell, c->relations)
		if (shard_tree_is_shard(lfirst_oid(cell)))
			ereport(ERROR,
					(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
					 errmsg("changes of sharded tables need more than %d MB of memory",
							limit_kb / 1024),
					 errdetail("Every node keeps each version of each shard's definition until the "
							   "transaction ends."),
					 errhint("Use several transactions. If all nodes have the memory, you can "
							 "raise maintenance_work_mem above this limit instead.")));
}
