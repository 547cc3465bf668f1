/*
 * session.c: what a backend does around its transactions: checks before the first write, transaction callbacks, kick-out, relation locks of statements.
 *
 * Kick-out (docs/internals/rules.md, rule 8): the guard marks a transaction doomed (slot->doomed_lxid) and signals its backend.
 *   running               SIGINT; the query-cancel error leaves as 40001 (emit_log hook, which sees every error before the client does)
 *   idle in transaction   SIGINT is ignored there: a catch-up interrupt runs our relcache callback, which rolls back at once; the connection stays,
 *                         later statements get 40001, and COMMIT fails rather than answering ROLLBACK
 *   in its ROLLBACK       left to end (rollback.c)
 *   proposed              never: the guard demotes instead (commit.c)
 *
 * Invariant: the slot's lxid is set before the first lock on a distributed table that this transaction takes through us, and cleared at its end.
 */
#include "session.h"

#include "hooks.h"
#include "scope.h"
#include "shmem.h"
#include "renamed_database.h"
#include "stale_login.h"
#include "state/member/witness.h"
#include "commit.h"
#include "commit_chunks.h"
#include "conflict.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "idempotency.h"
#include "state/member/membership.h"
#include "state/commit/lock_sessions.h"
#include "read.h"
#include "read_partial.h"
#include "rollback.h"
#include "serial.h"
#include "subscription.h"
#include "transaction_end.h"
#include "util/cancel_signal.h"
#include "util/process_mode.h"
#include "util/relcache_callbacks.h"
#include "capture/index_values.h"
#include "capture/readset.h"
#include "capture/writeset.h"
#include "locks/on_conflict.h"
#include "locks/owner.h"
#include "locks/rows.h"
#include "locks/upgrade.h"
#include "locks/waiting.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "access/transam.h"
#include "access/xlog.h"
#include "catalog/pg_class.h"
#include "commands/tablecmds.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/proc.h"
#include "utils/backend_status.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/timeout.h"

static bool rolled_back_idle = false;	/* this block was rolled back under an idle client */
static bool touched = false;			/* this transaction has announced itself in its slot */
static bool is_committing = false;	/* the write set is final */

/* ---- checks ---- */

bool
session_in_replicated_database(void)
{
	return databases_current_is_replicated();
}

void
session_check_node(void)
{
	if (nodedb_shared == NULL || !session_in_replicated_database() || pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this is not a replicated database of a cluster")));
	witness_refuse();
}

bool
session_is_doomed(void)
{
	return touched && nodedb_my_slot()->doomed_lxid != 0;
}

/* ... and has not begun to end: PostgreSQL clears its lxid before it calls back. */
static inline bool
is_doomed(void)
{
	return session_is_doomed() && nodedb_my_slot()->doomed_lxid == pg_lxid(MyProc);
}

void
session_check_doomed(void)
{
	if (is_doomed())
		conflict_raise_kicked();
}

void
session_announce(void)
{
	NodedbSlot *slot;

	if (touched)
		return;
	rollback_shield();
	slot = nodedb_my_slot();
	SpinLockAcquire(&slot->kick_lock);
	slot->lxid = pg_lxid(MyProc);
	slot->doomed_lxid = 0;
	slot->kicks = 0;
	SpinLockRelease(&slot->kick_lock);
	touched = true;
}

/*
 * The last moment for a kick: from here on the guard does not signal this transaction any more. The signal is sent under the same lock, so none
 * can arrive later.
 */
void
session_enter_commit(void)
{
	NodedbSlot *slot = nodedb_my_slot();

	pg_proposes();
	session_announce();
	SpinLockAcquire(&slot->kick_lock);
	if (slot->doomed_lxid != slot->lxid)
		slot->committing = true;
	SpinLockRelease(&slot->kick_lock);
	session_check_doomed();
}

void
session_leave_commit(void)
{
	NodedbSlot *slot = nodedb_my_slot();

	SpinLockAcquire(&slot->kick_lock);
	slot->committing = false;
	SpinLockRelease(&slot->kick_lock);
}

static void
check_member(void)
{
	MemberState state;

	if (nodedb_shared == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("nodedb must be loaded at server start"),
				 errhint("Add nodedb to shared_preload_libraries and restart the server.")));
	if (!session_in_replicated_database())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("replicated tables can be used only in a replicated database"),
				 errhint("Connect to a database that nodedb.databases shows as replicated, such as \"%s\", or use access method heap.", nodedb_database)));
	state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
	if (state == MEMBER_RUNNING)
		return;
	witness_refuse();
	damage_refuse_if_discarded();
	if (state == MEMBER_NONE && membership_is_restored())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this server is a restored backup and is not a node of a cluster yet"),
				 errhint("To create a new cluster with this data, call nodedb.adopt_cluster().")));
	if (state == MEMBER_NONE)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this server is not a node of a cluster yet"),
				 errhint("Call nodedb.init_cluster() on the first node and nodedb.join_cluster() on the others.")));
	if (state == MEMBER_STARTING)
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("this node is starting: its replicated log is not ready yet"),
				 errhint("Try again in a moment.")));
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("this node has stopped applying the replicated log"),
			 errhint("Check nodedb.status(), and use another node in the meantime.")));
}

