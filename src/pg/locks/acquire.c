/*
 * acquire.c: the ways to a row lock, from the cheapest: the transaction has it, has all rows of the
 * table, its node has a table grant, or the leader is asked (acquire.h).
 *
 * Invariants:
 * 1. A transaction lists at most about nodedb.bulk_keys locks, and fewer when the node is crowded.
 *    Beyond that it locks all rows of a table at once, and takes no locks on values (removals.h).
 * 2. A backend whose node lags does not keep a new lock while it waits for the applier.
 * 3. For a remote group, the branch waits for the lock's index before the next request.
 */
#include "acquire.h"

#include "events.h"
#include "holders.h"
#include "placement.h"
#include "state/worker/database_workers.h"
#include "scale/remote/remote.h"
#include "scale/remote/row_cache.h"
#include "state/replica/replicas.h"
#include "state/replica/routes.h"
#include "shmem.h"
#include "wait.h"
#include "waiting.h"
#include "util/latch_sleep.h"

#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#define CROWDED_LOCKS_MAX 1000
#define BATCH_FROM 16				/* locks of one statement in one table and mode */
#define REQUESTS_PER_GRANT 16		/* requests of one transaction in one table and mode */
#define REMOTE_REQUESTS_PER_GRANT 4 /* fewer, because no grant for changes outlasts a transaction */
#define COUNTERS 32
#define LAG_MS 100
#define LOCAL_WAIT_FROM_MS 5 /* shorter waits are not worth showing in pg_locks */

/* A lock with LOCKS_ALL_ROWS. */
typedef struct AllRows
{
	struct AllRows *next;
	uint64 table;
	uint8 mode;
	uint32 number;
	LockFilter filter;
} AllRows;

static AllRows *all_rows; /* in TopTransactionContext */

/* Counts by table and mode. A collision restarts a count, which only delays a table grant. */
typedef struct Counter
{
	uint64 table;
	uint8 mode;
	uint32 count;
} Counter;

/* The locks of the client's current statement. */
static struct
{
	TimestampTz began;
	Counter counters[COUNTERS];
	bool has_many; /* so it is likely to take many in the other shards too */
} statement;

/* The requests that one transaction has sent to the leaders. */
static struct
{
	LockOwnerId owner;
	Counter counters[COUNTERS];
} requests;

/* Keys that a SKIP LOCKED need not ask for: they were busy earlier in the same command. */
static struct
{
	TimestampTz statement_began;
	CommandId command;
	uint64 table;
	uint8 mode;
	uint32 count;
	uint64 keys[LOCKS_BUSY_KEYS_MAX];
} busy;

/* The index of a lock that lock_acquire_begin() took under a grant; UINT64_MAX: it has asked. */
static uint64 begun_index;

static uint64 global_index;

void lock_acquire_forget(void)
{
	all_rows = NULL;
	busy.count = 0;
	global_index = 0;
}

uint64 lock_acquire_global_index(void)
{
	return global_index;
}

/* The locks of remote rows get this flag only when they are listed. */
static void note_global_index(const LockWanted *wanted, uint64 index)
{
	if ((wanted->spec.flags & LOCKS_REMOTE) && wanted->group == PLACEMENT_DEFAULT)
		global_index = Max(global_index, index);
}

/* ---- waiting ---- */

void lock_acquire_check_leader(TimestampTz since)
{
	if (TimestampDifferenceExceeds(since, GetCurrentTimestamp(), nodedb_commit_timeout))
		ereport(
			ERROR,
			(errcode(ERRCODE_CANNOT_CONNECT_NOW),
			 errmsg("could not reach a majority of the cluster's nodes within %d ms",
					nodedb_commit_timeout),
			 errdetail("No leader answered the lock request. The statement had no effect."),
			 errhint(
				 "See nodedb.nodes and nodedb.groups. The node recovers automatically when a "
				 "majority is reachable again. To wait longer, increase nodedb.commit_timeout.")));
}

/* What one wait has found out about the holders on this node. */
typedef struct LocalHolders
{
	bool none_in_heap;
	LockOwnerId ended; /* a blocker that the leader has named, but that is not running any more */
} LocalHolders;

