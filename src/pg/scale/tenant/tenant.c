/*
 * tenant.c: makes templates, and replaces them with shard plans when they are to run (tenant.h).
 *
 * Invariants:
 * 1. A plan starts only if its choices hold at that moment, which is when PostgreSQL would prune.
 * 2. A cursor reads its first row only if they still hold. Its snapshot may not cover another shard,
 *    so it fails otherwise.
 * 3. A template names no chosen shard, so a statement locks only those of its current tenant.
 * 4. A plan fails if they no longer hold after its first run, because it may have missed rows.
 * 5. Invariants 2 and 4 also apply to PostgreSQL's own pruning, if the plan has an opaque tenant.
 */
#include "tenant.h"

#include "cache.h"
#include "current_of.h"
#include "initial_pruning.h"
#include "prune.h"

#include "shard_tree.h"
#include "shmem.h"
#include "util/planted_bugs.h"
#include "util/user_code.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "lib/ilist.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/cost.h"
#include "tcop/pquery.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* The elements of a plan's note. A shard plan has only the first. */
typedef enum NoteField
{
	NOTE_CHOICES,
	NOTE_QUERY,
	NOTE_RANGE_TABLE, /* with it, the template is the shard plan for its own choices; or NIL */
	NOTE_OPTIONS,
	NOTE_ID,
	NOTE_INVALIDATION_COUNT
} NoteField;

/* A query that runs a shard plan. */
typedef struct Binding
{
	PlannedStmt plan;
	PlannedStmt *template;
	MemoryContext memory; /* of this structure and the plan */
	MemoryContextCallback on_delete;
	dlist_node link;
} Binding;

static dlist_head bindings = DLIST_STATIC_INIT(bindings);
static PlannerHook *const *later_planners;

/* ---- notes ---- */

/* The first entry is never a join, so the field is free. It is copied, but not sent to workers. */
static List *get_note(const PlannedStmt *plan)
{
	return plan->rtable != NIL ? linitial_node(RangeTblEntry, plan->rtable)->joinleftcols : NIL;
}

static void set_note(PlannedStmt *plan, List *note)
{
	linitial_node(RangeTblEntry, plan->rtable)->joinleftcols = note;
}

bool tenant_is_template(const PlannedStmt *plan)
{
	return list_length(get_note(plan)) > NOTE_QUERY;
}

static List *get_choices(const PlannedStmt *plan)
{
	return get_note(plan) != NIL ? list_nth(get_note(plan), NOTE_CHOICES) : NIL;
}

/* The tenant can change in a user's function, in a trigger, or before a cursor's first row. */
static void note_opaque_tenant(PlannedStmt *plan, const TenantPruning *pruning, int options)
{
	if (pruning->has_opaque_tenant && (plan->invalItems != NIL || plan->resultRelations != NIL ||
									   (options & CURSOR_OPT_FAST_PLAN)))
		linitial_node(RangeTblEntry, plan->rtable)->joinrightcols = list_make1_int(true);
}

static bool has_opaque_tenant(const PlannedStmt *plan)
{
	return plan->rtable != NIL && linitial_node(RangeTblEntry, plan->rtable)->joinrightcols != NIL;
}

static List *append_number(List *note, uint64 number)
{
	return lappend(note, makeConst(INT8OID, -1, InvalidOid, sizeof(uint64), UInt64GetDatum(number),
								   false, FLOAT8PASSBYVAL));
}

static uint64 get_number(const PlannedStmt *template, NoteField field)
{
	return DatumGetUInt64(list_nth_node(Const, get_note(template), field)->constvalue);
}

static bool depends_on_settings(const List *choices)
{
	ListCell *cell;

	foreach (cell, choices)
		if (!IsA(tenant_choice_expression(lfirst(cell)), Param) &&
			!IsA(tenant_choice_expression(lfirst(cell)), RowExpr))
			return true;
	return false;
}

bool tenant_has_evaluated(const PlannedStmt *plan, const Expr *expression)
{
	ListCell *cell;

	foreach (cell, get_choices(plan))
		if (equal(tenant_choice_expression(lfirst(cell)), expression))
			return true;
	return false;
}

/* ---- planning ---- */

/* The planner may inline a user's function in FROM. */
static bool may_scan_shards(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, RangeTblEntry))
		return ((RangeTblEntry *) node)->relkind == RELKIND_PARTITIONED_TABLE &&
			   ((RangeTblEntry *) node)->inh;
	if (IsA(node, FuncExpr) && ((FuncExpr *) node)->funcretset &&
		((FuncExpr *) node)->funcid >= FirstNormalObjectId)
		return true;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, may_scan_shards, context, QTW_EXAMINE_RTES_BEFORE);
	return expression_tree_walker(node, may_scan_shards, context);
}

