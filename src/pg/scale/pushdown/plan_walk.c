/*
 * plan_walk.c: lists the OIDs and expressions in each kind of node (plan_walk.h).
 */
#include "plan_walk.h"

#include "access/transam.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "nodes/parsenodes.h"
#include "optimizer/tlist.h"
#include "utils/lsyscache.h"

#define LARGE_CONSTANT_BYTES 4096

void plan_walk_ignore_object(PlanVisitor *visitor, ObjectKind kind, Oid *oid)
{
}

static void visit_array(PlanVisitor *visitor, ObjectKind kind, Oid *oids, int count)
{
	for (int i = 0; i < count; i++)
		visitor->object(visitor, kind, &oids[i]);
}

static void visit_list(PlanVisitor *visitor, ObjectKind kind, List *oids)
{
	ListCell *cell;

	foreach (cell, oids)
		visitor->object(visitor, kind, &lfirst_oid(cell));
}

static void visit_result(PlanVisitor *visitor, Oid *type, Oid *collation)
{
	visitor->object(visitor, OBJECT_KIND_TYPE, type);
	visitor->object(visitor, OBJECT_KIND_COLLATION, collation);
}

static void visit_call(PlanVisitor *visitor, Oid *function, Oid *input_collation)
{
	visitor->object(visitor, OBJECT_KIND_FUNCTION, function);
	visitor->object(visitor, OBJECT_KIND_COLLATION, input_collation);
}

/* ---- expressions ---- */

static void visit_aggregate(Aggref *call, PlanVisitor *visitor)
{
	visit_call(visitor, &call->aggfnoid, &call->inputcollid);
	visit_result(visitor, &call->aggtype, &call->aggcollid);
	visitor->object(visitor, OBJECT_KIND_TYPE, &call->aggtranstype);
	visit_list(visitor, OBJECT_KIND_TYPE, call->aggargtypes);
}

static void visit_operator(OpExpr *call, PlanVisitor *visitor)
{
	visitor->object(visitor, OBJECT_KIND_OPERATOR, &call->opno);
	visit_call(visitor, &call->opfuncid, &call->inputcollid);
	visit_result(visitor, &call->opresulttype, &call->opcollid);
}

static void visit_array_operator(ScalarArrayOpExpr *call, PlanVisitor *visitor)
{
	visitor->object(visitor, OBJECT_KIND_OPERATOR, &call->opno);
	visit_call(visitor, &call->opfuncid, &call->inputcollid);
	visitor->object(visitor, OBJECT_KIND_FUNCTION, &call->hashfuncid);
	visitor->object(visitor, OBJECT_KIND_FUNCTION, &call->negfuncid);
}

static void visit_subscript(SubscriptingRef *subscript, PlanVisitor *visitor)
{
	visitor->object(visitor, OBJECT_KIND_TYPE, &subscript->refcontainertype);
	visitor->object(visitor, OBJECT_KIND_TYPE, &subscript->refelemtype);
	visit_result(visitor, &subscript->refrestype, &subscript->refcollid);
}

static void visit_row_comparison(RowCompareExpr *comparison, PlanVisitor *visitor)
{
	visit_list(visitor, OBJECT_KIND_OPERATOR, comparison->opnos);
	visit_list(visitor, OBJECT_KIND_FAMILY, comparison->opfamilies);
	visit_list(visitor, OBJECT_KIND_COLLATION, comparison->inputcollids);
}

#define VISIT_RESULT(kind, type, collation)                                                        \
	visit_result(visitor, &((kind *) node)->type, &((kind *) node)->collation)

/* The nodes whose only OIDs describe their result. */
static bool visit_simple_expression(Node *node, PlanVisitor *visitor)
{
	switch (nodeTag(node))
	{
		case T_List:
		case T_TargetEntry:
		case T_BoolExpr:
		case T_NullTest:
		case T_BooleanTest:
		case T_CaseWhen:
		case T_NestLoopParam:
			return true;
		case T_Var:
			VISIT_RESULT(Var, vartype, varcollid);
			return true;
		case T_Const:
			VISIT_RESULT(Const, consttype, constcollid);
			return true;
		case T_Param:
			VISIT_RESULT(Param, paramtype, paramcollid);
			return true;
		case T_SubPlan:
			VISIT_RESULT(SubPlan, firstColType, firstColCollation);
			return true;
		case T_RelabelType:
			VISIT_RESULT(RelabelType, resulttype, resultcollid);
			return true;
		case T_CoerceViaIO:
			VISIT_RESULT(CoerceViaIO, resulttype, resultcollid);
			return true;
		case T_ArrayCoerceExpr:
			VISIT_RESULT(ArrayCoerceExpr, resulttype, resultcollid);
			return true;
		case T_CaseExpr:
			VISIT_RESULT(CaseExpr, casetype, casecollid);
			return true;
		case T_CaseTestExpr:
			VISIT_RESULT(CaseTestExpr, typeId, collation);
			return true;
		case T_CoalesceExpr:
			VISIT_RESULT(CoalesceExpr, coalescetype, coalescecollid);
			return true;
		default:
			return false;
	}
}

