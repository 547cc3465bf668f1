/*
 * cluster.c: sends a session's advisory lock requests to the log (core/certifier/advisory.c).
 *
 * The wait queue is part of the replicated state, and the answer arrives in this backend's slot.
 * However, the holder may be a session on this node that waits for one of our row locks, and only
 * PostgreSQL's deadlock detector sees such a cycle. So a queued session also waits for the holder's
 * local lock, in a mode that does not conflict with other waiters.
 *
 * Invariants:
 * 1. A session never waits in the replicated queue while it holds PostgreSQL's lock on the same
 *    key. Otherwise two sessions on one node could wait for each other.
 * 2. If the answer to a request does not arrive, the lock is released in case it was granted: by a
 *    later request, or by ending the lock session if it holds nothing else. Both are proposed until
 *    they are in the log.
 * 3. A session confirms its asynchronous releases before it requests another lock. Otherwise it
 *    could be blocked by its own lock.
 */
#include "advisory_internal.h"

#include "state/member/adoption_state.h"
#include "state/commit/lock_sessions.h"
#include "state/member/databases.h"
#include "locks/waiting.h"
#include "node/locks.h"
#include "session/commit.h"
#include "session/conflict.h"
#include "session/read.h"
#include "session/session.h"
#include "shmem.h"
#include "wait.h"
#include "util/latch_sleep.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

/* How often a queued session checks again for holders on this node. */
#define RECHECK_MS 1000
#define SICK_POLL_MS 50
/* This flag distinguishes a CANCEL from an asynchronous one. */
#define AWAITED_END 1

typedef struct Session
{
	TxnId id; /* id.node is 0 if there is no lock session */
	uint64 base;
	uint64 number; /* of its last request */
} Session;

static Session mine;
static Session ended; /* ended asynchronously, and not confirmed yet */
/* Unconfirmed asynchronous releases. In TopMemoryContext, because they outlive the transaction. */
static EntryKey *owed = NULL;
static uint32 n_owed = 0;

bool cluster_is_meant(void)
{
	MemberState state;

	if (nodedb_advisory_locks == REACH_LOCAL || nodedb_shared == NULL ||
		!session_in_replicated_database())
		return false;
	state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
	if (state == MEMBER_NONE)
		return false;
	if (state == MEMBER_STARTING)
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("this node is starting: its replicated log is not ready yet"),
						errhint("Try again in a moment.")));
	check_applying();
	commit_check_database();
	/* Members that run an older release do not support cluster-wide advisory locks. */
	return pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_ENTRY]) >= ENTRY_FORMAT_LOCKS;
}

void cluster_has_none(void)
{
	if (mine.id.node != 0)
		lock_sessions_set(mine.id.counter, false);
}

bool cluster_session(TxnId *session, uint64 *number)
{
	*session = mine.id;
	*number = mine.number;
	return mine.id.node != 0 && lock_sessions_holds();
}

/* ---- on a sick node (raft_worker/lock_yield.c) ---- */

uint64 cluster_lock_key(EntryKey lock)
{
	return lock_sessions_key(databases_current_id(), lock);
}

void cluster_raise_sick(void)
{
	ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
					errmsg("could not acquire the advisory lock because this node is not ready"),
					errdetail("The node has fallen behind, and would hold up the other nodes."),
					errhint("Use another node. See nodedb.status() for the cause.")));
}

void cluster_await_recovery(bool wait)
{
	int limit_ms =
		LockTimeout > 0 ? Min(LockTimeout, nodedb_commit_timeout) : nodedb_commit_timeout;
	TimestampTz began = GetCurrentTimestamp();

	while (pg_atomic_read_u32(&lock_sessions->node_is_sick) != 0)
	{
		check_applying();
		CHECK_FOR_INTERRUPTS();
		if (!wait || TimestampDifferenceExceeds(began, GetCurrentTimestamp(), limit_ms))
			cluster_raise_sick();
		latch_wait(SICK_POLL_MS, PG_WAIT_EXTENSION);
	}
}

