/*
 * slices.c: replaces a join by an Append of its slices (slices.h).
 *
 * Invariants:
 * 1. Each row of the join comes from exactly one slice. Two sharded inputs are therefore joined on
 *    their distribution columns, and no join returns a reference table's row for having or lacking
 *    a match in a sharded input.
 * 2. An input without shards has the same rows in all slices.
 * 3. A join whose order a node above may rely on is not divided.
 */
#include "slices.h"

#include "colocation.h"
#include "costs.h"
#include "plan_walk.h"
#include "reshape.h"

#include "util/planted_bugs.h"

#include "miscadmin.h"

typedef enum InputKind
{
	INPUT_OTHER,
	INPUT_COMMON, /* it reads only reference tables */
	INPUT_SHARDED
} InputKind;

typedef struct Slicer
{
	const PlanScope *scope;
	const Plan *top;
	Colocation colocation;
	Bitmapset *shards; /* the remainders, which are the same in each Append */
	List *appends;
	bool has_reference;
	bool has_key_probes; /* a fragment cannot prune, so each shard needs a slice of its own */
	Cost common_cost;	 /* of the work that each slice repeats */
} Slicer;

/* ---- what can be divided ---- */

static InputKind classify(Slicer *slicer, Plan *plan);

static InputKind classify_append(Slicer *slicer, Plan *append)
{
	Bitmapset *shards = NULL;
	ListCell *cell;

	foreach (cell, plan_walk_members(append))
	{
		Plan *member = lfirst(cell);
		int shard = colocation_shard_of(&slicer->colocation, member);

		if (shard == NO_SHARD || member->initPlan != NIL ||
			!contents_are_portable(member, slicer->scope->inputs))
			return INPUT_OTHER;
		shards = bms_add_member(shards, shard);
	}
	if (slicer->shards != NULL && !bms_equal(shards, slicer->shards))
		return INPUT_OTHER;
	slicer->shards = shards;
	slicer->appends = list_append_unique_ptr(slicer->appends, append);
	return INPUT_SHARDED;
}

static bool probes_by_key(Slicer *slicer, Plan *join)
{
	Plan *inner = innerPlan(join);
	Plan *append = IsA(inner, Memoize) ? outerPlan(inner) : inner;

	return IsA(join, NestLoop) && IsA(append, Append) && inner->initPlan == NIL &&
		   append->initPlan == NIL && classify_append(slicer, append) == INPUT_SHARDED &&
		   colocation_probes_by_key(&slicer->colocation, (NestLoop *) join, append);
}

static InputKind classify_join(Slicer *slicer, Plan *join)
{
	JoinType type = read_bug == READ_BUG_ANY_SLICES ? JOIN_INNER : ((Join *) join)->jointype;
	InputKind outer = classify(slicer, outerPlan(join));
	InputKind inner;
	bool can_divide;

	if (outer == INPUT_OTHER)
		return INPUT_OTHER;
	if (outer == INPUT_SHARDED && probes_by_key(slicer, join))
	{
		slicer->has_key_probes = true;
		return INPUT_SHARDED;
	}
	inner = classify(slicer, innerPlan(join));
	if (inner == INPUT_OTHER || (inner == INPUT_COMMON && outer == INPUT_COMMON))
		return inner;
	if (outer == INPUT_COMMON)
	{
		slicer->common_cost += outerPlan(join)->total_cost;
		can_divide = type == JOIN_INNER || type == JOIN_RIGHT;
	}
	else if (inner == INPUT_COMMON)
	{
		slicer->common_cost += innerPlan(join)->total_cost;
		can_divide =
			type == JOIN_INNER || type == JOIN_LEFT || type == JOIN_SEMI || type == JOIN_ANTI;
	}
	else
		can_divide = colocation_joins_on_key(&slicer->colocation, join);
	return can_divide ? INPUT_SHARDED : INPUT_OTHER;
}

static InputKind classify(Slicer *slicer, Plan *plan)
{
	check_stack_depth();
	if ((plan->initPlan != NIL && plan != slicer->top) ||
		!portable_plan_node(plan, slicer->scope->inputs))
		return INPUT_OTHER;
	if (plan_walk_is_join(plan))
		return classify_join(slicer, plan);
	if (plan_walk_members(plan) != NIL)
		return classify_append(slicer, plan);
	if (IsA(plan, Hash) || IsA(plan, Material) || IsA(plan, Memoize) || IsA(plan, Sort))
		return classify(slicer, outerPlan(plan));
	if (IsA(plan, Agg) && contents_node_is_repeatable(plan))
		return classify(slicer, outerPlan(plan)) == INPUT_COMMON ? INPUT_COMMON : INPUT_OTHER;
	if (!contents_is_reference_scan(slicer->scope, plan))
		return INPUT_OTHER;
	slicer->has_reference = true;
	return INPUT_COMMON;
}

