/*
 * system_columns.c: gives ctid and tableoid the meanings that they had before a table was sharded.
 *
 * ctid becomes unique across the shards (shard_tid.h), and tableoid names the application's partition.
 * It names the shard in a table without partitions of its own, as in release 0.6, and next to
 * the view nodedb.shards. nodedb.show_shards turns both conversions off.
 *
 * Invariant: a policy counts as a statement of its own, so a query cannot change what its tableoid
 * means.
 */
#include "as_table.h"

#include "shard_tid.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"
#include "util/rights.h"
#include "util/user_code.h"
#include "util/var_query.h"

#include "access/sysattr.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "nodes/pathnodes.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"

PG_FUNCTION_INFO_V1(nodedb_shard_table_oid);

Datum nodedb_shard_table_oid(PG_FUNCTION_ARGS)
{
	ShardIdentity shard = shard_tree_identify(PG_GETARG_OID(0));

	PG_RETURN_OID(OidIsValid(shard.table) ? shard.table : PG_GETARG_OID(0));
}

typedef struct Mapping
{
	List *queries; /* the current query, then those around it */
	ParamListInfo parameters;
	bool shows_shards;	/* tableoid is neither converted nor refused */
	Oid partitioned;	/* a table whose tableoid has been converted */
	bool expects_shard; /* the statement compares the OID of a partition's shard */
} Mapping;

static List *non_inlinable_functions; /* their queries use system columns of shards */

/* ---- system columns ---- */

static bool is_column(const Node *node, AttrNumber number)
{
	return IsA(node, Var) && ((const Var *) node)->varattno == number;
}

static const RangeTblEntry *source_of(const Var *column, const Mapping *mapping)
{
	const Query *query = var_query(column, mapping->queries);

	return rt_fetch(column->varno, query->rtable);
}

/* If the expression is that column of a table with shards, this returns the table. */
static Oid find_table(const Node *node, AttrNumber number, const Mapping *mapping)
{
	const RangeTblEntry *table =
		is_column(node, number) ? source_of((const Var *) node, mapping) : NULL;
	const ListCell *cell;

	if (table != NULL && table->relkind == RELKIND_PARTITIONED_TABLE)
		foreach (cell, shard_tree_leaves(table->relid))
			if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_PARTITIONED_TABLE)
				return table->relid;
	return InvalidOid;
}

static bool is_ctid_of_shard(const Node *node, const Mapping *mapping)
{
	return is_column(node, SelfItemPointerAttributeNumber) &&
		   (OidIsValid(shard_tree_identify(source_of((const Var *) node, mapping)->relid).table) ||
			OidIsValid(find_table(node, SelfItemPointerAttributeNumber, mapping)));
}

static Node *number_ctid(Var *ctid)
{
	Var *shard = copyObject(ctid);

	shard->varattno = shard->varattnosyn = TableOidAttributeNumber;
	shard->vartype = OIDOID;
	return (Node *) makeFuncExpr(shard_tree_tid_function("numbered_ctid", OIDOID), TIDOID,
								 list_make2(shard, ctid), InvalidOid, InvalidOid,
								 COERCE_EXPLICIT_CALL);
}

static bool names_xmin(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, names_xmin, NULL, QTW_IGNORE_JOINALIASES);
	return is_column(node, MinTransactionIdAttributeNumber) ||
		   expression_tree_walker(node, names_xmin, NULL);
}

static bool names_sharded_column(Node *node, Mapping *mapping)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
	{
		Mapping inner = {lcons(node, list_copy(mapping->queries))};

		return query_tree_walker((Query *) node, names_sharded_column, &inner,
								 QTW_IGNORE_JOINALIASES);
	}
	return is_ctid_of_shard(node, mapping) ||
		   OidIsValid(find_table(node, TableOidAttributeNumber, mapping)) ||
		   expression_tree_walker(node, names_sharded_column, mapping);
}

static bool names_relation(Node *node, Oid *relid)
{
	if (node == NULL)
		return false;
	if (IsA(node, RangeTblEntry))
		return ((RangeTblEntry *) node)->relid == *relid;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, names_relation, relid, QTW_EXAMINE_RTES_BEFORE);
	return expression_tree_walker(node, names_relation, relid);
}

/* ---- what the statement expects ---- */

