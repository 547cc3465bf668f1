/*
 * replayable.c: decides whether a replica may evaluate an expression of a schema change (replayable.h).
 *
 * Invariant: whatever this file does not recognize is not replayable. That is always correct, because
 * the origin then ships the result. The declared volatility of a function in SQL or a procedural
 * language counts for nothing, because PostgreSQL does not enforce it.
 */
#include "replayable.h"

#include "capture/oid_hashes.h"
#include "capture/writeset_internal.h"
#include "util/catalog_scan.h"
#include "util/setting_save.h"

#include "access/transam.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_coerce.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/typcache.h"
#include "utils/xml.h"

/*
 * Stable built-in functions that depend only on the record's timestamps and settings. So do all that
 * take a date or a time. This list only saves work: without it, more conversions would ship rows.
 */
static const char *const determined_functions[] = {"now",
												   "transaction_timestamp",
												   "statement_timestamp",
												   "to_timestamp",
												   "to_date",
												   "to_char",
												   "to_number",
												   "to_json",
												   "to_jsonb",
												   "concat",
												   "concat_ws",
												   "textanycat",
												   "anytextcat",
												   "array_to_string",
												   "money",
												   "numeric"};

static bool is_built_in(Oid object)
{
	return object < FirstUnpinnedObjectId;
}

/* ---- functions ---- */

/* Extensions declare functions immutable that read the session's state, or return random values. */
static bool is_immutable_built_in(Oid function)
{
	return is_built_in(function) && func_volatile(function) == PROVOLATILE_IMMUTABLE;
}

static bool is_determined(Oid function, const List *arguments)
{
	const char *name = get_func_name(function);
	bool takes_time = false;
	Oid *declared;
	int declared_count;
	const ListCell *cell;

	if (!is_built_in(function) || func_volatile(function) != PROVOLATILE_STABLE)
		return false;
	(void) get_func_signature(function, &declared, &declared_count);
	foreach (cell, arguments)
	{
		Oid type = getBaseType(exprType(lfirst(cell)));

		/* A function that takes any type calls that type's output function or its cast to JSON. */
		if (!is_built_in(type) || type == RECORDOID || type == RECORDARRAYOID)
			return false;
	}
	for (int i = 0; i < declared_count; i++)
		takes_time |= TypeCategory(declared[i]) == TYPCATEGORY_DATETIME;
	for (size_t i = 0; i < lengthof(determined_functions); i++)
		if (strcmp(name, determined_functions[i]) == 0)
			return true;
	return takes_time;
}

static bool is_replayable_call(Oid function, const List *arguments)
{
	return is_immutable_built_in(function) || is_determined(function, arguments);
}

static bool is_not_immutable_built_in(Oid function, void *context)
{
	return !is_immutable_built_in(function);
}

/* Built-in input and output functions read only settings that the record contains. */
static bool is_unreplayable_io_function(Oid function, void *context)
{
	return !is_built_in(function);
}

/* ---- types ---- */

/* The type cache is of no use here, because it has folded the constants of the checks. */
static bool has_replayable_own_checks(Oid domain)
{
	SysScanDesc scan = catalog_scan_by_oid(ConstraintRelationId, ConstraintTypidIndexId,
										   Anum_pg_constraint_contypid, domain);
	bool replayable = true;
	HeapTuple tuple;

	while (replayable && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		bool is_null;
		Datum stored = heap_getattr(tuple, Anum_pg_constraint_conbin,
									RelationGetDescr(scan->heap_rel), &is_null);
		Node *check = is_null ? NULL : stringToNode(TextDatumGetCString(stored));

		/* Releases before 0.7 expect the rows whenever a check is not immutable (trust.c). */
		replayable = !contain_mutable_functions(check) && replayable_expression(check);
	}
	catalog_scan_end(scan);
	return replayable;
}

static Oid parent_of_domain(Oid domain)
{
	HeapTuple tuple = SearchSysCache1(TYPEOID, ObjectIdGetDatum(domain));
	Oid parent;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for type %u", domain);
	parent = ((Form_pg_type) GETSTRUCT(tuple))->typbasetype;
	ReleaseSysCache(tuple);
	return parent;
}

static bool has_replayable_fields(Oid type)
{
	TupleDesc row = lookup_rowtype_tupdesc_copy(type, -1);

	for (int i = 0; i < row->natts; i++)
		if (!TupleDescAttr(row, i)->attisdropped &&
			!replayable_checks(TupleDescAttr(row, i)->atttypid))
			return false;
	return true;
}

bool replayable_checks(Oid type)
{
	/* A check can cast to its own domain. */
	static int depth;
	volatile bool replayable = false;

	if (is_built_in(type))
		return true;
	if (depth >= 32)
		return false;
	depth++;
	PG_TRY();
	{
		char kind = get_typtype(type);

		if (kind == TYPTYPE_DOMAIN)
			replayable =
				has_replayable_own_checks(type) && replayable_checks(parent_of_domain(type));
		else if (kind == TYPTYPE_RANGE)
			replayable = replayable_checks(get_range_subtype(type));
		else if (kind == TYPTYPE_MULTIRANGE)
			replayable = replayable_checks(get_multirange_range(type));
		else if (kind == TYPTYPE_COMPOSITE)
			replayable = has_replayable_fields(type);
		else
			replayable = replayable_checks(get_element_type(type));
	}
	PG_FINALLY();
	{
		depth--;
	}
	PG_END_TRY();
	return replayable;
}