/* Returns how long the backend may sleep. */
static long wait_in_queue(const LockWanted *wanted, const LockReply *reply, LocalHolders *local)
{
	bool remote = replicas_group_is_remote(wanted->group) || (wanted->spec.flags & LOCKS_REMOTE);

	lock_waiting_begin((LockWait){.kind = LOCK_WAIT_ROW,
								  .number = reply->number,
								  .mode = wanted->spec.mode,
								  .table = wanted->spec.table,
								  .key = wanted->spec.key});
	if (lock_waiting_take_verdict(LOCKS_PASS))
		lock_owner_pass(wanted->group);
	if (remote ? reply->blocker == 0 || reply->blocker == local->ended
			   : wanted->tid == NULL || local->none_in_heap)
		return lock_waiting_check();
	if (lock_waiting_elapsed_ms() < LOCAL_WAIT_FROM_MS)
		return Min(LOCAL_WAIT_FROM_MS, lock_waiting_check());
	if (!remote)
		local->none_in_heap = !lock_holders_wait(wanted->rel, wanted->tid, wanted->spec.mode);
	else if (!lock_holders_wait_for_owner(reply))
		local->ended = reply->blocker;
	return 0;
}

static void await_reply(const LockWanted *wanted, uint32 number, LockReply *reply)
{
	TimestampTz asking_since = 0;
	LocalHolders local = {0};

	for (bool first = true;; first = false)
	{
		bool replied = lock_events_reply(lock_owner_id(), number, reply);
		bool queued = replied && reply->result == LOCKS_QUEUED;
		long sleep_ms = Min(1000, nodedb_commit_timeout);

		if (replied && (reply->result == LOCKS_GRANTED || reply->result == LOCKS_REFUSED))
			break;
		if (first && !replied)
			lock_events_wake_worker();
		check_applying();
		CHECK_FOR_INTERRUPTS();
		if (queued)
			sleep_ms = wait_in_queue(wanted, reply, &local);
		else if (routes_is_unavailable(wanted->group))
			routes_raise_unavailable(wanted->group);
		else if (asking_since != 0)
			lock_acquire_check_leader(asking_since);
		if (queued || asking_since == 0)
			asking_since = queued ? 0 : GetCurrentTimestamp();
		latch_wait(sleep_ms, queued ? PG_WAIT_LOCK | LOCKTAG_TUPLE : wait_events[WAIT_LOCK_LEADER]);
	}
	lock_waiting_end();
}

bool lock_acquire_await_index(NdGroupId group, uint64 index)
{
	if (nodedb_watermark(group) >= index)
		return true;
	/* A grant's index can be newer than what the applier has been woken for. */
	database_workers_wake_next_applier();
	return wait_watermark_briefly(group, index, LAG_MS);
}

/* Returns false if the node lags: then the lock is released, and has to be taken again. */
static bool apply_or_release(NdGroupId group, uint64 index, uint32 number)
{
	if (replicas_group_is_remote(group))
	{
		remote_require(group, index);
		row_cache_note_lock_index(group, index);
		return true;
	}
	if (lock_acquire_await_index(group, index))
		return true;
	lock_owner_release(number, number);
	wait_watermark(group, index, nodedb_commit_timeout);
	return false;
}

/* ---- asking ---- */

static uint32 count_up(Counter *counters, const LockSpec *spec)
{
	Counter *counter = &counters[(spec->table + spec->mode) % COUNTERS];

	if (counter->table != spec->table || counter->mode != spec->mode)
		*counter = (Counter){.table = spec->table, .mode = spec->mode};
	return ++counter->count;
}

static void follow_statement(void)
{
	if (statement.began != GetCurrentStatementStartTimestamp())
	{
		memset(&statement, 0, sizeof(statement));
		statement.began = GetCurrentStatementStartTimestamp();
	}
}

void lock_acquire_expect_many(void)
{
	follow_statement();
	statement.has_many = true;
}

static bool is_batch(const LockWanted *wanted)
{
	follow_statement();
	if (count_up(statement.counters, &wanted->spec) <= BATCH_FROM)
		return statement.has_many && replicas_group_is_remote(wanted->group);
	statement.has_many = true;
	return true;
}

/*
 * A transaction that locks many rows with small statements asks for a table grant too. It does so
 * only now and then, because another node may recall the grant at once.
 */
static bool is_grant_due(const LockWanted *wanted)
{
	uint32 interval =
		replicas_group_is_remote(wanted->group) ? REMOTE_REQUESTS_PER_GRANT : REQUESTS_PER_GRANT;

	if (requests.owner != lock_owner_id())
	{
		memset(&requests, 0, sizeof(requests));
		requests.owner = lock_owner_id();
	}
	return count_up(requests.counters, &wanted->spec) % interval == 0;
}

