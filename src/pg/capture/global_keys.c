/*
 * global_keys.c: finds and caches the global keys of tables and shards (global_keys.h).
 *
 * Every relation that a description depends on has an entry in the cache. An invalidation of any of
 * them retires the whole cache.
 */
#include "global_keys.h"

#include "util/hash_partitions.h"
#include "util/hash_table.h"
#include "util/relcache_callbacks.h"

#include "access/genam.h"
#include "access/stratnum.h"
#include "access/table.h"
#include "catalog/index.h"
#include "catalog/partition.h"
#include "catalog/pg_am.h"
#include "catalog/pg_inherits.h"
#include "commands/defrem.h"
#include "nodes/nodeFuncs.h"
#include "partitioning/partdesc.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"

typedef struct CachedKeys
{
	Oid relid;
	bool is_known;
	List *keys; /* GlobalKeys of a partitioned table, or ShardKeys */
} CachedKeys;

typedef struct Cache
{
	MemoryContext memory;
	HTAB *relations;
	List *keys;
} Cache;

static Cache *current;

/* ---- the cache ---- */

static void forget_relation(Datum arg, Oid relid)
{
	ListCell *cell;

	if (current == NULL ||
		(OidIsValid(relid) && hash_search(current->relations, &relid, HASH_FIND, NULL) == NULL))
		return;
	foreach (cell, current->keys)
		((GlobalKey *) lfirst(cell))->is_outdated = true;
	if (TopTransactionContext != NULL && IsTransactionOrTransactionBlock())
		MemoryContextSetParent(current->memory, TopTransactionContext);
	else
		MemoryContextDelete(current->memory);
	current = NULL;
}

/* ALTER SCHEMA RENAME changes the hashes, but invalidates no relation. */
static void forget_schema(Datum arg, int cache, uint32 hash)
{
	forget_relation(arg, InvalidOid);
}

static Cache *get_cache(void)
{
	static bool is_registered;
	MemoryContext memory;
	Cache *cache;

	if (current != NULL)
		return current;
	if (!is_registered)
	{
		relcache_callbacks_add(forget_relation);
		CacheRegisterSyscacheCallback(NAMESPACEOID, forget_schema, (Datum) 0);
		is_registered = true;
	}
	memory = AllocSetContextCreate(CacheMemoryContext, "nodedb global keys", ALLOCSET_SMALL_SIZES);
	cache = MemoryContextAllocZero(memory, sizeof(Cache));
	cache->memory = memory;
	cache->relations =
		hash_table_create("nodedb global keys", 64, sizeof(Oid), sizeof(CachedKeys), memory);
	current = cache;
	return cache;
}

static CachedKeys *watch_relation(Cache *cache, Oid relid)
{
	bool found;
	CachedKeys *entry = hash_search(cache->relations, &relid, HASH_ENTER, &found);

	if (!found)
		*entry = (CachedKeys){.relid = relid};
	return entry;
}

static List *get_keys(Oid relid, List *(*describe)(Cache *cache, Oid relid))
{
	for (;;)
	{
		Cache *cache = get_cache();
		CachedKeys *entry = watch_relation(cache, relid);
		MemoryContext caller;

		if (entry->is_known)
			return entry->keys;
		caller = MemoryContextSwitchTo(cache->memory);
		entry->keys = describe(cache, relid);
		entry->is_known = true;
		MemoryContextSwitchTo(caller);
	}
}

/* ---- tables ---- */

/* Whether rows that are equal in this column of the index have the same hash in the partition key. */
static bool determines_hash(Relation index, int column, PartitionKey key, int part)
{
	Oid type = index->rd_opcintype[column];
	Oid family = index->rd_opfamily[column];
	Oid collation = index->rd_indcollation[column];
	Oid usual;

	if (key->partattrs[part] == InvalidAttrNumber ||
		key->partattrs[part] != index->rd_index->indkey.values[column] ||
		(OidIsValid(collation) && collation != key->partcollation[part] &&
		 !get_collation_isdeterministic(collation)))
		return false;
	usual = GetDefaultOpClass(key->parttypid[part], BTREE_AM_OID);
	return (OidIsValid(usual) && get_opclass_family(usual) == family) ||
		   op_in_opfamily(get_opfamily_member(family, type, type, BTEqualStrategyNumber),
						  key->partopfamily[part]);
}

static bool is_global(Relation table, Relation index)
{
	PartitionKey key = RelationGetPartitionKey(table);

	if (!index->rd_index->indisunique || index->rd_rel->relam != BTREE_AM_OID)
		return false;
	for (int part = 0; part < key->partnatts; part++)
	{
		bool found = false;

		for (int column = 0; !found && column < index->rd_index->indnkeyatts; column++)
			found = determines_hash(index, column, key, part);
		if (!found)
			return true;
	}
	return !index->rd_index->indisready; /* no shard enforces a pending key */
}

static TupleDesc describe_columns(Relation table, Relation index)
{
	TupleDesc columns = CreateTemplateTupleDesc(index->rd_index->indnkeyatts);
	List *expressions = RelationGetIndexExpressions(index);
	int next = 0;

	for (int i = 0; i < columns->natts; i++)
	{
		AttrNumber column = index->rd_index->indkey.values[i];
		Oid type = column != InvalidAttrNumber
					   ? TupleDescAttr(RelationGetDescr(table), column - 1)->atttypid
					   : exprType(list_nth(expressions, next++));

		TupleDescInitEntry(columns, (AttrNumber) (i + 1), NULL, type, -1, 0);
	}
	return columns;
}

