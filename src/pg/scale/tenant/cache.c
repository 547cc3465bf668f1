/*
 * cache.c: keeps shard plans until they are outdated or least recently used (cache.h).
 *
 * Whatever outdates the statement as a whole, such as another role or search path, makes PostgreSQL
 * replace the template. This file watches the objects that only a shard plan may depend on.
 *
 * Invariants:
 * 1. A plan is returned only if it is still valid after its tables have been locked.
 * 2. The plans take at most work_mem together. Only copies run, so any plan can be evicted.
 */
#include "cache.h"

#include "util/planted_bugs.h"
#include "util/relcache_callbacks.h"

#include "lib/ilist.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#define PLAN_BLOCK_BYTES 2048

typedef struct CachedShardPlan
{
	ShardPlanKey key;
	PlannedStmt *plan;
	bool is_valid;
	MemoryContext memory; /* deleting it removes this entry */
	Size bytes;
	dlist_node link;
} CachedShardPlan;

static HTAB *plans; /* lasts as long as the process, like prepared statements */
static dlist_head by_last_use = DLIST_STATIC_INIT(by_last_use);
static Size total_bytes;
static uint64 invalidation_count;

static void invalidate_table(Datum arg, Oid relid)
{
	dlist_iter iter;

	invalidation_count++;
	dlist_foreach (iter, &by_last_use)
	{
		CachedShardPlan *entry = dlist_container(CachedShardPlan, link, iter.cur);

		if (!OidIsValid(relid) || list_member_oid(entry->plan->relationOids, relid))
			entry->is_valid = false;
	}
}

static void invalidate_object(Datum arg, int cache, uint32 hash)
{
	dlist_iter iter;
	ListCell *cell;

	dlist_foreach (iter, &by_last_use)
	{
		CachedShardPlan *entry = dlist_container(CachedShardPlan, link, iter.cur);

		foreach (cell, entry->plan->invalItems)
			if (hash == 0 || lfirst_node(PlanInvalItem, cell)->hashValue == hash)
				entry->is_valid = false;
	}
}

static HTAB *get_plans(void)
{
	HASHCTL control = {.keysize = sizeof(ShardPlanKey), .entrysize = sizeof(CachedShardPlan)};

	if (plans != NULL)
		return plans;
	plans = hash_create("nodedb shard plans", 64, &control, HASH_ELEM | HASH_BLOBS);
	relcache_callbacks_add(invalidate_table);
	CacheRegisterSyscacheCallback(PROCOID, invalidate_object, (Datum) 0);
	CacheRegisterSyscacheCallback(TYPEOID, invalidate_object, (Datum) 0);
	return plans;
}

uint64 tenant_cache_invalidation_count(void)
{
	(void) get_plans();
	return invalidation_count;
}

void tenant_cache_lock_tables(const PlannedStmt *plan)
{
	ListCell *cell;

	foreach (cell, plan->rtable)
	{
		const RangeTblEntry *entry = lfirst(cell);

		if (OidIsValid(entry->relid) && entry->rellockmode != NoLock)
			LockRelationOid(entry->relid, entry->rellockmode);
	}
}

PlannedStmt *tenant_cache_get(const ShardPlanKey *key)
{
	CachedShardPlan *entry = hash_search(get_plans(), key, HASH_FIND, NULL);

	if (entry == NULL)
		return NULL;
	tenant_cache_lock_tables(entry->plan);
	if (!entry->is_valid && read_bug != READ_BUG_OUTDATED_SHARD_PLAN)
		return NULL;
	dlist_move_head(&by_last_use, &entry->link);
	return copyObjectImpl(entry->plan);
}

static void remove_entry(void *arg)
{
	CachedShardPlan *entry = arg;

	total_bytes -= entry->bytes;
	dlist_delete(&entry->link);
	(void) hash_search(plans, &entry->key, HASH_REMOVE, NULL);
}

void tenant_cache_put(const ShardPlanKey *key, const PlannedStmt *plan, MemoryContext owner)
{
	MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "nodedb shard plan", 0,
												 PLAN_BLOCK_BYTES, PLAN_BLOCK_BYTES);
	MemoryContext caller = MemoryContextSwitchTo(memory);
	MemoryContextCallback *on_delete = palloc(sizeof(MemoryContextCallback));
	PlannedStmt *copy = copyObjectImpl(plan);
	CachedShardPlan *entry = hash_search(get_plans(), key, HASH_FIND, NULL);

	MemoryContextSwitchTo(caller);
	if (entry != NULL)
		MemoryContextDelete(entry->memory);
	entry = hash_search(plans, key, HASH_ENTER, NULL);
	*entry = (CachedShardPlan){*key, copy, true, memory, MemoryContextMemAllocated(memory, false)};
	dlist_push_head(&by_last_use, &entry->link);
	total_bytes += entry->bytes;
	*on_delete = (MemoryContextCallback){.func = remove_entry, .arg = entry};
	MemoryContextRegisterResetCallback(memory, on_delete);
	MemoryContextSetParent(memory, owner);
	while (total_bytes > (Size) work_mem * 1024)
		MemoryContextDelete(dlist_tail_element(CachedShardPlan, link, &by_last_use)->memory);
}
