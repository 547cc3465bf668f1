/*
 * cluster.c: a session's requests for advisory locks, to the log (core/certifier/advisory.c).
 *
 * Waiting has two sides. The line is in the log, and its answer comes into this backend's slot. But
 * whom this session waits for may be a session of this node that waits for a row lock of ours, and
 * such circles only PostgreSQL's deadlock detector sees. So while it stands in the line, it waits for
 * that session's own lock on this node as well, in a mode that excludes no other one that waits.
 *
 * Invariants:
 * 1. Nobody stands in the log's line with PostgreSQL's lock of the same key in his hand: of two
 *    sessions of one node each would wait for the other.
 * 2. What a request may have got is given back when its answer does not arrive: by a later request, or
 *    by the session's end when it has nothing else. Both are proposed until they are in the log.
 * 3. A session that has given something back without waiting waits for that before it asks again:
 *    else it could find its own lock in its way.
 */
#include "advisory_internal.h"

#include "shared/lock_sessions.h"
#include "locks/waiting.h"
#include "node/locks.h"
#include "session/commit.h"
#include "session/conflict.h"
#include "session/session.h"
#include "shmem.h"
#include "wait.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

/* How long it waits for the log alone before it looks again whom it waits for on this node. */
#define LOOK_MS 1000

typedef struct Session
{
	TxnId id; /* node 0: none */
	uint64 base;
	uint64 number; /* of its last request */
} Session;

static Session mine;
static Session ended; /* without waiting, and not confirmed yet */
/* Given back without waiting, while others were kept: in TopMemoryContext. */
static EntryKey *owed = NULL;
static uint32 n_owed = 0;

bool cluster_is_meant(void)
{
	MemberState state;

	if (nodedb_advisory_locks == ADVISORY_LOCAL || nodedb_shared == NULL ||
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
	/* members that are older know nothing of them */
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

/* ---- the end of a session ---- */

static void leave(int code, Datum arg)
{
	/* What PostgreSQL does next: a commit that is under way keeps its request until it is given up. */
	AbortOutOfAnyTransaction();
	if (mine.id.node != 0)
		(void) cluster_give_back(NULL, 0, false, false);
}

static void begin(void)
{
	static bool registered = false;

	if (!registered)
		before_shmem_exit(leave, (Datum) 0);
	registered = true;
	mine = (Session){.id = commit_new_id(), .base = nodedb_watermark(NODE_LOCK_GROUP)};
	lock_sessions_set(mine.id.counter, false);
}

/* ---- requests ---- */

static void put(NdBuf *request, EntryKey *locks, uint32 n, EntryLockWhat what)
{
	EntryLocks l = {.session = mine.id, .number = ++mine.number, .locks = locks, .n = n};

	nd_buf_init(request);
	if (entry_encode_lock_request(request, &l, what, nodedb_watermark(NODE_LOCK_GROUP)) != ND_OK)
		request->failed = true;
}

static void put_end(NdBuf *request, const Session *s, uint16 flags)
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

/* Until no session of this node has it in a way that excludes ours (the head of this file). */
static void wait_beside(EntryKey lock)
{
	LOCKTAG tag = held_tag(lock);
	LOCKMODE mode = (lock.mode & LOCK_EXCLUSIVE) != 0 ? RowExclusiveLock : RowShareLock;

	(void) LockAcquire(&tag, mode, false, false);
	(void) LockRelease(&tag, mode, false);
}

static SlotState await(EntryKey *lock)
{
	NodedbSlot *slot = nodedb_my_slot();
	TimestampTz began = GetCurrentTimestamp();
	TimestampTz look = began;

	for (;;)
	{
		SlotState state = state_of(slot);
		bool in_line = lock != NULL && session_reserve_waited();
		long sleep_ms = LOOK_MS;

		if (is_answer(state))
		{
			lock_waiting_end();
			return state;
		}
		check_applying();
		CHECK_FOR_INTERRUPTS();
		session_check_doomed();
		if (in_line)
		{
			lock_waiting_begin((LockWait){
				.kind = LOCK_WAIT_ADVISORY,
				.alias = mine.id.counter,
				.mode = (lock->mode & LOCK_EXCLUSIVE) != 0 ? KEY_REL_EXCLUSIVE : KEY_REL_SHARE});
			sleep_ms = time_left(began, LOOK_MS);
			(void) lock_waiting_check();
		}
		if (in_line && GetCurrentTimestamp() >= look)
		{
			wait_beside(*lock);
			look = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), LOOK_MS);
			continue;
		}
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, sleep_ms,
						 in_line ? PG_WAIT_LOCK | LOCKTAG_ADVISORY : PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
	}
}

/* ---- giving back ---- */