/* ---- the end of a session ---- */

static void release_at_exit(int code, Datum arg)
{
	/*
	 * PostgreSQL would do this later, but a commit in progress keeps its request until the abort.
	 */
	AbortOutOfAnyTransaction();
	if (mine.id.node != 0)
		(void) cluster_give_back(NULL, 0, false, false);
}

static void begin_session(void)
{
	static bool registered = false;

	if (!registered)
		before_shmem_exit(release_at_exit, (Datum) 0);
	registered = true;
	mine = (Session){.id = commit_new_id(), .base = nodedb_watermark(NODE_LOCK_GROUP)};
	lock_sessions_set(mine.id.counter, false);
}

/* ---- requests ---- */

static void encode_request(NdBuf *request, EntryKey *locks, uint32 n, EntryLockWhat what)
{
	EntryLocks l = {.session = mine.id, .number = ++mine.number, .locks = locks, .n = n};

	nd_buf_init(request);
	commit_name_database(request);
	if (entry_encode_lock_request(request, &l, what, nodedb_watermark(NODE_LOCK_GROUP)) != ND_OK)
		request->failed = true;
}

static void encode_session_end(NdBuf *request, const Session *s, uint16 flags)
{
	nd_buf_init(request);
	if (entry_encode_header(request, ENTRY_CANCEL, flags, s->id, s->base, NULL, 0, NULL, 0) !=
		ND_OK)
		request->failed = true;
}

static SlotState state_of(NodedbSlot *slot)
{
	SlotState state = slot_state(pg_atomic_read_u64(&slot->word));

	pg_read_barrier();
	return state;
}

static bool is_answer(SlotState state)
{
	return state == SLOT_GRANTED || state == SLOT_REFUSED || state == SLOT_FAILED;
}

static long time_left(TimestampTz began, long pause)
{
	long left;

	if (LockTimeout <= 0)
		return pause;
	left = LockTimeout - TimestampDifferenceMilliseconds(began, GetCurrentTimestamp());
	if (left <= 0)
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
						errmsg("canceling statement due to lock timeout"),
						errdetail("Another session in the cluster holds the advisory lock; see "
								  "nodedb.advisory_locks.")));
	return Min(left, pause);
}

/* Wait until no session on this node holds the lock in a conflicting mode (see the file header). */
static void wait_for_local_holders(EntryKey lock)
{
	LOCKTAG tag = held_tag(lock);
	LOCKMODE mode = (lock.mode & LOCK_EXCLUSIVE) != 0 ? RowExclusiveLock : RowShareLock;

	(void) LockAcquire(&tag, mode, false, false);
	(void) LockRelease(&tag, mode, false);
}

static SlotState await_answer(EntryKey *lock)
{
	NodedbSlot *slot = nodedb_my_slot();
	TimestampTz began = GetCurrentTimestamp();
	TimestampTz recheck_at = began;

	for (;;)
	{
		SlotState state = state_of(slot);
		bool queued = lock != NULL && session_reserve_waited();
		long sleep_ms = RECHECK_MS;

		if (is_answer(state) || (lock != NULL && adoption_has_left()))
		{
			lock_waiting_end();
			return state;
		}
		check_applying();
		CHECK_FOR_INTERRUPTS();
		session_check_doomed();
		if (queued)
		{
			lock_waiting_begin((LockWait){
				.kind = LOCK_WAIT_ADVISORY,
				.alias = mine.id.counter,
				.key = cluster_lock_key(*lock),
				.mode = (lock->mode & LOCK_EXCLUSIVE) != 0 ? KEY_REL_EXCLUSIVE : KEY_REL_SHARE});
			sleep_ms = time_left(began, RECHECK_MS);
			(void) lock_waiting_check();
		}
		if (queued && GetCurrentTimestamp() >= recheck_at)
		{
			wait_for_local_holders(*lock);
			recheck_at = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), RECHECK_MS);
			continue;
		}
		latch_wait(sleep_ms, queued ? PG_WAIT_LOCK | LOCKTAG_ADVISORY : PG_WAIT_EXTENSION);
	}
}

