/*
 * split_plan.c: chooses the tables that nodedb.split_group() gives to the new group.
 *
 * The tables form *sets* that must not be separated, because the transactions and joins that use them
 * together would then span groups: shards with the same modulus and remainder, and unsharded tables
 * that foreign keys or a placed schema connect. From the largest set down, each goes to the lighter
 * side.
 */
#include "split_plan.h"

#include "moves_internal.h"
#include "ddl/place_schema.h"
#include "scale/remote/group_sizes.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"

#include "catalog/pg_constraint.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef struct SplitTable
{
	Oid relid;
	int modulus; /* 0: it is not a shard */
	int remainder;
	Oid schema;				/* only of an unsharded table whose schema is placed in the group */
	uint64 bytes;			/* of the whole set, once it is its first table */
	struct SplitTable *set; /* the first table of its set */
	bool moves;				/* valid in the first table */
} SplitTable;

/* ---- sets ---- */

/* Returns NULL unless the table is a partition. */
static const PartitionBoundSpec *read_bound(Oid relid)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	const PartitionBoundSpec *bound = NULL;
	bool isnull;
	Datum value;

	if (!HeapTupleIsValid(row))
		return NULL;
	value = SysCacheGetAttr(RELOID, row, Anum_pg_class_relpartbound, &isnull);
	if (!isnull)
		bound = stringToNode(TextDatumGetCString(value));
	ReleaseSysCache(row);
	return bound;
}

/* A shard may itself be partitioned, for example by time. */
static void find_shard_number(SplitTable *table)
{
	const PartitionBoundSpec *bound;

	for (Oid relid = table->relid; (bound = read_bound(relid)) != NULL;
		 relid = shard_tree_parent(relid))
		if (bound->strategy == PARTITION_STRATEGY_HASH)
		{
			table->modulus = bound->modulus;
			table->remainder = bound->remainder;
		}
}

static void unite_sets(const List *tables, const SplitTable *a, const SplitTable *b)
{
	SplitTable *first = a->set->relid < b->set->relid ? a->set : b->set;
	const SplitTable *other = first == a->set ? b->set : a->set;
	ListCell *cell;

	foreach (cell, tables)
		if (((SplitTable *) lfirst(cell))->set == other)
			((SplitTable *) lfirst(cell))->set = first;
}

static void join_colocated(const List *tables, SplitTable *table)
{
	ListCell *cell;

	foreach (cell, tables)
	{
		SplitTable *other = lfirst(cell);

		if (other->modulus == table->modulus && other->remainder == table->remainder &&
			other->schema == table->schema)
		{
			table->set = other;
			return;
		}
	}
}

static const SplitTable *find_unsharded(const List *tables, Oid relid)
{
	ListCell *cell;

	foreach (cell, tables)
		if (((SplitTable *) lfirst(cell))->relid == relid)
			return ((SplitTable *) lfirst(cell))->modulus == 0 ? lfirst(cell) : NULL;
	return NULL;
}

static void follow_foreign_keys(const List *tables)
{
	SysScanDesc scan = catalog_scan_all(ConstraintRelationId);
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_constraint *key = (const FormData_pg_constraint *) GETSTRUCT(row);
		const SplitTable *child =
			key->contype == CONSTRAINT_FOREIGN ? find_unsharded(tables, key->conrelid) : NULL;
		const SplitTable *parent = child != NULL ? find_unsharded(tables, key->confrelid) : NULL;

		if (parent != NULL)
			unite_sets(tables, child, parent);
	}
	catalog_scan_end(scan);
}

static List *describe_tables(NdGroupId group, const List *relids)
{
	List *tables = NIL;
	ListCell *cell;

	foreach (cell, relids)
	{
		SplitTable *table = palloc0(sizeof(SplitTable));

		table->relid = lfirst_oid(cell);
		table->set = table;
		find_shard_number(table);
		tables = lappend(tables, table);
		if (table->modulus == 0 && place_schema_group(get_rel_namespace(table->relid)) == group)
			table->schema = get_rel_namespace(table->relid);
		if (table->modulus != 0 || OidIsValid(table->schema))
			join_colocated(tables, table);
	}
	follow_foreign_keys(tables);
	return tables;
}

/* ---- the plan ---- */

static int compare_larger_first(const ListCell *a, const ListCell *b)
{
	const SplitTable *one = lfirst(a);
	const SplitTable *other = lfirst(b);

	if (one->bytes != other->bytes)
		return one->bytes > other->bytes ? -1 : 1;
	return one->relid < other->relid ? -1 : 1;
}

static List *list_sets(const List *tables)
{
	List *sets = NIL;
	ListCell *cell;

	foreach (cell, tables)
	{
		SplitTable *table = lfirst(cell);

		if (table->set == table)
			sets = lappend(sets, table);
		else
			table->set->bytes += table->bytes;
	}
	list_sort(sets, compare_larger_first);
	return sets;
}

static void refuse_indivisible(NdGroupId group, const List *tables)
{
	const char *name =
		tables != NIL ? get_rel_name(((SplitTable *) linitial(tables))->relid) : NULL;

	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot split data group %u", group),
			 name == NULL ? errdetail("The group has no tables in this database.")
						  : errdetail("In this database, the group has only \"%s\" and the tables "
									  "that must stay with it.",
									  name),
			 name == NULL
				 ? errhint("Call the function in the database that has the group's tables.")
				 : errhint("Divide the table with nodedb.create_distributed_table() or "
						   "nodedb.change_shard_count().")));
}

SplitPlan split_plan_make(NdGroupId group)
{
	SplitPlan plan = {.tables = moves__group_tables(group)};
	List *tables = describe_tables(group, plan.tables);
	const uint64 *bytes = group_sizes_of_tables(group, plan.tables);
	int surplus = 0; /* the sets that stay, less those that move */
	List *sets;
	ListCell *cell;

	foreach (cell, tables)
		((SplitTable *) lfirst(cell))->bytes = bytes[foreach_current_index(cell)];
	sets = list_sets(tables);
	if (list_length(sets) < 2)
		refuse_indivisible(group, tables);
	foreach (cell, sets)
	{
		SplitTable *set = lfirst(cell);

		set->moves =
			plan.moved_bytes == plan.kept_bytes ? surplus > 0 : plan.moved_bytes < plan.kept_bytes;
		*(set->moves ? &plan.moved_bytes : &plan.kept_bytes) += set->bytes;
		surplus += set->moves ? -1 : 1;
	}
	foreach (cell, tables)
	{
		const SplitTable *table = lfirst(cell);

		if (table->set->moves)
			plan.moved = lappend_oid(plan.moved, table->relid);
		if (table->set->moves && OidIsValid(table->schema))
			plan.moved_schemas = list_append_unique_oid(plan.moved_schemas, table->schema);
	}
	return plan;
}

bool split_plan_is_current(const SplitPlan *plan, NdGroupId group)
{
	return equal(moves__group_tables(group), plan->tables);
}
