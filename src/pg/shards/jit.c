/*
 * jit.c: raises the thresholds of JIT compilation for a plan that scans shards.
 *
 * PostgreSQL compares them with the plan's cost alone. But each shard has its own copy of the
 * expressions, so the compile time grows in proportion to the number of shards.
 *
 * Inlining and optimization then take seconds, and the planner overestimates such plans: every new
 * shard counts as ten pages, and shards count even if the executor will prune them. So these two
 * steps run only if the user has set their thresholds.
 */
#include "as_table.h"

#include "shard_tree.h"
#include "util/setting_lookup.h"

#include "catalog/pg_class.h"
#include "jit/jit.h"

/* The number of tables in the plan, divided by their number without sharding. */
static double growth_by_shards(const PlannedStmt *plan)
{
	int tables = 0;
	int unsharded = 0;
	ListCell *cell;

	foreach (cell, plan->rtable)
	{
		const RangeTblEntry *entry = lfirst(cell);

		if (entry->rtekind != RTE_RELATION)
			continue;
		tables += entry->relkind == RELKIND_RELATION;
		unsharded += entry->relkind == RELKIND_RELATION ? !shard_tree_is_shard(entry->relid)
														: shard_tree_is_sharded(entry->relid);
	}
	return tables > unsharded && unsharded > 0 ? (double) tables / unsharded : 1;
}

static bool is_default(const char *setting)
{
	return setting_lookup(setting)->source == PGC_S_DEFAULT;
}

PlannedStmt *shard_jit_plan(Query *query, PlannerCall *call)
{
	PlannedStmt *plan = planner_next(query, call);
	double growth = plan->jitFlags != PGJIT_NONE ? growth_by_shards(plan) : 1;
	Cost cost = plan->planTree->total_cost;

	if (growth == 1)
		return plan;
	if (cost < jit_optimize_above_cost * growth || is_default("jit_optimize_above_cost"))
		plan->jitFlags &= ~PGJIT_OPT3;
	if (cost < jit_inline_above_cost * growth || is_default("jit_inline_above_cost"))
		plan->jitFlags &= ~PGJIT_INLINE;
	if (cost < jit_above_cost * growth)
		plan->jitFlags = PGJIT_NONE;
	return plan;
}
