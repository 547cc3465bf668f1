/*
 * tables.c: the origin's side of a table lock (tables.h). apply/visits.c is the other side.
 *
 * The request is ready when all other nodes have locked the table, and this node has applied what
 * their writers committed. Until then the applier must be able to write the table here.
 *
 * Invariants:
 * 1. The backend queues for its own node's lock only while the applier has pinned the table, or
 *    when the request is ready. A pin lets the applier pass the queue.
 * 2. The backend does not keep its node's lock before the request is ready.
 * 3. It waits without a catalog snapshot, which an index builder that holds the table would wait for.
 */
#include "tables.h"

#include "acquire.h"
#include "events.h"
#include "rows.h"
#include "waiting.h"

#include "capture/writeset.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "placement.h"
#include "shmem.h"
#include "stop_event.h"
#include "util/latch_sleep.h"
#include "util/subtransaction.h"
#include "wait.h"

#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define POLL_MS 10
#define POLITE_ATTEMPT_MS 50
#define POLITE_ATTEMPT_MS_MAX 2000
#define POLITE_LONG_EVERY_MAX 128 /* attempts */
#define POLITE_PAUSE_MS_MAX 400

typedef struct TableRequest
{
	Oid relid;
	LOCKMODE mode;
	LOCKMODE local_mode; /* at least as strong */
	TableLockWait wait;
	LockSpec spec;
	TableLockNote note;
	uint32 number;
	int attempt_ms; /* for TABLE_LOCK_POLITE */
	TimestampTz began;
	TimestampTz answered; /* when a leader last showed that it has the request */
	bool locked;
} TableRequest;

LOCKMODE table_locks_local_mode(Oid relid)
{
	LOCKTAG tag;
	LOCKMODE mode = MaxLockMode;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	while (mode > NoLock && !pg_holds_lock(&tag, mode))
		mode--;
	return mode;
}

pg_noreturn static void raise_busy(const TableRequest *request)
{
	ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
					errmsg("could not obtain lock on relation \"%s\"", request->note.name)));
}

/* Returns false if the relation needs no lock on other nodes. */
static bool describe_request(TableRequest *request)
{
	char *name = get_rel_name(request->relid);
	Oid schema = get_rel_namespace(request->relid);
	char *schema_name = get_namespace_name(schema);

	if (name == NULL || schema_name == NULL)
		return false;
	/* ddl/maintenance_locks.c excludes the writers of large objects with this one lock. */
	if (schema == nodedb_schema_oid() &&
		(request->mode != ExclusiveLock || strcmp(name, "large_objects") != 0))
		return false;
	/* Without a lock the relation could be dropped while its relcache entry is built. */
	if (table_locks_local_mode(request->relid) != NoLock)
	{
		Relation rel = RelationIdGetRelation(request->relid);
		bool is_new = rel->rd_createSubid != InvalidSubTransactionId;

		RelationClose(rel);
		if (is_new)
			return false;
	}
	request->spec = (LockSpec){.table = writeset_relation_hash(schema_name, name),
							   .mode = lock_shared_key_mode(request->mode),
							   .flags = request->wait == TABLE_LOCK_NOWAIT ? LOCKS_NOWAIT : 0};
	strlcpy(request->note.schema, schema_name, NAMEDATALEN);
	strlcpy(request->note.name, name, NAMEDATALEN);
	request->note.database = databases_current_id();
	request->note.group = placement_group(request->relid);
	request->note.patience_ms = (uint32) Max(nodedb_schema_wait, 1000);
	/* An older node's deadlock detector would find no victim in such a command's cycle. */
	request->note.upgrades =
		(request->wait == TABLE_LOCK_UPGRADE || request->wait == TABLE_LOCK_INSIST ||
		 request->wait == TABLE_LOCK_SHARD) &&
		cluster_runs_0_7();
	return !lock_owner_has(&request->spec);
}

/* ---- one attempt ---- */

static bool is_pinned(const TableRequest *request)
{
	LockSlot *slot = lock_events_slot();
	bool pinned;

	SpinLockAcquire(&slot->lock);
	pinned = slot->pinned_number == request->number && slot->pinned_owner == lock_owner_id();
	SpinLockRelease(&slot->lock);
	return pinned;
}

static LockResult current_result(const TableRequest *request, uint64 *index)
{
	LockReply reply;

	if (!lock_events_reply(lock_owner_id(), request->number, &reply))
		return LOCKS_ASKING;
	*index = reply.index;
	return reply.result;
}

