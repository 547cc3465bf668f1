/*
 * held.c: tracks the cluster-wide advisory locks of this session, counted as in PostgreSQL.
 *
 * Each lock has two parts: a lock in the log (cluster.c), which excludes other nodes, and
 * PostgreSQL's lock on this node. A waiting session acquires the local lock second and releases it
 * first, so the next holder finds it free or nearly so. The local lock excludes sessions that use
 * node-local locks, and it is what pg_locks shows.
 *
 * A transaction-level lock is released by the transaction's log entry, so the release and the
 * changes take effect together. A transaction without an entry releases it before the commit. An
 * abort waits only briefly for the release, which then continues asynchronously.
 *
 * Invariant: the hash table contains the locks that the log has granted to this session and whose
 * release has not been requested.
 */
#include "advisory_internal.h"

#include "hooks.h"
#include "node/locks.h"
#include "session/commit.h"
#include "session/conflict.h"
#include "session/read.h"
#include "state/commit/lock_sessions.h"
#include "state/member/adoption_state.h"
#include "transaction_end.h"
#include "util/cancel_signal.h"
#include "util/hash_table.h"
#include "util/own_locks.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/ipc.h"

typedef struct HeldKey
{
	uint64 key;
	uint64 mode; /* LockMode */
} HeldKey;

typedef struct Held
{
	HeldKey key;
	int64 of_session; /* number of session-level acquisitions */
	int level;		  /* outermost transaction level that holds it, or 0 */
	uint64 token;
} Held;

static HTAB *all = NULL;
static bool has_local_locks; /* SQL may have taken a node-local lock on purpose */

LOCKTAG held_tag(EntryKey lock)
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32) (lock.hash >> 32), (uint32) lock.hash,
						 (lock.mode & LOCK_PAIR) != 0 ? 2 : 1);
	return tag;
}

LOCKMODE held_mode(EntryKey lock)
{
	return (lock.mode & LOCK_EXCLUSIVE) != 0 ? ExclusiveLock : ShareLock;
}

static Held *lookup_held(EntryKey lock, HASHACTION action)
{
	HeldKey key = {lock.hash, lock.mode};
	Held *h;
	bool found = true;

	if (all == NULL && action == HASH_FIND)
		return NULL;
	if (all == NULL)
		all = hash_table_create("nodedb advisory locks", 16, sizeof(HeldKey), sizeof(Held),
								TopMemoryContext);
	h = hash_search(all, &key, action, &found);
	if (action == HASH_ENTER && !found)
	{
		h->of_session = 0;
		h->level = 0;
		h->token = 0;
	}
	return h;
}

static int64 held_count(void)
{
	return all != NULL ? hash_get_num_entries(all) : 0;
}

static EntryKey lock_of(const Held *h)
{
	return (EntryKey){.hash = h->key.key, .mode = (uint8) h->key.mode};
}

uint64 held_token(EntryKey lock)
{
	const Held *h = lookup_held(lock, HASH_FIND);

	return h != NULL ? h->token : 0;
}

/* ---- acquiring ---- */

static bool acquire_new_lock(EntryKey lock, bool of_session, bool wait)
{
	LOCKTAG tag = held_tag(lock);
	LOCKMODE mode = held_mode(lock);
	volatile uint64 token = 0;

	/* A try-lock checks the local lock first, because that costs no log entry. */
	if (!wait && LockAcquire(&tag, mode, of_session, true) == LOCKACQUIRE_NOT_AVAIL)
		return false;
	PG_TRY();
	{
		bool others = held_count() > 0;
		uint64 index;

		/* Allocate the hash entry now, so that recording the granted lock cannot fail. */
		(void) lookup_held(lock, HASH_ENTER);
		(void) lookup_held(lock, HASH_REMOVE);
		if (cluster_take(lock, wait, others, &index))
			token = index;
	}
	PG_CATCH();
	{
		if (!wait)
			(void) LockRelease(&tag, mode, of_session);
		PG_RE_THROW();
	}
	PG_END_TRY();
	if (token != 0)
		lookup_held(lock, HASH_ENTER)->token = token;
	else if (!wait)
		(void) LockRelease(&tag, mode, of_session);
	return token != 0;
}

