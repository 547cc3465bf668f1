/*
 * listing.c: chooses the view of the catalogs that a query gets (catalog_view.h).
 *
 * A *listing* is a query with a condition on pg_class.relkind, pg_constraint.connamespace or
 * pg_trigger.tgisinternal, as in pg_tables and information_schema, or one that asks for all relations
 * of some schemas. It sees plain tables. Scripts also look for shards, so:
 *
 * 1. nodedb itself, and queries that are about storage or name a shard, see the real catalogs.
 *    The columns of a view or a subquery count only if the query uses them.
 * 2. A listing that can only return partitions or their parents sees the shards of top-level tables.
 * 3. Any other query sees the shards, but not their derived foreign keys.
 */
#include "as_table.h"
#include "util/var_query.h"

#include "catalog_view.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"
#include "util/rights.h"
#include "util/user_code.h"

#include "access/sysattr.h"
#include "catalog/catalog.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_am.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"

/* ---- what a query reads ---- */

typedef struct Findings
{
	bool is_listing;
	bool picks_schemas;
	bool picks_relations; /* by their names, OIDs or locks */
	bool reads_constraints;
	bool tests_constraint_parent;
	Bitmapset *letters;	  /* its constants of type "char" */
	List *used_outputs;	  /* the TargetEntry nodes that have been examined */
	List *tested_outputs; /* the same, for uses in a condition */
} Findings;

typedef struct Survey
{
	Findings *found;
	List *queries; /* the enclosing ones, innermost first */
	bool is_in_condition;
	bool is_in_filter; /* in WHERE, or in the condition of an inner join */
} Survey;

static Oid catalog_of(const Var *var, const Survey *survey)
{
	const Query *query = var_query(var, survey->queries);

	return rt_fetch(var->varno, query->rtable)->relid;
}

static void note_column(const Var *var, const Survey *survey)
{
	const Query *query = var_query(var, survey->queries);
	const RangeTblEntry *table = rt_fetch(var->varno, query->rtable);
	AttrNumber tested = survey->is_in_condition ? var->varattno : InvalidAttrNumber;
	Oid catalog = table->relid;

	if (table->rtekind == RTE_SUBQUERY && tested > 0)
	{
		const TargetEntry *source = get_tle_by_resno(table->subquery->targetList, tested);

		catalog = source->resorigtbl;
		tested = source->resorigcol;
	}
	if (catalog == RelationRelationId)
		survey->found->is_listing |= tested == Anum_pg_class_relkind;
	if (catalog == TriggerRelationId)
		survey->found->is_listing |= tested == Anum_pg_trigger_tgisinternal;
	if (catalog != ConstraintRelationId)
		return;
	survey->found->reads_constraints = true;
	survey->found->is_listing |= tested == Anum_pg_constraint_connamespace;
	survey->found->tests_constraint_parent |= tested == Anum_pg_constraint_conparentid;
}

static bool is_wildcard(const Node *value)
{
	return IsA(value, Const) && exprType(value) == TEXTOID && !((Const *) value)->constisnull &&
		   strcmp(TextDatumGetCString(((Const *) value)->constvalue), "%") == 0;
}

/* A comparison of two columns is a join, which picks nothing. */
static void note_comparison(const List *operands, const Survey *survey)
{
	const Var *column = (Var *) strip_implicit_coercions(linitial(operands));
	Node *value = strip_implicit_coercions(llast(operands));
	Oid catalog;

	if (!survey->is_in_condition || !IsA(column, Var) || IsA(value, Var))
		return;
	catalog = catalog_of(column, survey);
	if (catalog == NamespaceRelationId ||
		(catalog == RelationRelationId && column->varattno == Anum_pg_class_relnamespace))
		survey->found->picks_schemas = true;
	else if (catalog == RelationRelationId && !is_wildcard(value))
		survey->found->picks_relations = true;
}

static bool is_storage_column(AttrNumber number)
{
	return number == Anum_pg_class_relfilenode || number == Anum_pg_class_reltoastrelid ||
		   number == Anum_pg_class_relfrozenxid || number == Anum_pg_class_relminmxid;
}