static bool may_set_tenant(Oid function, void *context)
{
	return function == F_SET_CONFIG ||
		   (function_is_user_code(function) && func_volatile(function) == PROVOLATILE_VOLATILE);
}

static bool may_change_settings(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, may_change_settings, context, 0);
	return check_functions_in_node(node, may_set_tenant, context) ||
		   expression_tree_walker(node, may_change_settings, context);
}

/* The tenant can change after the start, so even PostgreSQL's own pruning would lose rows. */
static PlannedStmt *plan_all_shards(Query *query, const PlannerCall *call)
{
	bool prunes = enable_partition_pruning;
	PlannedStmt *volatile plan = NULL;

	enable_partition_pruning = false;
	PG_TRY();
	{
		plan = tenant_prune_plan(query, call, NULL);
	}
	PG_FINALLY();
	{
		enable_partition_pruning = prunes;
	}
	PG_END_TRY();
	return plan;
}

static List *replace_shards_with_parents(const List *range_table, const TenantPruning *pruning)
{
	List *result = NIL;
	ListCell *cell;

	foreach (cell, range_table)
	{
		RangeTblEntry *entry = makeNode(RangeTblEntry);

		*entry = *lfirst_node(RangeTblEntry, cell);
		for (int i = 0; i < list_length(pruning->shards); i++)
			if (entry->relid == list_nth_oid(pruning->shards, i))
			{
				entry->relid = list_nth_oid(pruning->parents, i);
				entry->relkind = RELKIND_PARTITIONED_TABLE;
			}
		result = lappend(result, entry);
	}
	return result;
}

static void make_template(PlannedStmt *plan, Query *query, int options,
						  const TenantPruning *pruning)
{
	static uint64 template_count;
	List *note = list_make3(pruning->choices, query, pruning->has_guessed ? NIL : plan->rtable);

	note = append_number(note, options);
	note = append_number(note, ++template_count);
	note = append_number(note, tenant_cache_invalidation_count());
	set_note(plan, list_make1(pruning->choices));
	plan->rtable = replace_shards_with_parents(plan->rtable, pruning);
	set_note(plan, note);
}

PlannedStmt *tenant_plan(Query *query, PlannerCall *call)
{
	TenantPruning pruning = {.params = call->params};
	Query *unplanned;
	PlannedStmt *plan;

	if (nodedb_shared == NULL || !may_scan_shards((Node *) query, NULL) || !shard_tree_may_exist())
		return tenant_prune_plan(query, call, NULL);
	unplanned = copyObjectImpl(query);
	plan = tenant_prune_plan(query, call, &pruning);
	if ((pruning.has_opaque_tenant || depends_on_settings(pruning.choices)) &&
		may_change_settings((Node *) unplanned, NULL))
		return plan_all_shards(unplanned, call);
	note_opaque_tenant(plan, &pruning, call->options);
	if (pruning.choices == NIL)
		return plan;
	later_planners = call->next;
	make_template(plan, unplanned, call->options, &pruning);
	return plan;
}

/* The planner itself gets no parameters, because the plan is for all tenants of the shard. */
static PlannedStmt *plan_for_shard(const QueryDesc *query, int more_options)
{
	const PlannedStmt *template = query->plannedstmt;
	int options = (int) get_number(template, NOTE_OPTIONS) | more_options;
	TenantPruning pruning = {.params = query->params, .is_executing = true};
	PlannedStmt *plan = tenant_prune_plan(
		copyObjectImpl(list_nth(get_note(template), NOTE_QUERY)),
		&(PlannerCall){query->sourceText, options, NULL, later_planners}, &pruning);

	set_note(plan, list_make1(pruning.choices));
	note_opaque_tenant(plan, &pruning, options);
	return plan;
}

static PlannedStmt *make_shard_plan(const QueryDesc *query, const ShardPlanKey *key)
{
	const PlannedStmt *template = query->plannedstmt;
	List *note = get_note(template);
	PlannedStmt *plan = plan_for_shard(query, 0);

	/* This is the last resort, because WHERE CURRENT OF fails with a Material node. */
	if (key->scrolls && !ExecSupportsBackwardScan(plan->planTree))
		plan = plan_for_shard(query, CURSOR_OPT_SCROLL);
	if (!plan->transientPlan && (!plan->dependsOnRole || template->dependsOnRole))
		tenant_cache_put(key, plan, GetMemoryChunkContext(note));
	return plan;
}

/* ---- execution ---- */

/* This spares a statement that runs only once from being planned twice. */
static bool restore_first_plan(const PlannedStmt *template, PlannedStmt *plan)
{
	*plan = *template;
	plan->rtable = list_nth(get_note(template), NOTE_RANGE_TABLE);
	tenant_cache_lock_tables(plan);
	return plan->rtable != NIL &&
		   get_number(template, NOTE_INVALIDATION_COUNT) == tenant_cache_invalidation_count();
}

