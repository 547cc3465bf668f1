/*
 * read_deferred.c: strong reads at a group's leader that are confirmed afterwards.
 *
 * A leader knows its commit index. The only purpose of a ReadIndex round is to show that no later
 * leader had committed anything when the statement arrived, and that can be shown afterwards. So a
 * later statement of a transaction block waits only until this node has applied its own commit
 * index. This is a deferred read. Any of these events confirms it:
 *
 * - A round that began after the read succeeds in the same term. The rounds of other sessions
 *   count, and the raft worker starts some in the background (raft_worker/reads.c).
 * - This node ends the term by a leadership transfer, which includes such a round.
 * - The transaction's own entry commits, and this node appended it in that term. If a later leader
 *   had committed anything before the entry existed, the entry could never have committed. The
 *   driver gives such an entry to no other leader (node_propose_in_term()).
 *
 * If the term ends in any other way first, the read is lost and the transaction fails with 40001.
 *
 * Invariants:
 * 1. A transaction commits or prepares only if all its deferred reads are confirmed, including those
 *    of subtransactions that were rolled back. The same holds for its foreign servers.
 * 2. If planning, running a plan or a utility statement raises an error that stale rows could have
 *    caused, it is reported only after confirmation. An exported snapshot is confirmed as well.
 *    PostgreSQL has no hook around the deferred triggers of a COMMIT, and confirming before they
 *    fire would cost every such transaction a round, so their errors are reported at once.
 * 3. A confirmed read confirms the earlier reads of its term, so one record for each group is
 *    enough. A record is replaced only by one of the same term, unless it is confirmed.
 */
#include "read_function.h"
#include "read_internal.h"
#include "read_schema_use.h"
#include "util/rethrow.h"

#include "tid_flow.h"

#include "hooks.h"
#include "state/worker/database_workers.h"
#include "shmem.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/lwlock.h"
#include "storage/proc.h"
#include "utils/memutils.h"

/* By group, in TopTransactionContext. Valid only in the transaction deferred_lxid. */
static DeferredRead *deferred;
static LocalTransactionId deferred_lxid = InvalidLocalTransactionId;
static LocalTransactionId stopped_lxid = InvalidLocalTransactionId;

static bool has_deferred_reads(void)
{
	return deferred_lxid != InvalidLocalTransactionId && deferred_lxid == pg_lxid(MyProc);
}

/* Outside a block, a transaction seldom has a second read, so deferring would save nothing. */
static bool may_defer(void)
{
	return nodedb_read_consistency == READ_STRONG && IsTransactionBlock() &&
		   stopped_lxid != pg_lxid(MyProc);
}

/* ---- reading ---- */

static bool leads_all(const ReadGroups *groups, uint32 n)
{
	uint64 commit;

	for (NdGroupId g = 1; g < n; g++)
		if (read_groups_have(groups, g) &&
			(read_index_leads(g, &commit) == 0 || commit == UINT64_MAX))
			return false;
	return true;
}

static bool defer_read(NdGroupId group, uint64 *index)
{
	DeferredRead read;

	if (!read_index_defer(group, &read, index))
		return false;
	if (read.term != deferred[group].term &&
		read_index_deferred_state(group, &deferred[group]) != DEFERRED_CONFIRMED)
		return false;
	deferred[group] = read;
	if (read_bug == READ_BUG_NO_WAIT)
		*index = 0;
	return true;
}

/* The raft worker delays the applier unless it knows that a session waits (raft_worker/applier.c). */
static void hurry_applier(void)
{
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);

	if (turn < pg_atomic_read_u64(&nodedb_shared->tickets_end) &&
		pg_atomic_read_u32(&nodedb_tickets[turn % TICKETS].owner) == TICKET_APPLIER)
		database_workers_wake_next_applier();
}

bool read_deferred_begin(const ReadGroups *groups, uint32 n, uint64 *indexes)
{
	if (!may_defer() || !leads_all(groups, n))
		return false;
	if (!has_deferred_reads())
	{
		deferred = MemoryContextAllocZero(TopTransactionContext,
										  nodedb_shared->max_groups * sizeof(DeferredRead));
		deferred_lxid = pg_lxid(MyProc);
	}
	for (NdGroupId g = 0; g < n; g++)
	{
		indexes[g] = 0;
		if (read_groups_have(groups, g) && !defer_read(g, &indexes[g]))
			return false;
	}
	hurry_applier();
	return true;
}