static GlobalKey *describe_key(Cache *cache, Relation table, Relation index)
{
	GlobalKey *key = palloc0(sizeof(GlobalKey));
	PartitionDesc shards = RelationGetPartitionDesc(table, false);
	ListCell *cell;

	key->table = RelationGetRelid(table);
	key->index = RelationGetRelid(index);
	key->is_valid = index->rd_index->indisvalid;
	key->is_pending = !index->rd_index->indisready;
	key->is_deferrable = !index->rd_index->indimmediate;
	key->shard_count = shards->nparts;
	key->shards = palloc(shards->nparts * sizeof(Oid));
	key->shard_indexes = palloc0(shards->nparts * sizeof(Oid));
	for (int i = 0; i < shards->nparts; i++)
		key->shards[i] = watch_relation(cache, shards->oids[i])->relid;
	foreach (cell, find_inheritance_children(key->index, NoLock))
	{
		Oid shard = IndexGetRelation(watch_relation(cache, lfirst_oid(cell))->relid, true);

		for (int i = 0; i < key->shard_count; i++)
			if (key->shards[i] == shard)
				key->shard_indexes[i] = lfirst_oid(cell);
	}
	key->table_hash = relation_entry(key->table)->hash;
	key->columns = describe_columns(table, index);
	cache->keys = lappend(cache->keys, key);
	return key;
}

/* ALTER INDEX ATTACH PARTITION may invalidate only the index that it attaches. */
static void watch_unattached_indexes(Cache *cache, const GlobalKey *key)
{
	for (int i = 0; i < key->shard_count; i++)
	{
		Relation shard;
		ListCell *cell;

		if (OidIsValid(key->shard_indexes[i]))
			continue;
		shard = table_open(key->shards[i], AccessShareLock);
		foreach (cell, RelationGetIndexList(shard))
			if (get_rel_relispartition(watch_relation(cache, lfirst_oid(cell))->relid) &&
				get_partition_parent(lfirst_oid(cell), true) == key->index)
				key->shard_indexes[i] = lfirst_oid(cell);
		table_close(shard, AccessShareLock);
	}
}

static List *describe_table(Cache *cache, Oid relid)
{
	Relation table = try_table_open(relid, AccessShareLock);
	List *keys = NIL;
	ListCell *cell;

	if (table == NULL)
		return NIL;
	foreach (cell, hash_partition_column(relid) >= 0 ? RelationGetIndexList(table) : NIL)
	{
		Relation index =
			index_open(watch_relation(cache, lfirst_oid(cell))->relid, AccessShareLock);

		if (is_global(table, index))
		{
			keys = lappend(keys, describe_key(cache, table, index));
			watch_unattached_indexes(cache, llast(keys));
		}
		index_close(index, AccessShareLock);
	}
	table_close(table, AccessShareLock);
	return keys;
}

List *global_keys_of_table(Oid relid)
{
	return hash_partition_column(relid) >= 0 ? get_keys(relid, describe_table) : NIL;
}

GlobalKey *global_keys_find(Oid index)
{
	ListCell *cell;

	foreach (cell, global_keys_of_table(IndexGetRelation(index, true)))
		if (((GlobalKey *) lfirst(cell))->index == index)
			return lfirst(cell);
	return NULL;
}

/* ---- shards ---- */

static KeyIndex *describe_index(Oid index_oid, uint64 seed)
{
	Relation rel = table_open(IndexGetRelation(index_oid, false), AccessShareLock);
	Relation index = index_open(index_oid, AccessShareLock);
	KeyIndex *result = relation_key_index(rel, index, seed, CurrentMemoryContext);

	if (result == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot enforce unique index \"%s\" across shards",
						RelationGetRelationName(index)),
				 errdetail("The index lacks the distribution column, and the type of one of its "
						   "columns has no hash function that is the same on all nodes."),
				 errhint("Add the distribution column to the index.")));
	index_close(index, AccessShareLock);
	table_close(rel, AccessShareLock);
	return result;
}

void global_keys_check_index(Oid index)
{
	pfree(describe_index(index, 0));
}

static List *describe_shard(Cache *cache, Oid relid)
{
	Oid table = watch_relation(cache, get_partition_parent(relid, true))->relid;
	List *parts = NIL;
	ListCell *cell;

	foreach (cell, global_keys_of_table(table))
	{
		GlobalKey *key = lfirst(cell);
		const char *name = get_rel_name(key->index);

		for (int i = 0; i < key->shard_count; i++)
		{
			ShardKey *part;

			if (key->shards[i] != relid || !OidIsValid(key->shard_indexes[i]))
				continue;
			part = palloc(sizeof(ShardKey));
			part->key = key;
			part->index = describe_index(key->shard_indexes[i],
										 nd_checksum(name, strlen(name), key->table_hash));
			parts = lappend(parts, part);
		}
	}
	return parts;
}

List *global_keys_of_shard(Relation rel)
{
	return rel->rd_rel->relispartition && rel->rd_rel->relhasindex && nodedb_is_distributed(rel)
			   ? get_keys(RelationGetRelid(rel), describe_shard)
			   : NIL;
}
