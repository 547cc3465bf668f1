/*
 * transition_rows.c: makes a transition table take a partition's stored row (transition_rows.h).
 *
 * A shard lacks its table's dropped columns, so an inserted row is converted before its generated
 * columns are computed. To save converting it back, PostgreSQL keeps the unconverted row for the
 * transition table. This file overwrites that row with the stored one, or makes COPY discard it.
 *
 * Invariant: a statement leaves the list when its memory is freed, which an abort also does.
 */
#include "transition_rows.h"

#include "commands/copyfrom_internal.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "lib/ilist.h"
#include "utils/rel.h"

typedef struct Watched
{
	dlist_node link;
	MemoryContextCallback on_delete;
	ModifyTableState *modify;
} Watched;

static dlist_head statements = DLIST_STATIC_INIT(statements);

static void forget_statement(void *watched)
{
	dlist_delete(&((Watched *) watched)->link);
}

static bool has_generated_columns(Relation rel)
{
	return rel->rd_att->constr != NULL && rel->rd_att->constr->has_generated_stored;
}

bool transition_rows_are_affected(const PlanState *state)
{
	const ModifyTableState *modify = (const ModifyTableState *) state;

	return IsA(state, ModifyTableState) && modify->mt_transition_capture != NULL &&
		   has_generated_columns(modify->rootResultRelInfo->ri_RelationDesc);
}

void transition_rows_watch(PlanState *state)
{
	Watched *watched;

	if (!transition_rows_are_affected(state))
		return;
	watched = MemoryContextAlloc(state->state->es_query_cxt, sizeof(Watched));
	*watched = (Watched){.on_delete = {.func = forget_statement, .arg = watched},
						 .modify = (ModifyTableState *) state};
	MemoryContextRegisterResetCallback(state->state->es_query_cxt, &watched->on_delete);
	dlist_push_head(&statements, &watched->link);
}

/* PostgreSQL has no hook for COPY, but its error context points to its state. */
static TransitionCaptureState *capture_of_copy(void)
{
	for (const ErrorContextCallback *at = error_context_stack; at != NULL; at = at->previous)
		if (at->callback == CopyFromErrorCallback)
			return ((CopyFromState) at->arg)->transition_capture;
	return NULL;
}

/* Returns NULL unless the statement has converted this row for a partition. */
static ResultRelInfo *find_partition(const ModifyTableState *modify, const TupleTableSlot *row)
{
	ListCell *cell;

	for (int i = 0; i < modify->mt_nrels; i++)
		if (modify->resultRelInfo[i].ri_PartitionTupleSlot == row)
			return &modify->resultRelInfo[i];
	foreach (cell, modify->ps.state->es_tuple_routing_result_relations)
	{
		ResultRelInfo *partition = lfirst(cell);

		if (partition->ri_PartitionTupleSlot == row &&
			partition->ri_RootResultRelInfo == modify->rootResultRelInfo)
			return partition;
	}
	return NULL;
}

static void convert_back(const ModifyTableState *modify, TupleTableSlot *row)
{
	ResultRelInfo *partition = find_partition(modify, row);
	TupleConversionMap *map;
	MemoryContext caller;

	if (partition == NULL)
		return;
	caller = MemoryContextSwitchTo(modify->ps.state->es_query_cxt);
	map = ExecGetChildToRootMap(partition);
	MemoryContextSwitchTo(caller);
	if (map != NULL)
		(void) execute_attr_map_slot(map->attrMap, row,
									 modify->operation == CMD_INSERT
										 ? modify->rootResultRelInfo->ri_newTupleSlot
										 : modify->mt_root_tuple_slot);
}

void transition_rows_after_insert(Relation rel, TupleTableSlot *row)
{
	TransitionCaptureState *of_copy;
	dlist_iter iter;

	if (!rel->rd_rel->relispartition || !has_generated_columns(rel))
		return;
	dlist_foreach (iter, &statements)
		convert_back(dlist_container(Watched, link, iter.cur)->modify, row);
	of_copy = capture_of_copy();
	if (of_copy != NULL)
		of_copy->tcs_original_insert_tuple = NULL;
}
