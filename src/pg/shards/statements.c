/*
 * statements.c: the forms of SQL that PostgreSQL treats differently on a partitioned table, and
 * that must keep working after a table is sharded: ONLY, COPY, MERGE, system columns in RETURNING,
 * and dropping a schema or owner that the table has left.
 */
#include "as_table.h"

#include "catalog_view.h"
#include "overloads.h"
#include "own_access.h"
#include "ddl/restore_local.h"
#include "shard_tree.h"
#include "capture/transition_rows.h"
#include "util/catalog_scan.h"
#include "util/hash_partitions.h"
#include "util/process_mode.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_seclabel.h"
#include "commands/copy.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/plancat.h"
#include "parser/parsetree.h"
#include "parser/scansup.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

/* ---- ONLY, TABLESAMPLE and catalog queries ---- */

void shard_statements_check_sample(const RangeTblEntry *table)
{
	if (table->tablesample != NULL &&
		strcmp(get_func_name(table->tablesample->tsmhandler), "system_rows") == 0 &&
		!nodedb_show_shards && shard_tree_is_sharded(table->relid))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot sample sharded table \"%s\" with system_rows",
							   get_rel_name(table->relid)),
						errdetail("It would return that many rows from each shard."),
						errhint("Use TABLESAMPLE SYSTEM, or ORDER BY random() with LIMIT.")));
}

typedef struct CatalogReads
{
	bool relations;
	bool schemas;
	bool types;
} CatalogReads;

static bool adapt_tables(Node *node, CatalogReads *reads)
{
	Query *query = (Query *) node;
	ListCell *cell;

	if (node == NULL)
		return false;
	if (!IsA(node, Query))
		return expression_tree_walker(node, adapt_tables, reads);
	foreach (cell, query->rtable)
	{
		RangeTblEntry *table = lfirst(cell);
		bool is_target = foreach_current_index(cell) + 1 == query->resultRelation;
		bool is_insert_target = is_target && query->commandType == CMD_INSERT;

		if (is_target && table->relkind == RELKIND_PARTITIONED_TABLE &&
			query->commandType != CMD_DELETE)
			shard_constraints_require_complete(table->relid);
		if (table->rtekind == RTE_SUBQUERY)
			(void) adapt_tables((Node *) table->subquery, reads);
		else if (table->relid == RelationRelationId || table->relid == ConstraintRelationId ||
				 table->relid == SecLabelRelationId)
			reads->relations = true;
		else if (table->relid == NamespaceRelationId)
			reads->schemas = true;
		else if (table->relid == TypeRelationId)
			reads->types = true;
		else if (table->relkind == RELKIND_PARTITIONED_TABLE && !table->inh && !is_insert_target)
			table->inh = shard_tree_is_sharded(table->relid);
		else if (table->relkind == RELKIND_RELATION && table->securityQuals != NIL)
			shard_privileges_check_policies(table->relid);
	}
	if (query->hasSubLinks || query->cteList != NIL)
		(void) query_tree_walker(query, adapt_tables, reads, QTW_IGNORE_RT_SUBQUERIES);
	return false;
}

PlannedStmt *shard_statements_plan(Query *query, PlannerCall *call)
{
	CatalogReads reads = {0};

	if (query->commandType == CMD_INSERT)
		named_shards_refuse_namesake(rt_fetch(query->resultRelation, query->rtable)->relid);
	(void) adapt_tables((Node *) query, &reads);
	if (reads.schemas)
		own_schema_hide(query);
	if (reads.relations || reads.types)
		own_schema_hide_from_search(query);
	if (reads.relations)
		listing_hide_shards(query);
	return planner_next(query, call);
}

bool shard_statements_ignore_only(PlannerInfo *root, Oid relid, RelOptInfo *rel)
{
	RangeTblEntry *table = root->simple_rte_array[rel->relid];

	if (table->inh || table->relkind != RELKIND_PARTITIONED_TABLE || !shard_tree_is_sharded(relid))
		return false;
	table->inh = true;
	rel->indexlist = NIL;
	get_relation_info(root, relid, true, rel);
	return true;
}

/* ---- RETURNING xmin and xmax ---- */