/* ---- releasing locks ---- */

static void remember_owed(const EntryKey *locks, uint32 n)
{
	EntryKey *all =
		owed == NULL
			? MemoryContextAllocExtended(TopMemoryContext, n * sizeof(EntryKey), MCXT_ALLOC_NO_OOM)
			: repalloc_extended(owed, (n_owed + n) * sizeof(EntryKey), MCXT_ALLOC_NO_OOM);

	/* Out of memory: the release is still proposed, but not confirmed later. */
	if (all == NULL)
		return;
	owed = all;
	memcpy(owed + n_owed, locks, n * sizeof(EntryKey));
	n_owed += n;
}

static void forget_owed(void)
{
	if (owed != NULL)
		pfree(owed);
	owed = NULL;
	n_owed = 0;
}

/* Propose a release without waiting for it. */
static void release_async(EntryKey *locks, uint32 n, bool others)
{
	NdBuf request;

	if (others)
	{
		remember_owed(locks, n);
		encode_request(&request, locks, n, ENTRY_LOCK_FREE);
	}
	else
	{
		forget_owed();
		ended = mine;
		mine = (Session){0};
		lock_sessions_set(0, false);
		encode_session_end(&request, &ended, 0);
	}
	commit_tell(NODE_LOCK_GROUP, &request);
}

/* Returns true if the request is in the log. Sets *lost if the lock session had already ended. */
static bool propose_and_wait(EntryKind kind, NdBuf *request, bool *lost)
{
	SlotState state;

	if (request->failed)
	{
		nd_buf_free(request);
		return false;
	}
	commit_ask(kind, NODE_LOCK_GROUP, request);
	state = await_answer(NULL);
	*lost =
		state == SLOT_REFUSED || (kind == ENTRY_CANCEL && nodedb_my_slot()->verdict.by_index != 0);
	return state != SLOT_FAILED;
}

static bool end_session(const Session *s, bool *lost)
{
	NdBuf request;

	encode_session_end(&request, s, AWAITED_END);
	return propose_and_wait(ENTRY_CANCEL, &request, lost);
}

/* Wait until all asynchronous releases are in the log (invariant 3). */
static void confirm_async_releases(void)
{
	NdBuf request;
	bool lost;

	if (ended.id.node != 0 && !end_session(&ended, &lost))
		commit_raise_failed(ND_NOQUORUM);
	ended.id.node = 0;
	if (n_owed == 0)
		return;
	encode_request(&request, owed, n_owed, ENTRY_LOCK_FREE);
	if (!propose_and_wait(ENTRY_RESERVE, &request, &lost))
		commit_raise_failed(ND_NOQUORUM);
	forget_owed();
}

Release cluster_give_back(EntryKey *locks, uint32 n, bool others, bool wait)
{
	volatile Release result = RELEASE_PENDING;

	if (adoption_has_left())
		return RELEASE_DONE; /* the locks have ended with the log */
	PG_TRY();
	{
		EntryKind kind = others ? ENTRY_RESERVE : ENTRY_CANCEL;
		NdBuf request;
		bool done;
		bool was_lost = false;

		if (others)
			encode_request(&request, locks, n, ENTRY_LOCK_FREE);
		else
		{
			/*
			 * Mark the session as holding nothing first, or its own CANCEL would terminate it as if
			 * it had lost its locks. Keep its number until the CANCEL is in the log, or this node
			 * would cancel it as an orphan.
			 */
			lock_sessions_set(mine.id.counter, false);
			encode_session_end(&request, &mine, AWAITED_END);
		}
		/* Even an abort waits briefly, because the client may next try the lock on another node. */
		done = wait ? propose_and_wait(kind, &request, &was_lost)
					: commit_ask_in_abort(kind, NODE_LOCK_GROUP, &request);
		if (done)
			result = was_lost ? RELEASE_LOST : RELEASE_DONE;
		if (!done)
			release_async(locks, n, others); /* completes when there is a quorum again */
		else if (!others)
		{
			forget_owed();
			mine.id.node = 0;
			lock_sessions_set(0, false);
		}
	}
	PG_CATCH();
	{
		release_async(locks, n, others);
		PG_RE_THROW();
	}
	PG_END_TRY();
	return result;
}

