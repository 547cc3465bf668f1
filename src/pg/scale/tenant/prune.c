/*
 * prune.c: prunes shards by values that PostgreSQL's planner does not use (prune.h).
 *
 * No hook runs between the deduction of a table's conditions and the expansion of its partitions. So
 * the hook for the first shard removes the others from the set that the planner is iterating over,
 * and discards the first shard unless it is the right one.
 *
 * Invariants:
 * 1. The conditions stay in the plan unchanged. It is right for every tenant of the same shard, and
 *    never returns a row that a condition or a policy rejects.
 * 2. Only a choice by a global key reads a table. The others need no snapshot.
 * 3. A parameter is only hashed. A generic plan thus raises no error that a custom plan would avoid.
 */
#include "prune.h"

#include "guarded_casts.h"
#include "tenant.h"

#include "nodedb.h"
#include "placement.h"
#include "shard_tree.h"
#include "util/user_code.h"

#include "access/hash.h"
#include "access/table.h"
#include "catalog/partition.h"
#include "common/hashfn.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/cost.h"
#include "optimizer/optimizer.h"
#include "optimizer/paths.h"
#include "optimizer/prep.h"
#include "optimizer/restrictinfo.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "storage/lmgr.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"

typedef struct Choice
{
	Expr *tenant;
	Oid hash_function;
	Oid collation;
	int modulus;
	int remainder;
} Choice;

TenantKeys tenant_keys;

static TenantPruning *current; /* of the innermost planner call, or NULL */

/* ---- choices ---- */

static List *encode_choice(const Choice *choice)
{
	return list_make3(copyObjectImpl(choice->tenant),
					  list_make2_oid(choice->hash_function, choice->collation),
					  list_make2_int(choice->modulus, choice->remainder));
}

static Choice decode_choice(const List *choice)
{
	return (Choice){linitial(choice), linitial_oid(lsecond(choice)), lsecond_oid(lsecond(choice)),
					linitial_int(lthird(choice)), lsecond_int(lthird(choice))};
}

Expr *tenant_choice_expression(const List *choice)
{
	return decode_choice(choice).tenant;
}

static int remainder_of_value(const Choice *choice, Datum value, bool is_null)
{
	Datum hash;

	if (is_null)
		return TENANT_IS_NULL;
	hash = OidFunctionCall2Coll(choice->hash_function, choice->collation, value,
								UInt64GetDatum(HASH_PARTITION_SEED));
	return (int) (hash_combine64(0, DatumGetUInt64(hash)) % choice->modulus);
}

static int remainder_of_parameter(const Choice *choice, ParamListInfo params)
{
	const Param *param = (const Param *) choice->tenant;
	ParamExternData workspace;
	const ParamExternData *given;

	if (params == NULL || param->paramid < 1 || param->paramid > params->numParams)
		return TENANT_IS_UNKNOWN;
	given = params->paramFetch != NULL
				? params->paramFetch(params, param->paramid, true, &workspace)
				: &params->params[param->paramid - 1];
	if (given->ptype != param->paramtype)
		return TENANT_IS_UNKNOWN;
	return remainder_of_value(choice, given->value, given->isnull);
}

/* With `root`, this evaluates no more than the planner does for its estimates. */
static int find_remainder(const Choice *choice, ParamListInfo params, PlannerInfo *root)
{
	Node *tenant = (Node *) choice->tenant;
	const Const *value;

	if (IsA(tenant, RowExpr))
		return root == NULL ? tenant_keys.locate((RowExpr *) tenant, params) : TENANT_IS_UNKNOWN;
	if (IsA(tenant, Param))
		return remainder_of_parameter(choice, params);
	value = root != NULL ? (Const *) estimate_expression_value(root, tenant)
						 : (Const *) evaluate_expr(choice->tenant, exprType(tenant),
												   exprTypmod(tenant), exprCollation(tenant));
	if (!IsA(value, Const))
		return TENANT_IS_UNKNOWN;
	return remainder_of_value(choice, value->constvalue, value->constisnull);
}

