/*
 * read_tids.c: refuses a ctid that the session has read from another copy of a table's rows.
 *
 * Each replica stores the rows in its own places, and a ctid does not say which replica it came from.
 * So the session remembers the *source* of each table whose ctids a statement has returned. A
 * statement that brings a tuple ID from outside, such as a constant, must read the same sources.
 *
 * Invariants:
 * 1. Once a source has changed, the first such statement fails, even if the session has read new
 *    ctids since. Later ones fail until the session reads the table's ctids again after that error.
 * 2. A remote source is known from a reply, after which the transaction stays with that replica
 *    (remote/remote.h, invariant 3).
 * 3. The rows that a transaction writes through a branch get other places at its commit, so the ctids
 *    that it has read since are valid only in that transaction. Those that RETURNING shows as they
 *    are get *listed*, which leaves the session's other ctids usable. Any other such read ends all
 *    ctids of the source. A tuple ID whose value is unknown at the start counts as a listed one.
 */
#include "read_internal.h"

#include "placement.h"
#include "remote/remote.h"
#include "replicas.h"
#include "shmem.h"

#include "access/sysattr.h"
#include "access/transam.h"
#include "catalog/partition.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "storage/proc.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define LISTED_TIDS_MAX 1000 /* for each table */

/* One copy of the rows of a table or a shard. */
typedef struct TidSource
{
	Oid relid;
	NdGroupId group;
	NdNodeId node; /* 0: not known, because the statement only inserts */
	uint32 incarnation;
	uint64 arrival;				/* replicas_changed_at() on that node */
	LocalTransactionId only_in; /* invariant 3; invalid if the ctids outlast the transaction */
	bool has_listed;			/* whether the table's listed ctids apply to this source */
} TidSource;

typedef struct ListedTid
{
	ItemPointerData tid;
	LocalTransactionId only_in;
} ListedTid;

typedef enum TidState
{
	TIDS_VALID,
	TIDS_STALE,
	TIDS_REPORTED
} TidState;

/* A table with all its partitions. */
typedef struct ShownTable
{
	Oid root;
	TidState state;
	LocalTransactionId shown_in;
	List *sources;
	List *listed;
} ShownTable;

static List *shown_tables; /* in TopMemoryContext, because ctids outlive their transaction */

static ExecProcNodeMtd modify_table; /* PostgreSQL's function for a ModifyTable node */

/* What a started plan does with tuple IDs. */
typedef struct TidUse
{
	List *roots;   /* of the tables whose ctid it names */
	List *sources; /* of those tables, as far as the plan reads or writes them */
	const List *range_table;
	ParamListInfo parameters;
	bool is_in_condition;
	List *known_tids; /* the ItemPointers that it brings as constants and parameters */
	bool brings_unknown;
	bool brings_tids; /* of either kind */
} TidUse;

static Oid root_of(Oid relid)
{
	List *ancestors = get_rel_relispartition(relid) ? get_partition_ancestors(relid) : NIL;

	return ancestors != NIL ? llast_oid(ancestors) : relid;
}

/* ---- the plan ---- */

static List *list_named_roots(const PlannedStmt *plan)
{
	List *roots = NIL;
	ListCell *cell;

	foreach (cell, pg_plan_rights(plan))
	{
		const pg_wanted_rights *table = lfirst(cell);

		if (table->relid >= FirstNormalObjectId &&
			bms_is_member(SelfItemPointerAttributeNumber - FirstLowInvalidHeapAttributeNumber,
						  table->selectedCols))
			roots = list_append_unique_oid(roots, root_of(table->relid));
	}
	return roots;
}

static bool has_tid_type(const void *expression)
{
	Oid type = exprType(expression);

	return type == TIDOID || type == TIDARRAYOID;
}

static bool is_stored_column(const Var *var, const TidUse *use)
{
	return var->varattno > 0 && !IS_SPECIAL_VARNO(var->varno) &&
		   rt_fetch(var->varno, use->range_table)->rtekind != RTE_SUBQUERY &&
		   rt_fetch(var->varno, use->range_table)->rtekind != RTE_CTE;
}

