/*
 * portable.c: decides which expressions a replica may evaluate (portable.h).
 *
 * Invariants:
 * 1. Only compiled functions run on a replica. One in SQL or a procedural language can be declared
 *    immutable and still read tables, raise notices or depend on the session.
 * 2. A stable function runs there only if it depends on nothing but the settings that are sent.
 * 3. No result depends on the OIDs, tuple IDs or transaction IDs of a node.
 * 4. An input that can fail or run a subquery is *lazy*: it is evaluated when a replica needs it. A
 *    replica can ask only before its first row, so such an input is never taken from behind a guard.
 */
#include "portable.h"

#include "plan_walk.h"

#include "capture/oid_hashes.h"
#include "capture/writeset_internal.h"
#include "util/user_code.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/pg_aggregate.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* What can keep a part of an expression from being evaluated. */
typedef enum Guard
{
	GUARD_NONE,
	/*
	 * An earlier arm of AND or OR, or a one-time filter, as in "$1 = '' OR day = $1::date". This does
	 * not protect an input without parameters, because the planner evaluates that for its estimates.
	 */
	GUARD_CONDITION,
	GUARD_CHOICE /* CASE, COALESCE or an aggregate's FILTER */
} Guard;

typedef struct Translation
{
	PlanVisitor visitor;
	bool failed;
	bool is_checked; /* all inputs may be evaluated early */
	Guard guard;
	const Bitmapset *subquery_params;
	Bitmapset *own_params; /* those that the fragment's nested loops and subplans set */
	bool allows_subplans;
	bool is_in_subplan;
	List *inputs;
	Node **target_list; /* of the plan node that is being copied */
	bool is_in_target_list;
	Bitmapset *eager_inputs; /* positions */
} Translation;

/* ---- types and functions ---- */

/* A replica may pass these on or look them up, but their OIDs are its own (exposes_oid()). */
static bool is_sent_by_name(Oid type)
{
	return type == REGCONFIGOID || type == REGDICTIONARYOID;
}

bool portable_type(Oid type)
{
	if (is_sent_by_name(type))
		return true;
	return get_typtype(type) != TYPTYPE_PSEUDO && !value_holds_oid_aliases(type);
}

/* The text of a value is never parsed by these, so they do not know what "now" means. */
static bool depends_on_date_settings(Form_pg_proc function)
{
	if (function->oid == F_AGE_TIMESTAMPTZ || function->oid == F_AGE_TIMESTAMP)
		return false; /* these use the current date */
	for (int i = 0; i < function->pronargs; i++)
	{
		Oid type = function->proargtypes.values[i];

		if (type == TIMESTAMPTZOID || type == TIMESTAMPOID || type == DATEOID)
			return true;
	}
	return false;
}

static bool depends_only_on_settings(Form_pg_proc function, bool is_operator)
{
	if (function->provolatile != PROVOLATILE_STABLE || function->proparallel != PROPARALLEL_SAFE)
		return false;
	/* An extension's operator can depend on its settings, as pg_trgm's % does on a threshold. */
	if (function->oid >= FirstUnpinnedObjectId)
		return is_operator;
	switch (function->oid)
	{
		case F_TO_TSVECTOR_TEXT:
		case F_TS_MATCH_TT:
		case F_TS_MATCH_TQ:
		case F_TS_HEADLINE_TEXT_TSQUERY:
		case F_TS_HEADLINE_TEXT_TSQUERY_TEXT:
			return true;
		default:
			return depends_on_date_settings(function);
	}
}

/*
 * Some of orafce's functions are immutable, but read the session's calendar. Operators are trusted,
 * because indexes need them.
 */
static bool may_use_session_state(Oid function, const Node *call)
{
	return IsA(call, FuncExpr) && function_is_parallel_unsafe(function);
}