/* From a whole row of pg_class, as in (c).relfrozenxid or to_json(c) ->> 'relfrozenxid'. */
static bool extracts_storage_column(const Node *node)
{
	const FieldSelect *field = (const FieldSelect *) node;
	const Const *key = (const Const *) node;
	NameData name;

	if (IsA(node, FieldSelect))
		return exprType((Node *) field->arg) == RelationRelation_Rowtype_Id &&
			   is_storage_column(field->fieldnum);
	if (!IsA(node, Const) || key->consttype != TEXTOID || key->constisnull)
		return false;
	namestrcpy(&name, TextDatumGetCString(key->constvalue));
	return is_storage_column(get_attnum(RelationRelationId, NameStr(name)));
}

static bool is_about_storage(const Var *var, const Survey *survey)
{
	Oid catalog = catalog_of(var, survey);

	if (var->varattno == TableOidAttributeNumber)
		return !IsCatalogRelationOid(catalog);
	if (catalog != RelationRelationId)
		return catalog == AccessMethodRelationId && survey->is_in_filter;
	if (var->varattno == Anum_pg_class_relam)
		return survey->is_in_filter;
	return is_storage_column(var->varattno);
}

/* A join with pg_am only fetches a name, as for the description of an index. */
static bool joins_access_method(const Node *node, const Survey *survey)
{
	bool joins = false;
	ListCell *cell;

	foreach (cell, IsA(node, OpExpr) ? ((const OpExpr *) node)->args : NIL)
	{
		if (!IsA(lfirst(cell), Var) || exprType(lfirst(cell)) != OIDOID)
			return false;
		joins |= catalog_of(lfirst(cell), survey) == AccessMethodRelationId;
	}
	return joins;
}

static bool names_shard(const Const *value)
{
	if (value->consttype == NAMEOID)
		return shard_tree_is_shard(RelnameGetRelid(NameStr(*DatumGetName(value->constvalue))));
	return (value->consttype == OIDOID || value->consttype == REGCLASSOID) &&
		   shard_tree_is_shard(DatumGetObjectId(value->constvalue));
}

static bool has_prefix(const char *text, const char *prefix)
{
	return text != NULL && strncmp(text, prefix, strlen(prefix)) == 0;
}

static bool is_storage_function(Oid function)
{
	static const char *const prefixes[] = {"pg_stat_get_",
										   "pg_partition_",
										   "pg_relation_file",
										   "pgstat",
										   "pg_relpages",
										   "pg_prewarm",
										   "pg_freespace",
										   "pg_visibility",
										   "pg_check_frozen",
										   "pg_check_visible",
										   "pg_truncate_visibility",
										   "verify_heapam",
										   "get_raw_page",
										   "bt_index_",
										   "bt_metap",
										   "bt_page_",
										   "brin_summarize_",
										   "gin_clean_pending",
										   "gin_index_check"};
	const char *name = get_func_name(function);

	for (int i = 0; i < (int) lengthof(prefixes); i++)
		if (has_prefix(name, prefixes[i]))
			return true;
	return get_func_namespace(function) == nodedb_schema_oid();
}

static bool needs_real_catalogs(Node *node, Survey *survey);

/* For a column of the survey's innermost query, or for all its columns if the number is 0. */
static bool output_needs_real_catalogs(AttrNumber number, Survey *survey)
{
	List **examined =
		survey->is_in_condition ? &survey->found->tested_outputs : &survey->found->used_outputs;
	ListCell *cell;

	foreach (cell, linitial_node(Query, survey->queries)->targetList)
	{
		TargetEntry *output = lfirst(cell);

		if ((number != 0 && number != output->resno) || list_member_ptr(*examined, output))
			continue;
		*examined = lappend(*examined, output);
		if (needs_real_catalogs((Node *) output->expr, survey))
			return true;
	}
	return false;
}