static uint32 ask_leader(const LockWanted *wanted, bool batch)
{
	LockSpec spec = wanted->spec;

	spec.flags |= is_grant_due(wanted) || batch ? LOCKS_BATCH : 0;
	spec.flags |= wanted->policy != LockWaitBlock ? LOCKS_NOWAIT : 0;
	spec.flags |= wanted->policy == LockWaitSkip ? LOCKS_SKIP : 0;
	return lock_owner_ask(wanted->group, &spec, batch);
}

static void remember_busy_keys(const LockSpec *spec, const LockReply *reply)
{
	busy.statement_began = GetCurrentStatementStartTimestamp();
	busy.command = GetCurrentCommandId(false);
	busy.table = spec->table;
	busy.mode = spec->mode;
	busy.count = reply->busy_key_count;
	memcpy(busy.keys, lock_events_slot()->busy_keys, busy.count * sizeof(uint64));
}

static bool is_known_busy(const LockSpec *spec)
{
	if (busy.table != spec->table || busy.mode != spec->mode ||
		busy.statement_began != GetCurrentStatementStartTimestamp() ||
		busy.command != GetCurrentCommandId(false))
		return false;
	for (uint32 i = 0; i < busy.count; i++)
		if (busy.keys[i] == spec->key)
			return true;
	return false;
}

/* Returns the lock's number, or 0 if it is refused. */
static uint32 take_lock(const LockWanted *wanted, uint64 *index)
{
	bool batch = is_batch(wanted);
	uint32 number = (wanted->spec.flags & LOCKS_ALL_ROWS) == 0
						? lock_owner_take_granted(wanted->group, &wanted->spec, index)
						: 0;
	LockReply reply;

	if (number != 0)
		return number;
	number = ask_leader(wanted, batch);
	await_reply(wanted, number, &reply);
	*index = reply.index;
	if (reply.result == LOCKS_GRANTED)
		return number;
	remember_busy_keys(&wanted->spec, &reply);
	lock_owner_release(number, number);
	return 0;
}

static uint32 take_and_apply(const LockWanted *wanted)
{
	uint64 index;
	uint32 number = take_lock(wanted, &index);

	if (number != 0 && !apply_or_release(wanted->group, index, number))
	{
		/* Once only: on a node that stays behind, the backend would never keep the lock. */
		number = take_lock(wanted, &index);
		if (number != 0)
			wait_watermark(wanted->group, index, nodedb_commit_timeout);
	}
	if (number != 0)
		note_global_index(wanted, index);
	return number;
}

/* ---- very many locks ---- */

static bool has_too_many(void)
{
	uint32 count = lock_owner_count();

	return count >= (uint32) nodedb_bulk_keys ||
		   (count >= CROWDED_LOCKS_MAX && pg_atomic_read_u32(&lock_shared->crowded) != 0);
}

/* Forgets those that a rollback has released. */
static const AllRows *find_all_rows(const LockSpec *spec)
{
	for (AllRows **at = &all_rows; *at != NULL;)
	{
		AllRows *lock = *at;

		if (lock->table != spec->table || lock->mode < spec->mode)
			at = &lock->next;
		else if (lock_owner_has(&(LockSpec){.table = lock->table, .mode = lock->mode}) &&
				 lock_owner_lists(lock->number))
			return lock;
		else
		{
			*at = lock->next;
			pfree(lock);
		}
	}
	return NULL;
}

/* Returns NULL if another transaction is in the way and the policy forbids waiting. */
static const AllRows *lock_all_rows(const LockWanted *wanted)
{
	LockWanted all = *wanted;
	AllRows *lock = MemoryContextAlloc(TopTransactionContext, sizeof(AllRows));

	all.spec =
		(LockSpec){.table = wanted->spec.table, .mode = wanted->spec.mode, .flags = LOCKS_ALL_ROWS};
	all.tid = NULL;
	*lock = (AllRows){.table = all.spec.table, .mode = all.spec.mode};
	lock->number = take_and_apply(&all);
	if (lock->number == 0)
	{
		pfree(lock);
		return NULL;
	}
	lock->filter = lock_events_slot()->filter;
	lock->next = all_rows;
	all_rows = lock;
	return lock;
}

/* The lock on all rows keeps other nodes away, so a key in its filter only has to become free. */
static bool acquire_in_bulk(const LockWanted *wanted, const AllRows *lock)
{
	uint32 number;

	if (lock == NULL)
		return false;
	if (!locks_filter_has(&lock->filter, wanted->spec.key))
		return true;
	number = take_and_apply(wanted);
	if (number != 0)
		lock_owner_release(number, number);
	return number != 0;
}

