/*
 * fragments.c: runs the parts of a coordinator's plan that were pushed down (pushdown/message.h).
 *
 * The plan is final. It contains the conditions of row security, and the coordinator has checked
 * the privileges on its tables. It runs with the coordinator's role, snapshot and settings.
 *
 * Invariants:
 * 1. All tables are locked and found to be at the coordinator's schema version before the plan is
 *    read.
 * 2. No executor hook sees a fragment, because it is part of a statement that has already waited
 *    for its snapshot.
 * 3. An error or a withheld input ends the fragment after the rows that precede it. The coordinator
 *    acts on it only if its statement wants another row.
 */
#include "cursors.h"
#include "request.h"
#include "table_search.h"

#include "placement.h"
#include "state/member/cluster_version.h"
#include "state/member/damage.h"
#include "state/replica/replicas.h"
#include "state/applier/index_aside.h"
#include "scale/pushdown/plan_walk.h"
#include "scale/pushdown/run.h"
#include "scale/pushdown/settings.h"
#include "scale/pushdown/subplans.h"
#include "util/permission_hook.h"

#include "access/table.h"
#include "access/tableam.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"

#define BATCH_BYTES (256 * 1024)

typedef struct OpenFragment
{
	BranchCursor cursor;
	List *settings;
	QueryDesc *query;
	TupleDesc columns; /* including the junk columns, which the query's descriptor omits */
	const struct RowFormat *format;
	int64 rows_left;  /* below zero: no limit */
	int needed_input; /* the withheld input that has interrupted the plan, from 1; 0: none */
	bool has_withheld_inputs;
} OpenFragment;

typedef struct Batch
{
	OpenFragment *fragment;
	int limit;
	int count;
	StringInfoData rows;
	int len; /* of the complete rows */
} Batch;

typedef struct Localizer
{
	PlanVisitor visitor;
	List *tables;
	FragmentObjects objects;
} Localizer;

/* ---- this node's OIDs and column numbers ---- */

static void localize_object(PlanVisitor *visitor, ObjectKind kind, Oid *oid)
{
	const FragmentObjects *objects = &((Localizer *) visitor)->objects;

	for (int i = 0; i < list_length(objects->kinds); i++)
		if (list_nth_oid(objects->their_oids, i) == *oid &&
			list_nth_int(objects->kinds, i) == (int) kind)
		{
			*oid = list_nth_oid(objects->own_oids, i);
			return;
		}
}

static void localize_column(Var *var, const List *tables)
{
	ListCell *cell;

	foreach (cell, tables)
	{
		const FragmentTable *table = lfirst(cell);

		if (var->varno == (int) table->range_index)
			var->varattno = table->columns[var->varattno];
	}
}

static bool localize_expression(Node *node, Localizer *localizer)
{
	if (node == NULL)
		return false;
	(void) plan_walk_expression_node(node, &localizer->visitor);
	if (IsA(node, Var))
		localize_column((Var *) node, localizer->tables);
	return expression_tree_walker(node, localize_expression, localizer);
}

static void localize_field(PlanVisitor *visitor, Node **expression)
{
	(void) localize_expression(*expression, (Localizer *) visitor);
}

static void localize_plan(Plan *plan, Localizer *localizer)
{
	ListCell *cell;

	check_stack_depth();
	(void) plan_walk_plan_node(plan, &localizer->visitor);
	(void) localize_expression((Node *) plan->initPlan, localizer);
	foreach (cell, plan_walk_children(plan))
		localize_plan(*(Plan **) lfirst(cell), localizer);
}

/* Returns the plan, followed by its subplans. */
static List *read_plans(StringInfo request, List *tables, const FragmentObjects *objects)
{
	Localizer localizer = {{localize_object, localize_field}, tables, *objects};
	Node *node = stringToNode(pq_getmsgrawstring(request));
	List *plans = IsA(node, List) ? (List *) node : list_make1(node);
	ListCell *cell;

	foreach (cell, plans)
		if (lfirst(cell) != NULL)
			localize_plan(lfirst(cell), &localizer);
	return plans;
}