static bool source_needs_real_catalogs(const Var *var, const Survey *survey)
{
	Survey inner = {survey->found, list_copy_tail(survey->queries, (int) var->varlevelsup),
					survey->is_in_condition && var->varattno > 0};
	const RangeTblEntry *table = rt_fetch(var->varno, linitial_node(Query, inner.queries)->rtable);
	Node *source = (Node *) table->subquery;
	ListCell *cell;

	if (table->rtekind == RTE_JOIN)
		return needs_real_catalogs(var->varattno > 0
									   ? list_nth(table->joinaliasvars, var->varattno - 1)
									   : (Node *) table->joinaliasvars,
								   &inner);
	if (table->rtekind == RTE_CTE)
	{
		inner.queries = list_copy_tail(inner.queries, (int) table->ctelevelsup);
		foreach (cell, linitial_node(Query, inner.queries)->cteList)
			if (strcmp(lfirst_node(CommonTableExpr, cell)->ctename, table->ctename) == 0)
				source = lfirst_node(CommonTableExpr, cell)->ctequery;
	}
	inner.queries = lcons(source, inner.queries);
	return source != NULL && output_needs_real_catalogs(var->varattno, &inner);
}

static bool query_needs_real_catalogs(Query *query, bool uses_all_outputs, const Survey *survey)
{
	Survey inner = {survey->found, lcons(query, list_copy(survey->queries))};
	Query rest = *query;
	bool needs = query->resultRelation > 0 &&
				 IsCatalogRelationOid(rt_fetch(query->resultRelation, query->rtable)->relid);
	ListCell *cell;

	check_stack_depth();
	foreach (cell, query->targetList)
		if (uses_all_outputs || query->commandType != CMD_SELECT ||
			lfirst_node(TargetEntry, cell)->ressortgroupref != 0)
			needs |= output_needs_real_catalogs(lfirst_node(TargetEntry, cell)->resno, &inner);
	foreach (cell, query->rtable)
	{
		const RangeTblEntry *table = lfirst(cell);

		needs |= table->relkind == RELKIND_VIEW &&
				 get_rel_namespace(table->relid) == nodedb_schema_oid();
		if (table->rtekind == RTE_SUBQUERY)
			needs |=
				query_needs_real_catalogs(table->subquery, query->setOperations != NULL, &inner);
	}
	foreach (cell, query->cteList)
		needs |= query_needs_real_catalogs((Query *) lfirst_node(CommonTableExpr, cell)->ctequery,
										   false, &inner);
	rest.targetList = NIL;
	return needs || query_tree_walker(&rest, needs_real_catalogs, &inner,
									  QTW_IGNORE_JOINALIASES | QTW_IGNORE_RC_SUBQUERIES);
}

static bool needs_real_catalogs(Node *node, Survey *survey)
{
	if (node == NULL || joins_access_method(node, survey))
		return false;
	if (extracts_storage_column(node))
		return true;
	if (IsA(node, Query))
		return query_needs_real_catalogs((Query *) node, true, survey);
	if (IsA(node, FromExpr) || IsA(node, JoinExpr))
	{
		Survey inner = {survey->found, survey->queries, true,
						IsA(node, FromExpr) || ((JoinExpr *) node)->jointype == JOIN_INNER};

		return expression_tree_walker(node, needs_real_catalogs, &inner);
	}
	if (IsA(node, Var))
	{
		note_column((Var *) node, survey);
		return is_about_storage((Var *) node, survey) ||
			   source_needs_real_catalogs((Var *) node, survey);
	}
	if (IsA(node, Const) && !((Const *) node)->constisnull)
	{
		if (exprType(node) == CHAROID)
			survey->found->letters =
				bms_add_member(survey->found->letters, DatumGetUInt8(((Const *) node)->constvalue));
		return names_shard((Const *) node);
	}
	if (IsA(node, OpExpr))
		note_comparison(((OpExpr *) node)->args, survey);
	if (IsA(node, ScalarArrayOpExpr))
		note_comparison(((ScalarArrayOpExpr *) node)->args, survey);
	if (IsA(node, FuncExpr) && ((FuncExpr *) node)->funcid == F_PG_LOCK_STATUS)
		survey->found->picks_relations = true;
	if (IsA(node, FuncExpr) && is_storage_function(((FuncExpr *) node)->funcid))
		return true;
	return expression_tree_walker(node, needs_real_catalogs, survey);
}

/* ---- whether it asks for partitions ---- */

static bool requires_partitions(Node *node, Query *query);