bool tenant_choices_hold(const List *choices, ParamListInfo params, uint32 *digest)
{
	bool hold = true;
	uint32 hash = 0;
	ListCell *cell;

	foreach (cell, choices)
	{
		Choice choice = decode_choice(lfirst(cell));
		int remainder = find_remainder(&choice, params, NULL);

		hold &= remainder == choice.remainder;
		hash = hash_combine(hash, murmurhash32((uint32) remainder));
	}
	if (digest != NULL)
		*digest = hash;
	return hold;
}

bool tenant_choices_still_hold(const List *choices, ParamListInfo params)
{
	ListCell *cell;

	foreach (cell, choices)
	{
		Choice choice = decode_choice(lfirst(cell));

		if (!IsA(choice.tenant, RowExpr) &&
			find_remainder(&choice, params, NULL) != choice.remainder)
			return false;
	}
	return true;
}

/* ---- conditions on the distribution column ---- */

static Expr *strip_relabeling(Expr *expression)
{
	while (IsA(expression, RelabelType))
		expression = ((RelabelType *) expression)->arg;
	return expression;
}

static bool is_same_column(const Expr *expression, Index table, AttrNumber column)
{
	const Var *var = (const Var *) expression;

	return IsA(expression, Var) && var->varno == (int) table && var->varattno == column;
}

/* If the condition is "distribution column = x", describe x in `choice`. */
static bool match_condition(const RelOptInfo *table, const Expr *condition, Choice *choice)
{
	const PartitionSchemeData *scheme = table->part_scheme;
	const Var *key = linitial(table->partexprs[0]);
	const OpExpr *op = (const OpExpr *) condition;
	Oid types[2];

	if (!IsA(key, Var) || !IsA(op, OpExpr) || list_length(op->args) != 2 ||
		op->inputcollid != scheme->partcollation[0] ||
		!op_in_opfamily(op->opno, scheme->partopfamily[0]) || !op_strict(op->opno))
		return false;
	op_input_types(op->opno, &types[0], &types[1]);
	for (int i = 0; i < 2; i++)
	{
		if (!is_same_column(strip_relabeling(list_nth(op->args, 1 - i)), table->relid,
							key->varattno))
			continue;
		*choice = (Choice){
			strip_relabeling(list_nth(op->args, i)),
			get_opfamily_proc(scheme->partopfamily[0], types[i], types[i], HASHEXTENDED_PROC),
			scheme->partcollation[0], table->boundinfo->nindexes};
		return OidIsValid(choice->hash_function);
	}
	return false;
}

static bool is_unsafe_function(Oid function, void *context)
{
	return function != F_CURRENT_SETTING_TEXT && function != F_CURRENT_SETTING_TEXT_BOOL &&
		   (func_volatile(function) != PROVOLATILE_IMMUTABLE || function_is_user_code(function));
}

static bool needs_more_than_settings(Node *node, void *context)
{
	if (node == NULL)
		return false;
	switch (nodeTag(node))
	{
		case T_BoolExpr:
		case T_CaseExpr:
		case T_CoalesceExpr:
		case T_CoerceViaIO:
		case T_Const:
		case T_FuncExpr:
		case T_List:
		case T_NullIfExpr:
		case T_NullTest:
		case T_OpExpr:
		case T_RelabelType:
		case T_SQLValueFunction:
			return check_functions_in_node(node, is_unsafe_function, NULL) ||
				   expression_tree_walker(node, needs_more_than_settings, context);
		default:
			return true;
	}
}

/* A cached plan may run with a setting that its query tests before it casts it. */
static void guard_tenant(const RelOptInfo *table, Choice *choice)
{
	List *guards = extract_actual_clauses(table->baserestrictinfo, true);
	ListCell *cell;

	foreach (cell, guards)
		if (needs_more_than_settings(lfirst(cell), NULL))
			guards = foreach_delete_current(guards, cell);
	choice->tenant = guarded_casts_apply(choice->tenant, guards);
}