/* PostgreSQL calls the pre-commit callbacks of earlier libraries after nodedb's. */
static void
check_not_committing(void)
{
	if (is_committing)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot change replicated data or send a notification after nodedb has begun the commit"),
				 errdetail("An extension does so in its pre-commit callback, which would affect only this node."),
				 errhint("List nodedb before that extension in shared_preload_libraries.")));
}

void
session_before_utility(void)
{
	check_not_committing();
	check_member();
	read_schema_before_change();
	session_announce();
	session_check_doomed();
	idempotency_claim();
}

void
session_before_write(Relation rel)
{
	/* The full check once per transaction: a member that stops later makes the commit fail. */
	if (!touched || is_committing || pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		session_before_utility();
	else
	{
		read_schema_before_change();
		session_check_doomed();
		idempotency_claim();
	}
	if (IsParallelWorker())
		elog(ERROR, "nodedb: write to \"%s\" in a parallel worker", RelationGetRelationName(rel));
	commit_chunks_continue();
}

/* ---- statements: relation locks, strong reads ---- */

/* True: it changes a distributed table, or would. */
static bool
note_relations(QueryDesc *query)
{
	PlannedStmt *plan = query->plannedstmt;
	ListCell   *lc;
	bool		any = false;
	bool		claims = false;

	foreach(lc, plan->rtable)
	{
		RangeTblEntry *rte = lfirst_node(RangeTblEntry, lc);

		if (rte->rtekind != RTE_RELATION || rte->relid < FirstNormalObjectId)
			continue;
		/* No rows of theirs are replicated one by one, but a schema change waits for these locks as well. */
		if (rte->relkind == RELKIND_VIEW || rte->relkind == RELKIND_MATVIEW || rte->relkind == RELKIND_PARTITIONED_TABLE ||
			rte->relkind == RELKIND_FOREIGN_TABLE)
		{
			session_announce();
			writeset_relation_lock(rte->relid, rte->rellockmode);
			continue;
		}
		if (rte->relkind != RELKIND_RELATION || !nodedb_relid_is_distributed(rte->relid))
			continue;
		any = true;
		session_announce();
		writeset_relation_lock(rte->relid, rte->rellockmode);
	}
	if (any)
		session_check_doomed();
	foreach(lc, plan->resultRelations)
	{
		RangeTblEntry *rte = list_nth_node(RangeTblEntry, plan->rtable, lfirst_int(lc) - 1);

		/* Though it may find no row to change: the repetition of a DELETE must not look like another outcome. */
		if (rte->relkind == RELKIND_RELATION)
			claims |= nodedb_relid_is_distributed(rte->relid);
		else if (rte->relkind == RELKIND_PARTITIONED_TABLE && nodedb_idempotency_key[0] != '\0')
			claims |= ddl_relation_scope(rte->relid) == DDL_CLUSTER;
	}
	return claims;
}

void
session_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	bool		ours = nodedb_shared != NULL && !apply_active && !IsParallelWorker() && IsNormalProcessingMode() && session_in_replicated_database();
	ScanCover	outer = tableam_scan_cover;

	tableam_scan_cover.relid = InvalidOid;
	if (ours)
	{
		bool		changes = note_relations(query);	/* EXPLAIN holds its locks, too */

		pgstat_track_counts = true; /* tableam/direct_heap.c finds by them what C code changes */
		if (!(call->eflags & EXEC_FLAG_EXPLAIN_ONLY))
		{
			lock_waiting_note_timeout();
			on_conflict_note_plan(query->plannedstmt);
			row_locks_prefetch(query);
			read_before_executor(query);
			renamed_database_check();
			/* Behind it: the claim reads only what is applied here, and must not be what settles the snapshot. */
			if (changes)
				idempotency_claim();
		}
	}
	executor_next(query, call);
	if (ours || IsParallelWorker())
		serial_executor_started(query, call->eflags);
	tableam_scan_cover = outer;
}

