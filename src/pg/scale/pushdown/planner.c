/*
 * planner.c: plans a query so that its work can be done where the rows are (pushdown.h).
 *
 * PostgreSQL plans the query as if all rows were here, with joins and aggregates for each shard. The
 * finished plan is then split into fragments. If that leaves the coordinator with a scan that it
 * cannot run on a remote table, the query is planned again without such scans.
 *
 * Invariant: a statement that updates, deletes or locks rows has no fragments, because it needs
 * tuple IDs and must be able to check a row again after a concurrent update. Its scans send filters
 * instead (filter.h).
 */
#include "pushdown.h"

#include "aggregates.h"
#include "costs.h"
#include "filter.h"
#include "fragment.h"
#include "large_parameters.h"
#include "portable.h"
#include "references.h"
#include "settings.h"
#include "split.h"
#include "subplans.h"

#include "hooks.h"
#include "placement.h"
#include "scale/remote/planner.h"
#include "scale/remote/view.h"
#include "shmem.h"
#include "state/replica/replicas.h"
#include "state/member/cluster_version.h"
#include "state/member/node_properties.h"
#include "util/process_mode.h"
#include "util/setting_lookup.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_aggregate.h"
#include "catalog/pg_proc.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/cost.h"
#include "optimizer/optimizer.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

static int planner_depth;
/* The query that is being planned must not be joined or aggregated shard by shard. */
static bool needs_whole_tables;

/* ---- joins and aggregates for each shard ---- */

/* Until the query has been planned. A value that the user has chosen stays. */
static void set_partitionwise_plans(bool enabled)
{
	static const struct config_generic *join;
	static const struct config_generic *aggregate;

	if (aggregate == NULL)
	{
		join = setting_lookup("enable_partitionwise_join");
		aggregate = setting_lookup("enable_partitionwise_aggregate");
	}
	if (join->source == PGC_S_DEFAULT)
		enable_partitionwise_join = enabled;
	if (aggregate->source == PGC_S_DEFAULT)
		enable_partitionwise_aggregate = enabled;
}

static bool is_key_known_at_run_time(const RelOptInfo *table)
{
	Bitmapset *key = NULL;
	ListCell *cell;

	for (int i = 0; table->part_scheme != NULL && i < table->part_scheme->partnatts; i++)
		pull_varattnos((Node *) table->partexprs[i], table->relid, &key);
	foreach (cell, table->baserestrictinfo)
	{
		Node *condition = (Node *) lfirst_node(RestrictInfo, cell)->clause;
		Bitmapset *columns = NULL;

		pull_varattnos(condition, table->relid, &columns);
		if (bms_overlap(columns, key) &&
			(portable_has_parameter(condition, NULL) || contain_mutable_functions(condition)))
			return true;
	}
	return false;
}

/*
 * With partitionwise joins, PostgreSQL 18.6 fails to plan grouping sets over a correlated IN, which it
 * turns into a lateral subquery. The error is "variable not found in subplan target list".
 */
static bool has_grouping_sets_over_lateral(const Query *query)
{
	ListCell *cell;

	if (query->groupingSets == NIL)
		return false;
	foreach (cell, query->rtable)
		if (lfirst_node(RangeTblEntry, cell)->lateral)
			return true;
	return false;
}

/* PostgreSQL takes `key::citext` for the key, although equal values then lie in different shards. */
static bool groups_by_other_equality(const Query *query)
{
	ListCell *cell;

	foreach (cell, query->groupClause)
	{
		SortGroupClause *clause = lfirst(cell);
		RelabelType *cast = (RelabelType *) get_sortgroupclause_expr(clause, query->targetList);

		if (IsA(cast, RelabelType) &&
			lookup_type_cache(exprType((Node *) cast->arg), TYPECACHE_EQ_OPR)->eq_opr !=
				clause->eqop)
			return true;
	}
	return false;
}

/* Each shard would add the INITCOND again. Only PARALLEL SAFE promises that this is harmless. */
static bool has_initial_state(Node *node, void *unused)
{
	Oid function = node != NULL && IsA(node, Aggref) ? ((Aggref *) node)->aggfnoid : InvalidOid;
	HeapTuple row;

	if (function < FirstNormalObjectId || func_parallel(function) == PROPARALLEL_SAFE)
		return expression_tree_walker(node, has_initial_state, NULL);
	row = SearchSysCacheCopy1(AGGFNOID, ObjectIdGetDatum(function));
	return row == NULL || !heap_attisnull(row, Anum_pg_aggregate_agginitval, NULL);
}

/*
 * The planner looks at all partitions before it consults the two settings. PostgreSQL cannot prune a
 * join or an aggregate of single shards at run time, so a query for one tenant would use all groups.
 */
void pushdown_relation_info(PlannerInfo *root, Oid relid, bool is_parent, RelOptInfo *info)
{
	Relation rel;

	if (planner_depth == 0 || info->reloptkind != RELOPT_OTHER_MEMBER_REL ||
		relid < FirstNormalObjectId || placement_groups() <= 1)
		return;
	rel = table_open(relid, NoLock);
	if (rel->rd_rel->relispartition && nodedb_is_distributed(rel) &&
		replicas_table_group(rel) != PLACEMENT_DEFAULT)
	{
		Index parent = root->append_rel_array[info->relid]->parent_relid;

		needs_whole_tables |= is_key_known_at_run_time(root->simple_rel_array[parent]);
		needs_whole_tables |= has_grouping_sets_over_lateral(root->parse);
		if (root->parse->hasAggs && (has_initial_state((Node *) root->processed_tlist, NULL) ||
									 has_initial_state(root->parse->havingQual, NULL)))
			root->hasNonPartialAggs = true;
		if (needs_whole_tables && costs_assumption == ASSUMPTION_ALLOWED)
			costs_assumption = ASSUMPTION_FORBIDDEN;
		set_partitionwise_plans(!needs_whole_tables);
		if (groups_by_other_equality(root->parse))
		{
			needs_whole_tables = true;
			enable_partitionwise_aggregate = false;
		}
	}
	table_close(rel, NoLock);
}

