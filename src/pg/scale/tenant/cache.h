/*
 * cache.h: the session's shard plans (tenant.h).
 */
#ifndef NODEDB_TENANT_CACHE_H
#define NODEDB_TENANT_CACHE_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/* It is hashed as bytes, so it has no padding. */
typedef struct ShardPlanKey
{
	uint64 template_id;
	uint32 shards;		  /* a hash, so the caller must check the plan's choices */
	uint16 scrolls;		  /* the plan must be able to run backward */
	uint16 records_reads; /* a SERIALIZABLE transaction that can write gets other scans */
} ShardPlanKey;

/* Returns a copy of the plan, whose tables are locked, or NULL. */
extern PlannedStmt *tenant_cache_get(const ShardPlanKey *key);
/* Keep a copy of the plan, at most until the memory of its template, `owner`, is freed. */
extern void tenant_cache_put(const ShardPlanKey *key, const PlannedStmt *plan, MemoryContext owner);
/* Take the locks that the executor expects, which may deliver invalidations. */
extern void tenant_cache_lock_tables(const PlannedStmt *plan);
/* A number that grows whenever this session learns of a change of any table's definition. */
extern uint64 tenant_cache_invalidation_count(void);

#endif
