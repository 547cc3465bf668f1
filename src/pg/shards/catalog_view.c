/*
 * catalog_view.c: filters a query's catalog rows and replaces their columns (catalog_view.h).
 */
#include "catalog_view.h"

#include "placement.h"
#include "shard_tree.h"
#include "util/hash_table.h"
#include "util/var_query.h"

#include "catalog/index.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_seclabel.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* The questions for nodedb.shard_view(). Any other number is an index into replaced_columns. */
#define ASK_IS_VISIBLE (-1)
#define ASK_IS_UNMERGED (-2)
#define ASK_IS_VISIBLE_TYPE (-3) /* about a type instead of a relation */

static const struct
{
	Oid catalog;
	AttrNumber number;
	Oid type;
} replaced_columns[] = {
	{RelationRelationId, Anum_pg_class_relkind, CHAROID},
	{RelationRelationId, Anum_pg_class_relhassubclass, BOOLOID},
	{RelationRelationId, Anum_pg_class_relam, OIDOID},
	{RelationRelationId, Anum_pg_class_reltablespace, OIDOID},
	{RelationRelationId, Anum_pg_class_reltoastrelid, OIDOID},
	{RelationRelationId, Anum_pg_class_reloptions, TEXTARRAYOID},
	{SecLabelRelationId, Anum_pg_seclabel_objoid, OIDOID},
	{SecLabelRelationId, Anum_pg_seclabel_objsubid, INT4OID},
	{SecLabelRelationId, Anum_pg_seclabel_label, TEXTOID},
};

/* ---- the function that changed queries call ---- */

PG_FUNCTION_INFO_V1(nodedb_shard_view);

static HeapTuple copy_first_shard(Oid relid, MemoryContext context)
{
	List *shards = find_inheritance_children(relid, NoLock);
	MemoryContext caller = MemoryContextSwitchTo(context);
	HeapTuple row =
		shards != NIL ? SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(linitial_oid(shards))) : NULL;

	MemoryContextSwitchTo(caller);
	return row;
}

/* Without this cache, a listing would take quadratic time in the number of shards. */
static const ViewedRelation *view_relation(FmgrInfo *function, Oid relid, CatalogView view)
{
	ViewedRelation viewed = {relid};
	ViewedRelation *known;
	bool is_merged = false;
	char kind;

	if (function->fn_extra == NULL)
		function->fn_extra = hash_table_create("nodedb viewed relations", 64, sizeof(Oid),
											   sizeof(ViewedRelation), function->fn_mcxt);
	known = hash_search(function->fn_extra, &relid, HASH_FIND, NULL);
	if (known != NULL)
		return known;
	kind = get_rel_relkind(relid);
	if (kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX)
	{
		const ViewedRelation *table = view_relation(function, IndexGetRelation(relid, true), view);

		viewed.is_hidden = table->is_hidden;
		is_merged = table->first_shard != NULL;
	}
	else if (kind == RELKIND_RELATION)
		viewed.is_hidden =
			view_relation(function, shard_tree_parent(relid), view)->first_shard != NULL;
	else if (view != VIEW_OF_PARTITIONS || get_rel_relispartition(relid))
		is_merged = shard_tree_is_sharded(relid);
	if (is_merged)
		viewed.first_shard = copy_first_shard(relid, function->fn_mcxt);
	known = hash_search(function->fn_extra, &relid, HASH_ENTER, NULL);
	*known = viewed;
	return known;
}

static Datum with_note(const char *label, const char *note)
{
	return CStringGetTextDatum(placement_of_label(label) != 0 ? psprintf("%s; %s", label, note)
															  : label);
}

static Oid relation_of_type(Oid type)
{
	Oid element = get_element_type(type);

	return get_typ_typrelid(OidIsValid(element) ? element : type);
}

