/*
 * tid_flow.c: tells whether tuple IDs can enter or leave a statement (tid_flow.h).
 *
 * The rule looks only at types. A tuple ID *enters* at an expression of type tid or tid[] that has no
 * such argument and is not a ctid. It *leaves* at any other expression that has such an argument,
 * except for a built-in test or count, and at the statement's result.
 */
#include "tid_flow.h"

#include "tid_match.h"

#include "shard_tid.h"
#include "util/user_code.h"
#include "util/var_query.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/transam.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_language.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "nodes/pathnodes.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "storage/itemptr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

#define FLOW_SHOWS 1
#define FLOW_CONVERTS 2
#define FLOW_RETURNS 4	/* it returns or stores a tuple ID unchanged; FLOW_SHOWS is any other way */
#define FLOW_COMPARES 8 /* it may take a ctid for the identity of a row */
#define FLOW_WITHIN_SHARD 16 /* tid_match_is_within_shard() */
#define FLOW_UPPER_BOUND 32
#define FLOW_USES_OID 64
#define FLOW_READS_OFFSET 128
#define FLOW_UNKNOWN (FLOW_SHOWS | FLOW_CONVERTS | FLOW_COMPARES | FLOW_USES_OID)

typedef struct Examination
{
	List *queries;		 /* the current query, then those around it */
	bool is_in_result;	 /* the current expression is returned or stored by the statement */
	int condition_depth; /* above 0, it only decides which rows the statement uses */
	const Node *result;	 /* the current entry's expression, if it is only returned or stored */
	int flags;
	List *inputs; /* the expressions at which tuple IDs enter; in a list, a temporary column */
} Examination;

bool tid_is_type(Oid type)
{
	return type == TIDOID || type == TIDARRAYOID;
}

bool tid_is_page_bound(const ItemPointerData *tid)
{
	return tid->ip_posid < FirstOffsetNumber ||
		   (tid->ip_posid > MaxHeapTuplesPerPage && !shard_tid_is_numbered(tid));
}

static bool is_ctid(const Node *node)
{
	return IsA(node, Var) && ((const Var *) node)->varattno == SelfItemPointerAttributeNumber;
}

static bool names_ctid(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, names_ctid, context, QTW_IGNORE_JOINALIASES);
	return is_ctid(node) || expression_tree_walker(node, names_ctid, context);
}

/* ---- expressions ---- */

/* A walker also visits clauses, which have no type. */
static bool is_value(const Node *node)
{
	return nodeTag(node) >= T_Var && nodeTag(node) < T_TargetEntry && !IsA(node, CaseWhen) &&
		   !IsA(node, MergeAction);
}

static bool is_tid(const Node *node)
{
	return node != NULL && is_value(node) && tid_is_type(exprType(node));
}

static bool is_tid_argument(Node *node, void *context)
{
	if (node == NULL || IsA(node, Query) ||
		(IsA(node, TargetEntry) && ((TargetEntry *) node)->resjunk))
		return false;
	return is_value(node) ? is_tid(node) : expression_tree_walker(node, is_tid_argument, context);
}

static bool is_oid_argument(Node *node, void *context)
{
	if (node == NULL || IsA(node, Query))
		return false;
	if (!is_value(node))
		return expression_tree_walker(node, is_oid_argument, context);
	return exprType(node) == OIDOID || exprType(node) == REGCLASSOID;
}

static bool is_test_or_count(const Node *node)
{
	return exprType(node) == BOOLOID ||
		   (IsA(node, Aggref) && ((const Aggref *) node)->aggfnoid == F_COUNT_ANY);
}

static void note_conversion(Examination *exam)
{
	exam->flags |=
		(exam->condition_depth > 0 ? 0 : FLOW_SHOWS) | (exam->is_in_result ? 0 : FLOW_CONVERTS);
}

/* Whether the statement computes a column of tuple IDs, which is then examined at that place. */
static bool computes_tids(const RangeTblEntry *source)
{
	if (source->rtekind == RTE_TABLEFUNC || source->rtekind == RTE_NAMEDTUPLESTORE)
		return false;
	if (source->rtekind == RTE_FUNCTION)
		return list_length(source->functions) == 1 &&
			   is_tid_argument((Node *) source->functions, NULL);
	if (source->rtekind == RTE_SUBQUERY)
		return is_tid_argument((Node *) source->subquery->targetList, NULL);
	if (source->rtekind == RTE_JOIN)
		return is_tid_argument((Node *) source->joinaliasvars, NULL);
	return source->coltypes != NIL ? list_member_oid(source->coltypes, TIDOID) ||
										 list_member_oid(source->coltypes, TIDARRAYOID)
								   : source->rtekind != RTE_RELATION;
}