static void add_known_tids(TidUse *use, Oid type, Datum value, bool is_null)
{
	ArrayIterator elements;

	if (is_null)
		return;
	use->brings_tids = true;
	if (type == TIDOID)
	{
		use->known_tids = lappend(use->known_tids, DatumGetPointer(value));
		return;
	}
	elements = array_create_iterator(DatumGetArrayTypeP(value), 0, NULL);
	while (array_iterate(elements, &value, &is_null))
		add_known_tids(use, TIDOID, value, is_null);
	array_free_iterator(elements);
}

/* Returns false if the parameter's value is not available. */
static bool add_parameter_tids(TidUse *use, const Param *parameter)
{
	ParamListInfo all = use->parameters;
	ParamExternData workspace;
	const ParamExternData *given;

	if (all == NULL || parameter->paramid < 1 || parameter->paramid > all->numParams)
		return false;
	given = all->paramFetch != NULL ? all->paramFetch(all, parameter->paramid, true, &workspace)
									: &all->params[parameter->paramid - 1];
	if (given->ptype != parameter->paramtype)
		return false;
	add_known_tids(use, given->ptype, given->value, given->isnull);
	return true;
}

/*
 * Collects the tuple IDs that the statement has not read from a row's ctid itself. Returns true at the
 * first one whose value is unknown.
 */
static bool brings_tid(Node *node, TidUse *use)
{
	if (node == NULL)
		return false;
	if (IsA(node, Const) && has_tid_type(node))
		add_known_tids(use, exprType(node), ((Const *) node)->constvalue,
					   ((Const *) node)->constisnull);
	if (IsA(node, Param) && ((Param *) node)->paramkind == PARAM_EXTERN && has_tid_type(node))
		return !add_parameter_tids(use, (Param *) node);
	if ((IsA(node, Var) && is_stored_column((Var *) node, use)) ||
		(IsA(node, FuncExpr) && ((FuncExpr *) node)->funcid >= FirstNormalObjectId) ||
		IsA(node, FieldSelect) || IsA(node, CoerceViaIO) || IsA(node, ArrayCoerceExpr))
		if (has_tid_type(node))
			return true;
	if (IsA(node, CoerceViaIO) && use->is_in_condition && has_tid_type(((CoerceViaIO *) node)->arg))
		return true;
	return expression_tree_walker(node, brings_tid, use);
}

static bool has_tid_column(Node *node, void *context)
{
	if (node != NULL && IsA(node, Var))
		return has_tid_type(node);
	return node != NULL && expression_tree_walker(node, has_tid_column, context);
}

static List *special_conditions(const Plan *plan)
{
	switch (nodeTag(plan))
	{
		case T_TidScan:
			return ((const TidScan *) plan)->tidquals;
		case T_TidRangeScan:
			return ((const TidRangeScan *) plan)->tidrangequals;
		case T_IndexOnlyScan:
			return ((const IndexOnlyScan *) plan)->indextlist;
		case T_IndexScan:
			return ((const IndexScan *) plan)->indexqualorig;
		case T_BitmapHeapScan:
			return ((const BitmapHeapScan *) plan)->bitmapqualorig;
		case T_NestLoop:
			return ((const Join *) plan)->joinqual;
		case T_HashJoin:
			return list_make2(((const Join *) plan)->joinqual,
							  ((const HashJoin *) plan)->hashclauses);
		case T_MergeJoin:
			return list_make2(((const Join *) plan)->joinqual,
							  ((const MergeJoin *) plan)->mergeclauses);
		default:
			return NIL;
	}
}

static TidSource *find_source(const List *sources, Oid relid)
{
	ListCell *cell;

	foreach (cell, sources)
		if (((TidSource *) lfirst(cell))->relid == relid)
			return lfirst(cell);
	return NULL;
}

static void add_source(TidUse *use, Oid relid)
{
	TidSource *source;

	if (find_source(use->sources, relid) != NULL || !nodedb_relid_is_distributed(relid) ||
		!list_member_oid(use->roots, root_of(relid)))
		return;
	source = palloc0(sizeof(TidSource));
	source->relid = relid;
	source->group = placement_group(relid);
	use->sources = lappend(use->sources, source);
}