pg_noreturn static void refuse_table_oid(Oid relid, bool names_shard)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
		 errmsg("cannot use tableoid of sharded table \"%s\" in this way", get_rel_name(relid)),
		 names_shard
			 ? errdetail(
				   "Here tableoid names the row's shard, but the statement may expect its table.")
			 : errdetail("Here tableoid names the row's partition, but the statement "
						 "expects a shard."),
		 errhint("Name the partition in FROM, or compare the partition key. To work with shards, "
				 "set nodedb.show_shards.")));
}

/* The OIDs in an operand, if they are known now. */
static List *estimate_oids(Node *operand, const Mapping *mapping)
{
	PlannerGlobal global = {.type = T_PlannerGlobal, .boundParams = mapping->parameters};
	PlannerInfo root = {.type = T_PlannerInfo, .glob = &global};
	Oid type = exprType(operand);
	List *oids = NIL;
	const Const *value;
	ArrayIterator elements;
	NullableDatum element;

	if ((type != OIDOID && type != OIDARRAYOID) || contain_var_clause(operand) ||
		contain_subplans(operand))
		return NIL;
	value = (const Const *) estimate_expression_value(&root, operand);
	if (!IsA(value, Const) || value->constisnull)
		return NIL;
	if (type == OIDOID)
		return list_make1_oid(DatumGetObjectId(value->constvalue));
	elements = array_create_iterator(DatumGetArrayTypeP(value->constvalue), 0, NULL);
	while (array_iterate(elements, &element.value, &element.isnull))
		oids = list_append_unique_oid(oids, DatumGetObjectId(element.value));
	return oids;
}

static void note_comparison(const Node *column, Node *other, Mapping *mapping)
{
	const ListCell *cell;

	while (IsA(column, RelabelType))
		column = (const Node *) ((const RelabelType *) column)->arg;
	foreach (cell, estimate_oids(other, mapping))
	{
		Oid relid = lfirst_oid(cell);

		if (shard_tree_is_sharded(relid) &&
			OidIsValid(find_table(column, TableOidAttributeNumber, mapping)))
			refuse_table_oid(relid, true);
		mapping->expects_shard |=
			shard_tree_is_shard(relid) && get_rel_relispartition(shard_tree_parent(relid));
	}
}

static void note_expression(const Node *node, Mapping *mapping)
{
	const List *operands = NIL;

	if (IsA(node, OpExpr) || IsA(node, DistinctExpr))
		operands = ((const OpExpr *) node)->args;
	else if (IsA(node, ScalarArrayOpExpr))
		operands = ((const ScalarArrayOpExpr *) node)->args;
	if (list_length(operands) == 2)
	{
		note_comparison(linitial(operands), lsecond(operands), mapping);
		note_comparison(lsecond(operands), linitial(operands), mapping);
	}
}

static bool has_statement_trigger(Oid relid, CmdType command)
{
	Relation rel = table_open(relid, AccessShareLock);
	const TriggerDesc *triggers = rel->trigdesc;
	bool result =
		triggers != NULL &&
		(command == CMD_UPDATE
			 ? triggers->trig_update_before_statement || triggers->trig_update_after_statement
			 : triggers->trig_delete_before_statement || triggers->trig_delete_after_statement);

	table_close(rel, NoLock);
	return result;
}

/* The updatable cursors of psqlODBC change a row by its ctid, in the table that tableoid names. */
static void check_change_by_ctid(const Var *ctid, const Mapping *mapping)
{
	const Query *query = var_query(ctid, mapping->queries);
	Oid shard = source_of(ctid, mapping)->relid;
	Oid table = shard_tree_identify(shard).table;

	if ((query->commandType == CMD_UPDATE || query->commandType == CMD_DELETE) &&
		ctid->varno == query->resultRelation && !mapping->shows_shards && OidIsValid(table) &&
		has_statement_trigger(table, query->commandType))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot change shard \"%s\" by ctid", get_rel_name(shard)),
				 errdetail("The statement triggers of table \"%s\" would not fire.",
						   get_rel_name(table)),
				 errhint("Name the table instead. To work with shards, set nodedb.show_shards.")));
}

/* ---- the statement ---- */

static Node *map_columns(Node *node, Mapping *mapping);