static bool query_requires_partitions(Query *query)
{
	return query != NULL &&
		   (requires_partitions((Node *) query->jointree, query) ||
			requires_partitions(query->setOperations, query) ||
			(query->commandType == CMD_SELECT && query->jointree->fromlist == NIL &&
			 requires_partitions((Node *) query->targetList, query)));
}

static bool table_requires_partitions(const RangeTblEntry *table, const Query *query)
{
	ListCell *cell;

	foreach (cell, table->rtekind == RTE_CTE && table->ctelevelsup == 0 ? query->cteList : NIL)
		if (strcmp(lfirst_node(CommonTableExpr, cell)->ctename, table->ctename) == 0)
			return query_requires_partitions(
				(Query *) lfirst_node(CommonTableExpr, cell)->ctequery);
	return table->relid == InheritsRelationId || table->relid == PartitionedRelationId ||
		   query_requires_partitions(table->subquery);
}

/* This skips all that can also exclude rows, such as NOT, EXCEPT and the rest of an outer join. */
static bool requires_partitions(Node *node, Query *query)
{
	bool descends = false;

	switch (node != NULL ? nodeTag(node) : T_Invalid)
	{
		case T_Query:
			return query_requires_partitions((Query *) node);
		case T_RangeTblRef:
			return table_requires_partitions(
				rt_fetch(((RangeTblRef *) node)->rtindex, query->rtable), query);
		case T_Var:
			return ((Var *) node)->varlevelsup == 0 &&
				   ((Var *) node)->varattno == Anum_pg_class_relispartition &&
				   rt_fetch(((Var *) node)->varno, query->rtable)->relid == RelationRelationId;
		case T_JoinExpr:
			if (((JoinExpr *) node)->jointype == JOIN_LEFT)
				return requires_partitions(((JoinExpr *) node)->larg, query);
			descends = ((JoinExpr *) node)->jointype == JOIN_INNER;
			break;
		case T_SetOperationStmt:
			descends = ((SetOperationStmt *) node)->op != SETOP_EXCEPT;
			break;
		case T_SubLink:
			descends = ((SubLink *) node)->subLinkType != ALL_SUBLINK;
			break;
		case T_BooleanTest:
			descends = ((BooleanTest *) node)->booltesttype == IS_TRUE;
			break;
		case T_OpExpr:
			descends = ((OpExpr *) node)->opno == BooleanEqualOperator &&
					   list_member(((OpExpr *) node)->args, makeBoolConst(true, false));
			break;
		case T_List:
		case T_FromExpr:
		case T_TargetEntry:
			descends = true;
			break;
		default:
			descends = is_andclause(node);
	}
	return descends && expression_tree_walker(node, requires_partitions, query);
}

static bool names_only_partitioned_kinds(const Findings *found)
{
	return !found->reads_constraints && found->letters != NULL &&
		   bms_is_subset(found->letters,
						 bms_add_member(bms_make_singleton(RELKIND_PARTITIONED_TABLE),
										RELKIND_PARTITIONED_INDEX));
}

/* ---- the choice ---- */

/* From version 17 on, PostgreSQL sets the same path for the query of a materialized view. */
static bool has_path_of_own_functions(void)
{
	return strcmp(namespace_search_path, RIGHTS_OWN_PATH) == 0 &&
		   (!InSecurityRestrictedOperation() || user_code_may_be_running());
}

static bool session_sees_shards(void)
{
	return nodedb_show_shards || MyBackendType != B_BACKEND || apply_active ||
		   has_path_of_own_functions() ||
		   strspn(namespace_search_path, "\"") == strlen(namespace_search_path);
}

static bool database_has_shards(void)
{
	SysScanDesc scan = catalog_scan_all(PartitionedRelationId);
	HeapTuple row;
	bool found = false;

	while (!found && (row = systable_getnext(scan)) != NULL)
		found = shard_tree_is_sharded(((Form_pg_partitioned_table) GETSTRUCT(row))->partrelid);
	catalog_scan_end(scan);
	return found;
}

bool listing_needs_real_catalogs(Query *query)
{
	return rights_are_nodedbs() || !shard_tree_is_supported() || session_sees_shards() ||
		   needs_real_catalogs((Node *) query, &(Survey){&(Findings){0}});
}