static bool examine_node(PlanState *node, TidUse *use)
{
	const Plan *plan = node->plan;

	use->is_in_condition = false;
	use->brings_unknown |= brings_tid((Node *) plan->targetlist, use);
	use->is_in_condition = true;
	use->brings_unknown |=
		brings_tid((Node *) list_make2(plan->qual, special_conditions(plan)), use);
	if (IsA(plan, SeqScan) || IsA(plan, SampleScan) || IsA(plan, IndexScan) ||
		IsA(plan, BitmapHeapScan) || IsA(plan, TidScan) || IsA(plan, TidRangeScan))
		add_source(use, rt_fetch(((const Scan *) plan)->scanrelid, use->range_table)->relid);
	/* A fragment returns no ctid, so its tuple IDs are stored values. */
	if (IsA(plan, CustomScan))
		use->brings_unknown |=
			has_tid_column((Node *) ((const CustomScan *) plan)->custom_scan_tlist, NULL);
	return planstate_tree_walker(node, examine_node, use);
}

static bool may_hide_tid(Node *node, void *context)
{
	if (node != NULL && IsA(node, Var))
		return has_tid_type(node) || IS_SPECIAL_VARNO(((Var *) node)->varno);
	return node != NULL && expression_tree_walker(node, may_hide_tid, context);
}

static Oid changed_root(const PlanState *node)
{
	return root_of(
		RelationGetRelid(((const ModifyTableState *) node)->rootResultRelInfo->ri_RelationDesc));
}

/* Whether the statement shows ctids only of the table that it changes, in columns of type tid. */
static bool returns_plain_tids(const QueryDesc *query, const TidUse *use)
{
	const PlanState *top = query->planstate;
	ListCell *list;
	ListCell *cell;

	if (!IsA(top, ModifyTableState) || !query->plannedstmt->hasReturning ||
		query->plannedstmt->subplans != NIL || list_length(use->roots) != 1 ||
		linitial_oid(use->roots) != changed_root(top))
		return false;
	foreach (list, ((const ModifyTable *) top->plan)->returningLists)
		foreach (cell, (List *) lfirst(list))
		{
			Node *column = (Node *) lfirst_node(TargetEntry, cell)->expr;

			if (!(IsA(column, Var) && exprType(column) == TIDOID) && may_hide_tid(column, NULL))
				return false;
		}
	return true;
}

/* ---- sources ---- */

static void identify_local_source(TidSource *source)
{
	source->node = nodedb_shared->self;
	source->arrival = replicas_changed_at(source->group);
}

/* A node of release 0.6 sends an empty reply, so only its ID identifies it. */
static void identify_sources(const List *sources)
{
	RemoteCall *calls = palloc0(list_length(sources) * sizeof(RemoteCall));
	int call_of[ENTRY_GROUPS_MAX + 1] = {0}; /* from 1 */
	int count = 0;
	ListCell *cell;

	foreach (cell, sources)
	{
		TidSource *source = lfirst(cell);

		if (!replicas_group_is_remote(source->group))
			identify_local_source(source);
		else if (call_of[source->group] == 0)
		{
			calls[count].group = source->group;
			call_of[source->group] = ++count;
		}
	}
	if (count == 0)
		return;
	remote_show_tids();
	remote_call_many(REMOTE_SERVICE_NONE, calls, count);
	foreach (cell, sources)
	{
		TidSource *source = lfirst(cell);
		StringInfoData reply;

		if (call_of[source->group] == 0)
			continue;
		reply = *calls[call_of[source->group] - 1].reply;
		source->node = remote_place(source->group);
		if (reply.cursor == reply.len)
			continue;
		source->incarnation = pq_getmsgint(&reply, 4);
		source->arrival = pq_getmsgint64(&reply);
	}
}

/* Rows can be routed to partitions that the plan does not scan. */
static void add_written_sources(TidUse *use, const PlannedStmt *plan)
{
	int scanned_count = list_length(use->sources);
	ListCell *result;
	ListCell *cell;

	foreach (result, plan->resultRelations)
		foreach (cell, find_all_inheritors(rt_fetch(lfirst_int(result), plan->rtable)->relid,
										   NoLock, NULL))
			add_source(use, lfirst_oid(cell));
	for_each_from(cell, use->sources, scanned_count)
	{
		if (!replicas_group_is_remote(((TidSource *) lfirst(cell))->group))
			identify_local_source(lfirst(cell));
	}
}