/* shard_view(value, relation, question, view) returns the value, or what replaces it. */
Datum nodedb_shard_view(PG_FUNCTION_ARGS)
{
	int question = PG_GETARG_INT32(2);
	CatalogView view = PG_GETARG_INT32(3);
	Oid object = PG_ARGISNULL(1) ? InvalidOid : PG_GETARG_OID(1);
	Oid relid = question == ASK_IS_VISIBLE_TYPE ? relation_of_type(object) : object;
	const ViewedRelation *viewed =
		view == VIEW_OF_DUMP ? shard_dump_find(relid) : view_relation(fcinfo->flinfo, relid, view);

	if (question >= (int) lengthof(replaced_columns) ||
		get_fn_expr_rettype(fcinfo->flinfo) !=
			(question < 0 ? BOOLOID : replaced_columns[question].type))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid arguments for an internal function")));
	if (viewed != NULL)
	{
		AttrNumber column;

		if (question < 0)
			PG_RETURN_BOOL(question != ASK_IS_UNMERGED ? !viewed->is_hidden
													   : viewed->first_shard == NULL);
		column = replaced_columns[question].number;
		if (replaced_columns[question].catalog == RelationRelationId && viewed->first_shard != NULL)
			return SysCacheGetAttr(RELOID, viewed->first_shard, column, &fcinfo->isnull);
		if (replaced_columns[question].catalog == SecLabelRelationId && viewed->label != NULL)
			return column == Anum_pg_seclabel_label	   ? PointerGetDatum(viewed->label)
				   : column == Anum_pg_seclabel_objoid ? ObjectIdGetDatum(viewed->labeled_table)
													   : Int32GetDatum(viewed->labeled_column);
		if (replaced_columns[question].type == TEXTOID && viewed->note != NULL && !PG_ARGISNULL(0))
			return with_note(TextDatumGetCString(PG_GETARG_DATUM(0)), viewed->note);
	}
	fcinfo->isnull = PG_ARGISNULL(0);
	return PG_GETARG_DATUM(0);
}

/* ---- expressions ---- */

typedef struct Change
{
	CatalogView view;
	Oid function;
	List *queries;		/* the enclosing ones, innermost first */
	List *replacements; /* the CaseExprs that stand for columns of pg_class */
} Change;

/* A copy keeps what the column's node says about outer joins. */
Var *catalog_view_column_beside(const Var *column, AttrNumber number, Oid type)
{
	Var *other = copyObjectImpl(column);

	other->varattno = other->varattnosyn = number;
	other->varnosyn = other->varno;
	other->vartype = type;
	other->varcollid = InvalidOid;
	return other;
}

static Var *make_column(int table, AttrNumber column, Oid type)
{
	return makeVar(table, column, type, -1, InvalidOid, 0);
}

static Const *make_integer(int value)
{
	return makeConst(INT4OID, -1, InvalidOid, sizeof(int32), Int32GetDatum(value), false, true);
}

static Expr *call_view(const Change *change, Node *value, Var *relid, int question)
{
	return (Expr *) makeFuncExpr(
		change->function, exprType(value),
		list_make4(value, relid, make_integer(question), make_integer(change->view)),
		exprCollation(value), InvalidOid, COERCE_EXPLICIT_CALL);
}

static Expr *make_choice(Expr *condition, Expr *if_true, Node *otherwise)
{
	CaseWhen *when = makeNode(CaseWhen);
	CaseExpr *choice = makeNode(CaseExpr);

	when->expr = condition;
	when->result = if_true;
	choice->casetype = exprType(otherwise);
	choice->casecollid = exprCollation(otherwise);
	choice->args = list_make1(when);
	choice->defresult = (Expr *) otherwise;
	return (Expr *) choice;
}

/* The planner assumes that this form of a condition passes nearly all rows. */
static Expr *as_weak_filter(Expr *condition)
{
	NullTest *test = makeNode(NullTest);

	test->arg =
		make_choice(condition, (Expr *) makeBoolConst(true, false), makeBoolConst(false, true));
	test->nulltesttype = IS_NOT_NULL;
	return (Expr *) test;
}

/* ---- rows ---- */

static Expr *ask_about(const Change *change, int table, AttrNumber column, int question)
{
	return call_view(change, makeBoolConst(true, false), make_column(table, column, OIDOID),
					 question);
}

static Expr *make_constraint_filter(const Change *change, int table)
{
	Expr *filter = make_andclause(
		list_make2(ask_about(change, table, Anum_pg_constraint_conrelid, ASK_IS_VISIBLE),
				   ask_about(change, table, Anum_pg_constraint_confrelid, ASK_IS_VISIBLE)));
	List *operands = list_make2(
		make_column(table, Anum_pg_constraint_contype, CHAROID),
		makeConst(CHAROID, -1, InvalidOid, 1, CharGetDatum(CONSTRAINT_FOREIGN), false, true));

	if (change->view != VIEW_OF_CONSTRAINTS)
		return filter;
	return make_orclause(list_make2(
		makeFuncExpr(F_CHARNE, BOOLOID, operands, InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL),
		filter));
}

/* Returns NULL if the view has all rows of this table. */
static Expr *make_filter(const Change *change, Oid catalog, int table)
{
	if (catalog == ConstraintRelationId)
		return make_constraint_filter(change, table);
	if (change->view == VIEW_OF_CONSTRAINTS)
		return NULL;
	if (catalog == InheritsRelationId)
		return ask_about(change, table, Anum_pg_inherits_inhrelid, ASK_IS_VISIBLE);
	if (catalog == PartitionedRelationId)
		return ask_about(change, table, Anum_pg_partitioned_table_partrelid, ASK_IS_UNMERGED);
	if (catalog == TypeRelationId && change->view != VIEW_OF_DUMP)
		return ask_about(change, table, Anum_pg_type_oid, ASK_IS_VISIBLE_TYPE);
	if (catalog != RelationRelationId)
		return NULL;
	return make_orclause(list_make2(
		make_notclause((Expr *) make_column(table, Anum_pg_class_relispartition, BOOLOID)),
		ask_about(change, table, Anum_pg_class_oid, ASK_IS_VISIBLE)));
}

