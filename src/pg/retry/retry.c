/*
 * retry.c: a single statement that lost a conflict is run again by the server, where that is provably safe.
 *
 * The verdict comes at commit, behind the executor and every hook. So a statement that may be run again is given a stand-in when it is started; when it
 * is to run, the real query is started, run and ended inside, and its transaction is committed there, as CALL could. After 40001 or a deadlock (40P01)
 * the transaction is rolled back, the text is planned again, and run in a new one. Our callers find an empty transaction in its place.
 *
 * What may be run again: INSERT, UPDATE, DELETE, MERGE, and SELECT with one of them inside, on a distributed table, alone in its transaction and in its
 * portal: no block, no other statement in the same query string, no pipeline, no function, cursor or utility statement around it; that called nothing
 * whose effects a rollback leaves (retry_effects.c). As often as nodedb.statement_retries says, as long as retry_budget.c agrees.
 *
 * SELECT nodedb.submit(...) (submit.c) is run in the same way, only that it must be alone: what its function does is known only while it runs.
 *
 * After nodedb.reserve_after failures the statement does not rely on luck any more: it locks the rows of its last attempt before it takes its snapshot (lock_first.h). If that fails twice,
 * it locks their tables.
 *
 * Invariants:
 * 1. Nothing is run again but after an error that says that nothing happened: errors behind the proposal are 40003, unless the log's answer was definite.
 * 2. Rows for the client (RETURNING) are kept until the commit. An error in their conversion comes before it. If the conversion needs the transaction,
 *    the commit is left to our callers.
 * 3. Between the commit and the end of the message no cancel makes an error of it.
 * 4. Our hooks are the outermost: what other modules see are real queries. If a later module is outside, nothing is run again.
 * 5. While attempts run, the portal of a SELECT does not know its query: the rollback of an attempt would end it.
 * 6. `managed` is forgotten however the statement ends: the address of a QueryDesc is used again.
 */
#include "retry.h"

#include "hooks.h"
#include "shmem.h"
#include "stop_event.h"
#include "util/cancel_signal.h"
#include "transaction_end.h"
#include "util/process_mode.h"
#include "lock_first.h"
#include "returned_rows.h"
#include "scale/remote/remote.h"
#include "state/replica/replicas.h"
#include "session/conflict.h"
#include "session/portal.h"
#include "submit.h"
#include "wait.h"

#include "access/parallel.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "commands/portalcmds.h"
#include "common/pg_prng.h"
#include "executor/executor.h"
#include "executor/tstoreReceiver.h"
#include "jit/jit.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"

#define BACKOFF_FIRST_MS 1
#define BACKOFF_LAST_MS 100

static QueryDesc *managed = NULL;	/* has a stand-in */
static bool managed_alone = false;	/* nothing ran before it in its transaction */
static uint64 started = 0;			/* statements of this session */
static uint64 managed_started = 0;
static bool cancel_held = false;	/* until the end of the empty transaction behind a commit */
static LocalTransactionId used_lxid = InvalidLocalTransactionId;	/* a transaction that has run something */

static LocalTransactionId hint_lxid = InvalidLocalTransactionId;	/* whose reason is this? */
static char hint[300];

/* ---- hints ---- */

/* conflict_hint. Static memory; looks nothing up. */
static const char *
retry_hint(void)
{
	if (MyProc != NULL && hint_lxid == pg_lxid(MyProc) && hint_lxid != InvalidLocalTransactionId)
		return hint;
	return "Retry the transaction. The server automatically retries only an INSERT, UPDATE, DELETE or MERGE that is alone in its transaction.";
}

static void
set_hint(const char *why)
{
	snprintf(hint, sizeof(hint), "Retry the transaction. %s", why);
	hint_lxid = pg_lxid(MyProc);
}

/* ---- which statements ---- */

static bool
changes_distributed(PlannedStmt *plan)
{
	ListCell   *lc;

	foreach(lc, plan->resultRelations)
	{
		RangeTblEntry *rte = list_nth_node(RangeTblEntry, plan->rtable, lfirst_int(lc) - 1);

		if (rte->relkind == RELKIND_PARTITIONED_TABLE || (rte->relkind == RELKIND_RELATION && nodedb_relid_is_distributed(rte->relid)))
			return true;
	}
	return false;
}

/* Whether it is alone is looked at when it runs: in the extended protocol that is a message later. */
static bool
eligible_submit(QueryDesc *query, const ExecutorCall *call)
{
	Portal		p = ActivePortal;

	return managed == NULL && call->eflags == 0 && nodedb_shared != NULL && !apply_active && !IsParallelWorker() && p != NULL && p->name[0] == '\0' &&
		p->status == PORTAL_DEFINED && p->strategy == PORTAL_ONE_SELECT && list_length(p->stmts) == 1 &&
		linitial(p->stmts) == (void *) query->plannedstmt && submit_is(query->plannedstmt) && call->is_outermost;
}