static bool is_node_bound_function(Oid oid, void *node)
{
	HeapTuple tuple;
	Form_pg_proc function;
	bool portable;
	bool is_in_library;

	if (!OidIsValid(oid))
		return false;
	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(oid));
	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for function %u", oid);
	function = (Form_pg_proc) GETSTRUCT(tuple);
	portable =
		(oid < FirstUnpinnedObjectId || function->prolang == ClanguageId ||
		 function->prolang == INTERNALlanguageId) &&
		!oid_hashes_in_function(oid) && !function->proretset && !function->prosecdef &&
		!may_use_session_state(oid, node) &&
		(function->provolatile == PROVOLATILE_IMMUTABLE ||
		 depends_only_on_settings(function, IsA(node, OpExpr) || IsA(node, ScalarArrayOpExpr)));
	is_in_library = function->prolang == ClanguageId;
	ReleaseSysCache(tuple);
	/* A library defines its settings when it is loaded, and only defined settings are sent. */
	if (portable && is_in_library)
		fmgr_info(oid, &(FmgrInfo){0});
	return !portable;
}

/* An aggregate's own entry says nothing about the functions that compute it. */
static bool is_portable_aggregate(Aggref *call)
{
	HeapTuple tuple = SearchSysCache1(AGGFNOID, ObjectIdGetDatum(call->aggfnoid));
	Form_pg_aggregate aggregate;
	bool portable;
	ListCell *cell;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for aggregate %u", call->aggfnoid);
	aggregate = (Form_pg_aggregate) GETSTRUCT(tuple);
	portable = !is_node_bound_function(aggregate->aggtransfn, call) &&
			   !is_node_bound_function(aggregate->aggfinalfn, call) &&
			   !is_node_bound_function(aggregate->aggcombinefn, call) &&
			   !is_node_bound_function(aggregate->aggserialfn, call) &&
			   !is_node_bound_function(aggregate->aggdeserialfn, call);
	ReleaseSysCache(tuple);
	if (call->aggsplit == AGGSPLIT_SIMPLE || call->aggtranstype != INTERNALOID)
		return portable;
	/* A serialized state can contain the OID of its argument's type. */
	foreach (cell, call->aggargtypes)
		portable &= lfirst_oid(cell) < FirstUnpinnedObjectId && portable_type(lfirst_oid(cell));
	return portable && call->aggfnoid < FirstUnpinnedObjectId;
}

/* ---- expressions ---- */

static void check_object(PlanVisitor *visitor, ObjectKind kind, Oid *oid)
{
	if (kind == OBJECT_KIND_FAMILY && *oid >= FirstUnpinnedObjectId)
		((Translation *) visitor)->failed = true;
}

/* Whether the bytes of a constant mean the same on every node. */
static bool is_plain_constant(const Const *constant)
{
	return constant->constisnull ||
		   (constant->consttype < FirstUnpinnedObjectId && portable_type(constant->consttype) &&
			!value_holds_oid_aliases(constant->consttype));
}

/* An expression walker that looks only at a node's own arguments. */
static bool is_named_object(Node *node, void *context)
{
	if (node == NULL || IsA(node, SortGroupClause))
		return false;
	if (IsA(node, List) || IsA(node, TargetEntry) || IsA(node, CaseWhen))
		return expression_tree_walker(node, is_named_object, context);
	return is_sent_by_name(exprType(node));
}

/*
 * Whether the node may use a regconfig or regdictionary as a number. They have no operators of their
 * own, so even a comparison does: it casts them to oid, and the planner folds that cast of a constant.
 */
static bool exposes_oid(Node *node)
{
	Oid *declared;
	int count;
	ListCell *cell;

	if (IsA(node, NullTest) || !expression_tree_walker(node, is_named_object, NULL))
		return false;
	if (!IsA(node, FuncExpr))
		return true;
	(void) get_func_signature(((FuncExpr *) node)->funcid, &declared, &count);
	foreach (cell, ((FuncExpr *) node)->args)
		if (is_named_object(lfirst(cell), NULL) &&
			(foreach_current_index(cell) >= count ||
			 !is_sent_by_name(declared[foreach_current_index(cell)])))
			return true;
	return false;
}