static bool is_ready(const TableRequest *request)
{
	uint64 index;

	return current_result(request, &index) == LOCKS_GRANTED &&
		   lock_shared_table_is_current(request->note.group, index);
}

/* PostgreSQL restarts lock_timeout for each wait in its queue. */
static void lock_locally(const TableRequest *request, LOCKMODE mode)
{
	int timeout_ms = LockTimeout;

	(void) lock_waiting_check();
	if (timeout_ms > 0)
		LockTimeout = (int) Max(1, timeout_ms - lock_waiting_elapsed_ms());
	if (request->wait == TABLE_LOCK_POLITE)
	{
		/* The cluster's deadlock detector can miss a short attempt that PostgreSQL's sees. */
		lock_waiting_yield_if_awaited();
		LockTimeout = timeout_ms > 0 ? Min(LockTimeout, request->attempt_ms) : request->attempt_ms;
	}
	PG_TRY();
	{
		InvalidateCatalogSnapshot();
		LockRelationOid(request->relid, mode);
	}
	PG_FINALLY();
	{
		LockTimeout = timeout_ms;
	}
	PG_END_TRY();
}

/* Returns true if the backend has its node's lock, and may keep it. */
static bool try_to_finish(TableRequest *request)
{
	if (!is_pinned(request) && !is_ready(request))
		return false;
	lock_locally(request, request->local_mode);
	if (is_ready(request))
		return true;
	UnlockRelationOid(request->relid, request->local_mode);
	return false;
}

/* An upgrade that has passed the request can give the name to a table that the nodes have not locked. */
static bool name_has_moved(const TableRequest *request)
{
	Oid named =
		get_relname_relid(request->note.name, get_namespace_oid(request->note.schema, true));
	SharedVisit visit;

	if (named == request->relid || !OidIsValid(named))
		return false;
	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
		if (lock_shared_visit(i, &visit) && visit.id.node == nodedb_shared->self &&
			visit.id.owner == lock_owner_id() && visit.id.number == request->number)
			return OidIsValid(visit.relid) && visit.relid != named;
	return false;
}

/* The table's other strong lock is visible here too. Waiting for it shows in pg_blocking_pids(). */
static void wait_behind_holder(const TableRequest *request)
{
	/* This mode must not conflict with a lock that is compatible with the request. */
	LOCKMODE weak = request->mode > ShareLock ? RowExclusiveLock : RowShareLock;

	lock_locally(request, weak);
	UnlockRelationOid(request->relid, weak);
}

static void finish_without_waiting(TableRequest *request, uint64 index)
{
	if (!lock_shared_table_is_current(request->note.group, index))
		wait_watermark(request->note.group, index, nodedb_commit_timeout);
	/* The applier may still hold the table for a transaction that has ended. */
	while (!is_pinned(request) && !TimestampDifferenceExceeds(request->began, GetCurrentTimestamp(),
															  (int) request->note.patience_ms))
	{
		latch_sleep(POLL_MS, wait_events[WAIT_LOCK_LEADER]);
	}
	if (!ConditionalLockRelationOid(request->relid, request->local_mode))
		raise_busy(request);
}

/* Returns true when the attempt is over. */
static bool advance_request(TableRequest *request)
{
	uint64 index = 0;
	LockResult result = current_result(request, &index);

	check_applying();
	CHECK_FOR_INTERRUPTS();
	if (result != LOCKS_ASKING)
		request->answered = GetCurrentTimestamp();
	lock_acquire_check_leader(request->answered);
	if (result == LOCKS_REFUSED)
		raise_busy(request);
	if (request->wait == TABLE_LOCK_NOWAIT)
	{
		if (result == LOCKS_GRANTED)
			finish_without_waiting(request, index);
		return request->locked = result == LOCKS_GRANTED;
	}
	(void) lock_waiting_check();
	if (lock_waiting_take_verdict(LOCKS_RESTART))
		return true;
	if (try_to_finish(request))
	{
		request->locked = !name_has_moved(request);
		if (!request->locked)
			UnlockRelationOid(request->relid, request->local_mode);
		return true;
	}
	if (request->wait == TABLE_LOCK_POLITE && result == LOCKS_QUEUED &&
		TimestampDifferenceExceeds(request->began, GetCurrentTimestamp(), request->attempt_ms))
		return true;
	if (result == LOCKS_QUEUED)
		wait_behind_holder(request);
	return false;
}