Plan *fragments_read_plan(StringInfo request, List *tables, const FragmentObjects *objects)
{
	return linitial(read_plans(request, tables, objects));
}

/* ---- starting ---- */

/* The plan keeps the coordinator's range table indexes, so the other entries are placeholders. */
static List *build_range_table(const List *tables)
{
	RangeTblEntry *unused = makeNode(RangeTblEntry);
	List *range_table = NIL;
	ListCell *cell;

	unused->rtekind = RTE_RESULT;
	foreach (cell, tables)
	{
		const FragmentTable *table = lfirst(cell);
		RangeTblEntry *entry = makeNode(RangeTblEntry);

		entry->rtekind = RTE_RELATION;
		entry->relid = RelationGetRelid(table->rel);
		entry->relkind = table->rel->rd_rel->relkind;
		entry->rellockmode = AccessShareLock;
		while (list_length(range_table) < (int) table->range_index)
			range_table = lappend(range_table, unused);
		lfirst(list_nth_cell(range_table, (int) table->range_index - 1)) = entry;
	}
	return range_table;
}

static PlannedStmt *read_statement(StringInfo request, List *tables, const FragmentObjects *objects)
{
	PlannedStmt *statement = makeNode(PlannedStmt);
	List *plans = read_plans(request, tables, objects);

	statement->commandType = CMD_SELECT;
	statement->planTree = linitial(plans);
	statement->subplans = list_copy_tail(plans, 1);
	/* Without this, an uncorrelated subplan would not keep its rows. */
	for (int id = 1; id < list_length(plans); id++)
		if (list_nth(plans, id) != NULL && ExecMaterializesOutput(nodeTag(list_nth(plans, id))))
			statement->rewindPlanIDs = bms_add_member(statement->rewindPlanIDs, id);
	statement->rtable = build_range_table(tables);
	pg_plan_keeps_all_relations(statement);
	for (uint32 count = pq_getmsgint(request, 4); count > 0; count--)
		statement->paramExecTypes = lappend_oid(statement->paramExecTypes, InvalidOid);
	return statement;
}

ParamListInfo fragments_read_inputs(StringInfo request)
{
	ParamListInfo inputs = makeParamList((int) pq_getmsgint(request, 4));

	for (int i = 0; i < inputs->numParams; i++)
		message_get_input(request, &inputs->params[i]);
	return inputs;
}

/* The executor cannot be suspended, so a withheld input ends it (invariant 3). */
static ParamExternData *fetch_input(ParamListInfo inputs, int number, bool speculative,
									ParamExternData *workspace)
{
	if (inputs->params[number - 1].pflags == 0)
	{
		((OpenFragment *) inputs->paramFetchArg)->needed_input = number;
		elog(ERROR, "input %d of a fragment was withheld", number);
	}
	return &inputs->params[number - 1];
}

static void watch_withheld_inputs(OpenFragment *fragment)
{
	ParamListInfo inputs = fragment->query->params;

	for (int i = 0; i < inputs->numParams; i++)
		fragment->has_withheld_inputs |= inputs->params[i].pflags == 0;
	if (!fragment->has_withheld_inputs)
		return;
	inputs->paramFetch = fetch_input;
	inputs->paramFetchArg = fragment;
}

static void start_executor(QueryDesc *query)
{
	PushActiveSnapshot(query->snapshot);
	WITH_PERMISSION_HOOK(NULL, standard_ExecutorStart(query, EXEC_FLAG_SKIP_TRIGGERS));
	subplans_after_start(query);
	PopActiveSnapshot();
}

/* Returns InvalidSnapshot if this node cannot show the reference tables among `tables`. */
static Snapshot get_snapshot(StringInfo request, const List *tables)
{
	bool has_references = false;
	bool has_damage = false;
	Snapshot snapshot;
	ListCell *cell;

	foreach (cell, tables)
	{
		const FragmentTable *table = lfirst(cell);

		if (replicas_table_group(table->rel) != PLACEMENT_DEFAULT)
			continue;
		has_references = true;
		has_damage |= damage_is_listed(table->relid);
	}
	snapshot = storage_get_snapshot_of(request, has_references);
	return has_damage ? InvalidSnapshot : snapshot;
}