bool plan_walk_expression_node(Node *node, PlanVisitor *visitor)
{
	switch (nodeTag(node))
	{
		case T_Aggref:
			visit_aggregate((Aggref *) node, visitor);
			return true;
		case T_SortGroupClause:
			visitor->object(visitor, OBJECT_KIND_OPERATOR, &((SortGroupClause *) node)->eqop);
			visitor->object(visitor, OBJECT_KIND_OPERATOR, &((SortGroupClause *) node)->sortop);
			return true;
		case T_FuncExpr:
			visit_call(visitor, &((FuncExpr *) node)->funcid, &((FuncExpr *) node)->inputcollid);
			VISIT_RESULT(FuncExpr, funcresulttype, funccollid);
			return true;
		case T_OpExpr:
		case T_DistinctExpr:
		case T_NullIfExpr:
			visit_operator((OpExpr *) node, visitor);
			return true;
		case T_ScalarArrayOpExpr:
			visit_array_operator((ScalarArrayOpExpr *) node, visitor);
			return true;
		case T_ArrayExpr:
			visitor->object(visitor, OBJECT_KIND_TYPE, &((ArrayExpr *) node)->element_typeid);
			VISIT_RESULT(ArrayExpr, array_typeid, array_collid);
			return true;
		case T_MinMaxExpr:
			visitor->object(visitor, OBJECT_KIND_COLLATION, &((MinMaxExpr *) node)->inputcollid);
			VISIT_RESULT(MinMaxExpr, minmaxtype, minmaxcollid);
			return true;
		case T_SubscriptingRef:
			visit_subscript((SubscriptingRef *) node, visitor);
			return true;
		case T_RowCompareExpr:
			visit_row_comparison((RowCompareExpr *) node, visitor);
			return true;
		default:
			return visit_simple_expression(node, visitor);
	}
}

/* ---- plans ---- */

#define VISIT_FIELD(kind, field) visitor->expression(visitor, (Node **) &((kind *) plan)->field)
#define VISIT_KEYS(kind, count, operators, collations)                                             \
	visit_keys(visitor, ((kind *) plan)->count, ((kind *) plan)->operators,                        \
			   ((kind *) plan)->collations)

static void visit_keys(PlanVisitor *visitor, int count, Oid *operators, Oid *collations)
{
	visit_array(visitor, OBJECT_KIND_OPERATOR, operators, count);
	visit_array(visitor, OBJECT_KIND_COLLATION, collations, count);
}

static bool visit_scan(Plan *plan, PlanVisitor *visitor)
{
	switch (nodeTag(plan))
	{
		case T_SeqScan:
		case T_BitmapAnd:
		case T_BitmapOr:
			return true;
		case T_IndexScan:
			visitor->object(visitor, OBJECT_KIND_INDEX, &((IndexScan *) plan)->indexid);
			visit_list(visitor, OBJECT_KIND_OPERATOR, ((IndexScan *) plan)->indexorderbyops);
			VISIT_FIELD(IndexScan, indexqual);
			VISIT_FIELD(IndexScan, indexqualorig);
			VISIT_FIELD(IndexScan, indexorderby);
			VISIT_FIELD(IndexScan, indexorderbyorig);
			return true;
		case T_IndexOnlyScan:
			visitor->object(visitor, OBJECT_KIND_INDEX, &((IndexOnlyScan *) plan)->indexid);
			VISIT_FIELD(IndexOnlyScan, indexqual);
			VISIT_FIELD(IndexOnlyScan, recheckqual);
			VISIT_FIELD(IndexOnlyScan, indexorderby);
			VISIT_FIELD(IndexOnlyScan, indextlist);
			return true;
		case T_BitmapIndexScan:
			visitor->object(visitor, OBJECT_KIND_INDEX, &((BitmapIndexScan *) plan)->indexid);
			VISIT_FIELD(BitmapIndexScan, indexqual);
			VISIT_FIELD(BitmapIndexScan, indexqualorig);
			return true;
		case T_BitmapHeapScan:
			VISIT_FIELD(BitmapHeapScan, bitmapqualorig);
			return true;
		default:
			return false;
	}
}

static void visit_merge_join(MergeJoin *join, PlanVisitor *visitor)
{
	int count = list_length(join->mergeclauses);

	visit_array(visitor, OBJECT_KIND_FAMILY, join->mergeFamilies, count);
	visit_array(visitor, OBJECT_KIND_COLLATION, join->mergeCollations, count);
	visitor->expression(visitor, (Node **) &join->mergeclauses);
}