static void remember_owed(const EntryKey *locks, uint32 n)
{
	EntryKey *all =
		owed == NULL
			? MemoryContextAllocExtended(TopMemoryContext, n * sizeof(EntryKey), MCXT_ALLOC_NO_OOM)
			: repalloc_extended(owed, (n_owed + n) * sizeof(EntryKey), MCXT_ALLOC_NO_OOM);

	/* without memory: the request that is under way does it alone */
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

/* Nobody waits. */
static void tell(EntryKey *locks, uint32 n, bool others)
{
	NdBuf request;

	if (others)
	{
		remember_owed(locks, n);
		put(&request, locks, n, ENTRY_LOCK_FREE);
	}
	else
	{
		forget_owed();
		ended = mine;
		mine = (Session){0};
		lock_sessions_set(0, false);
		put_end(&request, &ended, 0);
	}
	commit_tell(NODE_LOCK_GROUP, &request);
}

/* true: the log has it; *lost: and the session had ended before. */
static bool said(EntryKind kind, NdBuf *request, bool *lost)
{
	SlotState state;

	if (request->failed)
	{
		nd_buf_free(request);
		return false;
	}
	commit_ask(kind, NODE_LOCK_GROUP, request);
	state = await(NULL);
	*lost =
		state == SLOT_REFUSED || (kind == ENTRY_CANCEL && nodedb_my_slot()->verdict.by_index != 0);
	return state != SLOT_FAILED;
}

static bool end_session(const Session *s, bool *lost)
{
	NdBuf request;

	put_end(&request, s, 1); /* told apart by its flags from one that nobody waits for */
	return said(ENTRY_CANCEL, &request, lost);
}

/* What was given back without waiting: is it in the log by now? */
static void confirm(void)
{
	NdBuf request;
	bool lost;

	if (ended.id.node != 0 && !end_session(&ended, &lost))
		commit_raise_failed(ND_NOQUORUM);
	ended.id.node = 0;
	if (n_owed == 0)
		return;
	put(&request, owed, n_owed, ENTRY_LOCK_FREE);
	if (!said(ENTRY_RESERVE, &request, &lost))
		commit_raise_failed(ND_NOQUORUM);
	forget_owed();
}

bool cluster_give_back(EntryKey *locks, uint32 n, bool others, bool wait)
{
	volatile bool lost = false;

	if (!wait)
	{
		tell(locks, n, others);
		return true;
	}
	PG_TRY();
	{
		NdBuf request;
		bool done;
		bool was_lost = false;

		if (others)
		{
			put(&request, locks, n, ENTRY_LOCK_FREE);
			done = said(ENTRY_RESERVE, &request, &was_lost);
		}
		else
		{
			/*
			 * It holds nothing before the log says so, else it would be ended as one that has lost.
			 * It keeps its number until then, else this node would end the session as an orphan first.
			 */
			lock_sessions_set(mine.id.counter, false);
			done = end_session(&mine, &was_lost);
		}
		lost = was_lost;
		if (!done)
			tell(locks, n, others); /* when there is a majority again */
		else if (!others)
		{
			forget_owed();
			mine.id.node = 0;
			lock_sessions_set(0, false);
		}
	}
	PG_CATCH();
	{
		tell(locks, n, others);
		PG_RE_THROW();
	}
	PG_END_TRY();
	return !lost;
}

/* ---- taking ---- */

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

/* What became of the request. false: refused. *again: the session had ended before it had anything. */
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

static bool take(EntryKey *lock, bool wait, bool others, bool *again)
{
	NdBuf request;

	put(&request, lock, 1, wait ? ENTRY_LOCK_WAIT : ENTRY_LOCK_TRY);
	if (request.failed)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	commit_ask(ENTRY_RESERVE, NODE_LOCK_GROUP, &request);
	return is_granted(await(wait ? lock : NULL), others, again);
}

bool cluster_take(EntryKey lock, bool wait, bool others, uint64 *token)
{
	volatile bool granted = false;
	volatile bool once_more = true;

	confirm();
	while (once_more)
	{
		if (mine.id.node == 0)
			begin();
		PG_TRY();
		{
			bool again;

			granted = take(&lock, wait, others, &again);
			once_more = again;
			if (granted)
			{
				*token = nodedb_my_slot()->index;
				/* what was committed under the lock is visible to the statements to come */
				wait_watermark(NODE_LOCK_GROUP, *token, nodedb_commit_timeout);
			}
		}
		PG_CATCH();
		{
			tell(&lock, 1, others);
			PG_RE_THROW();
		}
		PG_END_TRY();
		if (once_more)
			mine.id.node = 0;
	}
	if (granted)
		lock_sessions_set(mine.id.counter, true);
	return granted;
}