static bool differ(const TidSource *a, const TidSource *b)
{
	return a->node != 0 && b->node != 0 &&
		   (a->group != b->group || a->node != b->node || a->incarnation != b->incarnation ||
			a->arrival != b->arrival);
}

/* ---- the session's tables ---- */

static ShownTable *find_shown_table(Oid root)
{
	ListCell *cell;

	foreach (cell, shown_tables)
		if (((ShownTable *) lfirst(cell))->root == root)
			return lfirst(cell);
	return NULL;
}

static void forget_dropped_tables(void)
{
	ListCell *cell;

	foreach (cell, shown_tables)
	{
		ShownTable *table = lfirst(cell);

		if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(table->root)))
			continue;
		shown_tables = foreach_delete_current(shown_tables, cell);
		list_free_deep(table->sources);
		list_free_deep(table->listed);
		pfree(table);
	}
}

/* A split replaces a shard by new ones. */
static bool has_lost_shard(const ShownTable *table)
{
	ListCell *cell;

	foreach (cell, table->sources)
		if (!SearchSysCacheExists1(RELOID, ObjectIdGetDatum(((TidSource *) lfirst(cell))->relid)))
			return true;
	return false;
}

static ListedTid *find_listed(const ShownTable *table, ItemPointer tid)
{
	ListCell *cell;

	foreach (cell, table->listed)
		if (ItemPointerCompare(&((ListedTid *) lfirst(cell))->tid, tid) == 0)
			return lfirst(cell);
	return NULL;
}

static void list_tid(ShownTable *table, ItemPointer tid)
{
	ListedTid *listed = find_listed(table, tid);
	ListCell *cell;

	if (listed == NULL && list_length(table->listed) < LISTED_TIDS_MAX)
	{
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		listed = palloc(sizeof(ListedTid));
		table->listed = lappend(table->listed, listed);
		MemoryContextSwitchTo(caller);
	}
	if (listed != NULL)
		*listed = (ListedTid){*tid, pg_lxid(MyProc)};
	else
		foreach (cell, table->sources)
			if (((TidSource *) lfirst(cell))->has_listed)
				((TidSource *) lfirst(cell))->only_in = pg_lxid(MyProc);
}

static TupleTableSlot *modify_and_list(PlanState *node)
{
	TupleTableSlot *row = modify_table(node);
	ShownTable *table = TupIsNull(row) ? NULL : find_shown_table(changed_root(node));

	if (table == NULL)
		return row;
	slot_getallattrs(row);
	for (int i = 0; i < row->tts_tupleDescriptor->natts; i++)
		if (TupleDescAttr(row->tts_tupleDescriptor, i)->atttypid == TIDOID && !row->tts_isnull[i])
			list_tid(table, (ItemPointer) DatumGetPointer(row->tts_values[i]));
	return row;
}

/* Returns false if another module has replaced the node's function. */
static bool start_listing(PlanState *node)
{
	if (modify_table != NULL && modify_table != node->ExecProcNodeReal)
		return false;
	modify_table = node->ExecProcNodeReal;
	ExecSetExecProcNode(node, modify_and_list);
	return true;
}

static void forget_unused_list(ShownTable *table)
{
	ListCell *cell;

	foreach (cell, table->sources)
		if (((TidSource *) lfirst(cell))->has_listed)
			return;
	list_free_deep(table->listed);
	table->listed = NIL;
}

static bool brings_ended_tid(const ShownTable *table, const TidUse *use)
{
	ListCell *cell;
	ListCell *known;

	foreach (cell, table->listed)
	{
		ListedTid *listed = lfirst(cell);

		if (listed->only_in == pg_lxid(MyProc))
			continue;
		if (use->brings_unknown)
			return true;
		foreach (known, use->known_tids)
			if (ItemPointerCompare(&listed->tid, lfirst(known)) == 0)
				return true;
	}
	return false;
}