void listing_hide_shards(Query *query)
{
	Findings found = {0};
	bool wants_partitions;

	if (rights_are_nodedbs() || !shard_tree_is_supported())
		return;
	if (shard_dump_is_running() && MyBackendType == B_BACKEND)
	{
		shard_dump_adapt_query(query, database_has_shards());
		return;
	}
	if (session_sees_shards() || !database_has_shards() ||
		query_needs_real_catalogs(query, true, &(Survey){&found}))
		return;
	wants_partitions = query_requires_partitions(query) || names_only_partitioned_kinds(&found);
	if (found.is_listing || (found.picks_schemas && !found.picks_relations))
		catalog_view_apply(query, wants_partitions ? VIEW_OF_PARTITIONS : VIEW_OF_TABLES);
	else if (found.reads_constraints && !found.tests_constraint_parent && !wants_partitions)
		catalog_view_apply(query, VIEW_OF_CONSTRAINTS);
}

/* ---- pg_partition_tree() ---- */

enum
{
	TREE_RELID,
	TREE_PARENT,
	TREE_IS_LEAF,
	TREE_LEVEL,
	TREE_COLUMNS
};

static bool is_sharded_partition(Oid relid)
{
	if (get_rel_relkind(relid) == RELKIND_PARTITIONED_INDEX)
		relid = IndexGetRelation(relid, true);
	return get_rel_relispartition(relid) && shard_tree_is_sharded(relid);
}

PG_FUNCTION_INFO_V1(listing_partition_tree);

/* The application's partitions are the leaves. PostgreSQL returns a parent before its children. */
Datum listing_partition_tree(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	List *leaves = NIL;

	InitMaterializedSRF(fcinfo, 0);
	for (Datum row = pg_partition_tree(fcinfo); result->isDone != ExprEndResult;
		 row = pg_partition_tree(fcinfo))
	{
		Datum values[TREE_COLUMNS];
		bool nulls[TREE_COLUMNS];

		for (int i = 0; i < TREE_COLUMNS; i++)
			values[i] =
				GetAttributeByNum(DatumGetHeapTupleHeader(row), (AttrNumber) (i + 1), &nulls[i]);
		if (list_member_oid(leaves, DatumGetObjectId(values[TREE_PARENT])))
			continue;
		if (!nodedb_show_shards && is_sharded_partition(DatumGetObjectId(values[TREE_RELID])))
		{
			leaves = lappend_oid(leaves, DatumGetObjectId(values[TREE_RELID]));
			values[TREE_IS_LEAF] = BoolGetDatum(true);
		}
		tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
	}
	result->isDone = ExprSingleResult;
	return (Datum) 0;
}

/* ---- pg_get_indexdef() ---- */

PG_FUNCTION_INFO_V1(listing_index_definition);

static bool is_shown_as_plain(Oid table)
{
	if (shard_dump_is_running())
		return shard_dump_find(table) != NULL;
	return !session_sees_shards() && shard_tree_is_sharded(table);
}

/* An index that is recreated with ON ONLY would be invalid, and would not enforce its key. */
Datum listing_index_definition(PG_FUNCTION_ARGS)
{
	Datum result = PG_NARGS() == 1 ? pg_get_indexdef(fcinfo) : pg_get_indexdef_ext(fcinfo);
	Oid index = PG_GETARG_OID(0);
	const char *definition;
	bool is_quoted = false;

	if (fcinfo->isnull || (PG_NARGS() > 1 && PG_GETARG_INT32(1) != 0) ||
		get_rel_relkind(index) != RELKIND_PARTITIONED_INDEX ||
		!is_shown_as_plain(IndexGetRelation(index, true)))
		return result;
	definition = TextDatumGetCString(result);
	for (const char *at = definition; *at != '\0'; at++)
	{
		is_quoted ^= *at == '"';
		if (!is_quoted && has_prefix(at, " ONLY "))
			return CStringGetTextDatum(
				psprintf("%.*s%s", (int) (at - definition), definition, at + strlen(" ONLY")));
	}
	return result;
}