/* ---- acquiring locks ---- */

static void raise_deadlock(const Verdict *v)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_T_R_DEADLOCK_DETECTED), errmsg("deadlock detected"),
		 errdetail("A session on node %u holds the advisory lock and waits for a lock that this "
				   "session holds.",
				   v->by_txn.node),
		 errhint("See nodedb.advisory_locks.")));
}

static void raise_full(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_OUT_OF_MEMORY), errmsg("too many advisory locks"),
			 errdetail("A cluster can hold at most 65536 advisory locks in total."),
			 errhint("Node-local advisory locks do not count toward this limit. To use them, set "
					 "nodedb.advisory_locks to \"local\".")));
}

/*
 * Interpret the answer to a request. Returns false if the lock was refused. Sets *again if the lock
 * session had ended while it held nothing, so that the caller can retry with a new one.
 */
static bool is_granted(SlotState state, bool others, bool *again)
{
	Verdict v = nodedb_my_slot()->verdict;

	*again = false;
	if (state == SLOT_GRANTED)
		return true;
	if (state == SLOT_FAILED)
		commit_raise_failed(nodedb_my_slot()->failure);
	if (v.kind == VERDICT_ABORT_RESERVED)
		return false;
	if (v.kind == VERDICT_ABORT_DEADLOCK)
		raise_deadlock(&v);
	if (v.kind == VERDICT_ABORT_FULL)
		raise_full();
	if (others)
		v.kind = VERDICT_ABORT_UNLOCKED;
	else if (v.kind == VERDICT_ABORT_CANCELLED || v.kind == VERDICT_ABORT_OLD)
	{
		*again = true;
		return false;
	}
	conflict_raise_refused(&v, NODE_LOCK_GROUP);
}

static bool request_lock(EntryKey *lock, bool wait, bool others, bool *again)
{
	NdBuf request;
	SlotState state;

	encode_request(&request, lock, 1, wait ? ENTRY_LOCK_WAIT : ENTRY_LOCK_TRY);
	if (request.failed)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	commit_ask(ENTRY_RESERVE, NODE_LOCK_GROUP, &request);
	state = await_answer(wait ? lock : NULL);
	*again = false;
	return !adoption_has_left() && is_granted(state, others, again);
}

bool cluster_take(EntryKey lock, bool wait, bool others, uint64 *token)
{
	volatile bool granted = false;
	volatile bool once_more = true;

	confirm_async_releases();
	while (once_more)
	{
		if (mine.id.node == 0)
			begin_session();
		PG_TRY();
		{
			bool again;

			granted = request_lock(&lock, wait, others, &again);
			once_more = again;
			if (granted)
			{
				*token = nodedb_my_slot()->index;
				/* Later statements must see what earlier holders committed. */
				wait_watermark(NODE_LOCK_GROUP, *token, nodedb_commit_timeout);
				read_rounds_expire();
			}
		}
		PG_CATCH();
		{
			release_async(&lock, 1, others);
			PG_RE_THROW();
		}
		PG_END_TRY();
		if (once_more)
			mine.id.node = 0;
	}
	/* On a server that has left its cluster meanwhile, only the local locks count. */
	if (!granted && adoption_has_left())
	{
		release_async(&lock, 1, others);
		*token = 1;
		return true;
	}
	if (granted)
		lock_sessions_set(mine.id.counter, true);
	return granted;
}