/* ---- the entry points ---- */

static bool acquire_lock(const LockWanted *wanted, uint32 *number)
{
	bool of_row = wanted->spec.mode <= KEY_ROW_UPDATE;
	const AllRows *lock;

	*number = 0;
	if (lock_owner_has(&wanted->spec))
		return true;
	if (lock_owner_policy() == LOCK_POLICY_AT_COMMIT)
	{
		if (!has_too_many())
			*number = lock_owner_defer(wanted->group, &wanted->spec, RelationGetRelid(wanted->rel));
		return true;
	}
	if (wanted->policy == LockWaitSkip && is_known_busy(&wanted->spec))
		return false;
	if (of_row && (lock = find_all_rows(&wanted->spec)) != NULL)
		return acquire_in_bulk(wanted, lock);
	if (has_too_many())
	{
		note_global_index(wanted, nodedb_watermark(PLACEMENT_DEFAULT));
		return !of_row || acquire_in_bulk(wanted, lock_all_rows(wanted));
	}
	*number = take_and_apply(wanted);
	return *number != 0;
}

bool lock_acquire(const LockWanted *wanted, uint32 *number)
{
	if (!acquire_lock(wanted, number))
		return false;
	if (wanted->policy != LockWaitBlock && wanted->tid != NULL &&
		!replicas_group_is_remote(wanted->group))
		lock_holders_await_branches(wanted->rel, wanted->tid, wanted->spec.mode);
	return true;
}

bool lock_acquire_skips_values(void)
{
	return has_too_many() && lock_owner_policy() == LOCK_POLICY_WAIT;
}

void lock_acquire_briefly(const LockWanted *wanted)
{
	uint32 number = lock_owner_has(&wanted->spec) ? 0 : take_and_apply(wanted);

	if (number != 0)
		lock_owner_release(number, number);
}

void lock_acquire_announced(const LockWanted *rows, const LockSpec *announcement)
{
	LockWanted wanted = {.group = LOCKS_TABLE_GROUP, .spec = *announcement};
	LockReply reply;

	if (find_all_rows(&rows->spec) == NULL)
		(void) lock_all_rows(rows);
	memset(&lock_events_slot()->note, 0, sizeof(TableLockNote));
	await_reply(&wanted, lock_owner_ask(wanted.group, announcement, false), &reply);
}

void lock_acquire_gate(uint64 gate, bool is_exclusive)
{
	LockWanted wanted = {.group = PLACEMENT_DEFAULT,
						 .spec = {.table = gate,
								  .key = gate,
								  .mode = is_exclusive ? KEY_ROW_UPDATE : KEY_ROW_SHARE_KEY,
								  .flags = LOCKS_REMOTE}};

	if (lock_owner_policy() == LOCK_POLICY_WAIT)
		(void) take_and_apply(&wanted);
}

uint32 lock_acquire_begin(const LockWanted *wanted)
{
	uint32 number;

	if (lock_owner_has(&wanted->spec) || all_rows != NULL || has_too_many())
		return 0;
	number = lock_owner_take_granted(wanted->group, &wanted->spec, &begun_index);
	if (number != 0)
		return number;
	begun_index = UINT64_MAX;
	return ask_leader(wanted, false);
}

void lock_acquire_finish(const LockWanted *wanted, uint32 *number)
{
	LockReply reply = {.index = begun_index};

	if (begun_index == UINT64_MAX)
		await_reply(wanted, *number, &reply);
	if (!apply_or_release(wanted->group, reply.index, *number))
		*number = take_and_apply(wanted);
}

/* The certifier finds what was committed meanwhile, so the index is not waited for. */
static void try_deferred(NdGroupId group, const LockSpec *spec, Oid relid)
{
	LockWanted wanted = {.group = group, .spec = *spec, .policy = LockWaitError};
	uint64 index;

	if (take_lock(&wanted, &index) != 0 || (spec->flags & LOCKS_COARSE))
		return;
	pg_atomic_fetch_add_u64(&nodedb_shared->aborts_conflict, 1);
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access due to a lock held by another transaction"),
			 errdetail("Another transaction has locked a row or a unique value of table "
					   "\"%s\" that this transaction changed or locked.",
					   get_rel_name(relid)),
			 errhint("Retry the transaction, or turn nodedb.row_locks on to wait instead.")));
}

void lock_acquire_deferred(void)
{
	lock_owner_each_deferred(try_deferred);
}