void
session_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	if (query->operation == CMD_SELECT && !query->plannedstmt->hasModifyingCTE)
		executor_next(query, call);
	else
	{
		EState	   *outer = index_values_executor;

		index_values_executor = query->estate;
		PG_TRY();
		{
			executor_next(query, call);
		}
		PG_FINALLY();
		{
			index_values_executor = outer;
		}
		PG_END_TRY();
	}
	row_locks_settle();
	serial_note_worker_reads();
}

/* ---- kick-out ---- */

/* Is this error how the guard's signal shows? */
static bool
is_kick(const ErrorData *edata)
{
	return is_doomed() && (edata->sqlerrcode == ERRCODE_QUERY_CANCELED || edata->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN) && !commit_outcome_open();
}

/*
 * Parsing and planning lock tables before the transaction is announced, so the guard can cancel a transaction that it
 * cannot doom, and that may be announced by the time it notices. Timeouts and maintenance commands have their own messages, and keep them.
 */
static bool
is_unannounced_kick(const ErrorData *edata)
{
	NodedbSlot *slot;
	bool		is_kicked;

	if (commit_outcome_open() || edata->sqlerrcode != ERRCODE_QUERY_CANCELED || pg_lxid(MyProc) == InvalidLocalTransactionId ||
		edata->message_id == NULL || strcmp(edata->message_id, "canceling statement due to user request") != 0)
		return false;
	slot = nodedb_my_slot();
	SpinLockAcquire(&slot->kick_lock);
	is_kicked = slot->told && slot->kicked_pid == MyProcPid && slot->kicked_lxid == pg_lxid(MyProc);
	if (is_kicked)
		slot->kicked_table[0] = '\0';	/* it belongs to an earlier transaction */
	SpinLockRelease(&slot->kick_lock);
	return is_kicked;
}

bool
session_take_kick(ErrorData *edata)
{
	if (!is_doomed())
		return false;
	/* The time for the statement is over all the same. */
	if (is_kick(edata) && !(StatementTimeout > 0 && !get_timeout_active(STATEMENT_TIMEOUT)))
		conflict_turn_into_kicked(edata);
	return true;
}

void
session_emit_log(ErrorData *edata)
{
	if (edata->elevel < ERROR || nodedb_shared == NULL || MyProc == NULL)
		return;
	if (AmBackgroundWorkerProcess())
	{
		/* Its error may reach a client (databases_run()), which has canceled nothing. */
		if (is_kick(edata) || is_unannounced_kick(edata))
			conflict_turn_into_kicked(edata);
		return;
	}
	lock_waiting_explain(edata);
	lock_upgrade_explain(edata);
	if (edata->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN && lock_sessions_lost())
		conflict_turn_into_unlocked(edata);
	/* Its savepoints are gone as well: to go back to one is what many clients do first. */
	if (is_kick(edata) || is_unannounced_kick(edata) ||
		(rolled_back_idle && (edata->sqlerrcode == ERRCODE_IN_FAILED_SQL_TRANSACTION || edata->sqlerrcode == ERRCODE_S_E_INVALID_SPECIFICATION)))
		conflict_turn_into_kicked(edata);
}

/* As PostgreSQL reports it: Describe and fast-path calls run without debug_query_string. With track_activities off nobody is idle. */
static bool
is_idle_in_block(void)
{
	return MyBEEntry != NULL && debug_query_string == NULL && IsTransactionBlock() &&
		(MyBEEntry->st_state == STATE_IDLEINTRANSACTION || MyBEEntry->st_state == STATE_IDLEINTRANSACTION_ABORTED);
}