/* ---- expressions ---- */

static bool is_time(const SQLValueFunction *function)
{
	return TypeCategory(function->type) == TYPCATEGORY_DATETIME;
}

/* Whether the node is replayable if its arguments are. */
static bool is_replayable_node(Node *node)
{
	switch (nodeTag(node))
	{
		case T_Var:
			return ((Var *) node)->varattno >= 0;
		case T_FuncExpr:
			return is_replayable_call(((FuncExpr *) node)->funcid, ((FuncExpr *) node)->args);
		case T_OpExpr:
		case T_DistinctExpr:
		case T_NullIfExpr:
			return is_replayable_call(get_opcode(((OpExpr *) node)->opno), ((OpExpr *) node)->args);
		case T_SQLValueFunction:
			return is_time((SQLValueFunction *) node);
		case T_CoerceViaIO:
			return replayable_checks(exprType(node)) &&
				   !check_functions_in_node(node, is_unreplayable_io_function, NULL);
		case T_CoerceToDomain:
			return replayable_checks(exprType(node));
		case T_MinMaxExpr: /* calls the comparison function of its type */
			return is_built_in(exprType(node));
		case T_ScalarArrayOpExpr:
		case T_RowCompareExpr:
			return !check_functions_in_node(node, is_not_immutable_built_in, NULL);
		case T_ArrayCoerceExpr:
		case T_ArrayExpr:
		case T_BoolExpr:
		case T_BooleanTest:
		case T_CaseExpr:
		case T_CaseTestExpr:
		case T_CoalesceExpr:
		case T_CoerceToDomainValue:
		case T_CollateExpr:
		case T_Const:
		case T_ConvertRowtypeExpr:
		case T_FieldSelect:
		case T_NamedArgExpr:
		case T_NullTest:
		case T_RelabelType:
		case T_RowExpr:
		case T_SubscriptingRef:
			return true;
		default:
			return false;
	}
}

/* The planner adds the defaults of omitted arguments, which may be any expression. */
static Node *argument_defaults(const FuncExpr *call)
{
	HeapTuple tuple;
	Node *defaults = NULL;
	bool is_null;
	Datum stored;

	if (list_length(call->args) >= get_func_nargs(call->funcid))
		return NULL;
	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(call->funcid));
	stored = SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_proargdefaults, &is_null);
	if (!is_null)
		defaults = stringToNode(TextDatumGetCString(stored));
	ReleaseSysCache(tuple);
	return defaults;
}

/* No dependency keeps a trigger from changing such a type during a rewrite (event_triggers.c). */
static bool builds_row(Node *node)
{
	Oid element = get_base_element_type(exprType(node));

	return !IsA(node, Var) && !IsA(node, CoerceToDomainValue) &&
		   OidIsValid(get_typ_typrelid(OidIsValid(element) ? element : exprType(node)));
}

static bool find_unreplayable(Node *node, void *context)
{
	const FuncExpr *call = (const FuncExpr *) node;

	if (node == NULL)
		return false;
	if (IsA(node, List))
		return expression_tree_walker(node, find_unreplayable, context);
	/* The value of a type such as regclass is an OID of this node. */
	if (!is_replayable_node(node) || builds_row(node) || value_holds_oid_aliases(exprType(node)))
		return true;
	if (IsA(node, FuncExpr) && find_unreplayable(argument_defaults(call), context))
		return true;
	/* Text search functions use their configuration, and not its OID. */
	if (IsA(node, FuncExpr) && call->funcformat == COERCE_EXPLICIT_CALL &&
		list_length(call->args) > 1 && IsA(linitial(call->args), Const) &&
		exprType(linitial(call->args)) == REGCONFIGOID &&
		(call->funcresulttype == TSVECTOROID || call->funcresulttype == TSQUERYOID))
		return find_unreplayable((Node *) list_copy_tail(call->args, 1), context);
	return expression_tree_walker(node, find_unreplayable, context);
}

bool replayable_expression(Node *expression)
{
	return !find_unreplayable(expression, NULL) && !oid_hashes_in_expression(expression);
}

/* ---- literals ---- */

char *replayable_literal(Oid type, Datum value, bool is_null)
{
	Oid output;
	bool is_varlena;
	char *text;
	int level;

	if (is_null)
		return "NULL";
	/* Values of these types do not read back under those settings, and neither do their containers. */
	if ((!Array_nulls || xmloption != XMLOPTION_CONTENT) &&
		(getBaseType(type) == XMLOID || type_is_array_domain(type) || type_is_rowtype(type)))
		return NULL;
	level = NewGUCNestLevel();
	setting_save("DateStyle", "ISO");
	setting_save("IntervalStyle", "postgres");
	setting_save("extra_float_digits", "3");
	setting_save("search_path", "pg_catalog");
	getTypeOutputInfo(type, &output, &is_varlena);
	text = OidOutputFunctionCall(output, value);
	AtEOXact_GUC(true, level);
	return quote_literal_cstr(text);
}
