/*
 * read_change.c: changes of one row that need no read index.
 *
 * UPDATE and DELETE read, and wait as other strong reads do. But who names one row by its key, and
 * finds it, is told only that it is there; and the log checks that: if another transaction has
 * changed the row, and this node does not show it, COMMIT fails with 40001. So the statement could
 * run at once on every node. Its client would rather wait than fail, though, when he has changed
 * the row himself on another node just before. So it does where this node leads the row's group,
 * and is the first to hear of every commit: then it is known here what is still to be applied.
 * Only a leader that has a successor and has not heard of it is mistaken.
 *
 * What other sessions of this node are about to commit need not be waited for, unless it changes
 * this very row. PostgreSQL computes the new row and checks its constraints before it waits for the
 * row's lock, so it could fail on a version that other nodes no longer show.
 *
 * Invariants:
 * 1. The change stands or falls with its transaction: there is no savepoint that could take back
 *    the change, and leave the answer unchecked.
 * 2. No row found says nothing: it may have come with what this node does not show. Then the
 *    statement waits after all, and runs again. Till then it has changed nothing, fired nothing,
 *    and its conditions have called nothing volatile.
 * 3. An error may come from what the row was before: it is told when this node is known to have
 *    led all the time. Else it is a conflict.
 * 4. What is nested in it waits for itself.
 * 5. A row that another transaction has changed, committed or not, counts as not found.
 */
#include "read_internal.h"

#include "capture/row.h"
#include "capture/writeset.h"
#include "shared/read_index.h"
#include "shmem.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "optimizer/optimizer.h"
#include "storage/lwlock.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/relcache.h"

/* It has not waited. */
static struct
{
	QueryDesc *query;
	LocalTransactionId lxid;
	NdGroupId group;
	uint64 term;
} early;

static bool fires_triggers(Oid relid)
{
	Relation rel = RelationIdGetRelation(relid);
	bool fires = !RelationIsValid(rel) || rel->trigdesc != NULL;

	if (RelationIsValid(rel))
		RelationClose(rel);
	return fires;
}

/* Of a client's message, not of a function. */
static bool is_plain_change(const QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	Portal p = ActivePortal;

	return (plan->commandType == CMD_UPDATE || plan->commandType == CMD_DELETE) &&
		   !plan->hasReturning && !plan->hasModifyingCTE && plan->subplans == NIL &&
		   list_length(plan->rtable) == 1 && query->instrument_options == 0 && p != NULL &&
		   p->strategy == PORTAL_MULTI_QUERY && list_length(p->stmts) == 1 &&
		   linitial(p->stmts) == (void *) plan && GetCurrentTransactionNestLevel() == 1;
}

static bool changes_one_row(const QueryDesc *query, Oid relid, StringInfo key)
{
	const PlannedStmt *plan = query->plannedstmt;

	return row_key(query, relid, key) && !fires_triggers(relid) &&
		   !IsA(outerPlan(plan->planTree), Result) &&
		   !contain_volatile_functions((Node *) outerPlan(plan->planTree)->qual);
}

/*
 * The term in which this node leads the group, if all that is committed there is applied here, or
 * about to be committed by sessions of this node; else 0.
 */
static uint64 shows_all(NdGroupId group)
{
	uint64 commit;
	uint64 term = read_index_leads(group, &commit);
	uint64 end;

	if (term == 0 || pg_atomic_read_u64(&nodedb_groups[group].delivered) < commit)
		return 0;
	pg_read_barrier();
	end = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	for (uint64 t = pg_atomic_read_u64(&nodedb_shared->turn); t < end; t++)
		if (pg_atomic_read_u32(&nodedb_tickets[t % TICKETS].owner) != TICKET_LOCAL)
			return 0;
	return term;
}

bool read_change_is_early(QueryDesc *query, bool must_read)
{
	StringInfoData key;
	Oid relid;

	early.query = NULL;
	if (must_read || nodedb_read_consistency < READ_STRONG || !is_plain_change(query))
		return false;
	relid = row_wanted_table(query->plannedstmt);
	if (!OidIsValid(relid))
		return false;
	early.group = writeset_group(relid);
	early.term = shows_all(early.group);
	if ((early.term == 0 && !IsTransactionBlock()) || !changes_one_row(query, relid, &key))
		return false;
	if (IsTransactionBlock())
		read_own_begin(query, relid, &key, early.group, early.term);
	if (early.term == 0)
		return false;
	early.query = query;
	early.lxid = pg_lxid(MyProc);
	return true;
}

/* Takes the place of a scan's conditions, and evaluates them for rows without a newer version. */
typedef struct CurrentRowFilter
{
	ExprState state;
	ExprState *conditions;
} CurrentRowFilter;

static Datum filter_current_row(ExprState *state, ExprContext *context, bool *isnull)
{
	uint16 infomask =
		ExecFetchSlotHeapTuple(context->ecxt_scantuple, false, NULL)->t_data->t_infomask;

	*isnull = false;
	return BoolGetDatum(((infomask & HEAP_XMAX_INVALID) || HEAP_XMAX_IS_LOCKED_ONLY(infomask)) &&
						ExecQual(((CurrentRowFilter *) state)->conditions, context));
}

void read_change_hide_changed_rows(QueryDesc *query)
{
	PlanState *scan = outerPlanState(query->planstate);
	CurrentRowFilter *filter = MemoryContextAllocZero(query->estate->es_query_cxt, sizeof(*filter));

	NodeSetTag(&filter->state, T_ExprState);
	filter->state.flags = EEO_FLAG_IS_QUAL;
	filter->state.evalfunc = filter_current_row;
	filter->conditions = scan->qual;
	scan->qual = &filter->state;
}

bool read_change_runs_early(const QueryDesc *query)
{
	bool runs = early.query == query && early.lxid == pg_lxid(MyProc);

	early.query = NULL; /* another one may get its address */
	return runs;
}

static bool speaks_of_rows(int sqlerrcode)
{
	switch (ERRCODE_TO_CATEGORY(sqlerrcode))
	{
		case ERRCODE_TO_CATEGORY(ERRCODE_T_R_SERIALIZATION_FAILURE):
		case ERRCODE_TO_CATEGORY(ERRCODE_INSUFFICIENT_RESOURCES):
		case ERRCODE_TO_CATEGORY(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE):
		case ERRCODE_TO_CATEGORY(ERRCODE_OPERATOR_INTERVENTION):
		case ERRCODE_TO_CATEGORY(ERRCODE_SYSTEM_ERROR):
			return false;
	}
	return true;
}

void read_change_failed(void)
{
	uint64 commit;

	if (!speaks_of_rows(geterrcode()))
		return;
	LWLockReleaseAll(); /* as the rollback begins: others must not wait for us meanwhile */
	read_confirm(early.group, NULL);
	if (read_index_leads(early.group, &commit) != early.term)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access because the data group's leader has changed"),
				 errdetail("The statement failed on a row that may be out of date."),
				 errhint("Retry the transaction.")));
}