static bool
eligible(QueryDesc *query, const ExecutorCall *call, bool fresh)
{
	PlannedStmt *plan = query->plannedstmt;
	Portal		p = ActivePortal;

	if (plan->resultRelations == NIL || call->eflags != 0 || managed != NULL || nodedb_shared == NULL || apply_active || IsParallelWorker() ||
		p == NULL || p->status != PORTAL_ACTIVE || p->name[0] != '\0' || list_length(p->stmts) != 1 || linitial(p->stmts) != (void *) plan ||
		(p->strategy != PORTAL_MULTI_QUERY && p->strategy != PORTAL_ONE_RETURNING && p->strategy != PORTAL_ONE_MOD_WITH) ||
		pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING || !session_in_replicated_database() || !changes_distributed(plan))
		return false;
	if (IsInTransactionBlock(true) || !fresh || !portal_is_last(p))
		return false;			/* retry_hint() tells by itself */
	if (nodedb_statement_retries == 0)
		set_hint("The server did not retry it because nodedb.statement_retries is 0.");
	else if (!call->is_outermost)
		set_hint("The server did not retry it because another module installed its hooks after nodedb.");
	else
		return true;
	return false;
}

/* ---- one attempt ---- */

typedef struct Statement
{
	QueryDesc  *query;			/* the stand-in */
	const ExecutorCall *call;	/* of its ExecutorRun() */
	Portal		portal;
	char	   *text;
	DestReceiver *dest;
	bool		returning;
	bool		submit;
	uint64		processed;
	bool		committed;
	MemoryContext context;		/* the portal's: outlives transactions */
	FirstLocks	first_locks;	/* of the last attempt */
} Statement;

static void
execute(Statement *s, PlannedStmt *plan)
{
	QueryDesc  *outer = s->query;
	QueryDesc  *query = CreateQueryDesc(plan, s->text, GetActiveSnapshot(), InvalidSnapshot, s->dest, outer->params, outer->queryEnv,
										outer->instrument_options);

	retry_watch_plan(plan);
	executor_next_phase(query, s->call, EXECUTOR_START);
	executor_next_phase(query, s->call, EXECUTOR_RUN);
	executor_next_phase(query, s->call, EXECUTOR_FINISH);
	s->processed = query->estate->es_processed;
	executor_next_phase(query, s->call, EXECUTOR_END);
	FreeQueryDesc(query);
	if (s->returning && !s->submit && returned_rows_need_transaction(s->portal))
	{
		PopActiveSnapshot();
		set_hint("The server did not retry it because its rows had to be sent before the commit.");
		return;
	}
	if (s->returning)
		returned_rows_check(s->portal);
	PopActiveSnapshot();
	CommitTransactionCommand();
	s->committed = true;
	HOLD_CANCEL_INTERRUPTS();
	cancel_held = true;
	/* What our callers expect to find. */
	StartTransactionCommand();
}

/* The statement under today's schema; NULL when its client would not understand the answer. */
static PlannedStmt *
plan_again(Statement *s)
{
	PlannedStmt *plan;

	PushActiveSnapshot(GetTransactionSnapshot());
	plan = portal_plan_again(s->text, s->query->params, s->query->queryEnv);
	PopActiveSnapshot();
	if (plan == NULL || (s->submit ? !submit_is(plan) : plan->resultRelations == NIL) || s->returning != (plan->hasReturning || plan->commandType == CMD_SELECT))
		return NULL;
	if (s->returning && !equalTupleDescs(ExecCleanTypeFromTL(plan->planTree->targetlist), s->portal->tupDesc))
		return NULL;
	return plan;
}

/* ---- between two attempts ---- */

static void
pause_ms(double ms)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), ms);
	long		left;

	while ((left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end)) > 0)
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, left, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	CHECK_FOR_INTERRUPTS();
}

/* Doubled each time; two that met once should not meet again. */
static void
back_off(int failures)
{
	double		ms = failures > 7 ? BACKOFF_LAST_MS : Min(BACKOFF_FIRST_MS << (failures - 1), BACKOFF_LAST_MS);

	pause_ms(ms * (0.5 + pg_prng_double(&pg_global_prng_state)));
}

static bool
is_conflict(const ErrorData *e)
{
	return e->sqlerrcode == ERRCODE_T_R_SERIALIZATION_FAILURE || e->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED;
}