static bool find_tenant(const RelOptInfo *table, Choice *choice)
{
	ListCell *cell;

	foreach (cell, table->baserestrictinfo)
		if (match_condition(table, lfirst_node(RestrictInfo, cell)->clause, choice) &&
			(IsA(choice->tenant, Param) ? ((Param *) choice->tenant)->paramkind == PARAM_EXTERN
										: !needs_more_than_settings((Node *) choice->tenant, NULL)))
		{
			guard_tenant(table, choice);
			return true;
		}
	return false;
}

static bool find_global_key(const PlannerInfo *root, const RelOptInfo *table, Choice *choice)
{
	RowExpr *values = tenant_keys.match(table, root->simple_rte_array[table->relid]->relid);

	*choice = (Choice){.tenant = (Expr *) values, .modulus = table->boundinfo->nindexes};
	return values != NULL;
}

static bool has_mutable_key_condition(const RelOptInfo *table)
{
	Bitmapset *key = NULL;
	ListCell *cell;

	pull_varattnos((Node *) table->partexprs[0], table->relid, &key);
	foreach (cell, table->baserestrictinfo)
	{
		Node *condition = (Node *) lfirst_node(RestrictInfo, cell)->clause;
		Bitmapset *columns = NULL;

		pull_varattnos(condition, table->relid, &columns);
		if (bms_overlap(columns, key) && contain_mutable_functions(condition))
			return true;
	}
	return false;
}

/* ---- a join with one shard of another table ---- */

/* The remainder that all values in this column of a shard have in `table`, or TENANT_IS_UNKNOWN. */
static int remainder_of_column(const RelOptInfo *table, Oid shard, AttrNumber column)
{
	const FuncExpr *bound = (FuncExpr *) get_partition_qual_relid(shard);
	int modulus = table->boundinfo->nindexes;
	Relation parent;
	PartitionKey key;
	bool hashes_alike;

	/* The arguments are the parent, the modulus, the remainder and the column. */
	if (bound == NULL || !IsA(bound, FuncExpr) || bound->funcid != F_SATISFIES_HASH_PARTITION ||
		list_length(bound->args) != 4 || !is_same_column(lfourth(bound->args), 1, column) ||
		DatumGetInt32(lsecond_node(Const, bound->args)->constvalue) % modulus != 0)
		return TENANT_IS_UNKNOWN;
	parent = table_open(DatumGetObjectId(linitial_node(Const, bound->args)->constvalue),
						AccessShareLock);
	key = RelationGetPartitionKey(parent);
	hashes_alike = key->partopfamily[0] == table->part_scheme->partopfamily[0] &&
				   key->partcollation[0] == table->part_scheme->partcollation[0];
	table_close(parent, AccessShareLock);
	return hashes_alike ? DatumGetInt32(lthird_node(Const, bound->args)->constvalue) % modulus
						: TENANT_IS_UNKNOWN;
}

/* PostgreSQL validates a foreign key with "shard LEFT JOIN table" for each referencing shard. */
static int remainder_of_join(const PlannerInfo *root, const RelOptInfo *table)
{
	const List *from = root->parse->jointree->fromlist;
	const JoinExpr *join = list_length(from) == 1 ? linitial(from) : NULL;
	int left;
	ListCell *cell;

	if (join == NULL || !IsA(join, JoinExpr) ||
		(join->jointype != JOIN_LEFT && join->jointype != JOIN_ANTI) ||
		!IsA(join->larg, RangeTblRef) || !IsA(join->rarg, RangeTblRef) ||
		((RangeTblRef *) join->rarg)->rtindex != (int) table->relid)
		return TENANT_IS_UNKNOWN;
	left = ((RangeTblRef *) join->larg)->rtindex;
	if (root->simple_rte_array[left]->relkind != RELKIND_RELATION)
		return TENANT_IS_UNKNOWN;
	foreach (cell, (List *) join->quals)
	{
		Choice choice;

		if (match_condition(table, lfirst(cell), &choice) && IsA(choice.tenant, Var) &&
			((Var *) choice.tenant)->varno == left)
			return remainder_of_column(table, root->simple_rte_array[left]->relid,
									   ((Var *) choice.tenant)->varattno);
	}
	return TENANT_IS_UNKNOWN;
}

