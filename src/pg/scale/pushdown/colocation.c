/*
 * colocation.c: follows distribution columns through a finished plan (colocation.h).
 *
 * Invariant: a *key* is an unchanged distribution column of a table that colocation_shard_of() has
 * accepted. Two keys that the hash function's operator family calls equal have the same remainder.
 */
#include "colocation.h"

#include "plan_walk.h"

#include "state/replica/replicas.h"

#include "access/table.h"
#include "catalog/partition.h"
#include "miscadmin.h"
#include "parser/parsetree.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/rel.h"

typedef struct ShardTable
{
	AttrNumber key; /* 0: the table has not been accepted */
	int remainder;
} ShardTable;

/* ---- shards ---- */

static bool matches_others(Colocation *colocation, PartitionKey key, int greatest, int modulus,
						   int remainder, NdGroupId group)
{
	if (colocation->modulus == 0)
	{
		colocation->modulus = greatest;
		colocation->moduli = palloc0(greatest * sizeof(int));
		colocation->operator_family = key->partopfamily[0];
		colocation->collation = key->partcollation[0];
		colocation->groups = palloc0(greatest * sizeof(NdGroupId));
	}
	if (greatest != colocation->modulus || key->partopfamily[0] != colocation->operator_family ||
		key->partcollation[0] != colocation->collation)
		return false;
	/* Two shards must have the same hash values, or none in common. */
	for (int i = remainder; i < greatest; i += modulus)
	{
		if (colocation->moduli[i] != 0 && colocation->moduli[i] != modulus)
			return false;
		colocation->moduli[i] = modulus;
	}
	if (colocation->groups[remainder] == 0)
		colocation->groups[remainder] = group;
	return colocation->groups[remainder] == group;
}

static ShardTable describe_partition(Colocation *colocation, Relation rel, Relation parent)
{
	PartitionKey key = RelationGetPartitionKey(parent);
	NdGroupId group = replicas_table_group(rel);
	PartitionDesc partitions = RelationGetPartitionDesc(parent, false);
	ShardTable table = {0};
	int at = 0;

	while (at < partitions->nparts && partitions->oids[at] != RelationGetRelid(rel))
		at++;
	if (key->strategy != PARTITION_STRATEGY_HASH || key->partnatts != 1 || key->partattrs[0] == 0 ||
		at == partitions->nparts)
		return table;
	table.remainder = DatumGetInt32(partitions->boundinfo->datums[at][1]);
	if (matches_others(colocation, key, partitions->boundinfo->nindexes,
					   DatumGetInt32(partitions->boundinfo->datums[at][0]), table.remainder, group))
		table.key = get_attnum(RelationGetRelid(rel),
							   get_attname(RelationGetRelid(parent), key->partattrs[0], false));
	return table;
}

static int shard_of_table(Colocation *colocation, Index index)
{
	ShardTable *table;
	Relation rel;

	if (colocation->tables == NULL)
		colocation->tables =
			palloc0((list_length(colocation->range_table) + 1) * sizeof(ShardTable));
	table = &colocation->tables[index];
	if (table->key != 0)
		return table->remainder;
	rel = table_open(rt_fetch(index, colocation->range_table)->relid, NoLock);
	if (rel->rd_rel->relispartition && nodedb_is_distributed(rel))
	{
		Relation parent =
			table_open(get_partition_parent(RelationGetRelid(rel), true), AccessShareLock);

		*table = describe_partition(colocation, rel, parent);
		table_close(parent, NoLock);
	}
	table_close(rel, NoLock);
	return table->key != 0 ? table->remainder : NO_SHARD;
}

int colocation_shard_of(Colocation *colocation, Plan *plan)
{
	int shard = NO_SHARD;
	ListCell *cell;

	check_stack_depth();
	if (plan_walk_is_table_scan(plan))
		return shard_of_table(colocation, ((Scan *) plan)->scanrelid);
	foreach (cell, plan_walk_children(plan))
	{
		int child = colocation_shard_of(colocation, *(Plan **) lfirst(cell));

		if (child == NO_SHARD || (shard != NO_SHARD && child != shard))
			return NO_SHARD;
		shard = child;
	}
	return shard;
}

