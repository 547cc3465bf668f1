/*
 * subscription_worker.c: runs a cluster-wide subscription's workers on one node, exactly once.
 *
 * A *stream* is a row of nodedb.subscription_streams. Stream 0 belongs to the apply worker, and each
 * table that is being synchronized has one too. A worker claims its stream by raising the row's
 * attempt number, and then continues from the row's LSN.
 *
 * Invariants:
 * 1. A publisher's transaction commits together with its LSN, and only under the worker's attempt
 *    number. So after a claim, no earlier worker commits, even if its outcome was unknown.
 * 2. That also holds for a transaction that changes no row, so the publisher never gets a
 *    confirmation that rests on outdated rows.
 * 3. A table's state changes only in the runner's term, because it depends on how far that node's
 *    apply worker has skipped the table's changes.
 * 4. Locks are taken in this order: nodedb.subscriptions, runner_terms, subscription_streams.
 */
#include "subscription_internal.h"

#include "capture/writeset.h"
#include "session/read.h"
#include "session/subscription.h"
#include "shmem.h"
#include "standby.h"
#include "state/member/runner.h"
#include "stop_event.h"
#include "transaction_end.h"

#include "catalog/pg_subscription_rel.h"
#include "miscadmin.h"
#include "replication/origin.h"
#include "replication/worker_internal.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/pg_lsn.h"
#include "utils/syscache.h"

#define IS_OWN_STREAM " WHERE subscription = $1 AND stream = $2 AND attempt = $3"
#define OWN_STREAM ARGUMENT_INT8(own.id), ARGUMENT_INT8(own.stream), ARGUMENT_INT8(attempt)
#define WAS_REPLACED "the subscription has changed or another node has taken over"

static enum { PHASE_NEW, PHASE_WAITING, PHASE_STARTED, PHASE_FINISHING, PHASE_FINISHED } phase;
static PublisherSlots own; /* its ID is 0 for a node-local subscription */
static Runner runner;
static int64 attempt;
static XLogRecPtr handled_lsn; /* the last LSN that this worker has recorded or rolled back */
static bool catalogs_changed = true;
static bool has_failed = false; /* the connection to the publisher is in an unknown state */

static bool is_table_worker(void)
{
	return OidIsValid(MyLogicalRepWorker->relid);
}

/* The subscription can be renamed at any time. */
static char *work_name(void)
{
	char *name = get_subscription_name(own.subid, true);

	return psprintf(SUBSCRIPTION_WORK "%s", name != NULL ? name : "");
}

/* ---- the start ---- */

/* A restored backup must neither take the original's slot nor skip what the original has consumed. */
static bool detach_if_restored(void)
{
	char *before;

	if (internal_run("UPDATE nodedb.subscriptions SET cluster = $2, change = NULL"
					 " WHERE id = $1 AND cluster <> $2",
					 ARGUMENTS(ARGUMENT_INT8(own.id), ARGUMENT_INT8(nodedb_shared->cluster_id))) ==
		0)
		return false;
	before = subscription__describe(own.subid);
	subscription__detach(own.subid);
	subscription__finish_change(own.id, own.subid, before);
	return true;
}

/* A parallel apply worker shares the claim of its leader, and exits with it. */
static void claim_stream(void)
{
	runner_fence(runner.work, runner.term);
	if (internal_run("UPDATE nodedb.subscription_streams SET attempt = attempt + $3, slot_attempt ="
					 " CASE WHEN lsn = '0/0' THEN attempt + 1 ELSE slot_attempt END"
					 " WHERE subscription = $1 AND coalesce(relation::pg_catalog.oid, 0) = $2"
					 " RETURNING stream, attempt, slot_attempt, lsn",
					 ARGUMENTS(ARGUMENT_INT8(own.id), ARGUMENT_OID(MyLogicalRepWorker->relid),
							   ARGUMENT_INT4(!subscription_worker_is_parallel()))) == 0)
		standby_restart(WAS_REPLACED);
	own.stream = subscription__number(0, 1);
	attempt = subscription__number(0, 2);
	own.slot_attempt = subscription__number(0, 3);
	handled_lsn = (XLogRecPtr) subscription__number(0, 4);
	own.evicts = runner.term > 1;
}

static bool may_start(void)
{
	own.id = subscription__id(own.subid);
	if (own.id == 0)
		return true;
	if (internal_run(
			"SELECT FROM pg_catalog.pg_subscription WHERE oid = $1 AND subenabled AND subowner = "
			"$2",
			ARGUMENTS(ARGUMENT_OID(own.subid), ARGUMENT_OID(MyLogicalRepWorker->userid))) == 0)
		proc_exit(0);
	runner.work = work_name();
	if (!runner_poll(&runner, true))
	{
		if (is_table_worker() || subscription_worker_is_parallel())
			standby_restart(WAS_REPLACED);
		/* The poll must not bring back the row of a subscription that was just dropped. */
		if (runner.term == 0 && writeset_has_ops() &&
			(!subscription__lock(own.id) || strcmp(runner.work, work_name()) != 0))
			standby_restart(WAS_REPLACED);
		/* The row locks of a copy that can no longer commit would block the runner's copy. */
		if (!runner_holds(runner.work, runner.term, false))
			internal_run(
				"SELECT pg_terminate_backend(pid) FROM pg_catalog.pg_stat_get_subscription(NULL)"
				" WHERE subid = $1 AND relid IS NOT NULL",
				ARGUMENTS(ARGUMENT_OID(own.subid)));
		return false;
	}
	if (detach_if_restored())
		return false;
	claim_stream();
	return true;
}

