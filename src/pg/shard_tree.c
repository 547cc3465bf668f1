/*
 * shard_tree.c: tells shards from the partitions that an application has created (shard_tree.h).
 */
#include "shard_tree.h"

#include "placement.h"
#include "util/catalog_scan.h"
#include "util/hash_partitions.h"
#include "util/hash_table.h"
#include "util/relcache_callbacks.h"

#include "catalog/index.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/seclabel.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/varlena.h"

bool nodedb_show_shards;
bool nodedb_shard_triggers;
const bool *shard_tree_replayed_mark;

static Oid find_function(const char *name, const oidvector *types)
{
	return GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum(name),
						   PointerGetDatum(types), ObjectIdGetDatum(nodedb_schema_oid()));
}

bool shard_tree_is_sharding_call(const CallStmt *stmt)
{
	const char *name;

	if (stmt->funcexpr == NULL || get_func_namespace(stmt->funcexpr->funcid) != nodedb_schema_oid())
		return false;
	name = get_func_name(stmt->funcexpr->funcid);
	return strcmp(name, "shard_table") == 0 || strcmp(name, "shard_array") == 0;
}

Oid shard_tree_function(const char *name)
{
	return find_function(name, buildoidvector((Oid[]){OIDOID}, 1));
}

Oid shard_tree_tid_function(const char *name, Oid type)
{
	return find_function(name, buildoidvector((Oid[]){type, TIDOID}, 2));
}

Oid shard_tree_parent(Oid relid)
{
	SysScanDesc scan;
	HeapTuple row;
	Oid parent;

	if (!get_rel_relispartition(relid))
		return InvalidOid;
	scan = catalog_scan_by_oid(InheritsRelationId, InheritsRelidSeqnoIndexId,
							   Anum_pg_inherits_inhrelid, relid);
	row = systable_getnext(scan);
	parent = row != NULL ? ((Form_pg_inherits) GETSTRUCT(row))->inhparent : InvalidOid;
	catalog_scan_end(scan);
	return parent;
}

Oid shard_tree_root(Oid relid)
{
	Oid parent;

	while (OidIsValid(parent = shard_tree_parent(relid)))
		relid = parent;
	return relid;
}

/* Returns NULL unless the name of the partition ends in its remainder. */
static PartitionBoundSpec *bound_of_shard(Oid partition)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(partition));
	const char *suffix;
	Datum stored;
	bool is_null;
	PartitionBoundSpec *bound = NULL;

	if (row == NULL)
		return NULL;
	suffix = strrchr(NameStr(((Form_pg_class) GETSTRUCT(row))->relname), '_');
	stored = SysCacheGetAttr(RELOID, row, Anum_pg_class_relpartbound, &is_null);
	if (suffix != NULL && !is_null)
	{
		bound = stringToNode(TextDatumGetCString(stored));
		if (strcmp(suffix, psprintf("_%d", bound->remainder)) != 0)
			bound = NULL;
	}
	ReleaseSysCache(row);
	return bound;
}

bool shard_tree_is_sharded(Oid relid)
{
	bool is_placed = false;
	double uncovered = 1; /* the share of hash values that have no partition */
	ListCell *cell;

	if (hash_partition_column(relid) < 0)
		return false;
	foreach (cell, find_inheritance_children(relid, NoLock))
	{
		ObjectAddress shard = {RelationRelationId, lfirst_oid(cell), 0};
		const PartitionBoundSpec *bound = bound_of_shard(shard.objectId);

		if (!nodedb_relid_is_distributed(shard.objectId) || bound == NULL)
			return false;
		uncovered -= 1.0 / bound->modulus;
		is_placed = is_placed || GetSecurityLabel(&shard, PLACEMENT_PROVIDER) != NULL;
	}
	return is_placed && uncovered < 0.5 / PG_INT32_MAX;
}

List *shard_tree_possible_shards(Oid relid, bool with_any_name)
{
	List *partitions =
		hash_partition_column(relid) >= 0 ? find_inheritance_children(relid, NoLock) : NIL;
	ListCell *cell;

	foreach (cell, partitions)
	{
		ObjectAddress part = {RelationRelationId, lfirst_oid(cell), 0};

		if (nodedb_relid_is_distributed(part.objectId) &&
			(with_any_name || bound_of_shard(part.objectId) != NULL ||
			 GetSecurityLabel(&part, PLACEMENT_PROVIDER) != NULL))
			return partitions;
	}
	return NIL;
}

bool shard_tree_is_shard(Oid relid)
{
	return shard_tree_is_sharded(shard_tree_parent(relid));
}

Oid shard_tree_table_of(Oid relid)
{
	Oid table = shard_tree_identify(relid).table;

	return OidIsValid(table) && shard_tree_is_supported() ? table : InvalidOid;
}