static bool acquire_lock(EntryKey lock, bool of_session, bool wait, bool is_new)
{
	LOCKTAG tag = held_tag(lock);
	LOCKMODE mode = held_mode(lock);
	Held *h;

	if (is_new && !acquire_new_lock(lock, of_session, wait))
		return false;
	/* Acquire PostgreSQL's lock, unless acquire_new_lock() has already done so. */
	if (!is_new || wait)
	{
		PG_TRY();
		{
			(void) LockAcquire(&tag, mode, of_session, false);
		}
		PG_CATCH();
		{
			if (is_new)
			{
				(void) lookup_held(lock, HASH_REMOVE);
				(void) cluster_give_back(&lock, 1, held_count() > 0, false);
			}
			PG_RE_THROW();
		}
		PG_END_TRY();
	}
	h = lookup_held(lock, HASH_FIND);
	if (of_session)
		h->of_session++;
	else if (h->level == 0)
		h->level = GetCurrentTransactionNestLevel();
	return true;
}

/* Otherwise the slot's next owner could be interrupted. */
static void end_acquisition_at_exit(int code, Datum arg)
{
	(void) lock_sessions_end_acquisition();
}

/* A sick node cancels an acquisition that holds up a healthy node (raft_worker/lock_yield.c). */
static bool acquire_interruptibly(EntryKey lock, bool of_session, bool wait)
{
	static bool registered = false;
	MemoryContext context = CurrentMemoryContext;
	volatile bool acquired = false;

	if (!registered)
		before_shmem_exit(end_acquisition_at_exit, (Datum) 0);
	registered = true;
	cluster_await_recovery(wait);
	lock_sessions_begin_acquisition(cluster_lock_key(lock));
	PG_TRY();
	{
		acquired = acquire_lock(lock, of_session, wait, true);
	}
	PG_CATCH();
	{
		if (!lock_sessions_end_acquisition() || geterrcode() != ERRCODE_QUERY_CANCELED)
			PG_RE_THROW();
		MemoryContextSwitchTo(context);
		FlushErrorState();
		cluster_raise_sick();
	}
	PG_END_TRY();
	/* The signal came too late. An error now would hide a session-level lock from the application. */
	if (lock_sessions_end_acquisition())
		cancel_signal_discard();
	return acquired;
}

bool held_lock(EntryKey lock, bool of_session, bool wait)
{
	LOCKTAG tag = held_tag(lock);

	if (lookup_held(lock, HASH_FIND) != NULL)
		return acquire_lock(lock, of_session, wait, false);
	if (cluster_is_meant())
		return acquire_interruptibly(lock, of_session, wait);
	advisory_allow_local_locks();
	return LockAcquire(&tag, held_mode(lock), of_session, !wait) != LOCKACQUIRE_NOT_AVAIL;
}

/* ---- releasing ---- */

/* Remove the entries that are no longer held. Returns their keys (palloc'd), or NULL. */
static EntryKey *remove_unheld(uint32 *n)
{
	HASH_SEQ_STATUS scan;
	EntryKey *locks = NULL;
	Held *h;

	*n = 0;
	if (held_count() == 0)
		return NULL;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
	{
		if (h->of_session > 0 || h->level > 0)
			continue;
		if (locks == NULL)
			locks = palloc(held_count() * sizeof(EntryKey));
		locks[(*n)++] = lock_of(h);
		(void) hash_search(all, &h->key, HASH_REMOVE, NULL);
	}
	return locks;
}

static Release release_unheld(bool wait)
{
	uint32 n;
	EntryKey *locks = remove_unheld(&n);
	Release result;

	if (locks == NULL)
		return RELEASE_DONE;
	result = cluster_give_back(locks, n, held_count() > 0, wait);
	pfree(locks);
	return result;
}

bool held_unlock(EntryKey lock)
{
	LOCKTAG tag = held_tag(lock);
	Held *h = lookup_held(lock, HASH_FIND);

	/* LockRelease() warns and returns false if the session does not hold the lock. */
	if (!LockRelease(&tag, held_mode(lock), true))
		return false;
	if (h == NULL || h->of_session == 0)
		return true;
	h->of_session--;
	if (release_unheld(true) != RELEASE_LOST)
		return true;
	ereport(WARNING, (errmsg("the advisory lock was lost before it was released"),
					  errdetail("This node was disconnected from the other nodes.")));
	return false;
}

static void release_session_locks(void)
{
	HASH_SEQ_STATUS scan;
	Held *h;

	if (held_count() == 0)
		return;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
		h->of_session = 0;
	(void) release_unheld(true);
}

void held_unlock_all(void)
{
	LockReleaseSession(USER_LOCKMETHOD);
	release_session_locks();
}

/* ---- ends of (sub)transactions ---- */

/* End the locks of this nesting level and deeper ones. With `keep`, the parent inherits them. */
static void end_level(int level, bool keep)
{
	HASH_SEQ_STATUS scan;
	Held *h;

	if (held_count() == 0)
		return;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
		if (h->level >= level)
			h->level = keep ? level - 1 : 0;
}