static bool is_plain_temporary_table(const RangeTblEntry *source)
{
	return source->rtekind == RTE_RELATION && source->relkind == RELKIND_RELATION &&
		   get_rel_persistence(source->relid) == RELPERSISTENCE_TEMP &&
		   !has_subclass(source->relid);
}

static void add_input_column(Var *var, const RangeTblEntry *source, Examination *exam)
{
	Var *column = copyObject(var);

	column->varno = (int) source->relid;
	exam->inputs =
		lappend(exam->inputs,
				is_plain_temporary_table(source) ? (Node *) list_make1(column) : (Node *) var);
}

static void examine_column(Var *var, Examination *exam)
{
	const Query *query = var_query(var, exam->queries);
	const RangeTblEntry *source = rt_fetch(var->varno, query->rtable);

	if (var->varattno == InvalidAttrNumber && computes_tids(source))
	{
		note_conversion(exam);
		exam->flags |= FLOW_COMPARES | FLOW_USES_OID;
	}
	else if (is_tid((Node *) var) && !is_ctid((Node *) var) && !computes_tids(source))
		add_input_column(var, source, exam);
}

static bool depends_on_rows(Node *node, void *context)
{
	return node != NULL && (IsA(node, Var) || IsA(node, SubLink) ||
							(IsA(node, Param) && ((Param *) node)->paramkind != PARAM_EXTERN) ||
							expression_tree_walker(node, depends_on_rows, context));
}

/* Whether an expression that takes tuple IDs never treats them as the identities of rows. */
static bool only_passes_tids(Node *node, const Examination *exam)
{
	if (IsA(node, Aggref))
		return ((Aggref *) node)->aggdistinct == NIL && (is_tid(node) || is_test_or_count(node));
	return IsA(node, NullTest) || (IsA(node, CoerceViaIO) && node == exam->result);
}

static bool comes_from_subquery(const Node *node)
{
	return IsA(node, SubLink) ||
		   (IsA(node, Param) && ((const Param *) node)->paramkind != PARAM_EXTERN);
}

/* Whether the expression tests that a row's tuple ID is below some value. */
static bool is_upper_bound(const Node *node)
{
	const OpExpr *test = (const OpExpr *) node;

	if (!IsA(node, OpExpr))
		return IsA(node, RowCompareExpr);
	if (test->opno == TIDLessOperator || test->opno == TIDLessEqOperator)
		return depends_on_rows(linitial(test->args), NULL);
	return (test->opno == TIDGreaterOperator || test->opno == TIDGreaterEqOperator) &&
		   depends_on_rows(lsecond(test->args), NULL);
}

/* The usual way to get a ctid's offset is (ctid::text::point)[1]. */
static bool reads_offset(const Node *node)
{
	const SubscriptingRef *part = (const SubscriptingRef *) node;
	const Const *index;

	if (!IsA(node, SubscriptingRef) || part->refcontainertype != POINTOID)
		return false;
	index = linitial(part->refupperindexpr);
	return index == NULL || !IsA(index, Const) || DatumGetInt32(index->constvalue) != 0;
}

static void examine_value(Node *node, Examination *exam)
{
	bool takes_tid = expression_tree_walker(node, is_tid_argument, NULL);
	bool gives_tid = is_tid(node);
	bool is_opaque = check_functions_in_node(node, user_function_checker, NULL);

	if (takes_tid && (is_opaque || !(gives_tid || is_test_or_count(node))))
		note_conversion(exam);
	if (takes_tid && (is_opaque || !only_passes_tids(node, exam)))
		exam->flags |= FLOW_COMPARES;
	if (!(IsA(node, RelabelType) && is_oid_argument(node, NULL)) &&
		expression_tree_walker(node, is_oid_argument, NULL))
		exam->flags |= FLOW_USES_OID;
	if (reads_offset(node))
		exam->flags |= FLOW_READS_OFFSET;
	if (takes_tid && is_upper_bound(node))
		exam->flags |= FLOW_UPPER_BOUND;
	if (gives_tid && (is_opaque || !takes_tid) && !comes_from_subquery(node))
		exam->inputs = lappend(exam->inputs, node);
}