static bool is_unordered(const Plan *plan)
{
	while (IsA(plan, NestLoop) || (IsA(plan, Append) && plan_walk_members(plan) != NIL))
		plan = IsA(plan, NestLoop) ? outerPlan(plan) : linitial(plan_walk_members(plan));
	return IsA(plan, HashJoin) || IsA(plan, SeqScan) || IsA(plan, BitmapHeapScan);
}

/* ---- dividing ---- */

static int slice_of(const Slicer *slicer, int shard)
{
	return slicer->has_key_probes ? shard : (int) slicer->colocation.groups[shard];
}

static void set_members(Plan *plan, List *members)
{
	if (IsA(plan, Append))
		reshape_set_members((Append *) plan, members);
	else
		((MergeAppend *) plan)->mergeplans = members;
}

/* Returns true if the tree has shards. A hash table takes its initial size from these estimates. */
static bool scale_estimates(Plan *plan, double share)
{
	bool has_shards;

	if (plan == NULL)
		return false;
	has_shards = plan_walk_members(plan) != NIL;
	has_shards |= scale_estimates(outerPlan(plan), share);
	has_shards |= scale_estimates(innerPlan(plan), share);
	if (has_shards)
	{
		plan->plan_rows = Max(1, plan->plan_rows * share);
		plan->startup_cost *= share;
		plan->total_cost *= share;
	}
	return has_shards;
}

static List *members_in_slice(Slicer *slicer, const List *members, int slice)
{
	List *chosen = NIL;
	ListCell *cell;

	foreach (cell, members)
		if (slice_of(slicer, colocation_shard_of(&slicer->colocation, lfirst(cell))) == slice)
			chosen = lappend(chosen, lfirst(cell));
	return chosen;
}

/* This uses up the join. */
static Plan *append_slices(Slicer *slicer, Plan *join, const Bitmapset *slices)
{
	Append *append = reshape_append_like(join);
	List *all_members = NIL;
	List *copies = NIL;
	ListCell *cell;

	(void) scale_estimates(join, 1.0 / bms_num_members(slices));
	foreach (cell, slicer->appends)
		all_members = lappend(all_members, plan_walk_members(lfirst(cell)));
	for (int slice = -1; (slice = bms_next_member(slices, slice)) >= 0;)
	{
		for (int i = 0; i < list_length(all_members); i++)
			set_members(list_nth(slicer->appends, i),
						members_in_slice(slicer, list_nth(all_members, i), slice));
		copies = lappend(copies, copyObjectImpl(join));
	}
	reshape_set_members(append, copies);
	return &append->plan;
}

/* A slice will send at most `rows_max` rows. Returns NULL if the join is to stay as it is. */
static Plan *divide_join(const PlanScope *scope, Plan *join, double rows_max)
{
	Slicer slicer = {.scope = scope, .top = join, .colocation.range_table = scope->range_table};
	Bitmapset *slices = NULL;
	int count;

	if (classify(&slicer, join) != INPUT_SHARDED || !slicer.has_reference)
		return NULL;
	for (int shard = -1; (shard = bms_next_member(slicer.shards, shard)) >= 0;)
		slices = bms_add_member(slices, slice_of(&slicer, shard));
	count = bms_num_members(slices);
	if (count < 2 || (count - 1) * slicer.common_cost +
							 count * costs_of_fragment(Min(rows_max, join->plan_rows / count)) >=
						 costs_of_traffic(scope->range_table, join))
		return NULL;
	return append_slices(&slicer, join, slices);
}

static void divide_aggregate(const PlanScope *scope, Agg *aggregate)
{
	Plan *parent = aggregate->aggstrategy == AGG_SORTED ? outerPlan(aggregate) : &aggregate->plan;
	Plan *append;

	if ((parent != &aggregate->plan && (!IsA(parent, Sort) || parent->initPlan != NIL)) ||
		!plan_walk_is_join(outerPlan(parent)) || outerPlan(parent)->initPlan != NIL ||
		!reshape_can_aggregate_members(aggregate) ||
		(aggregate->numCols > 0 &&
		 (double) aggregate->numGroups > GROUPS_PER_ROW_MAX * outerPlan(parent)->plan_rows))
		return;
	append = divide_join(scope, outerPlan(parent), (double) aggregate->numGroups);
	if (append == NULL)
		return;
	outerPlan(parent) = append;
	reshape_aggregate_each_member(aggregate);
}

Plan *slices_divide(const PlanScope *scope, Plan *plan)
{
	bool ignores_order = IsA(plan, Sort) || IsA(plan, Hash);
	Plan **join = ignores_order ? &outerPlan(plan) : &plan;
	Plan *append = NULL;

	if (IsA(plan, Agg))
		divide_aggregate(scope, (Agg *) plan);
	else if (plan_walk_is_join(*join) && (ignores_order || is_unordered(*join)))
		append = divide_join(scope, *join, (*join)->plan_rows);
	if (append != NULL)
		*join = append;
	return plan;
}