/* One node, without its arguments. */
static bool is_portable_node(Node *node, const Translation *translation)
{
	Translation check = {.visitor = {.object = check_object}};

	if (!plan_walk_expression_node(node, &check.visitor) || check.failed)
		return false;
	switch (nodeTag(node))
	{
		case T_List:
		case T_TargetEntry:
		case T_CaseWhen:
		case T_SortGroupClause:
			return true;
		case T_Const:
			/* A plan's text takes up to five characters for each byte. An input is binary. */
			return is_plain_constant((Const *) node) && !plan_walk_is_large_constant(node);
		case T_Param:
			return ((Param *) node)->paramkind == PARAM_EXEC &&
				   bms_is_member(((Param *) node)->paramid, translation->own_params);
		case T_SubPlan:
			return translation->allows_subplans && portable_type(exprType(node));
		case T_Var:
			return ((Var *) node)->varattno > 0 && portable_type(exprType(node));
		case T_Aggref:
			return is_portable_aggregate((Aggref *) node) && portable_type(exprType(node)) &&
				   !exposes_oid(node);
		default:
			return portable_type(exprType(node)) && !exposes_oid(node) &&
				   !check_functions_in_node(node, is_node_bound_function, node);
	}
}

static bool varies_by_row(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Var) || IsA(node, Aggref) || IsA(node, WindowFunc) || IsA(node, GroupingFunc) ||
		IsA(node, SubPlan) || IsA(node, CaseTestExpr) || IsA(node, CurrentOfExpr))
		return true;
	if (IsA(node, Param) && ((Param *) node)->paramkind != PARAM_EXTERN)
		return true;
	return expression_tree_walker(node, varies_by_row, context);
}

bool portable_is_input(Node *expression)
{
	if (IsA(expression, Param))
		return ((Param *) expression)->paramkind != PARAM_MULTIEXPR &&
			   portable_type(exprType(expression));
	return !varies_by_row(expression, NULL) && !contain_volatile_functions(expression) &&
		   !expression_returns_set(expression) && portable_type(exprType(expression));
}

static bool reads_settings(Oid function, void *node)
{
	switch (function)
	{
		case F_NOW:
		case F_TRANSACTION_TIMESTAMP:
		case F_STATEMENT_TIMESTAMP:
			return false;
		case F_QUOTE_IDENT:
		case F_ANYTEXTCAT: /* the planner turns these into conversions to text */
		case F_TEXTANYCAT:
		case F_QUOTE_LITERAL_ANYELEMENT:
		case F_QUOTE_NULLABLE_ANYELEMENT:
			return true;
		default:
			return func_volatile(function) == PROVOLATILE_STABLE &&
				   (!varies_by_row(node, NULL) || !is_node_bound_function(function, node));
	}
}

/* Some output functions are immutable, although they use extra_float_digits or bytea_output. */
static bool has_fixed_text(Oid type)
{
	return type == INT2OID || type == INT4OID || type == INT8OID || type == NUMERICOID ||
		   type == UUIDOID || type == TEXTOID || type == VARCHAROID || type == JSONBOID;
}

bool portable_node_reads_settings(Node *node)
{
	if (IsA(node, SQLValueFunction))
		return ((SQLValueFunction *) node)->type != TIMESTAMPTZOID;
	if (IsA(node, CoerceViaIO) && !has_fixed_text(exprType((Node *) ((CoerceViaIO *) node)->arg)))
		return true;
	return check_functions_in_node(node, reads_settings, node);
}

bool portable_has_parameter(Node *node, void *context)
{
	return node != NULL &&
		   (IsA(node, Param) || expression_tree_walker(node, portable_has_parameter, context));
}

bool portable_has_executor_parameter(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Param))
		return ((Param *) node)->paramkind != PARAM_EXTERN;
	return expression_tree_walker(node, portable_has_executor_parameter, context);
}