/* ---- pruning ---- */

static const Oid *list_shards(const PlannerInfo *root, const RelOptInfo *table)
{
	Relation rel = table_open(root->simple_rte_array[table->relid]->relid, NoLock);
	const Oid *shards = PartitionDirectoryLookup(root->glob->partition_directory, rel)->oids;

	table_close(rel, NoLock);
	return shards;
}

/*
 * PostgreSQL compares a template's cost with that of the custom plans. The largest shard keeps it
 * from preferring a generic plan that is cheap only on a small one.
 */
static int guess_remainder(const RelOptInfo *table, const Oid *shards)
{
	int best = 0;
	int32 pages_max = -1;
	ListCell *cell;

	foreach (cell, current->choices)
		if (decode_choice(lfirst(cell)).modulus == table->boundinfo->nindexes)
			return decode_choice(lfirst(cell)).remainder;
	for (int remainder = 0; remainder < table->boundinfo->nindexes; remainder++)
	{
		int position = table->boundinfo->indexes[remainder];
		FormData_pg_class form;

		if (position < 0 || !nodedb_pg_class(shards[position], &form) || form.relpages <= pages_max)
			continue;
		best = remainder;
		pages_max = form.relpages;
	}
	return best;
}

static void note_unused_lock(Oid relid, LOCKMODE mode)
{
	RangeTblEntry *entry = makeNode(RangeTblEntry);

	entry->relid = relid;
	entry->rellockmode = mode;
	current->unused = lappend(current->unused, entry);
}

static void note_unused_locks(const PlannerInfo *root, const RelOptInfo *shard)
{
	const RangeTblEntry *entry = root->simple_rte_array[shard->relid];
	ListCell *cell;

	foreach (cell, shard->indexlist)
		if (!lfirst_node(IndexOptInfo, cell)->hypothetical)
			note_unused_lock(lfirst_node(IndexOptInfo, cell)->indexoid, entry->rellockmode);
	note_unused_lock(entry->relid, entry->rellockmode);
}

/* PostgreSQL uses self_reference only for a WITH query, and copies it into the finished plan. */
static void discard_shard(PlannerInfo *root, RelOptInfo *shard)
{
	note_unused_locks(root, shard);
	mark_dummy_rel(shard);
	shard->indexlist = NIL;
	root->append_rel_list =
		list_delete_ptr(root->append_rel_list, root->append_rel_array[shard->relid]);
	root->rowMarks =
		list_delete_ptr(root->rowMarks, get_plan_rowmark(root->rowMarks, shard->relid));
	root->simple_rte_array[shard->relid]->self_reference = true;
}

/* Returns the shard's position, or -1. The first member stays, so the set keeps its address. */
static int keep_one_shard(PlannerInfo *root, RelOptInfo *table, RelOptInfo *first, int remainder)
{
	int kept = remainder == TENANT_IS_NULL ? -1 : table->boundinfo->indexes[remainder];
	int position = bms_next_member(table->live_parts, -1);

	if (position != kept)
		discard_shard(root, first);
	while ((position = bms_next_member(table->live_parts, position)) >= 0)
		if (position != kept)
			table->live_parts = bms_del_member(table->live_parts, position);
	return kept >= 0 && bms_is_member(kept, table->live_parts) ? kept : -1;
}