static bool reads_tuple_header(Node *node, void *unused)
{
	if (node != NULL && IsA(node, Var))
		return ((Var *) node)->varattno < SelfItemPointerAttributeNumber &&
			   ((Var *) node)->varattno != TableOidAttributeNumber;
	return expression_tree_walker(node, reads_tuple_header, NULL);
}

static TupleTableSlot *make_heap_slot(EState *estate, const ResultRelInfo *table)
{
	return ExecAllocTableSlot(&estate->es_tupleTable, RelationGetDescr(table->ri_RelationDesc),
							  &TTSOpsBufferHeapTuple);
}

/*
 * A partitioned table gets virtual slots, which lose the header of the tuple that heap stores. With
 * another kind of slot than its input, an INSERT also copies each row.
 */
static void use_heap_slots(PlanState *state)
{
	const ModifyTable *plan = (ModifyTable *) state->plan;
	ResultRelInfo *table;
	MemoryContext caller;

	if (!IsA(state, ModifyTableState) || plan->operation != CMD_INSERT)
		return;
	table = ((ModifyTableState *) state)->resultRelInfo;
	if (table->ri_RelationDesc->rd_rel->relkind != RELKIND_PARTITIONED_TABLE ||
		list_length(outerPlan(plan)->targetlist) !=
			RelationGetNumberOfAttributes(table->ri_RelationDesc))
		return;
	if (!transition_rows_are_affected(state) &&
		!(reads_tuple_header((Node *) plan->returningLists, NULL) &&
		  shard_tree_is_sharded(RelationGetRelid(table->ri_RelationDesc))))
		return;
	caller = MemoryContextSwitchTo(state->state->es_query_cxt);
	table->ri_newTupleSlot = make_heap_slot(state->state, table);
	table->ri_projectNewInfoValid = true;
	if (table->ri_onConflict != NULL)
	{
		OnConflictSetState *update = table->ri_onConflict;

		update->oc_ProjSlot = make_heap_slot(state->state, table);
		update->oc_ProjInfo->pi_state.resultslot = update->oc_ProjSlot;
	}
	MemoryContextSwitchTo(caller);
}

/* ---- MERGE ---- */

/*
 * When a row is routed to a pruned shard, PostgreSQL prepares the first list of actions again for that
 * shard, and fails on a subquery in UPDATE. It never runs these copies, because it does not scan there.
 */
static void omit_actions_of_pruned_shards(PlanState *state)
{
	ModifyTable *plan = (ModifyTable *) state->plan;
	MemoryContext caller;

	if (!IsA(state, ModifyTableState) || plan->operation != CMD_MERGE || state->subPlan == NIL ||
		plan->rootRelation == 0)
		return;
	caller = MemoryContextSwitchTo(state->state->es_query_cxt);
	plan = palloc(sizeof(ModifyTable));
	*plan = *(ModifyTable *) state->plan;
	plan->mergeActionLists = list_copy(plan->mergeActionLists);
	linitial(plan->mergeActionLists) = NIL;
	state->plan = &plan->plan;
	MemoryContextSwitchTo(caller);
}

static void adapt_modification(PlanState *state)
{
	use_heap_slots(state);
	omit_actions_of_pruned_shards(state);
	shard_triggers_guard_moves(state);
	transition_rows_watch(state);
}

void shard_statements_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	ListCell *cell;

	executor_next(query, call);
	adapt_modification(query->planstate);
	foreach (cell, query->estate->es_auxmodifytables)
		adapt_modification(lfirst(cell));
}

/* ---- COPY ---- */

static Node *select_copied_columns(const CopyStmt *copy)
{
	Relation rel = table_openrv(copy->relation, AccessShareLock);
	TupleDesc columns = RelationGetDescr(rel);
	SelectStmt *select = makeNode(SelectStmt);
	ListCell *cell;

	foreach (cell, CopyGetAttnums(columns, rel, copy->attlist))
	{
		ColumnRef *column = makeNode(ColumnRef);
		ResTarget *target = makeNode(ResTarget);

		column->fields = list_make1(
			makeString(pstrdup(NameStr(TupleDescAttr(columns, lfirst_int(cell) - 1)->attname))));
		column->location = target->location = -1;
		target->val = (Node *) column;
		select->targetList = lappend(select->targetList, target);
	}
	select->fromClause = list_make1(shard_commands_name(RelationGetRelid(rel)));
	table_close(rel, NoLock);
	return (Node *) select;
}