static bool cannot_fail(const Node *node, const Translation *translation)
{
	const OpExpr *call = (const OpExpr *) node;

	switch (nodeTag(node))
	{
		case T_Const:
		case T_SQLValueFunction:
			return true;
		case T_Param:
			return ((const Param *) node)->paramkind != PARAM_EXEC ||
				   !bms_is_member(((const Param *) node)->paramid, translation->subquery_params);
		case T_FuncExpr:
			return ((const FuncExpr *) node)->funcid == F_NOW;
		case T_OpExpr:
			/* Only a result that is thousands of years away would be out of range. */
			return (call->opfuncid == F_TIMESTAMPTZ_MI_INTERVAL ||
					call->opfuncid == F_TIMESTAMPTZ_PL_INTERVAL) &&
				   cannot_fail(linitial(call->args), translation) &&
				   cannot_fail(lsecond(call->args), translation);
		default:
			return false;
	}
}

/* The planner evaluates a condition's input without parameters anyway, for its estimates. */
static bool is_eager(Node *input, const Translation *translation)
{
	if (portable_has_executor_parameter(input, NULL))
		return false;
	return cannot_fail(input, translation) ||
		   (!translation->is_in_target_list && !translation->is_in_subplan &&
			!portable_has_parameter(input, NULL));
}

static Node *make_input(Node *expression, Translation *translation)
{
	Param *param = makeNode(Param);
	ListCell *cell;

	param->paramkind = PARAM_EXTERN;
	param->paramtype = exprType(expression);
	param->paramtypmod = exprTypmod(expression);
	param->paramcollid = exprCollation(expression);
	param->location = -1;
	translation->inputs = list_append_unique(translation->inputs, expression);
	foreach (cell, translation->inputs)
		if (equal(lfirst(cell), expression))
			param->paramid = foreach_current_index(cell) + 1;
	if (is_eager(expression, translation))
		translation->eager_inputs = bms_add_member(translation->eager_inputs, param->paramid - 1);
	return (Node *) param;
}

static bool may_evaluate_early(Node *input, const Translation *translation)
{
	if (translation->is_checked || translation->guard == GUARD_NONE)
		return true;
	if (translation->guard == GUARD_CONDITION && !portable_has_parameter(input, NULL))
		return true;
	return cannot_fail(input, translation) || list_member(translation->inputs, input);
}

/* How a node guards its arguments. It always evaluates the part *first. */
static Guard guard_of(const Node *node, Node **first)
{
	const CaseExpr *choice = (const CaseExpr *) node;

	switch (nodeTag(node))
	{
		case T_BoolExpr:
			*first = linitial(((const BoolExpr *) node)->args);
			return GUARD_CONDITION;
		case T_CaseExpr:
			*first = (Node *) linitial_node(CaseWhen, choice->args)->expr;
			return GUARD_CHOICE;
		case T_CoalesceExpr:
			*first = linitial(((const CoalesceExpr *) node)->args);
			return GUARD_CHOICE;
		case T_Aggref:
			*first = (Node *) ((const Aggref *) node)->aggfilter;
			return *first != NULL ? GUARD_CHOICE : GUARD_NONE;
		default:
			return GUARD_NONE;
	}
}

static void add_own_params(Translation *translation, const SubPlan *call)
{
	List *params = list_concat(list_concat_copy(call->parParam, call->setParam), call->paramIds);
	ListCell *cell;

	foreach (cell, params)
		translation->own_params = bms_add_member(translation->own_params, lfirst_int(cell));
}

static Node *translate(Node *node, Translation *translation)
{
	Guard outer_guard = translation->guard;
	Guard guard;
	Node *first = NULL;

	if (node == NULL || translation->failed)
		return node;
	if (!is_portable_node(node, translation))
	{
		if (portable_is_input(node) && may_evaluate_early(node, translation))
			return make_input(node, translation);
		translation->failed = true;
		return node;
	}
	if (IsA(node, SubPlan))
		add_own_params(translation, (SubPlan *) node);
	guard = guard_of(node, &first);
	if (guard > outer_guard)
	{
		(void) translate(first, translation); /* its inputs are then known to be needed */
		translation->guard = guard;
	}
	node = expression_tree_mutator(node, translate, translation);
	translation->guard = outer_guard;
	return node;
}

static Translation begin_check(InputContext context)
{
	return (Translation){.subquery_params = context.subquery_params,
						 .allows_subplans = context.is_compound,
						 .guard = context.is_gated ? GUARD_CONDITION : GUARD_NONE};
}