static void make_attempt(void *arg)
{
	TableRequest *request = arg;

	if (request->number != 0)
		STOP_EVENT("lock-again");
	request->began = request->answered = GetCurrentTimestamp();
	request->note.schema_index = nodedb_watermark(LOCKS_TABLE_GROUP);
	lock_events_slot()->note = request->note;
	request->number = lock_owner_ask(LOCKS_TABLE_GROUP, &request->spec, false);
	if (request->wait != TABLE_LOCK_NOWAIT)
	{
		lock_waiting_set_number(request->number);
		/* The end of the previous attempt's pin must not restart this one too. */
		(void) lock_waiting_take_verdict(LOCKS_RESTART);
	}
	lock_events_wake_worker();
	while (!advance_request(request))
	{
		InvalidateCatalogSnapshot();
		latch_wait(POLL_MS, request->wait != TABLE_LOCK_NOWAIT ? PG_WAIT_LOCK | LOCKTAG_RELATION
															   : wait_events[WAIT_LOCK_LEADER]);
	}
	if (!request->locked)
		lock_owner_release(request->number, request->number);
}

/* Called before the attempt's subtransaction is rolled back. */
static bool ends_only_attempt(void *arg, const ErrorData *error)
{
	const TableRequest *request = arg;

	if (error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED)
		return lock_waiting_take_verdict(LOCKS_RESTART);
	return error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE && request->wait == TABLE_LOCK_POLITE;
}

/* An occasional attempt is longer, so that overlapping transactions do not starve the request. */
static int polite_attempt_ms(int attempts)
{
	bool is_long = (attempts & (attempts - 1)) == 0 || attempts % POLITE_LONG_EVERY_MAX == 0;

	return is_long ? Min(POLITE_ATTEMPT_MS_MAX, POLITE_ATTEMPT_MS * Max(1, attempts / 2))
				   : POLITE_ATTEMPT_MS;
}

static void pause_politely(int attempts)
{
	long pause_ms = Min(POLITE_PAUSE_MS_MAX, (long) POLITE_ATTEMPT_MS * attempts);
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), pause_ms);

	while ((pause_ms = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end)) > 0)
	{
		latch_sleep(Min(pause_ms, lock_waiting_check()), PG_WAIT_LOCK | LOCKTAG_RELATION);
	}
}

/* Returns 0 for the session's own. */
static uint32 deadlock_timeout_of(TableLockWait wait)
{
	if (wait == TABLE_LOCK_YIELD || wait == TABLE_LOCK_SHARD)
		return LOCKS_YIELDING;
	return wait == TABLE_LOCK_INSIST && cluster_runs_0_7() ? LOCKS_PREFERRED : 0;
}

static bool acquire_in_modes(Oid relid, LOCKMODE mode, LOCKMODE local_mode, TableLockWait wait)
{
	TableRequest request = {.relid = relid, .mode = mode, .local_mode = local_mode, .wait = wait};

	if (lock_owner_policy() == LOCK_POLICY_NONE || !describe_request(&request))
		return false;
	row_locks_settle();
	if (wait != TABLE_LOCK_NOWAIT)
		lock_waiting_begin((LockWait){.kind = LOCK_WAIT_TABLE,
									  .number = lock_owner_next_number(),
									  .mode = request.spec.mode,
									  .table = request.spec.table,
									  .timeout_ms = deadlock_timeout_of(wait)});
	for (int attempts = 1; !request.locked; attempts++)
	{
		request.attempt_ms = polite_attempt_ms(attempts);
		(void) subtransaction_try(make_attempt, ends_only_attempt, &request);
		/* Several SHARE requests can block one waiter, so they must be absent at the same time. */
		if (!request.locked && (wait == TABLE_LOCK_POLITE || (mode == ShareLock && attempts > 1)))
			pause_politely(attempts);
	}
	lock_waiting_end();
	AcceptInvalidationMessages();
	return true;
}

bool table_locks_acquire(Oid relid, LOCKMODE mode, TableLockWait wait)
{
	return acquire_in_modes(relid, mode, mode, wait);
}

bool table_locks_exclude_writers(Oid relid, LOCKMODE local_mode, TableLockWait wait)
{
	return acquire_in_modes(relid, ExclusiveLock, local_mode, wait);
}

int table_locks_move_to_front(List **relids, List **modes, int position)
{
	Oid relid = list_nth_oid(*relids, position);
	LOCKMODE mode = list_nth_int(*modes, position);

	if (has_superclass(relid))
		return position;
	*relids = lcons_oid(relid, list_delete_nth_cell(*relids, position));
	*modes = lcons_int(mode, list_delete_nth_cell(*modes, position));
	return 0;
}