/* A retry helps only a transaction that reads the ctids itself. */
static void raise_stale(const ShownTable *table, bool can_retry, const char *detail)
{
	ereport(ERROR, (errcode(can_retry ? ERRCODE_T_R_SERIALIZATION_FAILURE
									  : ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("ctids that this session has read from table \"%s\" are no longer valid",
						   get_rel_name(table->root)),
					errdetail_internal("%s", detail),
					errhint("Read the ctids again, or identify the rows by a key.")));
}

static void check_source(const TidSource *source, const TidUse *use)
{
	ShownTable *table = find_shown_table(root_of(source->relid));
	const TidSource *shown = table != NULL ? find_source(table->sources, source->relid) : NULL;

	if (table == NULL)
		return;
	if (table->state != TIDS_VALID ||
		(shown != NULL ? differ(shown, source) : has_lost_shard(table)))
	{
		table->state = TIDS_REPORTED;
		raise_stale(table, table->shown_in == pg_lxid(MyProc),
					"The rows have moved, or the session has changed to another replica.");
	}
	if (shown == NULL)
		return;
	if ((shown->only_in != InvalidLocalTransactionId && shown->only_in != pg_lxid(MyProc)) ||
		(shown->has_listed && brings_ended_tid(table, use)))
		raise_stale(table, false,
					"They were read by a transaction that had changed rows on another node, "
					"and those rows moved when it ended.");
}

/* A fresh read replaces the ctids that the session knows; any other statement adds to them. */
static void remember_source(const TidSource *source, bool is_written, bool is_listed, bool is_fresh)
{
	Oid root = root_of(source->relid);
	ShownTable *table = find_shown_table(root);
	MemoryContext caller;
	TidSource *shown;
	TidSource before;

	if (table == NULL)
		forget_dropped_tables();
	caller = MemoryContextSwitchTo(TopMemoryContext);
	if (table == NULL)
	{
		table = palloc0(sizeof(ShownTable));
		table->root = root;
		shown_tables = lappend(shown_tables, table);
	}
	if (table->state == TIDS_REPORTED)
	{
		list_free_deep(table->sources);
		list_free_deep(table->listed);
		*table = (ShownTable){.root = root};
	}
	shown = find_source(table->sources, source->relid);
	if (shown != NULL ? differ(shown, source) : has_lost_shard(table))
		table->state = TIDS_STALE;
	if (shown == NULL)
		table->sources = lappend(table->sources, shown = palloc0(sizeof(TidSource)));
	MemoryContextSwitchTo(caller);
	before = *shown;
	if (source->node != 0 || shown->node == 0)
		*shown = *source;
	shown->has_listed = before.has_listed && !is_fresh;
	if (is_fresh)
		forget_unused_list(table);
	if (replicas_group_is_remote(source->group) &&
		(is_written || remote_has_changes(source->group)))
	{
		shown->has_listed |= is_listed;
		if (!is_listed || before.only_in != InvalidLocalTransactionId)
			shown->only_in = pg_lxid(MyProc);
	}
	table->shown_in = pg_lxid(MyProc);
}

void read_tids_started(QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	TidUse use = {
		.roots = list_named_roots(plan), .range_table = plan->rtable, .parameters = query->params};
	bool writes = plan->hasModifyingCTE ||
				  (plan->commandType != CMD_SELECT && plan->commandType != CMD_DELETE);
	bool shows =
		plan->commandType == CMD_SELECT || plan->commandType == CMD_INSERT || plan->hasReturning;
	bool is_listed;
	bool is_fresh;
	ListCell *cell;

	if (use.roots == NIL || remote_tables_empty > 0)
		return;
	(void) examine_node(query->planstate, &use);
	use.brings_tids |= use.brings_unknown;
	/* A condition on ctid does not return it. */
	if (plan->hasReturning && IsA(plan->planTree, ModifyTable))
		shows = has_tid_column((Node *) ((ModifyTable *) plan->planTree)->returningLists, NULL);
	if (!shows && !use.brings_tids)
		return;
	identify_sources(use.sources);
	foreach (cell, use.sources)
		if (use.brings_tids)
			check_source(lfirst(cell), &use);
	if (!shows)
		return;
	writes &= plan->hasReturning || plan->hasModifyingCTE;
	if (writes)
		add_written_sources(&use, plan);
	is_listed =
		use.sources != NIL && returns_plain_tids(query, &use) && start_listing(query->planstate);
	is_fresh = !use.brings_tids && !plan->hasReturning && !plan->hasModifyingCTE;
	foreach (cell, use.sources)
		remember_source(lfirst(cell), writes, is_listed, is_fresh);
}