/* Unlike WHERE, these filters are also right below an outer join. */
static void filter_rows(const Change *change, Query *query)
{
	for (int number = 1; number <= list_length(query->rtable); number++)
	{
		RangeTblEntry *table = rt_fetch(number, query->rtable);
		Expr *filter = make_filter(change, table->relid, number);

		if (filter != NULL)
			table->securityQuals = lappend(table->securityQuals, as_weak_filter(filter));
	}
}

/* ---- columns ---- */

static Expr *has_children(const Var *column)
{
	return (Expr *) catalog_view_column_beside(column, Anum_pg_class_relhassubclass, BOOLOID);
}

static Node *replace_column(Change *change, Var *column)
{
	const Query *query = var_query(column, change->queries);
	Oid catalog = rt_fetch(column->varno, query->rtable)->relid;
	AttrNumber key = catalog == RelationRelationId ? Anum_pg_class_oid : Anum_pg_seclabel_objoid;

	for (int i = 0; i < (int) lengthof(replaced_columns); i++)
	{
		Expr *call;

		if (replaced_columns[i].catalog != catalog ||
			replaced_columns[i].number != column->varattno)
			continue;
		call = call_view(change, copyObjectImpl(column),
						 catalog_view_column_beside(column, key, OIDOID), i);
		if (catalog == SecLabelRelationId)
			return change->view == VIEW_OF_DUMP ? (Node *) call : (Node *) column;
		change->replacements =
			lappend(change->replacements, make_choice(has_children(column), call, (Node *) column));
		return llast(change->replacements);
	}
	return (Node *) column;
}

static List *operands_of(Node *node)
{
	if (node != NULL && IsA(node, OpExpr))
		return ((OpExpr *) node)->args;
	return node != NULL && IsA(node, ScalarArrayOpExpr) ? ((ScalarArrayOpExpr *) node)->args : NIL;
}

/* A replaced column has no statistics, so its comparison with constants also gets the real one. */
static Node *keep_estimates(const Change *change, Node *condition)
{
	List *operands = operands_of(condition);
	Node *real;
	Var *column;
	ListCell *cell;

	if (is_andclause(condition) || is_orclause(condition))
		foreach (cell, ((BoolExpr *) condition)->args)
			lfirst(cell) = keep_estimates(change, lfirst(cell));
	if (operands == NIL || !list_member_ptr(change->replacements, linitial(operands)) ||
		IsA(llast(operands), Var))
		return condition;
	real = copyObject(condition);
	column = (Var *) linitial_node(CaseExpr, operands_of(real))->defresult;
	linitial(operands_of(real)) = column;
	return (Node *) make_andclause(list_make2(make_orclause(list_make2(real, has_children(column))),
											  as_weak_filter((Expr *) condition)));
}

static Node *change_node(Node *node, Change *change)
{
	if (node == NULL)
		return NULL;
	if (IsA(node, Var) && change->view != VIEW_OF_CONSTRAINTS)
		return replace_column(change, (Var *) node);
	if (IsA(node, Query))
	{
		change->queries = lcons(node, change->queries);
		(void) query_tree_mutator((Query *) node, change_node, change,
								  QTW_DONT_COPY_QUERY | QTW_IGNORE_JOINALIASES);
		change->queries = list_delete_first(change->queries);
		filter_rows(change, (Query *) node);
		return node;
	}
	node = expression_tree_mutator(node, change_node, change);
	if (IsA(node, FromExpr))
		((FromExpr *) node)->quals = keep_estimates(change, ((FromExpr *) node)->quals);
	else if (IsA(node, JoinExpr) && ((JoinExpr *) node)->jointype != JOIN_FULL)
		((JoinExpr *) node)->quals = keep_estimates(change, ((JoinExpr *) node)->quals);
	return node;
}

void catalog_view_apply(Query *query, CatalogView view)
{
	const Oid types[] = {ANYELEMENTOID, OIDOID, INT4OID, INT4OID};
	Change change = {view, GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid,
										   CStringGetDatum("shard_view"),
										   PointerGetDatum(buildoidvector(types, lengthof(types))),
										   ObjectIdGetDatum(nodedb_schema_oid()))};

	(void) change_node((Node *) query, &change);
}