static bool resume_stream(void)
{
	/* PostgreSQL skips a change whose row is missing, so the earlier runner's rows must be here. */
	read_know_local_groups();
	if (!is_table_worker())
		subscription__drop_unused_origins();
	if (!is_table_worker() || handled_lsn != InvalidXLogRecPtr)
		subscription__set_origin(own.subid, MyLogicalRepWorker->relid, handled_lsn);
	return true;
}

static void note_catalog_change(Datum arg, int cache, uint32 hash)
{
	catalogs_changed = true;
}

static void start_worker(void)
{
	own.subid = MyLogicalRepWorker->subid;
	phase = PHASE_WAITING;
	subscription_is_local = false;
	standby_wait(may_start);
	if (own.id != 0 && !subscription_worker_is_parallel())
	{
		standby_wait(resume_stream);
		subscription__manage_slots(&own);
	}
	subscription_is_local = own.id == 0;
	phase = PHASE_STARTED;
	CacheRegisterSyscacheCallback(SUBSCRIPTIONOID, note_catalog_change, 0);
	CacheRegisterSyscacheCallback(SUBSCRIPTIONRELMAP, note_catalog_change, 0);
}

/* ---- commits ---- */

/* An initial copy has the start position of its slot. */
static XLogRecPtr current_lsn(void)
{
	if (replorigin_session_origin == InvalidRepOriginId)
		return InvalidXLogRecPtr;
	return is_table_worker() && replorigin_session_origin_lsn == InvalidXLogRecPtr
			   ? replorigin_session_get_progress(false)
			   : replorigin_session_origin_lsn;
}

/* The table's last commit may still succeed, and until then the apply worker would skip changes. */
static void stop_apply_worker(int code, Datum arg)
{
	LogicalRepWorker *worker;

	if (phase != PHASE_FINISHING)
		return;
	LWLockAcquire(LogicalRepWorkerLock, LW_SHARED);
	worker = logicalrep_worker_find(own.subid, InvalidOid, true);
	if (worker != NULL)
		kill(worker->proc->pid, SIGTERM);
	LWLockRelease(LogicalRepWorkerLock);
}

static void finish_table(void)
{
	internal_run("DELETE FROM nodedb.subscription_streams" IS_OWN_STREAM, ARGUMENTS(OWN_STREAM));
	/* This orders the commit with the claim of the next apply worker (stop_apply_worker()). */
	internal_run("SELECT FROM nodedb.subscription_streams WHERE subscription = $1 AND stream = 0"
				 " FOR SHARE",
				 ARGUMENTS(OWN_STREAM));
	phase = PHASE_FINISHING;
	before_shmem_exit(stop_apply_worker, 0);
	STOP_EVENT("table-synchronized");
}

static void record_commit(void *arg)
{
	XLogRecPtr lsn = current_lsn();
	bool has_progress = lsn > handled_lsn || writeset_has_ops();
	char *change = catalogs_changed ? subscription__worker_change(own.subid) : NULL;
	const char *sql = "SELECT FROM nodedb.subscription_streams" IS_OWN_STREAM;

	catalogs_changed = false;
	if (change != NULL && is_table_worker() && !has_failed && lsn == InvalidXLogRecPtr)
		subscription__name_connection();
	if (change != NULL &&
		(!subscription__lock(own.id) || !runner_holds(work_name(), runner.term, true)))
		standby_restart(WAS_REPLACED);
	if (has_progress)
		sql = "UPDATE nodedb.subscription_streams SET lsn = $4" IS_OWN_STREAM " AND lsn < $4";
	else if (change != NULL)
		sql = psprintf("%s FOR SHARE", sql);
	if (internal_run(sql, ARGUMENTS(OWN_STREAM, {PG_LSNOID, LSNGetDatum(lsn)})) == 0)
		standby_restart(WAS_REPLACED);
	handled_lsn = Max(handled_lsn, lsn);
	if (change == NULL)
		return;
	subscription__send(own.id, change);
	if (is_table_worker() && GetSubscriptionRelState(own.subid, MyLogicalRepWorker->relid, &lsn) ==
								 SUBREL_STATE_SYNCDONE)
		finish_table();
}

static void check_still_local(void *arg)
{
	if (subscription__id(own.subid) != 0)
		standby_restart("the subscription now belongs to the cluster");
}

static void before_commit(void)
{
	CommandCounterIncrement(); /* runs note_catalog_change() for this transaction's changes */
	if (own.id == 0)
		standby_run_queries(check_still_local, NULL);
	else if (catalogs_changed || writeset_has_ops() || current_lsn() > handled_lsn)
		standby_run_queries(record_commit, NULL);
}

void subscription_at_xact(XactEvent event)
{
	if (MyLogicalRepWorker == NULL)
	{
		if (event == XACT_EVENT_PRE_COMMIT)
			subscription__send_advanced_origins();
	}
	else if (event == XACT_EVENT_PRE_COMMIT && phase == PHASE_NEW)
		start_worker();
	else if (event == XACT_EVENT_PRE_COMMIT && phase == PHASE_STARTED)
		before_commit();
	else if (event == XACT_EVENT_COMMIT && phase == PHASE_FINISHING)
		phase = PHASE_FINISHED;
	else if (event == XACT_EVENT_ABORT && phase >= PHASE_STARTED && !proc_exit_inprogress)
	{
		stop_apply_worker(0, 0);
		has_failed = true;
		/* With disable_on_error, another transaction follows, which must not record this LSN. */
		handled_lsn = Max(handled_lsn, current_lsn());
		phase = PHASE_STARTED;
	}
	/* In PostgreSQL 15, the worker's next commit would advance the origin past a failed commit. */
	if (event == XACT_EVENT_ABORT && MyLogicalRepWorker != NULL)
		replorigin_session_origin_lsn = InvalidXLogRecPtr;
}