bool portable_expression(Node *expression, InputContext context)
{
	Translation check = begin_check(context);

	(void) translate(expression, &check);
	return !check.failed;
}

/* ---- plans ---- */

static void check_field(PlanVisitor *visitor, Node **expression)
{
	(void) translate(*expression, (Translation *) visitor);
}

static bool has_named_key(const Plan *plan, const AttrNumber *keys, int count)
{
	for (int i = 0; i < count; i++)
		if (is_named_object((Node *) get_tle_by_resno(plan->targetlist, keys[i]), NULL))
			return true;
	return false;
}

/* The nodes above may rely on the order, and would compare this node's OIDs. */
static bool sorts_by_oid(const Plan *plan)
{
	const Sort *sort = (const Sort *) plan;
	const MergeAppend *merge = (const MergeAppend *) plan;

	if (IsA(plan, Sort) || IsA(plan, IncrementalSort))
		return has_named_key(plan, sort->sortColIdx, sort->numCols);
	return IsA(plan, MergeAppend) && has_named_key(plan, merge->sortColIdx, merge->numCols);
}

bool portable_plan_node(Plan *plan, InputContext context)
{
	Translation check = begin_check(context);

	check.visitor = (PlanVisitor){.object = check_object, .expression = check_field};
	/* The index scans below evaluate the inputs in all arms of an OR anyway. */
	if (IsA(plan, BitmapHeapScan))
	{
		check.is_checked = true;
		(void) translate((Node *) ((BitmapHeapScan *) plan)->bitmapqualorig, &check);
		check.is_checked = false;
	}
	return !plan->parallel_aware && !sorts_by_oid(plan) &&
		   (context.is_compound || !IsA(plan, SubqueryScan)) &&
		   plan_walk_plan_node(plan, &check.visitor) && !check.failed;
}

static void translate_field(PlanVisitor *visitor, Node **expression)
{
	Translation *translation = (Translation *) visitor;

	translation->is_in_target_list = expression == translation->target_list;
	*expression = translate(*expression, translation);
}

static void translate_tree(Plan *plan, Translation *translation)
{
	ListCell *cell;

	check_stack_depth();
	foreach (cell, plan->initPlan)
		add_own_params(translation, lfirst(cell));
	if (IsA(plan, NestLoop))
		foreach (cell, ((NestLoop *) plan)->nestParams)
			translation->own_params =
				bms_add_member(translation->own_params, lfirst_node(NestLoopParam, cell)->paramno);
	/* The statistics of common values are an optimization, and name a table by its OID. */
	if (IsA(plan, Hash))
		((Hash *) plan)->skewTable = InvalidOid;
	translation->target_list = (Node **) &plan->targetlist;
	if (!plan_walk_plan_node(plan, &translation->visitor) || translation->failed)
		elog(ERROR, "plan node %d cannot be pushed down", (int) nodeTag(plan));
	foreach (cell, plan_walk_children(plan))
		translate_tree(*(Plan **) lfirst(cell), translation);
}

Plan *portable_copy(const Plan *plan, List *subplans, List **inputs, List **lazy_inputs)
{
	Translation translation = {.visitor = {.object = check_object, .expression = translate_field},
							   .is_checked = true,
							   .allows_subplans = true};
	Plan *copy = plan_walk_copy(plan);

	translate_tree(copy, &translation);
	translation.is_in_subplan = true;
	/* A subplan's callers, which set its parameters, have higher IDs. */
	for (int i = list_length(subplans) - 1; i >= 0; i--)
	{
		ListCell *cell = list_nth_cell(subplans, i);

		lfirst(cell) = plan_walk_copy(lfirst(cell));
		if (lfirst(cell) != NULL)
			translate_tree(lfirst(cell), &translation);
	}
	*inputs = translation.inputs;
	*lazy_inputs = NIL;
	for (int i = 0; i < list_length(*inputs); i++)
		if (!bms_is_member(i, translation.eager_inputs))
			*lazy_inputs = lappend_int(*lazy_inputs, i);
	return copy;
}