void pushdown_upper_paths(PlannerInfo *root, UpperRelationKind stage, RelOptInfo *input,
						  RelOptInfo *output, void *extra)
{
	if (stage == UPPERREL_GROUP_AGG && nodedb_pushdown && replicas_lack_groups())
		aggregates_prefer_partial(root, input, output, extra);
}

/* ---- fragments ---- */

/* The format of a plan can change in any release of PostgreSQL. */
static bool may_push_down(void)
{
	return nodedb_pushdown && replicas_lack_groups() && !remote_is_empty() &&
		   node_properties_agree(PROPERTY_MINOR_VERSION);
}

static bool may_have_fragments(const Query *query)
{
	if ((query->commandType != CMD_SELECT && query->commandType != CMD_INSERT) ||
		query->rowMarks != NIL || query->hasModifyingCTE)
		return false;
	if (query->jointree->fromlist == NIL && query->setOperations == NULL && !query->hasSubLinks)
		return false;
	return may_push_down();
}

static PlannedStmt *run_planner(Query *query, PlannerCall *call, bool all_scans)
{
	PlannedStmt *plan;

	remote_planner_allows_all_scans = all_scans;
	plan = planner_next(query, call);
	subplans_correct(plan);
	return plan;
}

static SplitResult find_fragments(PlannedStmt *plan, const PlannerCall *call)
{
	bool is_cursor = (call->options & (CURSOR_OPT_FAST_PLAN | CURSOR_OPT_SCROLL)) != 0;

	return plan->rowMarks == NIL ? split_plan(plan, is_cursor, !needs_whole_tables) : SPLIT_FAILED;
}

static Cost traffic_of(const PlannedStmt *plan)
{
	Cost cost = costs_of_traffic(plan->rtable, plan->planTree);
	ListCell *cell;

	foreach (cell, plan->subplans)
		if (lfirst(cell) != NULL)
			cost += costs_of_traffic(plan->rtable, lfirst(cell));
	return cost;
}

/*
 * The first plan assumes that joins with reference tables cause no traffic. If a join then stays
 * here, it competes with a plan that does not. Returns NULL if the plan cannot be split.
 */
static PlannedStmt *plan_with_all_scans(const Query *query, PlannerCall *call)
{
	PlannedStmt *first;
	PlannedStmt *second;
	SplitResult result;
	bool has_assumed;
	Cost work;

	costs_assumption = cluster_runs_0_7() ? ASSUMPTION_ALLOWED : ASSUMPTION_FORBIDDEN;
	first = run_planner(copyObjectImpl(query), call, true);
	has_assumed = costs_assumption == ASSUMPTION_MADE;
	costs_assumption = ASSUMPTION_FORBIDDEN;
	result = find_fragments(first, call);
	if (result == SPLIT_FAILED)
		first = NULL;
	if (!has_assumed || result == SPLIT_COMPLETE)
		return first;
	second = run_planner(copyObjectImpl(query), call, true);
	if (find_fragments(second, call) == SPLIT_FAILED)
		return NULL;
	if (first == NULL)
		return second;
	/* The second plan's cost has only some of its traffic. It has at least the first one's work. */
	work = first->planTree->total_cost;
	return work + traffic_of(first) < Max(second->planTree->total_cost, work + traffic_of(second))
			   ? first
			   : second;
}

static PlannedStmt *plan_with_fragments(Query *query, PlannerCall *call)
{
	PlannedStmt *plan = NULL;

	/* A scan in a fragment counts as a read of the whole table, which causes more conflicts. */
	if (!IsolationIsSerializable() || XactReadOnly)
		plan = plan_with_all_scans(query, call);
	if (plan != NULL)
		return plan;
	plan = run_planner(query, call, false);
	(void) find_fragments(plan, call);
	return plan;
}

PlannedStmt *pushdown_plan(Query *query, PlannerCall *call)
{
	bool join = enable_partitionwise_join;
	bool aggregate = enable_partitionwise_aggregate;
	bool all_scans = remote_planner_allows_all_scans;
	bool outer_needs_whole_tables = needs_whole_tables;
	CostsAssumption outer_assumption = costs_assumption;
	bool changes_settings =
		nodedb_shared != NULL && placement_groups() > 1 && fragment_settings_may_change(query);
	PlannedStmt *volatile plan = NULL;

	needs_whole_tables = false;
	costs_assumption = ASSUMPTION_FORBIDDEN;
	planner_depth++;
	PG_TRY();
	{
		plan = !changes_settings && may_have_fragments(query) ? plan_with_fragments(query, call)
															  : run_planner(query, call, false);
	}
	PG_FINALLY();
	{
		planner_depth--;
		costs_assumption = outer_assumption;
		needs_whole_tables = outer_needs_whole_tables;
		enable_partitionwise_join = join;
		enable_partitionwise_aggregate = aggregate;
		remote_planner_allows_all_scans = all_scans;
	}
	PG_END_TRY();
	if (changes_settings)
		pushdown_filter_forbid(plan);
	if (nodedb_shared != NULL && placement_groups() > 1)
		large_parameters_restore(plan, call->params);
	return plan;
}

void pushdown_init(void)
{
	RegisterCustomScanMethods(&fragment_methods);
	remote_view_plan_sends_references = references_are_all_sent;
	pushdown_filter_init(may_push_down);
}