/* ---- keys ---- */

static const Expr *column_of(List *target_list, const Var *var)
{
	const TargetEntry *entry = get_tle_by_resno(target_list, var->varattno);

	return entry != NULL ? entry->expr : NULL;
}

/* `expression` belongs to `plan`. */
static bool is_key(const Colocation *colocation, const Plan *plan, const Expr *expression)
{
	const Var *var = (const Var *) expression;
	List *inputs = plan_walk_members(plan);
	ListCell *cell;

	check_stack_depth();
	if (expression == NULL || !IsA(expression, Var) || var->varattno <= 0)
		return false;
	if (IsA(plan, IndexOnlyScan) && var->varno == INDEX_VAR)
		return is_key(colocation, plan, column_of(((const IndexOnlyScan *) plan)->indextlist, var));
	if (plan_walk_is_table_scan(plan))
		return var->varattno == colocation->tables[((const Scan *) plan)->scanrelid].key;
	if (inputs == NIL)
		inputs = list_make1(var->varno == INNER_VAR ? innerPlan(plan) : outerPlan(plan));
	foreach (cell, inputs)
	{
		const Plan *input = lfirst(cell);

		if (input == NULL || !is_key(colocation, input, column_of(input->targetlist, var)))
			return false;
	}
	return true;
}

/* If the condition equates a key on this side (0 or 1) with something, return that. */
static const Expr *equated_with_key(const Colocation *colocation, const Plan *plan,
									const Expr *condition, int side)
{
	const OpExpr *call = (const OpExpr *) condition;

	if (!IsA(condition, OpExpr) || !op_in_opfamily(call->opno, colocation->operator_family) ||
		!op_strict(call->opno) || call->inputcollid != colocation->collation ||
		!is_key(colocation, plan, plan_walk_operand(call, side)))
		return NULL;
	return plan_walk_operand(call, 1 - side);
}

bool colocation_joins_on_key(const Colocation *colocation, Plan *join)
{
	List *conditions = ((Join *) join)->joinqual;
	ListCell *cell;

	if (IsA(join, HashJoin))
		conditions = list_concat_copy(conditions, ((HashJoin *) join)->hashclauses);
	else if (IsA(join, MergeJoin))
		conditions = list_concat_copy(conditions, ((MergeJoin *) join)->mergeclauses);
	foreach (cell, conditions)
	{
		const Expr *other = equated_with_key(colocation, join, lfirst(cell), 0);

		if (other != NULL && is_key(colocation, join, other) &&
			((const Var *) other)->varno != ((Var *) plan_walk_operand(lfirst(cell), 0))->varno)
			return true;
	}
	return false;
}

static bool is_searched_for(const Colocation *colocation, Plan *scan, const Bitmapset *params)
{
	List *conditions = list_concat_copy(plan_walk_index_conditions(scan), scan->qual);
	ListCell *cell;

	foreach (cell, conditions)
		for (int side = 0; side < 2; side++)
		{
			const Param *other =
				(const Param *) equated_with_key(colocation, scan, lfirst(cell), side);

			if (other != NULL && IsA(other, Param) && other->paramkind == PARAM_EXEC &&
				bms_is_member(other->paramid, params))
				return true;
		}
	return false;
}

bool colocation_probes_by_key(const Colocation *colocation, NestLoop *loop, Plan *append)
{
	Bitmapset *params = NULL;
	ListCell *cell;

	foreach (cell, loop->nestParams)
	{
		const NestLoopParam *param = lfirst(cell);

		if (is_key(colocation, &loop->join.plan, (Expr *) param->paramval))
			params = bms_add_member(params, param->paramno);
	}
	foreach (cell, plan_walk_members(append))
		if (!plan_walk_is_table_scan(lfirst(cell)) ||
			!is_searched_for(colocation, lfirst(cell), params))
			return false;
	return true;
}