/* Converts a query, or the inside of an expression, independently of what surrounds it. */
static Node *map_part(Node *node, const Mapping *around, bool shows_shards)
{
	Mapping mapping = {list_copy(around->queries), around->parameters, shows_shards};

	node = IsA(node, Query) ? map_columns(node, &mapping)
							: expression_tree_mutator(node, map_columns, &mapping);
	if (OidIsValid(mapping.partitioned) && mapping.expects_shard)
		refuse_table_oid(mapping.partitioned, false);
	return node;
}

/* Whether this calls a function that has no meaning for a sharded partition as a whole. */
static bool asks_about_shard(const Node *node)
{
	const FuncExpr *call = (const FuncExpr *) node;

	return IsA(node, FuncExpr) && get_func_namespace(call->funcid) == nodedb_schema_oid() &&
		   (strcmp(get_func_name(call->funcid), "table_group") == 0 ||
			strcmp(get_func_name(call->funcid), "discard_row") == 0);
}

static bool is_policy(const Node *node, const Query *query)
{
	const ListCell *cell;

	foreach (cell, IsA(node, List) ? query->rtable : NIL)
		if (node == (Node *) lfirst_node(RangeTblEntry, cell)->securityQuals)
			return true;
	return IsA(node, WithCheckOption);
}

static Node *map_columns(Node *node, Mapping *mapping)
{
	Oid table;

	if (node == NULL)
		return NULL;
	if (IsA(node, Query))
	{
		mapping->queries = lcons(node, mapping->queries);
		(void) query_tree_mutator((Query *) node, map_columns, mapping, QTW_DONT_COPY_QUERY);
		mapping->queries = list_delete_first(mapping->queries);
		return node;
	}
	if (is_policy(node, linitial(mapping->queries)))
		return map_part(node, mapping, false);
	if (asks_about_shard(node))
		return map_part(node, mapping, true);
	if (is_ctid_of_shard(node, mapping) && shard_tid_is_enabled())
	{
		check_change_by_ctid((Var *) node, mapping);
		return number_ctid((Var *) node);
	}
	if (mapping->shows_shards)
		return expression_tree_mutator(node, map_columns, mapping);
	table = find_table(node, TableOidAttributeNumber, mapping);
	if (OidIsValid(table) && (get_rel_relispartition(table) || !shard_tree_is_sharded(table)))
	{
		mapping->partitioned = table;
		return (Node *) makeFuncExpr(shard_tree_function("shard_table_oid"), OIDOID,
									 list_make1(node), InvalidOid, InvalidOid,
									 COERCE_EXPLICIT_CALL);
	}
	node = expression_tree_mutator(node, map_columns, mapping);
	note_expression(node, mapping);
	return node;
}

/* Returns the query that the planner would put in the place of a function in FROM, or NULL. */
static Query *preview_inlining(const RangeTblEntry *source, Query *statement)
{
	const FuncExpr *call =
		(FuncExpr *) linitial_node(RangeTblFunction, source->functions)->funcexpr;
	PlannerGlobal global = {.type = T_PlannerGlobal};
	PlannerInfo root = {.type = T_PlannerInfo, .glob = &global, .parse = statement};
	RangeTblEntry *copy;
	RangeTblFunction *function;
	ListCell *cell;

	if (!IsA(call, FuncExpr) || call->funcid < FirstNormalObjectId ||
		user_code_language(call->funcid) != SQLlanguageId)
		return NULL;
	copy = copyObjectImpl(source);
	function = linitial(copy->functions);
	function->funcexpr = eval_const_expressions(&root, function->funcexpr);
	if (!IsA(function->funcexpr, FuncExpr))
		return NULL;
	/* A recursive function's arguments may be what keeps the planner from inlining it forever. */
	if (contain_volatile_functions(function->funcexpr) || contain_subplans(function->funcexpr))
		return NULL;
	/* They belong to the calling query. */
	foreach (cell, ((FuncExpr *) function->funcexpr)->args)
		lfirst(cell) = makeNullConst(exprType(lfirst(cell)), -1, exprCollation(lfirst(cell)));
	return inline_set_returning_function(&root, copy);
}