/* ---- confirming ---- */

void read_deferred_raise_lost(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access because the data group's leader has changed"),
			 errdetail("This node lost its leadership during the transaction, which may have read "
					   "rows that were out of date."),
			 errhint("Retry the transaction.")));
}

/* The groups with open reads, apart from `except`. Raises the error if any read is lost. */
static Bitmapset *find_open_groups(NdGroupId except)
{
	Bitmapset *open = NULL;

	for (NdGroupId g = 1; g < read_groups(); g++)
	{
		DeferredState state = read_index_deferred_state(g, &deferred[g]);

		if (state == DEFERRED_LOST)
			read_deferred_raise_lost();
		if (state == DEFERRED_CONFIRMED)
			deferred[g].term = 0;
		else if (g != except)
			open = bms_add_member(open, (int) g);
	}
	return open;
}

void read_deferred_confirm_except(NdGroupId group)
{
	ReadGroups open = {0};

	if (!has_deferred_reads() || read_bug == READ_BUG_NO_CONFIRMATION)
		return;
	while ((open.some = find_open_groups(group)) != NULL)
		read_confirm_groups(&open);
}

void read_deferred_confirm(void)
{
	read_deferred_confirm_except(ND_GROUP_META);
}

uint64 read_deferred_term(NdGroupId group)
{
	if (!has_deferred_reads() || read_bug == READ_BUG_ANY_TERM ||
		read_index_deferred_state(group, &deferred[group]) == DEFERRED_CONFIRMED)
		return 0;
	return deferred[group].term;
}

void read_deferred_stop(void)
{
	stopped_lxid = pg_lxid(MyProc);
	read_deferred_confirm();
}

/* ---- errors ---- */

bool read_error_may_depend_on_rows(void)
{
	switch (ERRCODE_TO_CATEGORY(geterrcode()))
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

static void confirm_error(MemoryContext context)
{
	bool has_workers = ParallelContextActive();

	MemoryContextSwitchTo(context);
	if (!has_deferred_reads() || !read_error_may_depend_on_rows())
		return;
	LWLockReleaseAll(); /* as abort would, so that the wait blocks no other process */
	/* The exit of a failed parallel worker would replace the error with "lost connection". */
	if (has_workers)
		HOLD_INTERRUPTS();
	read_deferred_confirm();
	if (has_workers)
		RESUME_INTERRUPTS();
}

/* Make a call. If it raises an error, confirm the deferred reads before the error is passed on. */
#define CONFIRMING_ERRORS(call)                                                                    \
	do                                                                                             \
	{                                                                                              \
		MemoryContext caller = CurrentMemoryContext;                                               \
                                                                                                   \
		PG_TRY();                                                                                  \
		{                                                                                          \
			call;                                                                                  \
		}                                                                                          \
		PG_CATCH();                                                                                \
		{                                                                                          \
			confirm_error(caller);                                                                 \
			rethrow_error();                                                                       \
		}                                                                                          \
		PG_END_TRY();                                                                              \
	} while (0)

/* The planner evaluates functions with constant arguments, and they may read tables. */
PlannedStmt *read_deferred_plan(Query *query, PlannerCall *call)
{
	List *tid_flow = tid_flow_examine(query);
	NamedObjects objects = schema_use_before_planning(query);
	PlannedStmt *plan;

	read_function_before_planning(query);
	read_tids_planning(query);
	CONFIRMING_ERRORS(plan = planner_next(query, call));
	schema_use_after_planning(plan, objects);
	tid_flow_attach(plan, tid_flow);
	return plan;
}

void read_deferred_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	CONFIRMING_ERRORS(executor_next(query, call));
}

void read_deferred_executor_finish(QueryDesc *query, const ExecutorCall *call)
{
	CONFIRMING_ERRORS(executor_next(query, call));
}

void read_deferred_utility(UtilityCall *call)
{
	CONFIRMING_ERRORS(utility_next(call));
}