/* Returns NULL, or why this node cannot run the fragment. */
static const char *start_fragment(OpenFragment *fragment, List *tables, StringInfo request)
{
	FragmentObjects objects = {0};
	Snapshot snapshot = get_snapshot(request, tables);
	const char *obstacle;
	PlannedStmt *statement;
	int instrument;

	if (snapshot == InvalidSnapshot)
		return "It cannot read the reference tables.";
	if (pq_getmsgint(request, 4) != PG_VERSION_NUM)
		return "It runs PostgreSQL " PG_VERSION ".";
	obstacle = message_get_objects(request, tables, &objects);
	if (obstacle != NULL)
		return psprintf("It lacks %s.", obstacle);
	fragment->cursor.relations = list_concat(fragment->cursor.relations, objects.indexes);
	for (int i = 0; i < list_length(objects.indexes); i++)
		table_search_install(list_nth(objects.indexes, i));
	fragment->settings = fragment_settings_get(request);
	obstacle = fragment_settings_apply(fragment->settings);
	if (obstacle != NULL)
		return psprintf("It does not accept this session's value of \"%s\".", obstacle);

	statement = read_statement(request, tables, &objects);
	instrument = (int) pq_getmsgint(request, 4);
	fragment->rows_left = pq_getmsgint64(request);
	fragment->query = CreateQueryDesc(statement, "", snapshot, InvalidSnapshot, None_Receiver,
									  fragments_read_inputs(request), NULL, instrument);
	start_executor(fragment->query);
	watch_withheld_inputs(fragment);
	ExecSetTupleBound(fragment->rows_left, fragment->query->planstate);
	fragment->columns = ExecGetResultType(fragment->query->planstate);
	fragment->format = row_codec_describe(fragment->columns, fragment->cursor.context);
	return NULL;
}

/* ---- rows ---- */

/* Each row is encoded under fixed settings, and the next one is computed under the session's. */
static void put_row(const OpenFragment *fragment, TupleTableSlot *slot, StringInfo rows)
{
	RowCodec codec = row_codec_begin_format(fragment->format, fragment->columns);

	row_codec_put(&codec, rows, slot);
	row_codec_end(&codec);
}

static void run_batch(void *arg)
{
	Batch *batch = arg;
	OpenFragment *fragment = batch->fragment;
	EState *estate = fragment->query->estate;
	MemoryContext caller = CurrentMemoryContext;

	/* A fragment that starts again should return its rows in the same order. */
	synchronize_seqscans = false;
	PushActiveSnapshot(estate->es_snapshot);
	while (fragment->rows_left != 0 && batch->count < batch->limit && batch->len < BATCH_BYTES)
	{
		TupleTableSlot *slot;

		MemoryContextSwitchTo(estate->es_query_cxt);
		ResetPerTupleExprContext(estate);
		slot = ExecProcNode(fragment->query->planstate);
		if (TupIsNull(slot))
		{
			fragment->rows_left = 0;
			break;
		}
		MemoryContextSwitchTo(GetPerTupleMemoryContext(estate));
		put_row(fragment, slot, &batch->rows);
		fragment->rows_left -= fragment->rows_left > 0;
		batch->count++;
		batch->len = batch->rows.len;
	}
	MemoryContextSwitchTo(caller);
	PopActiveSnapshot();
}