char *shard_tree_application_name(Oid relid)
{
	Oid table = get_rel_relkind(relid) == RELKIND_INDEX ? IndexGetRelation(relid, true) : relid;
	Oid parent = shard_tree_parent(relid);

	return get_rel_name(OidIsValid(parent) && shard_tree_is_shard(table) ? parent : relid);
}

List *shard_tree_leaves(Oid relid)
{
	List *leaves = NIL;
	ListCell *cell;

	if (nodedb_relid_is_distributed(relid) || shard_tree_is_sharded(relid))
		return list_make1_oid(relid);
	foreach (cell, find_inheritance_children(relid, NoLock))
		leaves = list_concat(leaves, shard_tree_leaves(lfirst_oid(cell)));
	return leaves;
}

void shard_tree_label(Oid shard, NdGroupId group)
{
	/* Release 0.6 leaves out the default group, and all nodes must have the same labels. */
	if (group != PLACEMENT_DEFAULT || shard_tree_is_supported())
		SetSecurityLabel(&(ObjectAddress){RelationRelationId, shard, 0}, PLACEMENT_PROVIDER,
						 placement_label(group));
	/* Plans from before the database's first shard do not hide any (shards/listing.c). */
	CacheInvalidateRelcacheByRelid(RelationRelationId);
	CacheInvalidateRelcacheByRelid(ConstraintRelationId);
}

List *shard_tree_parse_label(const char *label)
{
	size_t prefix = strlen(SHARD_TREE_LABEL_PREFIX);
	List *numbers;
	List *groups = NIL;
	ListCell *cell;

	if (label == NULL || strncmp(label, SHARD_TREE_LABEL_PREFIX, prefix) != 0 ||
		!SplitIdentifierString(pstrdup(label + prefix), ',', &numbers))
		return NIL;
	foreach (cell, numbers)
	{
		NdGroupId group = placement_of_label(psprintf("group %s", (char *) lfirst(cell)));

		if (group == 0)
			return NIL;
		groups = lappend_int(groups, (int) group);
	}
	return groups;
}

bool shard_tree_is_access_note(const char *label)
{
	return label != NULL && (strcmp(label, SHARD_TREE_OWN_PRIVILEGES) == 0 ||
							 strcmp(label, SHARD_TREE_OWN_ROW_SECURITY) == 0);
}

/* ---- cached answers ---- */

static struct
{
	uint64 invalidations;
	uint64 built_at;
	bool has_hash_partitions;
	HTAB *partitions;
} cache;

static void count_invalidation(Datum arg, Oid relid)
{
	cache.invalidations++;
}

static void refresh_cache(void)
{
	uint64 invalidations;
	SysScanDesc scan;
	HeapTuple row;

	if (cache.invalidations == 0)
	{
		relcache_callbacks_add(count_invalidation);
		cache.invalidations++;
	}
	invalidations = cache.invalidations;
	if (cache.built_at == invalidations)
		return;
	hash_destroy(cache.partitions);
	cache.partitions = NULL;
	cache.has_hash_partitions = false;
	scan = catalog_scan_all(PartitionedRelationId);
	while (!cache.has_hash_partitions && (row = systable_getnext(scan)) != NULL)
		cache.has_hash_partitions =
			((Form_pg_partitioned_table) GETSTRUCT(row))->partstrat == PARTITION_STRATEGY_HASH;
	catalog_scan_end(scan);
	cache.partitions = hash_table_create("nodedb shards", 16, sizeof(Oid), sizeof(ShardIdentity),
										 CacheMemoryContext);
	cache.built_at = invalidations;
}

bool shard_tree_may_exist(void)
{
	refresh_cache();
	return cache.has_hash_partitions;
}

static void remember_identity(Oid relid, Oid table)
{
	PartitionBoundSpec *bound = OidIsValid(table) ? bound_of_shard(relid) : NULL;
	ShardIdentity *known = hash_search(cache.partitions, &relid, HASH_ENTER, NULL);

	*known =
		bound != NULL ? (ShardIdentity){relid, table, bound->remainder} : (ShardIdentity){relid};
}

ShardIdentity shard_tree_identify(Oid relid)
{
	const ShardIdentity *known;
	const ListCell *cell;
	Oid table;

	refresh_cache();
	known = hash_search(cache.partitions, &relid, HASH_FIND, NULL);
	if (known != NULL)
		return *known;
	table = shard_tree_is_shard(relid) ? shard_tree_parent(relid) : InvalidOid;
	remember_identity(relid, table);
	/* Each of them would examine all the others again. */
	foreach (cell, OidIsValid(table) ? find_inheritance_children(table, NoLock) : NIL)
		remember_identity(lfirst_oid(cell), table);
	return *(ShardIdentity *) hash_search(cache.partitions, &relid, HASH_FIND, NULL);
}
