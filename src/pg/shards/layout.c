/*
 * layout.c: reads, compares and chooses the layouts of sharded tables (layout.h).
 *
 * Invariant: whether a change is in place depends only on data groups, and never on the nodes that
 * hold them. The answer thus stays true for a node that replays the change after replicas have moved.
 */
#include "layout.h"

#include "scale/remote/sizes.h"
#include "util/catalog_scan.h"
#include "util/hash_partitions.h"

#include "access/table.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"

int layout_modulus_of_table(Relation rel)
{
	PartitionDesc shards = RelationGetPartitionDesc(rel, true);
	int count = shards->nparts;
	int base;

	if (count == 0)
		return 0;
	base = DatumGetInt32(shards->boundinfo->datums[0][0]); /* they are sorted by modulus */
	if (count < base || count / 2 >= base)
		return 0;
	for (int i = 0; i < count; i++)
	{
		const Datum *bound = shards->boundinfo->datums[i];
		int remainder = DatumGetInt32(bound[1]);

		if (remainder >= count ||
			DatumGetInt32(bound[0]) != layout_shard_modulus(count, base, remainder))
			return 0;
	}
	return base;
}

Sharding layout_of_table(Oid relid)
{
	Relation rel = ddl_shards_open(relid);
	Sharding layout = {.relid = relid};
	const Oid *shards = ddl_shards_of(relid, &layout.n_shards, &layout.column);

	if (shards == NULL)
		layout = (Sharding){.relid = relid};
	else
	{
		layout.modulus = layout_modulus_of_table(rel);
		layout.groups = palloc(layout.n_shards * sizeof(NdGroupId));
		for (int i = 0; i < layout.n_shards; i++)
			layout.groups[i] = placement_group(shards[i]);
	}
	table_close(rel, NoLock);
	return layout;
}

uint64 layout_checksum(const Sharding *layout)
{
	if (layout->column == NULL)
		return 0;
	return nd_checksum(
		layout->groups, layout->n_shards * sizeof(NdGroupId),
		nd_checksum(layout->column, strlen(layout->column), layout_base_modulus(layout)));
}

bool layout_is_same(const Sharding *a, const Sharding *b)
{
	return a->n_shards > 0 && a->n_shards == b->n_shards &&
		   layout_base_modulus(a) == layout_base_modulus(b) &&
		   memcmp(a->groups, b->groups, a->n_shards * sizeof(NdGroupId)) == 0;
}

/* ---- changes in place ---- */

static int greatest_common_divisor(int a, int b)
{
	return b == 0 ? a : greatest_common_divisor(b, a % b);
}

static int modulus_of(const Sharding *layout, int shard)
{
	return layout_shard_modulus(layout->n_shards, layout_base_modulus(layout), shard);
}

static bool can_share_rows(const Sharding *a, int a_shard, const Sharding *b, int b_shard)
{
	int divisor;

	if (a->column == NULL || b->column == NULL || strcmp(a->column, b->column) != 0)
		return true;
	divisor = greatest_common_divisor(modulus_of(a, a_shard), modulus_of(b, b_shard));
	return a_shard % divisor == b_shard % divisor;
}

static NdGroupId group_of(const Sharding *layout, int shard)
{
	return layout->column == NULL ? placement_group(layout->relid) : layout->groups[shard];
}

/* A group whose nodes have all rows of the new shard, preferably the wanted one, or 0. */
static NdGroupId find_group_with_rows(const Sharding *old, const Sharding *wanted, int shard)
{
	NdGroupId found = 0;

	for (int i = 0; i < Max(old->n_shards, 1); i++)
	{
		NdGroupId group = group_of(old, i);

		if (group == PLACEMENT_DEFAULT || group == found || !can_share_rows(old, i, wanted, shard))
			continue;
		if (found != 0)
			return 0;
		found = group;
	}
	return found != 0 ? found : group_of(wanted, shard);
}

bool layout_is_in_place(const Sharding *wanted)
{
	Sharding old = layout_of_table(wanted->relid);

	for (int i = 0; i < Max(wanted->n_shards, 1); i++)
		if (find_group_with_rows(&old, wanted, i) != group_of(wanted, i))
			return false;
	return true;
}

bool layout_fit_in_place(Sharding *wanted)
{
	Sharding old = layout_of_table(wanted->relid);
	Sharding tried = *wanted;
	NdGroupId *groups = palloc(tried.n_shards * sizeof(NdGroupId));

	for (tried.modulus = tried.n_shards; 2 * tried.modulus > tried.n_shards; tried.modulus--)
	{
		int shard = 0;

		while (shard < tried.n_shards &&
			   (groups[shard] = find_group_with_rows(&old, &tried, shard)) != 0)
			shard++;
		if (shard < tried.n_shards)
			continue;
		wanted->modulus = tried.modulus;
		wanted->groups = groups;
		return true;
	}
	return false;
}

/* ---- colocation ---- */

/* Arrays have no such column. */
static bool find_key_type(const Sharding *layout, Oid *type, Oid *collation)
{
	int column = layout->column == NULL ? 0 : get_attnum(layout->relid, layout->column);
	int32 typmod;

	if (column <= 0)
		return false;
	get_atttypetypmodcoll(layout->relid, (AttrNumber) column, type, &typmod, collation);
	*type = getBaseType(*type);
	return true;
}

static bool is_colocated(const Sharding *layout, Oid relid)
{
	Sharding other;
	Oid types[2];
	Oid collations[2];
	bool result = false;

	if (relid == layout->relid || layout->n_shards == 0 ||
		list_length(sizes_shards(relid)) != layout->n_shards)
		return false;
	LockRelationOid(relid, AccessShareLock);
	if (hash_partition_column(relid) > 0)
	{
		other = layout_of_table(relid);
		result = layout_is_same(layout, &other) &&
				 find_key_type(layout, &types[0], &collations[0]) &&
				 find_key_type(&other, &types[1], &collations[1]) && types[0] == types[1] &&
				 collations[0] == collations[1];
	}
	return result;
}

List *layout_find_colocated(const Sharding *layout)
{
	SysScanDesc scan = catalog_scan_all(PartitionedRelationId);
	List *relids = NIL;
	HeapTuple row;
	ListCell *cell;

	while ((row = systable_getnext(scan)) != NULL)
		relids = lappend_oid(relids, ((Form_pg_partitioned_table) GETSTRUCT(row))->partrelid);
	catalog_scan_end(scan);
	list_sort(relids, list_oid_cmp);
	foreach (cell, relids)
		if (!is_colocated(layout, lfirst_oid(cell)))
			relids = foreach_delete_current(relids, cell);
	return relids;
}
