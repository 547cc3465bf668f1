/*
 * upsert_moves.c: lets ON CONFLICT DO UPDATE move a row to another shard.
 *
 * PostgreSQL refuses that for partitions, although the row is locked and its code for UPDATE would
 * work. So for the rest of that row, the ModifyTable node is disguised as one of an UPDATE.
 *
 * Invariants:
 * 1. The disguise ends before the node reads or returns a row.
 * 2. Moved rows have their own tuple routing. Its shards know nothing of ON CONFLICT, are never
 *    exchanged by ../scale/keys/arbiters.c, and can lose their INSERT triggers (triggers.c).
 * 3. A row that leaves the application's own partition still gets PostgreSQL's error.
 */
#include "as_table.h"

#include "move_guard.h"
#include "scale/remote/insert_batch.h"
#include "shard_tree.h"
#include "util/node_wrapper.h"

#include "access/table.h"
#include "executor/execPartition.h"
#include "nodes/nodeFuncs.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

/* The fields of ModifyTableState that differ between the INSERT and an UPDATE. */
typedef struct NodeFields
{
	Plan *plan;
	CmdType operation;
	struct TransitionCaptureState *capture;
	PartitionTupleRouting *routing;
} NodeFields;

typedef struct Upsert
{
	ModifyTableState *modify;
	ResultRelInfo *shard; /* of the current row */
	ModifyTable plain_plan;
	NodeFields other; /* the values that the node does not have now */
} Upsert;

static void swap_fields(Upsert *upsert)
{
	ModifyTableState *modify = upsert->modify;
	NodeFields fields = upsert->other;

	upsert->other = (NodeFields){modify->ps.plan, modify->operation, modify->mt_transition_capture,
								 modify->mt_partition_tuple_routing};
	modify->ps.plan = fields.plan;
	modify->operation = fields.operation;
	modify->mt_transition_capture = fields.capture;
	modify->mt_partition_tuple_routing = fields.routing;
}

static void end_disguise(Upsert *upsert)
{
	if (upsert->modify->operation == CMD_UPDATE)
		swap_fields(upsert);
}

static bool reads_xmax(Node *node, void *unused)
{
	if (node != NULL && IsA(node, Var))
		return ((Var *) node)->varattno == MaxTransactionIdAttributeNumber;
	return expression_tree_walker(node, reads_xmax, NULL);
}

static void begin_move(void *arg, Oid table, TupleTableSlot *row)
{
	Upsert *upsert = arg;

	/* PostgreSQL also checks a new row that a BEFORE INSERT trigger has changed. */
	if (row != upsert->shard->ri_onConflict->oc_ProjSlot)
		return;
	if (reads_xmax((Node *) upsert->plain_plan.returningLists, NULL))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot return xmax for a row of table \"%s\" that changes shards",
							   get_rel_name(table)),
						errdetail("It would be 0, as if ON CONFLICT had inserted the row."),
						errhint("Change the distribution column with UPDATE.")));
	insert_batch_stop(); /* its searches ahead have not seen this row in its new shard */
	swap_fields(upsert);
	shard_triggers_prepare_move(upsert->modify, upsert->shard, table, row);
}

static TupleTableSlot *next_row(NodeWrapper *input)
{
	Upsert *upsert = input->arg;
	ModifyTableState *modify = upsert->modify;
	TupleTableSlot *row;

	end_disguise(upsert);
	row = node_wrapper_read(input);
	if (TupIsNull(row))
		return row;
	/* PostgreSQL routes the row again, and gets the same ResultRelInfo. */
	upsert->shard = ExecFindPartition(modify, modify->rootResultRelInfo,
									  modify->mt_partition_tuple_routing, row, modify->ps.state);
	if (OidIsValid(shard_tree_identify(RelationGetRelid(upsert->shard->ri_RelationDesc)).table))
		move_guard_install(modify->ps.state, upsert->shard, begin_move, upsert);
	return row;
}

static TupleTableSlot *next_result(NodeWrapper *output)
{
	TupleTableSlot *row = node_wrapper_read(output);

	end_disguise(output->arg);
	return row;
}

static bool is_routed_upsert(const PlanState *state)
{
	return IsA(state, ModifyTableState) &&
		   ((const ModifyTableState *) state)->mt_partition_tuple_routing != NULL &&
		   ((const ModifyTable *) state->plan)->onConflictAction == ONCONFLICT_UPDATE;
}

static void watch_plan(PlanState *state)
{
	ModifyTableState *modify = (ModifyTableState *) state;
	Upsert *upsert;

	if (!is_routed_upsert(state) || node_wrapper_find(state, next_result) != NULL ||
		!shard_tree_may_exist())
		return;
	upsert = MemoryContextAlloc(state->state->es_query_cxt, sizeof(Upsert));
	*upsert = (Upsert){
		.modify = modify,
		.plain_plan = *(ModifyTable *) state->plan,
		.other = {&upsert->plain_plan.plan, CMD_UPDATE, modify->mt_oc_transition_capture, NULL}};
	upsert->plain_plan.onConflictAction = ONCONFLICT_NONE;
	(void) node_wrapper_add(outerPlanState(state), next_row, upsert);
	(void) node_wrapper_add(state, next_result, upsert);
}

/* PostgreSQL opens these to check foreign keys, but closes only those of planned targets. */
static void close_ancestors(ResultRelInfo *shard)
{
	ListCell *cell;

	foreach (cell, shard->ri_ancestorResultRels)
		if (lfirst_node(ResultRelInfo, cell)->ri_RangeTableIndex == 0)
			table_close(lfirst_node(ResultRelInfo, cell)->ri_RelationDesc, NoLock);
	shard->ri_ancestorResultRels = NIL;
}

static void end_plan(PlanState *state)
{
	const NodeWrapper *wrapper =
		is_routed_upsert(state) ? node_wrapper_find(state, next_result) : NULL;
	const Upsert *upsert = wrapper != NULL ? wrapper->arg : NULL;
	ListCell *cell;

	if (upsert == NULL || upsert->other.routing == NULL)
		return;
	foreach (cell, state->state->es_tuple_routing_result_relations)
		close_ancestors(lfirst(cell));
	ExecCleanupTupleRouting(upsert->modify, upsert->other.routing);
}

void upsert_moves_executor(QueryDesc *query, const ExecutorCall *call)
{
	void (*visit)(PlanState *) = call->phase == EXECUTOR_END ? end_plan : watch_plan;
	ListCell *cell;

	visit(query->planstate);
	foreach (cell, query->estate->es_auxmodifytables)
		visit(lfirst(cell));
	executor_next(query, call);
}
