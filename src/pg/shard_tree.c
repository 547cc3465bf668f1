/*
 * shard_tree.c: tells shards from the partitions that an application has created (shard_tree.h).
 */
#include "shard_tree.h"

#include "placement.h"
#include "util/catalog_scan.h"
#include "util/hash_partitions.h"

#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/seclabel.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/varlena.h"

bool nodedb_show_shards;

Oid shard_tree_kind_function(void)
{
	return GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum("shard_kind"),
						   PointerGetDatum(buildoidvector((Oid[]){OIDOID}, 1)),
						   ObjectIdGetDatum(nodedb_schema_oid()));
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

static bool is_named_by_remainder(Oid partition)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(partition));
	const char *suffix;
	Datum stored;
	bool is_null;
	bool is_named = false;

	if (row == NULL)
		return false;
	suffix = strrchr(NameStr(((Form_pg_class) GETSTRUCT(row))->relname), '_');
	stored = SysCacheGetAttr(RELOID, row, Anum_pg_class_relpartbound, &is_null);
	if (suffix != NULL && !is_null)
	{
		const PartitionBoundSpec *bound = stringToNode(TextDatumGetCString(stored));

		is_named = strcmp(suffix, psprintf("_%d", bound->remainder)) == 0;
	}
	ReleaseSysCache(row);
	return is_named;
}

bool shard_tree_is_sharded(Oid relid)
{
	bool is_placed = false;
	ListCell *cell;

	if (hash_partition_column(relid) < 0)
		return false;
	foreach (cell, find_inheritance_children(relid, NoLock))
	{
		ObjectAddress shard = {RelationRelationId, lfirst_oid(cell), 0};

		if (!nodedb_relid_is_distributed(shard.objectId) || !is_named_by_remainder(shard.objectId))
			return false;
		is_placed = is_placed || GetSecurityLabel(&shard, PLACEMENT_PROVIDER) != NULL;
	}
	return is_placed;
}

bool shard_tree_is_shard(Oid relid)
{
	return shard_tree_is_sharded(shard_tree_parent(relid));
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