/* A function can also get a system column from a view or a policy, so its text does not suffice. */
static bool find_non_inlinable_functions(Node *node, Query *statement)
{
	const RangeTblEntry *source = (RangeTblEntry *) node;
	const FuncExpr *call;
	MemoryContext caller;
	Node *body;

	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, find_non_inlinable_functions, statement,
								 QTW_EXAMINE_RTES_BEFORE | QTW_IGNORE_JOINALIASES);
	if (!IsA(node, RangeTblEntry))
		return expression_tree_walker(node, find_non_inlinable_functions, statement);
	body = source->rtekind == RTE_FUNCTION ? (Node *) preview_inlining(source, statement) : NULL;
	if (!names_sharded_column(body, &(Mapping){0}))
		return find_non_inlinable_functions(body, statement);
	call = (FuncExpr *) linitial_node(RangeTblFunction, source->functions)->funcexpr;
	caller = MemoryContextSwitchTo(TopMemoryContext);
	non_inlinable_functions = lappend_oid(non_inlinable_functions, call->funcid);
	MemoryContextSwitchTo(caller);
	return false;
}

PlannedStmt *shard_system_columns_plan(Query *query, PlannerCall *call)
{
	Mapping outside = {.parameters = call->params};

	if (!shard_tree_may_exist())
		return planner_next(query, call);
	(void) find_non_inlinable_functions((Node *) query, query);
	if (names_sharded_column((Node *) query, &outside) && !rights_are_nodedbs() &&
		shard_tree_is_supported())
	{
		Oid shards_view = get_relname_relid("shards", nodedb_schema_oid());

		(void) map_part((Node *) query, &outside,
						nodedb_show_shards || names_relation((Node *) query, &shards_view));
	}
	return planner_next(query, call);
}

/* Neither this file nor activity/xids.c would see the query of an inlined function. */
bool shard_system_columns_wants_call(Oid function)
{
	HeapTuple row;
	Datum body;
	bool is_text;
	bool is_wanted;
	const char *source;

	if (function < FirstNormalObjectId || user_code_language(function) != SQLlanguageId ||
		!get_func_retset(function))
		return false;
	if (list_member_oid(non_inlinable_functions, function))
		return true;
	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	body = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosqlbody, &is_text);
	source = TextDatumGetCString(
		is_text ? SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosrc, &(bool){false}) : body);
	is_wanted =
		is_text ? strcasestr(source, "xmin") != NULL : names_xmin(stringToNode(source), NULL);
	ReleaseSysCache(row);
	return is_wanted;
}

/* ---- expressions that the planner does not see ---- */

const char *shard_system_columns_find_misuse(Oid relid, bool only_new)
{
	SysScanDesc scan = catalog_scan_dependents(RelationRelationId, relid);
	const char *problem = NULL;
	HeapTuple row;

	while (problem == NULL && (row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_depend *use = (Form_pg_depend) GETSTRUCT(row);

		if ((use->refobjsubid == TableOidAttributeNumber ||
			 use->refobjsubid == SelfItemPointerAttributeNumber) &&
			(use->classid == TriggerRelationId || use->classid == ConstraintRelationId ||
			 use->classid == AttrDefaultRelationId) &&
			(!only_new || TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data))))
			problem =
				psprintf("In %s, tableoid and ctid would refer to the row's shard.",
						 getObjectDescription(&(ObjectAddress){use->classid, use->objid}, false));
	}
	catalog_scan_end(scan);
	/* The copy of a parent's trigger does not depend on the columns. */
	if (problem == NULL && get_rel_relispartition(relid))
		return shard_system_columns_find_misuse(shard_tree_parent(relid), only_new);
	return problem;
}

void shard_system_columns_check_altered(Oid relid)
{
	const ListCell *cell;

	if (nodedb_show_shards || get_rel_relkind(relid) != RELKIND_PARTITIONED_TABLE)
		return;
	CommandCounterIncrement();
	foreach (cell, shard_tree_leaves(relid))
	{
		const char *problem = get_rel_relkind(lfirst_oid(cell)) == RELKIND_PARTITIONED_TABLE
								  ? shard_system_columns_find_misuse(lfirst_oid(cell), true)
								  : NULL;

		if (problem != NULL)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot use system columns in the definition of sharded table \"%s\"",
							get_rel_name(relid)),
					 errdetail("%s", problem),
					 errhint("Compare a key instead, or move the test into a trigger function.")));
	}
}