static bool visit_join(Plan *plan, PlanVisitor *visitor)
{
	ListCell *cell;

	switch (nodeTag(plan))
	{
		case T_NestLoop:
			foreach (cell, ((NestLoop *) plan)->nestParams)
				visitor->expression(visitor, (Node **) &((NestLoopParam *) lfirst(cell))->paramval);
			break;
		case T_MergeJoin:
			visit_merge_join((MergeJoin *) plan, visitor);
			break;
		case T_HashJoin:
			visit_list(visitor, OBJECT_KIND_OPERATOR, ((HashJoin *) plan)->hashoperators);
			visit_list(visitor, OBJECT_KIND_COLLATION, ((HashJoin *) plan)->hashcollations);
			VISIT_FIELD(HashJoin, hashclauses);
			VISIT_FIELD(HashJoin, hashkeys);
			break;
		default:
			return false;
	}
	VISIT_FIELD(Join, joinqual);
	return true;
}

static bool visit_other_plan(Plan *plan, PlanVisitor *visitor)
{
	switch (nodeTag(plan))
	{
		case T_Material:
		case T_SubqueryScan:
			return true;
		case T_Result:
			VISIT_FIELD(Result, resconstantqual);
			return true;
		case T_Append:
			return !plan_walk_prunes_at_run_time(plan);
		case T_MergeAppend:
			VISIT_KEYS(MergeAppend, numCols, sortOperators, collations);
			return !plan_walk_prunes_at_run_time(plan);
		case T_Hash:
			VISIT_FIELD(Hash, hashkeys);
			return true;
		case T_Memoize:
			VISIT_KEYS(Memoize, numKeys, hashOperators, collations);
			VISIT_FIELD(Memoize, param_exprs);
			return true;
		case T_Sort:
		case T_IncrementalSort:
			VISIT_KEYS(Sort, numCols, sortOperators, collations);
			return true;
		case T_Group:
			VISIT_KEYS(Group, numCols, grpOperators, grpCollations);
			return true;
		case T_Agg:
			VISIT_KEYS(Agg, numCols, grpOperators, grpCollations);
			return ((Agg *) plan)->groupingSets == NIL && ((Agg *) plan)->chain == NIL;
		case T_Unique:
			VISIT_KEYS(Unique, numCols, uniqOperators, uniqCollations);
			return true;
		case T_Limit:
			VISIT_KEYS(Limit, uniqNumCols, uniqOperators, uniqCollations);
			VISIT_FIELD(Limit, limitOffset);
			VISIT_FIELD(Limit, limitCount);
			return true;
		default:
			return false;
	}
}

bool plan_walk_plan_node(Plan *plan, PlanVisitor *visitor)
{
	if (!visit_scan(plan, visitor) && !visit_join(plan, visitor) &&
		!visit_other_plan(plan, visitor))
		return false;
	VISIT_FIELD(Plan, targetlist);
	VISIT_FIELD(Plan, qual);
	return true;
}

List *plan_walk_members(const Plan *plan)
{
	if (IsA(plan, Append))
		return ((const Append *) plan)->appendplans;
	return IsA(plan, MergeAppend) ? ((const MergeAppend *) plan)->mergeplans : NIL;
}

List *plan_walk_children(Plan *plan)
{
	List *listed = plan_walk_members(plan);
	List *children = NIL;
	ListCell *cell;

	if (IsA(plan, BitmapAnd))
		listed = ((BitmapAnd *) plan)->bitmapplans;
	else if (IsA(plan, BitmapOr))
		listed = ((BitmapOr *) plan)->bitmapplans;
	else if (IsA(plan, CustomScan))
		listed = ((CustomScan *) plan)->custom_plans;
	else if (IsA(plan, SubqueryScan))
		children = list_make1(&((SubqueryScan *) plan)->subplan);
	if (plan->lefttree != NULL)
		children = lappend(children, &plan->lefttree);
	if (plan->righttree != NULL)
		children = lappend(children, &plan->righttree);
	foreach (cell, listed)
		children = lappend(children, &lfirst(cell));
	return children;
}

bool plan_walk_prunes_at_run_time(const Plan *plan)
{
	if (IsA(plan, Append))
		return pg_has_run_time_pruning((const Append *) plan);
	return IsA(plan, MergeAppend) && pg_has_run_time_pruning((const MergeAppend *) plan);
}

bool plan_walk_is_table_scan(const Plan *plan)
{
	return IsA(plan, SeqScan) || IsA(plan, IndexScan) || IsA(plan, IndexOnlyScan) ||
		   IsA(plan, BitmapHeapScan);
}