static int
retries_of(const Statement *s)
{
	return s->submit ? Max(nodedb_statement_retries, SUBMIT_RETRIES) : nodedb_statement_retries;
}

/* May it run again? In the transaction of the next attempt; else the error's hint says why not. */
static bool
may_run_again(Statement *s, int failures, ErrorData *e)
{
	const char *effect;
	const char *why = NULL;

	if (!is_conflict(e))
		return false;
	if (failures > retries_of(s))
		why = psprintf("The server already retried it %d times (nodedb.statement_retries).", retries_of(s));
	else if ((effect = retry_watch_verdict()) != NULL)
		why = psprintf("The server did not retry it because the statement used %s, whose effects a rollback might not undo.", effect);
	else
		why = retry_limits_take(GetUserId(), GetCurrentTimestamp());
	if (why == NULL)
		return true;
	MemoryContextSwitchTo(s->context);
	e->hint = psprintf("Retry the transaction. %s", why);
	return false;
}

/*
 * Behind an error: roll back, and begin the transaction of the next attempt, or the one in which the error is told. Returns the error.
 */
static ErrorData *
clean_up(Statement *s, int failures)
{
	ErrorData  *e;

	MemoryContextSwitchTo(s->context);
	e = CopyErrorData();
	FlushErrorState();
	(void) session_take_kick(e);
	if (s->committed)
		e->sqlerrcode = ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN;
	else if (is_conflict(e) && nodedb_reserve_after > 0 && failures >= nodedb_reserve_after)
		lock_first_note(&s->first_locks);
	AbortCurrentTransaction();
	jit_reset_after_error();
	StartTransactionCommand();
	MemoryContextSwitchTo(s->context);
	return e;
}

static void
attempt(Statement *s, int failures, NdGroupId group, uint64 behind, ErrorData *last)
{
	PlannedStmt *plan = s->query->plannedstmt;

	retry_watch_begin();
	if (failures > 0)
	{
		if (s->first_locks.count == 0)
			back_off(failures);
		STOP_EVENT("before-retry");
		/* With nodedb.read_consistency = local nobody else waits until what won is here. */
		if (behind != 0 && replicas_group_is_remote(group))
			remote_require(group, behind);
		else if (behind != 0)
			wait_watermark(group, behind, nodedb_commit_timeout);
		pg_atomic_fetch_add_u64(&nodedb_shared->retry_reservations, s->first_locks.count > 0);
		/*
		 * Planning locks the tables, so the guard may abort this attempt. Unless the transaction is
		 * announced, the client would get 57014 instead of another retry.
		 */
		session_announce();
		lock_first_take(&s->first_locks, failures > nodedb_reserve_after + 1);
		plan = plan_again(s);
		if (plan == NULL)
			ReThrowError(last);
		PushActiveSnapshot(GetTransactionSnapshot());
	}
	submit_expect(s->submit);
	execute(s, plan);
}

static void
run_attempts(Statement *s)
{
	ErrorData  *volatile last = NULL;
	volatile int failures = 0;

	for (;;)
	{
		volatile bool done = false;
		NdGroupId	group;
		uint64		behind = conflict_take_index(&group);
		MemoryContext context = AllocSetContextCreate(s->context, "nodedb attempt", ALLOCSET_DEFAULT_SIZES);

		MemoryContextSwitchTo(context);
		PG_TRY();
		{
			attempt(s, failures, group, behind, last);
			done = true;
		}
		PG_CATCH();
		{
			failures++;
			last = clean_up(s, failures);
		}
		PG_END_TRY();
		retry_watching = false;
		lock_first_end();
		submit_expect(false);
		MemoryContextSwitchTo(s->context);
		MemoryContextDelete(context);
		if (failures > (done ? 0 : 1))
			retry_limits_outcome(done, GetCurrentTimestamp());
		if (done)
			break;
		if (!may_run_again(s, failures, last))
			ReThrowError(last);
		pg_atomic_fetch_add_u64(&nodedb_shared->retries, 1);
		if (s->returning)
			tuplestore_clear(s->portal->holdStore);
	}
	if (failures > 0)
		pg_atomic_fetch_add_u64(&nodedb_shared->retried, 1);
}

/* The rows of a SELECT, which its portal has not kept for others. */
static void
send_rows(Statement *s)
{
	DestReceiver *client = s->query->dest;
	TupleTableSlot *slot = MakeSingleTupleTableSlot(s->query->tupDesc, &TTSOpsMinimalTuple);

	client->rStartup(client, CMD_SELECT, s->query->tupDesc);
	while (tuplestore_gettupleslot(s->portal->holdStore, true, false, slot))
		(void) client->receiveSlot(slot, client);
	client->rShutdown(client);
	ExecDropSingleTupleTableSlot(slot);
}