static bool get_commit_locks(EntryLocks *locks)
{
	HASH_SEQ_STATUS scan;
	Held *h;

	if (!cluster_session(&locks->session, &locks->number))
		return false;
	locks->n = 0;
	locks->locks = palloc((held_count() + 1) * sizeof(EntryKey));
	if (held_count() == 0)
		return true;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
		if (h->of_session == 0 && h->level > 0)
			locks->locks[locks->n++] = lock_of(h);
	return true;
}

/*
 * The node learns of a loss before it shows any commit of the next holder, so a single statement
 * needs no round trip. A block may have stalled since its last statement, and so it asks the leader.
 */
static bool has_lost_session_locks(void)
{
	/* On a server that has left its cluster, the local locks are all that counts. */
	if (held_count() == 0 || adoption_has_left())
		return false;
	if (IsTransactionBlock())
		read_know(NODE_LOCK_GROUP);
	return lock_sessions_lost();
}

/*
 * Release a transaction's locks when it proposes no entry. The local locks remain until it ends.
 * A successful commit tells the client that it has held the locks all the time.
 */
static void release_before_commit(void)
{
	Release result;

	end_level(1, false);
	result = release_unheld(true);
	if (result == RELEASE_PENDING)
		commit_raise_failed(ND_NOQUORUM);
	if (result == RELEASE_LOST || has_lost_session_locks())
		conflict_raise_refused(&(Verdict){.kind = VERDICT_ABORT_UNLOCKED}, NODE_LOCK_GROUP);
}

/* The transaction's log entry has already released its locks. */
static void forget_after_commit(void)
{
	uint32 n;
	EntryKey *locks;

	end_level(1, false);
	locks = remove_unheld(&n);
	if (locks == NULL)
		return;
	pfree(locks);
	if (held_count() == 0)
		cluster_has_none();
}

static void release_after_abort(void)
{
	end_level(1, false);
	(void) release_unheld(false);
}

static bool has_transaction_locks(void)
{
	HASH_SEQ_STATUS scan;
	Held *h;
	bool any = false;

	if (held_count() == 0)
		return false;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
		any |= h->level > 0;
	return any;
}

void advisory_at_subxact(SubXactEvent event)
{
	int level = GetCurrentTransactionNestLevel();

	if (event == SUBXACT_EVENT_COMMIT_SUB)
		end_level(level, true);
	else if (event == SUBXACT_EVENT_ABORT_SUB)
	{
		end_level(level, false);
		(void) release_unheld(false);
	}
}

/* ---- locks that C code has taken ---- */

void advisory_allow_local_locks(void)
{
	has_local_locks = true;
}

/* Extensions mark the locks for their own use with another value in the tag's last field. */
static void refuse_unknown_locks(LockMode mode)
{
	ListCell *cell;

	foreach (cell, own_locks_list(LOCKTAG_ADVISORY, held_mode((EntryKey){.mode = mode})))
	{
		const LOCKTAG *tag = lfirst(cell);
		EntryKey lock = {.hash = (uint64) tag->locktag_field2 << 32 | tag->locktag_field3,
						 .mode = mode | (tag->locktag_field4 == 2 ? LOCK_PAIR : 0)};

		if ((tag->locktag_field4 == 1 || tag->locktag_field4 == 2) && held_token(lock) == 0 &&
			cluster_is_meant())
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("C code bypassed nodedb to take an advisory lock"),
					 errdetail("The lock does not exclude sessions on other nodes."),
					 errhint("Take the lock in SQL. If it needs to apply only to this node, set "
							 "nodedb.advisory_locks to \"local\".")));
	}
}

void advisory_at_xact(XactEvent event)
{
	if (event != XACT_EVENT_PRE_COMMIT || has_local_locks)
		return;
	refuse_unknown_locks(LOCK_EXCLUSIVE);
	refuse_unknown_locks(LOCK_SHARED);
}

/* ---- DISCARD ALL ---- */

void advisory_utility(UtilityCall *call)
{
	bool discards = IsA(call->pstmt->utilityStmt, DiscardStmt) &&
					((DiscardStmt *) call->pstmt->utilityStmt)->target == DISCARD_ALL;

	utility_next(call);
	if (discards)
		release_session_locks();
}

void advisory_init(void)
{
	static const CommitLocks locks = {.under = get_commit_locks,
									  .alone = release_before_commit,
									  .committed = forget_after_commit,
									  .aborted = release_after_abort,
									  .of_transaction = has_transaction_locks};

	commit_locks = &locks;
}