/* PostgreSQL refuses FREEZE for a partitioned table. It only saves a later vacuum some work. */
static void ignore_freeze(UtilityCall *call)
{
	CopyStmt *copy = (CopyStmt *) call->pstmt->utilityStmt;
	ListCell *cell;

	foreach (cell, copy->options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "freeze") == 0 &&
			defGetBoolean(lfirst(cell)) &&
			shard_tree_is_sharded(RangeVarGetRelid(copy->relation, NoLock, true)))
		{
			call->pstmt = copyObject(call->pstmt);
			copy = (CopyStmt *) call->pstmt->utilityStmt;
			list_nth_node(DefElem, copy->options, foreach_current_index(cell))->arg =
				(Node *) makeBoolean(false);
			return;
		}
}

/* ---- ONLY in commands ---- */

/* Release 0.6 refused such an index, so none of its scripts builds one shard by shard. */
static bool is_global_key(const IndexStmt *stmt)
{
	Oid relid = stmt->unique ? RangeVarGetRelid(stmt->relation, NoLock, true) : InvalidOid;
	int column = hash_partition_column(relid);
	ListCell *cell;

	if (column <= 0)
		return false;
	foreach (cell, stmt->indexParams)
	{
		const char *name = lfirst_node(IndexElem, cell)->name;

		if (name != NULL && get_attnum(relid, name) == column)
			return false;
	}
	return true;
}

static List *altered_tables(const UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;

	if (IsA(stmt, AlterTableStmt))
		return list_make1(((AlterTableStmt *) stmt)->relation);
	if (IsA(stmt, RenameStmt) && (((RenameStmt *) stmt)->renameType == OBJECT_COLUMN ||
								  ((RenameStmt *) stmt)->renameType == OBJECT_TABCONSTRAINT))
		return list_make1(((RenameStmt *) stmt)->relation);
	if (IsA(stmt, IndexStmt))
		return list_make1(((IndexStmt *) stmt)->relation);
	return IsA(stmt, TruncateStmt) ? ((TruncateStmt *) stmt)->relations : NIL;
}

/* Whether a word that ends here, and only white space separates from the name, follows "--". */
static bool may_be_in_comment(const char *source, int end, int name)
{
	if (end + (int) strcspn(source + end, "\r\n") > name)
		return false;
	for (int i = end - 1; i > 0 && source[i] != '\n'; i--)
		if (source[i] == '-' && source[i - 1] == '-')
			return true;
	return false;
}

/* No dump has the foreign keys of the shards. */
static bool adds_foreign_key(const Node *stmt)
{
	const AlterTableCmd *cmd =
		IsA(stmt, AlterTableStmt) ? linitial(((AlterTableStmt *) stmt)->cmds) : NULL;

	return cmd != NULL && cmd->subtype == AT_AddConstraint &&
		   ((Constraint *) cmd->def)->contype == CONSTR_FOREIGN;
}

/* With ONLY, no shard would enforce a new constraint. The text changes too, for the other nodes. */
static void remove_only(UtilityCall *call, int position)
{
	const RangeVar *name = list_nth(altered_tables(call), position);
	int length = strlen("ONLY");
	int end = name->location;
	char *source;

	if (name->inh || !shard_tree_is_sharded(RangeVarGetRelid(name, NoLock, true)))
		return;
	if (IsA(call->pstmt->utilityStmt, IndexStmt) &&
		!is_global_key((IndexStmt *) call->pstmt->utilityStmt))
		return;
	if (restore_is_running() && !adds_foreign_key(call->pstmt->utilityStmt) &&
		named_shards_were_attached(RangeVarGetRelid(name, NoLock, true)))
		return;
	while (end > 0 && scanner_isspace(call->source[end - 1]))
		end--;
	if (end < length || pg_strncasecmp(call->source + end - length, "ONLY", length) != 0 ||
		may_be_in_comment(call->source, end, name->location))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot use this form of ONLY with sharded table \"%s\"", name->relname),
				 errhint("Leave out ONLY.")));
	source = pstrdup(call->source);
	memset(source + end - length, ' ', length);
	call->source = source;
	call->pstmt = copyObject(call->pstmt);
	((RangeVar *) list_nth(altered_tables(call), position))->inh = true;
}