bool plan_walk_is_join(const Plan *plan)
{
	return IsA(plan, NestLoop) || IsA(plan, HashJoin) || IsA(plan, MergeJoin);
}

List *plan_walk_indexes(Plan *scan)
{
	List *indexes = NIL;
	ListCell *cell;

	if (IsA(scan, IndexScan))
		return list_make1_oid(((IndexScan *) scan)->indexid);
	if (IsA(scan, IndexOnlyScan))
		return list_make1_oid(((IndexOnlyScan *) scan)->indexid);
	if (IsA(scan, BitmapIndexScan))
		return list_make1_oid(((BitmapIndexScan *) scan)->indexid);
	foreach (cell, plan_walk_children(scan))
		indexes = list_concat(indexes, plan_walk_indexes(*(Plan **) lfirst(cell)));
	return indexes;
}

List *plan_walk_index_conditions(const Plan *scan)
{
	if (IsA(scan, IndexScan))
		return ((const IndexScan *) scan)->indexqualorig;
	if (IsA(scan, IndexOnlyScan))
		return ((const IndexOnlyScan *) scan)->recheckqual;
	return IsA(scan, BitmapHeapScan) ? ((const BitmapHeapScan *) scan)->bitmapqualorig : NIL;
}

Expr *plan_walk_operand(const OpExpr *call, int position)
{
	Expr *operand = list_nth(call->args, position);

	return IsA(operand, RelabelType) ? ((RelabelType *) operand)->arg : operand;
}

bool plan_walk_is_basic_aggregate(const Aggref *call)
{
	static const char *const names[] = {"count", "sum", "avg", "min", "max", "bool_and", "bool_or"};
	const char *name;

	if (call->aggfnoid >= FirstUnpinnedObjectId || call->aggdistinct != NIL ||
		call->aggorder != NIL)
		return false;
	name = get_func_name(call->aggfnoid);
	for (size_t i = 0; i < lengthof(names); i++)
		if (strcmp(name, names[i]) == 0)
			return true;
	return false;
}

/* ---- target lists ---- */

/* An INSERT requires a null constant in its input's output list for a dropped or generated column. */
List *plan_walk_refer_to_columns(const Plan *plan, int varno, bool keeps_constants)
{
	List *columns = NIL;
	ListCell *cell;

	foreach (cell, plan->targetlist)
	{
		TargetEntry *entry = flatCopyTargetEntry(lfirst(cell));

		if (!keeps_constants || !IsA(entry->expr, Const))
			entry->expr = (Expr *) makeVarFromTargetEntry(varno, lfirst(cell));
		columns = lappend(columns, entry);
	}
	return columns;
}

TargetEntry *plan_walk_add_column(List **target_list, Expr *expression)
{
	TargetEntry *entry = tlist_member(expression, *target_list);

	if (entry != NULL)
		return entry;
	entry = makeTargetEntry(expression, (AttrNumber) (list_length(*target_list) + 1), NULL, false);
	*target_list = lappend(*target_list, entry);
	return entry;
}

/* ---- large constants ---- */

typedef struct ConstantFinder
{
	PlanVisitor visitor;
	List *constants;
} ConstantFinder;

bool plan_walk_is_large_constant(const Node *node)
{
	const Const *constant = (const Const *) node;

	return IsA(node, Const) && !constant->constisnull && constant->constlen == -1 &&
		   VARSIZE_ANY(DatumGetPointer(constant->constvalue)) > LARGE_CONSTANT_BYTES;
}

static bool find_in_expression(Node *node, ConstantFinder *finder)
{
	if (node != NULL && plan_walk_is_large_constant(node))
		finder->constants = lappend(finder->constants, node);
	return expression_tree_walker(node, find_in_expression, finder);
}

static void find_in_field(PlanVisitor *visitor, Node **expression)
{
	(void) find_in_expression(*expression, (ConstantFinder *) visitor);
}

static List *find_large_constants(Plan *plan)
{
	ConstantFinder finder = {{plan_walk_ignore_object, find_in_field}};
	ListCell *cell;

	(void) plan_walk_plan_node(plan, &finder.visitor);
	foreach (cell, plan_walk_children(plan))
		finder.constants =
			list_concat(finder.constants, find_large_constants(*(Plan **) lfirst(cell)));
	return finder.constants;
}

Plan *plan_walk_copy(const Plan *plan)
{
	Plan *copy = copyObjectImpl(plan);
	List *originals = plan != NULL ? find_large_constants(unconstify(Plan *, plan)) : NIL;
	List *copies = originals != NIL ? find_large_constants(copy) : NIL;

	for (int i = 0; i < list_length(copies); i++)
	{
		Const *constant = list_nth(copies, i);

		pfree(DatumGetPointer(constant->constvalue));
		constant->constvalue = list_nth_node(Const, originals, i)->constvalue;
	}
	return copy;
}