/* Returns true if the fragment has no more rows. */
static bool put_batch(OpenFragment *fragment, int limit, StringInfo reply)
{
	Batch batch = {.fragment = fragment, .limit = limit};
	StringInfo error = NULL;
	FragmentStatus status;

	initStringInfo(&batch.rows);
	/* A coordinator of release 0.6 expects an error in the place of the reply. */
	if (fragment->has_withheld_inputs || cluster_runs_0_7())
		error = cursors_read_ahead(&fragment->cursor, run_batch, &batch);
	else
		run_batch(&batch);
	if (error != NULL)
		status = fragment->needed_input != 0 ? FRAGMENT_NEEDS_INPUT : FRAGMENT_FAILED;
	else
		status = fragment->rows_left == 0 ? FRAGMENT_FINISHED : FRAGMENT_UNFINISHED;
	pq_sendbyte(reply, status);
	pq_sendint32(reply, fragment->cursor.number);
	pq_sendint32(reply, batch.count);
	if (error == NULL || batch.count > 0)
		fragment_statistics_put(reply, fragment->query->planstate);
	appendBinaryStringInfo(reply, batch.rows.data, batch.len);
	if (status == FRAGMENT_NEEDS_INPUT)
		pq_sendint32(reply, fragment->needed_input - 1);
	else if (status == FRAGMENT_FAILED)
		appendBinaryStringInfo(reply, error->data, error->len);
	return status != FRAGMENT_UNFINISHED;
}

/* ---- requests ---- */

/* Returns NIL if branch_can_serve() says no. The locks belong to the transaction. */
static List *lock_tables(StringInfo request)
{
	List *tables = NIL;

	for (uint32 count = pq_getmsgint(request, 4); count > 0; count--)
	{
		Relation rel = storage_open_table(request, AccessShareLock);

		if (rel == NULL)
			return NIL;
		tables = lappend(tables, message_get_table(request, rel));
		table_close(rel, NoLock);
	}
	return tables;
}

static bool has_index_set_aside(const List *tables)
{
	ListCell *cell;

	foreach (cell, tables)
		if (index_aside_of_table(((FragmentTable *) lfirst(cell))->relid) != NIL)
			return true;
	return false;
}

static void open_fragment(StringInfo request, int limit, StringInfo reply)
{
	ResourceOwner caller_owner = CurrentResourceOwner;
	List *tables = lock_tables(request);
	OpenFragment *fragment;
	MemoryContext caller;
	const char *refusal;
	bool finished = true;
	ListCell *cell;

	if (tables == NIL || table_search_declines(has_index_set_aside(tables)))
		return;
	fragment = cursors_create(sizeof(OpenFragment));
	CurrentResourceOwner = fragment->cursor.owner;
	caller = MemoryContextSwitchTo(fragment->cursor.context);
	foreach (cell, tables)
	{
		FragmentTable *table = lfirst(cell);

		table->rel = table_open(table->relid, AccessShareLock);
		fragment->cursor.relations = lappend(fragment->cursor.relations, table->rel);
	}
	refusal = start_fragment(fragment, tables, request);
	MemoryContextSwitchTo(caller);
	if (refusal == NULL)
		finished = put_batch(fragment, limit, reply);
	else
	{
		pq_sendbyte(reply, FRAGMENT_REFUSED);
		protocol_put_string(reply, refusal);
	}
	CurrentResourceOwner = caller_owner;
	if (finished)
		cursors_close(fragment->cursor.number);
}

static void continue_fragment(StringInfo request, int limit, StringInfo reply)
{
	ResourceOwner caller_owner = CurrentResourceOwner;
	OpenFragment *fragment = cursors_find((int) pq_getmsgint(request, 4));
	bool finished;

	(void) fragment_settings_apply(fragment->settings);
	CurrentResourceOwner = fragment->cursor.owner;
	finished = put_batch(fragment, limit, reply);
	CurrentResourceOwner = caller_owner;
	if (finished)
		cursors_close(fragment->cursor.number);
}

/* The deadline ends the work even if the coordinator is stopped or cut off, and cannot cancel it. */
void fragments_serve(StringInfo request, StringInfo reply)
{
	FragmentOp op = (FragmentOp) pq_getmsgbyte(request);
	int limit = (int) pq_getmsgint(request, 4);
	int timeout_ms = (int) pq_getmsgint(request, 4);

	if (timeout_ms > 0)
		enable_timeout_after(STATEMENT_TIMEOUT, timeout_ms);
	PG_TRY();
	{
		if (op == FRAGMENT_OPEN)
			open_fragment(request, limit, reply);
		else
			continue_fragment(request, limit, reply);
	}
	PG_FINALLY();
	{
		if (timeout_ms > 0)
			disable_timeout(STATEMENT_TIMEOUT, false);
	}
	PG_END_TRY();
}