/* ---- queries ---- */

static bool examine(Node *node, Examination *exam);

static void examine_query(Query *query, Examination *exam)
{
	bool was_in_result = exam->is_in_result;

	exam->queries = lcons(query, exam->queries);
	exam->is_in_result = false;
	if (query->setOperations != NULL)
		exam->flags |= FLOW_COMPARES | FLOW_USES_OID;
	(void) query_tree_walker(query, examine, exam, 0);
	exam->is_in_result = was_in_result;
	exam->queries = list_delete_first(exam->queries);
}

/* The entries of a statement that changes rows are stored or returned, even in a WITH query. */
static bool is_result(const TargetEntry *entry, const Examination *exam)
{
	const Query *query = linitial(exam->queries);

	return !entry->resjunk &&
		   (list_length(exam->queries) == 1 ||
			(query->commandType != CMD_SELECT && !list_member_ptr(query->returningList, entry)));
}

static void examine_entry(TargetEntry *entry, Examination *exam)
{
	const Query *query = linitial(exam->queries);
	bool is_key =
		entry->ressortgroupref != 0 &&
		(query->groupClause != NIL || query->distinctClause != NIL || query->windowClause != NIL);

	if (is_key && is_tid((Node *) entry->expr))
		exam->flags |= FLOW_COMPARES;
	exam->is_in_result = is_result(entry, exam);
	if ((is_key || exam->is_in_result) && is_oid_argument((Node *) entry->expr, NULL))
		exam->flags |= FLOW_USES_OID;
	exam->result = exam->is_in_result && !is_key ? (Node *) entry->expr : NULL;
	if (exam->is_in_result && is_tid((Node *) entry->expr))
		exam->flags |= FLOW_RETURNS;
	(void) examine((Node *) entry->expr, exam);
	exam->is_in_result = false;
}

/* Its arguments are target entries too, but no results. */
static void examine_aggregate(Aggref *aggregate, Examination *exam)
{
	ListCell *cell;

	examine_value((Node *) aggregate, exam);
	foreach (cell, aggregate->args)
		(void) examine((Node *) lfirst_node(TargetEntry, cell)->expr, exam);
	(void) examine((Node *) list_make2(aggregate->aggdirectargs, aggregate->aggfilter), exam);
}

/* If the expression casts a tuple ID to text, return that tuple ID. */
static Node *find_printed_tid(Node *node)
{
	Node *argument = IsA(node, CoerceViaIO) ? (Node *) ((CoerceViaIO *) node)->arg : NULL;

	return argument != NULL && exprType(argument) == TIDOID ? argument : NULL;
}

static bool compares_printed_tids(const Node *node)
{
	const OpExpr *test = (const OpExpr *) node;

	return IsA(node, OpExpr) && test->opno == TextEqualOperator &&
		   (find_printed_tid(linitial(test->args)) != NULL ||
			find_printed_tid(lsecond(test->args)) != NULL);
}

/* Such a test is equivalent to one on tuple IDs. */
static void examine_printed_tids(OpExpr *test, Examination *exam)
{
	ListCell *cell;

	exam->flags |= FLOW_COMPARES;
	foreach (cell, test->args)
	{
		Node *tid = find_printed_tid(lfirst(cell));

		if (tid == NULL)
			exam->inputs = lappend(exam->inputs, lfirst(cell));
		(void) examine(tid != NULL ? tid : lfirst(cell), exam);
	}
}

/* The planner can inline such a function, whose query is then part of the plan. */
static bool may_be_inlined(Oid function, void *context)
{
	return function >= FirstNormalObjectId && user_code_language(function) == SQLlanguageId &&
		   func_volatile(function) != PROVOLATILE_VOLATILE;
}