static void prune_by_tenant(PlannerInfo *root, RelOptInfo *table, RelOptInfo *first, Choice *choice)
{
	const RangeTblEntry *entry = root->simple_rte_array[table->relid];
	const Oid *shards = list_shards(root, table);
	int kept;

	choice->remainder =
		find_remainder(choice, current->params, current->is_executing ? NULL : root);
	if (choice->remainder < 0 && !current->is_executing)
	{
		choice->remainder = guess_remainder(table, shards);
		current->has_guessed = true;
	}
	current->choices = list_append_unique(current->choices, encode_choice(choice));
	if (choice->remainder == TENANT_IS_UNKNOWN)
		return;
	kept = keep_one_shard(root, table, first, choice->remainder);
	if (kept < 0)
		return;
	current->shards = lappend_oid(current->shards, shards[kept]);
	current->parents = lappend_oid(current->parents, entry->relid);
	if (current->has_guessed)
		current->guessed_shard = shards[kept];
}

/* With several groups, an application's own hash partitions can be placed like shards. */
static bool counts_as_shard(Oid relid)
{
	return placement_groups() > 1 ? nodedb_relid_is_distributed(relid)
								  : OidIsValid(shard_tree_identify(relid).table);
}

static void prune_at_first_shard(PlannerInfo *root, Oid relid, RelOptInfo *rel)
{
	RelOptInfo *table = root->simple_rel_array[root->append_rel_array[rel->relid]->parent_relid];
	Choice choice;
	int remainder;

	if (table->part_scheme == NULL || table->part_scheme->strategy != PARTITION_STRATEGY_HASH ||
		table->part_scheme->partnatts != 1 || !bms_is_empty(table->all_partrels) ||
		bms_membership(table->live_parts) != BMS_MULTIPLE || !counts_as_shard(relid))
		return;
	if (find_tenant(table, &choice))
		prune_by_tenant(root, table, rel, &choice);
	else if ((remainder = remainder_of_join(root, table)) >= 0)
		(void) keep_one_shard(root, table, rel, remainder);
	else if (has_mutable_key_condition(table))
		current->has_opaque_tenant = true;
	else if (find_global_key(root, table, &choice))
		prune_by_tenant(root, table, rel, &choice);
}

void tenant_relation_info(PlannerInfo *root, Oid relid, bool is_parent, RelOptInfo *rel)
{
	if (current == NULL || rel->reloptkind != RELOPT_OTHER_MEMBER_REL || is_parent ||
		!enable_partition_pruning)
		return;
	prune_at_first_shard(root, relid, rel);
	if (relid == current->guessed_shard)
	{
		note_unused_locks(root, rel);
		current->guessed_shard = InvalidOid;
	}
}

/* The statement would otherwise wait for their data groups, and delay their moves. */
static void forget_unused_shards(PlannedStmt *plan, const List *unused)
{
	ListCell *cell;

	foreach (cell, plan->rtable)
	{
		RangeTblEntry *entry = lfirst(cell);

		if (entry->rtekind != RTE_RELATION || !entry->self_reference)
			continue;
		plan->relationOids = list_delete_oid(plan->relationOids, entry->relid);
		*entry = (RangeTblEntry){.type = T_RangeTblEntry,
								 .rtekind = RTE_RESULT,
								 .eref = entry->eref,
								 .self_reference = true};
	}
	foreach (cell, unused)
		UnlockRelationOid(lfirst_node(RangeTblEntry, cell)->relid,
						  lfirst_node(RangeTblEntry, cell)->rellockmode);
}

PlannedStmt *tenant_prune_plan(Query *query, const PlannerCall *call, TenantPruning *pruning)
{
	TenantPruning *outer = current;
	PlannedStmt *volatile plan = NULL;

	current = pruning;
	PG_TRY();
	{
		plan = planner_next(query, call);
	}
	PG_FINALLY();
	{
		current = outer;
	}
	PG_END_TRY();
	if (pruning != NULL && pruning->unused != NIL)
		forget_unused_shards(plan, pruning->unused);
	return plan;
}