static void
run_managed(QueryDesc *query, const ExecutorCall *call)
{
	NdGroupId	group;
	Statement	s = {.query = query, .call = call, .portal = ActivePortal, .dest = query->dest, .context = CurrentMemoryContext};

	s.text = pstrdup(query->sourceText);	/* a cached plan may go away with the transaction */
	s.returning = s.portal->strategy != PORTAL_MULTI_QUERY;
	s.submit = s.portal->strategy == PORTAL_ONE_SELECT;
	if (s.submit)
	{
		if (!managed_alone || started != managed_started || IsInTransactionBlock(true) || !portal_is_last(s.portal))
			submit_refuse();
		PortalCreateHoldStore(s.portal);
		s.dest = CreateDestReceiver(DestTuplestore);
		s.portal->queryDesc = NULL;
	}
	/* Rows outlive their transaction: they must not point to values elsewhere. */
	if (s.returning)
		SetTuplestoreDestReceiverParams(s.dest, s.portal->holdStore, s.portal->holdContext, true, NULL, NULL);
	/* The active snapshot is the caller's, and becomes the attempt's. */
	UnregisterSnapshot(query->snapshot);
	query->snapshot = NULL;
	(void) conflict_take_index(&group);
	run_attempts(&s);

	if (s.portal->resowner == NULL)
		s.portal->resowner = ResourceOwnerCreate(TopTransactionResourceOwner, "Portal");
	CurrentResourceOwner = s.portal->resowner;
	PushActiveSnapshot(GetTransactionSnapshot());	/* PortalRunMulti() pops one */
	query->estate->es_processed = s.processed;
	if (s.submit)
	{
		s.portal->queryDesc = query;
		s.portal->cleanup = PortalCleanup;	/* which a rollback takes away */
		send_rows(&s);
	}
}

/* ---- hooks ---- */

void
retry_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	bool		fresh = true;

	cancel_signal_before_statement();
	if (ActivePortal != NULL && MyProc != NULL)
	{
		fresh = used_lxid != pg_lxid(MyProc);
		used_lxid = pg_lxid(MyProc);
		if (!retry_watching)
			started++;
	}
	if (retry_watching)
		retry_watch_plan(query->plannedstmt);
	else if (eligible(query, call, fresh) || eligible_submit(query, call))
	{
		managed = query;
		managed_alone = fresh;
		managed_started = started;
		query->estate = CreateExecutorState();	/* the caller looks at es_processed only */
		if (ActivePortal->strategy == PORTAL_ONE_SELECT)
			query->tupDesc = ExecCleanTypeFromTL(query->plannedstmt->planTree->targetlist);
		return;
	}
	executor_next(query, call);
}

void
retry_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	if (query != managed)
	{
		executor_next(query, call);
		return;
	}
	PG_TRY();
	{
		run_managed(query, call);
	}
	PG_CATCH();
	{
		managed = NULL;
		retry_watching = false;
		PG_RE_THROW();
	}
	PG_END_TRY();
}

void
retry_executor_finish(QueryDesc *query, const ExecutorCall *call)
{
	if (query != managed)
		executor_next(query, call);
}

void
retry_executor_end(QueryDesc *query, const ExecutorCall *call)
{
	if (query != managed)
	{
		executor_next(query, call);
		return;
	}
	FreeExecutorState(query->estate);
	query->estate = NULL;
	managed = NULL;
}

void
retry_utility(UtilityCall *call)
{
	cancel_signal_before_statement();
	if (retry_watching)
		retry_watch_utility(call->pstmt->utilityStmt);
	if (MyProc != NULL)
		used_lxid = pg_lxid(MyProc);
	if (!retry_watching)
		started++;
	utility_next(call);
}

void
retry_object_access(ObjectAccessType access, Oid class_id, Oid object, int sub, void *arg)
{
	if (retry_watching && access == OAT_FUNCTION_EXECUTE)
		retry_watch_function(object);
}

void
retry_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_ABORT)
		cancel_signal_forget();
	if (event == XACT_EVENT_ABORT)
		cancel_held = false;	/* an error takes back every hold */
	else if (event == XACT_EVENT_COMMIT && cancel_held)
	{
		cancel_held = false;
		RESUME_CANCEL_INTERRUPTS();
		QueryCancelPending = false; /* it was for the statement, which is committed */
	}
	if (event == XACT_EVENT_ABORT && !retry_watching)
		managed = NULL;
}

void
retry_init(void)
{
	conflict_hint = retry_hint;
}