static bool examine(Node *node, Examination *exam)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		examine_query((Query *) node, exam);
	else if (IsA(node, Var))
		examine_column((Var *) node, exam);
	else if (IsA(node, TargetEntry))
		examine_entry((TargetEntry *) node, exam);
	else if (IsA(node, Aggref))
		examine_aggregate((Aggref *) node, exam);
	else if (compares_printed_tids(node))
		examine_printed_tids((OpExpr *) node, exam);
	else if (IsA(node, FromExpr))
	{
		exam->condition_depth++;
		(void) expression_tree_walker(node, examine, exam);
		exam->condition_depth--;
	}
	else
	{
		if (IsA(node, RangeTblFunction) &&
			check_functions_in_node(((RangeTblFunction *) node)->funcexpr, may_be_inlined, NULL))
			exam->flags |= FLOW_UNKNOWN;
		if (is_value(node))
			examine_value(node, exam);
		(void) expression_tree_walker(node, examine, exam);
	}
	return false;
}

/* The privileges of such a plan list all columns that the view names, even an unused ctid. */
static bool may_change_view(const Query *query)
{
	const ListCell *cell;

	foreach (cell, query->resultRelation != 0 ? query->rtable : NIL)
		if (lfirst_node(RangeTblEntry, cell)->relkind == RELKIND_VIEW)
			return true;
	return false;
}

List *tid_flow_examine(Query *query)
{
	Examination exam = {0};

	if (!names_ctid((Node *) query, NULL) && !may_change_view(query))
		return NIL;
	examine_query(query, &exam);
	/* Even in a condition, such a function can keep a converted value. */
	if ((exam.flags & FLOW_CONVERTS) != 0 && contain_volatile_functions((Node *) query))
		exam.flags |= FLOW_SHOWS;
	if (tid_match_is_within_shard(query))
		exam.flags |= FLOW_WITHIN_SHARD;
	return lcons(makeInteger(exam.flags), copyObject(exam.inputs));
}

/* A plan has no field for extensions. The planner clears this one, and nothing reads it afterward. */
void tid_flow_attach(PlannedStmt *plan, List *examined)
{
	if (examined != NIL && plan->rtable != NIL)
		linitial_node(RangeTblEntry, plan->rtable)->values_lists = examined;
}

/* ---- the values that enter ---- */

/* Returns false unless the expression is a constant or an available parameter. */
static bool get_value(const Node *node, ParamListInfo parameters, NullableDatum *value)
{
	const Param *parameter = (const Param *) node;
	ParamExternData workspace;
	const ParamExternData *given;

	if (IsA(node, Const))
	{
		*value = (NullableDatum){((const Const *) node)->constvalue,
								 ((const Const *) node)->constisnull};
		return true;
	}
	if (!IsA(node, Param) || parameter->paramkind != PARAM_EXTERN || parameters == NULL ||
		parameter->paramid < 1 || parameter->paramid > parameters->numParams)
		return false;
	given = parameters->paramFetch != NULL
				? parameters->paramFetch(parameters, parameter->paramid, true, &workspace)
				: &parameters->params[parameter->paramid - 1];
	*value = (NullableDatum){given->value, given->isnull};
	return given->ptype == parameter->paramtype;
}

List *tid_list_values(NullableDatum value, Oid type)
{
	List *tids = NIL;
	ArrayIterator elements;
	NullableDatum element;

	if (value.isnull)
		return NIL;
	if (type == TIDOID)
		return list_make1(DatumGetPointer(value.value));
	elements = array_create_iterator(DatumGetArrayTypeP(value.value), 0, NULL);
	while (array_iterate(elements, &element.value, &element.isnull))
		if (!element.isnull)
			tids = lappend(tids, DatumGetPointer(element.value));
	array_free_iterator(elements);
	return tids;
}

bool tid_parse(const char *text, ItemPointerData *tid)
{
	char *end;
	unsigned long block;
	unsigned long offset;

	if (text[0] != '(')
		return false;
	block = strtoul(text + 1, &end, 10);
	if (*end != ',')
		return false;
	offset = strtoul(end + 1, &end, 10);
	ItemPointerSetBlockNumber(tid, (BlockNumber) block);
	ItemPointerSetOffsetNumber(tid, (OffsetNumber) offset);
	return *end == ')';
}

static bool add_text(TidFlow *flow, const char *text)
{
	ItemPointer tid = palloc(sizeof(ItemPointerData));

	if (!tid_parse(text, tid))
		return false;
	flow->known = lappend(flow->known, tid);
	return true;
}