/* ON ONLY exists for partitioned tables, and scripts for release 0.6 index the shards themselves. */
static void warn_of_index_without_parts(const IndexStmt *stmt)
{
	if (!stmt->relation->inh && !restore_is_running() &&
		shard_tree_is_sharded(RangeVarGetRelid(stmt->relation, NoLock, true)))
		ereport(WARNING,
				(errmsg("ON ONLY leaves out the shards of table \"%s\"", stmt->relation->relname),
				 errdetail("The index has no effect until you attach an index of each shard."),
				 errhint("To index all rows, leave out ONLY.")));
}

/* pg_dump --clean drops the keys of the shards, which can only go with those of their table. */
static bool drops_key_of_shard(const AlterTableStmt *stmt)
{
	const AlterTableCmd *cmd;
	Oid relid;

	if (!IsA(stmt, AlterTableStmt) || list_length(stmt->cmds) != 1 || apply_active ||
		!restore_is_running())
		return false;
	cmd = linitial(stmt->cmds);
	if (cmd->subtype != AT_DropConstraint)
		return false;
	relid = RangeVarGetRelid(stmt->relation, NoLock, true);
	return shard_tree_is_shard(relid) && get_rel_relispartition(get_constraint_index(
											 get_relation_constraint_oid(relid, cmd->name, true)));
}

void shard_statements_utility(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;
	CopyStmt *copy = (CopyStmt *) stmt;
	List *named = NIL;
	List *endangered = NIL;
	Oid altered = InvalidOid;

	named_shards_check_command(call);
	if (drops_key_of_shard((AlterTableStmt *) stmt))
		return;
	if (IsA(copy, CopyStmt) && !copy->is_from && copy->relation != NULL &&
		shard_tree_is_sharded(RangeVarGetRelid(copy->relation, NoLock, true)))
	{
		call->pstmt = copyObject(call->pstmt);
		copy = (CopyStmt *) call->pstmt->utilityStmt;
		copy->query = select_copied_columns(copy);
		copy->relation = NULL;
		copy->attlist = NIL;
	}
	if (IsA(copy, CopyStmt) && copy->is_from)
	{
		shard_constraints_require_complete(RangeVarGetRelid(copy->relation, NoLock, true));
		shard_triggers_keep_copy_order(call);
		ignore_freeze(call);
	}
	if (IsA(stmt, LockStmt))
	{
		utility_next(call);
		shard_dump_check_locked((LockStmt *) stmt);
		return;
	}
	if (IsA(stmt, GrantStmt))
		shard_overloads_adapt_grant(call);
	if (call->context != PROCESS_UTILITY_SUBCOMMAND && !apply_active && !creating_extension)
	{
		if (IsA(stmt, SecLabelStmt) && shard_dump_restore_label((SecLabelStmt *) stmt))
			return;
		if (named_shards_skips_drop(stmt) || own_access_restore(call))
			return;
		endangered = shard_drops_begin(stmt);
		for (int i = 0; i < list_length(altered_tables(call)); i++)
			remove_only(call, i);
		if (IsA(stmt, IndexStmt))
			warn_of_index_without_parts((IndexStmt *) call->pstmt->utilityStmt);
		named_shards_refuse_accident(stmt);
		named = named_shards_find_tables(call);
		if ((IsA(stmt, AlterTableStmt) || IsA(stmt, CreateTrigStmt)) && !restore_is_running())
			altered =
				RangeVarGetRelid(IsA(stmt, AlterTableStmt) ? ((AlterTableStmt *) stmt)->relation
														   : ((CreateTrigStmt *) stmt)->relation,
								 NoLock, true);
	}
	shard_definitions_adapt(call);
	utility_next(call);
	shard_drops_check(endangered, stmt);
	if (OidIsValid(altered))
		shard_system_columns_check_altered(altered);
	named_shards_warn(named);
}
