/*
 * read_change.c: lets a single-row UPDATE or DELETE skip the ReadIndex round.
 *
 * UPDATE and DELETE normally wait like other strong reads. But a statement that selects one row by
 * its key and finds it reveals only that the row exists, and certification checks that: if this
 * node has missed a change to the row, COMMIT fails with 40001. Skipping the wait would therefore
 * be safe on every node. However, a client that has just changed the row on another node would
 * rather wait than fail. So the wait is skipped only on the leader of the row's group, which learns
 * of every commit first and knows what remains to be applied. Only a deposed leader can be wrong.
 *
 * The statement need not wait for other local sessions that are about to commit, unless they change
 * the same row. PostgreSQL computes the new row and checks its constraints before it waits for the
 * row's lock, so it could fail on a version that other nodes no longer show.
 *
 * Invariants:
 * 1. The change commits or aborts with its transaction. No savepoint can undo the change and leave
 *    the reported result uncertified.
 * 2. Finding no row proves nothing, because this node may lag. The statement then waits and runs
 *    again. Up to that point it has changed nothing, fired no trigger and called no volatile
 *    function.
 * 3. An error may be caused by a stale row. It is reported only if this node is confirmed to have
 *    been the leader throughout. Otherwise it becomes a serialization failure.
 * 4. Nested queries do their own waiting.
 * 5. A row that another transaction has changed, committed or not, counts as not found.
 */
#include "read_internal.h"

#include "capture/row.h"
#include "capture/writeset.h"
#include "state/replica/replicas.h"
#include "state/commit/read_index.h"
#include "shmem.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "optimizer/optimizer.h"
#include "storage/lwlock.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/relcache.h"

/* The statement that skipped its wait. */
static struct
{
	QueryDesc *query;
	LocalTransactionId lxid;
	NdGroupId group;
	uint64 term;
} early;

static bool has_triggers(Oid relid, bool counts_foreign_keys)
{
	Relation rel = RelationIdGetRelation(relid);
	bool fires = false;

	if (!RelationIsValid(rel))
		return true;
	for (int i = 0; rel->trigdesc != NULL && i < rel->trigdesc->numtriggers; i++)
		fires |= counts_foreign_keys ||
				 RI_FKey_trigger_type(rel->trigdesc->triggers[i].tgfoid) == RI_TRIGGER_NONE;
	RelationClose(rel);
	return fires;
}

/* Is this a simple UPDATE or DELETE that the client sent directly? */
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

	/* The foreign key triggers of an UPDATE fire afterward, and only for a row. */
	return row_key(query, relid, key) && !has_triggers(relid, plan->commandType != CMD_UPDATE) &&
		   !IsA(outerPlan(plan->planTree), Result) &&
		   !contain_volatile_functions((Node *) outerPlan(plan->planTree)->qual) &&
		   !contain_volatile_functions((Node *) outerPlan(plan->planTree)->targetlist);
}

/*
 * Return the current term if this node leads the group, and every committed entry is either applied
 * or about to be committed by a local session. Otherwise return 0.
 */
static uint64 caught_up_leader_term(NdGroupId group)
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
	if (must_read || nodedb_read_consistency < READ_STRONG ||
		nodedb_read_consistency == READ_FENCED || !is_plain_change(query))
		return false;
	relid = row_wanted_table(query->plannedstmt);
	if (!OidIsValid(relid))
		return false;
	early.group = writeset_group(relid);
	if (replicas_group_is_remote(early.group))
		return false;
	early.term = caught_up_leader_term(early.group);
	if ((early.term == 0 && !IsTransactionBlock()) || !changes_one_row(query, relid, &key))
		return false;
	/* A table with foreign keys is read back after a wait, which notices a lost lock. */
	if (IsTransactionBlock() && !has_triggers(relid, true))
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

	early.query = NULL; /* another query may reuse the address */
	return runs;
}

void read_change_failed(void)
{
	uint64 commit;

	if (!read_error_may_depend_on_rows())
		return;
	LWLockReleaseAll(); /* as abort would, so that the wait blocks no other process */
	read_confirm(early.group, NULL);
	if (read_index_leads(early.group, &commit) != early.term)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access because the data group's leader has changed"),
				 errdetail("The statement failed on a row that may be out of date."),
				 errhint("Retry the transaction.")));
}