static void find_shard_plan(const QueryDesc *query, int flags, PlannedStmt *plan)
{
	const PlannedStmt *template = query->plannedstmt;
	ShardPlanKey key = {.template_id = get_number(template, NOTE_ID),
						.scrolls = (flags & EXEC_FLAG_BACKWARD) != 0,
						.records_reads = IsolationIsSerializable() && !XactReadOnly};
	const PlannedStmt *found;

	if (tenant_choices_hold(get_choices(template), query->params, &key.shards) &&
		restore_first_plan(template, plan))
		return;
	if (read_bug == READ_BUG_ANY_SHARD_PLAN)
		key.shards = 0;
	found = tenant_cache_get(&key);
	if (found == NULL || (!tenant_choices_hold(get_choices(found), query->params, NULL) &&
						  read_bug != READ_BUG_ANY_SHARD_PLAN))
		found = make_shard_plan(query, &key);
	*plan = *found;
}

static void forget_binding(void *arg)
{
	dlist_delete(&((Binding *) arg)->link);
}

/* After an error, the memory is freed with the caller's, like that of the executor. */
static void bind_query(QueryDesc *query, int flags)
{
	MemoryContext memory =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb running plan", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(memory);
	Binding *binding = palloc(sizeof(Binding));

	*binding = (Binding){.template = query->plannedstmt,
						 .memory = memory,
						 .on_delete = {.func = forget_binding, .arg = binding}};
	find_shard_plan(query, flags, &binding->plan);
	dlist_push_head(&bindings, &binding->link);
	MemoryContextRegisterResetCallback(memory, &binding->on_delete);
	MemoryContextSwitchTo(caller);
	query->plannedstmt = &binding->plan;
}

static Binding *find_binding(const QueryDesc *query)
{
	dlist_iter iter;

	dlist_foreach (iter, &bindings)
		if (&dlist_container(Binding, link, iter.cur)->plan == query->plannedstmt)
			return dlist_container(Binding, link, iter.cur);
	return NULL;
}

PlannedStmt *tenant_original_plan(const QueryDesc *query)
{
	const Binding *binding = find_binding(query);

	return binding != NULL ? binding->template : query->plannedstmt;
}

void tenant_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	if (tenant_is_template(query->plannedstmt))
		bind_query(query, call->eflags);
	executor_next(query, call);
}

/*
 * A cursor that has found no row is at both its start and its end, and reads nothing more.
 * COMMIT rewinds a scrollable cursor WITH HOLD to store its rows.
 */
static bool reads_first_row_of_portal(const QueryDesc *query)
{
	const PortalData *portal = ActivePortal;

	return portal != NULL && portal->queryDesc == query &&
		   ((portal->atStart && !portal->atEnd) ||
			(portal->holdStore != NULL && (portal->cursorOptions & CURSOR_OPT_SCROLL)));
}

/* The query may have got another plan while it ran (session/read_again.c). */
static bool selects_same_shards(const QueryDesc *query)
{
	return tenant_choices_still_hold(get_choices(query->plannedstmt), query->params) &&
		   (!has_opaque_tenant(query->plannedstmt) || initial_pruning_still_holds(query));
}

static void check_tenant_is_unchanged(const QueryDesc *query)
{
	if (!selects_same_shards(query))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("statement has changed a setting that selects its shard"),
				 errdetail("The statement compares a distribution column with a setting or a "
						   "function's result that has changed while it ran."),
				 errhint("Change the setting in a separate statement, or set "
						 "enable_partition_pruning to off.")));
}

void tenant_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	const List *choices = get_choices(query->plannedstmt);
	/* A cursor that has returned rows keeps its shard, whatever the setting is now. */
	bool is_checked = (depends_on_settings(choices) || has_opaque_tenant(query->plannedstmt)) &&
					  (!query->already_executed || reads_first_row_of_portal(query));

	/* The unnamed portal runs right after its start, so the later check is enough. */
	if (is_checked && reads_first_row_of_portal(query) && ActivePortal->name[0] != '\0' &&
		!selects_same_shards(query))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot read cursor \"%s\" because its query now selects another shard",
						ActivePortal->name),
				 errdetail("The query compares a distribution column with a setting that has "
						   "changed since the cursor was opened."),
				 errhint("Change the setting before you open the cursor, or open it with "
						 "enable_partition_pruning set to off.")));
	current_of_skip_other_shards(query);
	executor_next(query, call);
	if (is_checked)
		check_tenant_is_unchanged(query);
}

void tenant_executor_end(QueryDesc *query, const ExecutorCall *call)
{
	Binding *binding = find_binding(query);

	executor_next(query, call);
	if (binding == NULL)
		return;
	query->plannedstmt = binding->template;
	MemoryContextDelete(binding->memory);
}
