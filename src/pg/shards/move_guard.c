/*
 * move_guard.c: stands in for a shard's partition constraint, whose failure makes PostgreSQL move the
 * row (move_guard.h).
 *
 * Invariant: the guard returns what the constraint would.
 */
#include "move_guard.h"

#include "shard_tree.h"

#include "executor/executor.h"
#include "utils/partcache.h"
#include "utils/rel.h"

typedef struct MoveGuard
{
	ExprState state;
	ExprState *constraint;
	ExprState *outer_bounds; /* the same without the shard's own bound */
	EState *estate;
	Relation shard;
	MoveHandler handler;
	void *arg;
} MoveGuard;

static Datum check_row_stays(ExprState *state, ExprContext *context, bool *is_null)
{
	MoveGuard *guard = (MoveGuard *) state;
	Oid table;

	*is_null = false;
	if (guard->constraint == NULL)
	{
		MemoryContext caller = MemoryContextSwitchTo(guard->estate->es_query_cxt);
		List *bounds = RelationGetPartitionQual(guard->shard);

		guard->outer_bounds = ExecPrepareCheck(list_delete_last(list_copy(bounds)), guard->estate);
		guard->constraint = ExecPrepareCheck(bounds, guard->estate);
		MemoryContextSwitchTo(caller);
	}
	if (ExecCheck(guard->constraint, context))
		return BoolGetDatum(true);
	table = shard_tree_table_of(RelationGetRelid(guard->shard));
	if (OidIsValid(table) && ExecCheck(guard->outer_bounds, context))
		guard->handler(guard->arg, table, context->ecxt_scantuple);
	return BoolGetDatum(false);
}

void move_guard_install(EState *estate, ResultRelInfo *shard, MoveHandler handler, void *arg)
{
	MoveGuard *guard;

	if (shard->ri_PartitionCheckExpr != NULL &&
		shard->ri_PartitionCheckExpr->evalfunc == check_row_stays)
		return;
	guard = MemoryContextAlloc(estate->es_query_cxt, sizeof(MoveGuard));
	*guard = (MoveGuard){.state = {.type = T_ExprState, .evalfunc = check_row_stays},
						 .estate = estate,
						 .shard = shard->ri_RelationDesc,
						 .handler = handler,
						 .arg = arg};
	shard->ri_PartitionCheckExpr = &guard->state;
}