/* Returns false if the value is not known. Many drivers send a tuple ID as text. */
static bool add_input(TidFlow *flow, const Node *input, ParamListInfo parameters)
{
	NullableDatum value;
	Oid type;

	if (IsA(input, CoerceViaIO))
		input = (const Node *) ((const CoerceViaIO *) input)->arg;
	if (!get_value(input, parameters, &value))
		return false;
	type = exprType(input);
	if (value.isnull)
		return true;
	if (!tid_is_type(type))
		return (type == TEXTOID || type == VARCHAROID) &&
			   add_text(flow, TextDatumGetCString(value.value));
	flow->known = list_concat(flow->known, tid_list_values(value, type));
	return true;
}

/* Computes a value such as format('(%s,0)', page)::tid, as the planner does for its estimates. */
static Node *estimate_input(Node *input, ParamListInfo parameters)
{
	PlannerGlobal global = {.type = T_PlannerGlobal, .boundParams = parameters};
	PlannerInfo root = {.type = T_PlannerInfo, .glob = &global};

	return depends_on_rows(input, NULL) ? input : estimate_expression_value(&root, input);
}

/* Whether the input is an array, or the conversion of each element of one. */
static bool is_array_input(const Node *input)
{
	return exprType(input) == TIDARRAYOID ||
		   (IsA(input, CoerceViaIO) && IsA(((const CoerceViaIO *) input)->arg, CaseTestExpr));
}

static bool has_offset(const List *tids, OffsetNumber offset)
{
	const ListCell *cell;

	foreach (cell, tids)
		if (((ItemPointer) lfirst(cell))->ip_posid == offset)
			return true;
	return false;
}

TidFlow tid_flow_of(const PlannedStmt *plan, ParamListInfo parameters)
{
	const List *examined = linitial_node(RangeTblEntry, plan->rtable)->values_lists;
	/* Without a result, the ctid is in an inlined function. */
	int flags = examined != NIL ? intVal(linitial(examined)) : FLOW_UNKNOWN;
	TidFlow flow = {.shows = (flags & (FLOW_SHOWS | FLOW_RETURNS)) != 0,
					.may_use_table_oid = (flags & FLOW_USES_OID) != 0,
					.prints = (flags & FLOW_SHOWS) != 0,
					.reads_offset = (flags & FLOW_READS_OFFSET) != 0 &&
									(flags & (FLOW_SHOWS | FLOW_CONVERTS)) != 0,
					.converts = (flags & FLOW_CONVERTS) != 0,
					.may_have_bounds = (flags & FLOW_UPPER_BOUND) != 0};
	const ListCell *cell;

	flow.is_safe_across_shards =
		list_length(examined) == 1 &&
		((flags & FLOW_COMPARES) == 0 ||
		 (flags & (FLOW_WITHIN_SHARD | FLOW_CONVERTS)) == FLOW_WITHIN_SHARD);
	for_each_from(cell, examined, 1)
	{
		if (IsA(lfirst(cell), List))
			flow.temporary_columns = list_concat(flow.temporary_columns, lfirst(cell));
		else if (!add_input(&flow, lfirst(cell), parameters) &&
				 !add_input(&flow, estimate_input(lfirst(cell), parameters), parameters))
		{
			flow.brings_unknown = true;
			/* Before TID range scans, a batch generated all tuple IDs of its pages. */
			flow.may_have_bounds |=
				!IsA(lfirst(cell), Var) &&
				(depends_on_rows(lfirst(cell), NULL) || is_array_input(lfirst(cell)));
		}
	}
	/* The client can generate them too. Unlike most lists of chosen rows, they start at a page. */
	flow.may_have_bounds |= has_offset(flow.known, 1) && has_offset(flow.known, 2);
	/* Only a page bound has the offset 0, however the statement compares it. */
	foreach (cell, flow.known)
		flow.may_have_bounds |= ((ItemPointer) lfirst(cell))->ip_posid == 0 &&
								ItemPointerGetBlockNumberNoCheck((ItemPointer) lfirst(cell)) > 0;
	return flow;
}

static bool is_tid_parameter(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, is_tid_parameter, context, 0);
	return (IsA(node, Param) && ((Param *) node)->paramkind == PARAM_EXTERN && is_tid(node)) ||
		   expression_tree_walker(node, is_tid_parameter, context);
}

bool tid_flow_has_parameter(Query *query)
{
	return is_tid_parameter((Node *) query, NULL);
}