/* Runs inside sinval processing; with debug_query_string NULL the client is idle. */
static void
relcache_callback(Datum arg, Oid relid)
{
	MemoryContext old;

	/* A block that has failed is still touched when it failed behind a savepoint: it keeps its older locks. */
	if (!touched || MyProc == NULL || !is_idle_in_block() || !is_doomed() || commit_outcome_open() || InterruptHoldoffCount > 0 || CritSectionCount > 0)
		return;
	old = CurrentMemoryContext;
	while (GetCurrentTransactionNestLevel() > 1)
		RollbackAndReleaseCurrentSubTransaction();
	AbortCurrentTransaction();
	MemoryContextSwitchTo(old);
	rolled_back_idle = true;
}

bool
session_was_rolled_back_idle(void)
{
	return rolled_back_idle;
}

void
session_clear_rolled_back_idle(void)
{
	rolled_back_idle = false;
}

void
session_raise_kicked(void)
{
	conflict_raise_kicked();
}

/* ---- transaction callbacks ---- */

static void
end_of_transaction(void)
{
	if (touched)
	{
		NodedbSlot *slot = nodedb_my_slot();

		SpinLockAcquire(&slot->kick_lock);
		slot->lxid = 0;
		slot->committing = false;
		SpinLockRelease(&slot->kick_lock);
		/* The guard repeats its signal until now. The last one must not cancel the statement's next transaction. */
		if (session_is_doomed())
			cancel_signal_discard();
		touched = false;
	}
	row_locks_forget(true);
	writeset_reset();
	is_committing = false;
	readset_reset();
	serial_forget();
}

/*
 * PostgreSQL empties and drops ON COMMIT tables after its pre-commit callbacks, where all later commits would wait for
 * that, and where an error would come too late. Doing it first is safe: a rollback leaves the same tables empty, and
 * undoes the drops. Without the flag, PostgreSQL does not empty them again.
 */
static void
run_on_commit_actions(void)
{
	if (!(MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) || (!writeset_has_ops() && !read_needs_certifying()))
		return;
	PreCommit_on_commit_actions();
	CommandCounterIncrement();
	MyXactFlags &= ~XACT_FLAGS_ACCESSEDTEMPNAMESPACE;
}

void
session_at_xact(XactEvent event)
{
	bool		used_temporary = (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) != 0;

	if (nodedb_shared == NULL || apply_active)
		return;
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			session_check_doomed();
			read_schema_before_commit();
			serial_note_worker_reads();
			if (writeset_has_ops())
				damage_check_commit();
			subscription_pre_commit();
			run_on_commit_actions();
			commit_pre_commit(used_temporary);
			is_committing = true;
			break;
		case XACT_EVENT_PRE_PREPARE:
			if (touched || writeset_has_ops())
				ereport(ERROR,
						(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						 errmsg("PREPARE TRANSACTION is not supported for transactions that used replicated tables"),
						 errhint("Use COMMIT, which is atomic across all nodes.")));
			if (commit_locks != NULL && commit_locks->of_transaction())
				ereport(ERROR,
						(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						 errmsg("PREPARE TRANSACTION is not supported for transactions that hold cluster-wide advisory locks"),
						 errhint("Use COMMIT, or use node-local locks with SET nodedb.advisory_locks = local.")));
			read_deferred_confirm();
			break;
		case XACT_EVENT_COMMIT:
			commit_done();
			read_end_of_transaction();
			end_of_transaction();
			break;
		case XACT_EVENT_ABORT:
			commit_aborted();
			end_of_transaction();
			break;
		case XACT_EVENT_PREPARE:
			commit_prepared();
			end_of_transaction();
			break;
		default:
			break;
	}
}

void
session_at_subxact(SubXactEvent event, SubTransactionId mine)
{
	if (nodedb_shared == NULL || apply_active)
		return;
	writeset_subxact(event);
	commit_subxact(event);
	if (event == SUBXACT_EVENT_ABORT_SUB)
	{
		commit_chunks_abort_subtransaction();
		lock_owner_abort_subtransaction(mine);
		row_locks_forget(false);
		serial_forget();
		idempotency_forget();
	}
}

void
session_init(void)
{
	read_remote_init();
	stale_login_init();
	relcache_callbacks_add(relcache_callback);
}
