/*
 * held.c: the advisory locks of this session that are the cluster's, counted as PostgreSQL does.
 *
 * Each of them is two locks: one in the log (cluster.c), which excludes the other nodes, and
 * PostgreSQL's own on this node, as ever. The latter is taken second and given back first, so who gets
 * the first finds the second free, or is about to. It keeps out sessions that lock on this node alone,
 * and is what pg_locks shows.
 *
 * A lock of a transaction ends with its entry in the log, at the same place as its changes appear.
 * Without an entry it is given back before the commit, and behind an abort nobody waits for that.
 *
 * Invariant: what is here is what the log has given this session, and has not been told to take back.
 */
#include "advisory_internal.h"

#include "session/commit.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "tcop/utility.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

typedef struct HeldKey
{
	uint64 key;
	uint64 mode; /* LockMode */
} HeldKey;

typedef struct Held
{
	HeldKey key;
	int64 of_session; /* how often, beside the transaction's */
	int level;		  /* of the outermost (sub)transaction that has it; 0: none */
	uint64 token;
} Held;

static HTAB *all = NULL;
static ProcessUtility_hook_type prev_utility = NULL;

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

static Held *find(EntryKey lock, HASHACTION action)
{
	HeldKey key = {lock.hash, lock.mode};
	Held *h;
	bool found = true;

	if (all == NULL && action == HASH_FIND)
		return NULL;
	if (all == NULL)
	{
		HASHCTL ctl = {
			.keysize = sizeof(HeldKey), .entrysize = sizeof(Held), .hcxt = TopMemoryContext};

		all = hash_create("nodedb advisory locks", 16, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	h = hash_search(all, &key, action, &found);
	if (action == HASH_ENTER && !found)
	{
		h->of_session = 0;
		h->level = 0;
		h->token = 0;
	}
	return h;
}

static int64 count(void)
{
	return all != NULL ? hash_get_num_entries(all) : 0;
}

static EntryKey lock_of(const Held *h)
{
	return (EntryKey){.hash = h->key.key, .mode = (uint8) h->key.mode};
}

uint64 held_token(EntryKey lock)
{
	const Held *h = find(lock, HASH_FIND);

	return h != NULL ? h->token : 0;
}

/* ---- taking one ---- */

static bool take_new(EntryKey lock, bool of_session, bool wait)
{
	LOCKTAG tag = held_tag(lock);
	LOCKMODE mode = held_mode(lock);
	volatile uint64 token = 0;

	/* Who does not wait learns for nothing that a session of this node has it. */
	if (!wait && LockAcquire(&tag, mode, of_session, true) == LOCKACQUIRE_NOT_AVAIL)
		return false;
	PG_TRY();
	{
		bool others = count() > 0;
		uint64 index;

		/* its place in memory, before the log is asked */
		(void) find(lock, HASH_ENTER);
		(void) find(lock, HASH_REMOVE);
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
		find(lock, HASH_ENTER)->token = token;
	else if (!wait)
		(void) LockRelease(&tag, mode, of_session);
	return token != 0;
}

bool held_lock(EntryKey lock, bool of_session, bool wait)
{
	LOCKTAG tag = held_tag(lock);
	LOCKMODE mode = held_mode(lock);
	Held *h = find(lock, HASH_FIND);
	bool is_new = h == NULL;

	if (is_new && !cluster_is_meant())
		return LockAcquire(&tag, mode, of_session, !wait) != LOCKACQUIRE_NOT_AVAIL;
	if (is_new && !take_new(lock, of_session, wait))
		return false;
	/* Of a new one that was waited for, and of one that it has already, PostgreSQL's own comes now. */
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
				(void) find(lock, HASH_REMOVE);
				(void) cluster_give_back(&lock, 1, count() > 0, false);
			}
			PG_RE_THROW();
		}
		PG_END_TRY();
	}
	h = find(lock, HASH_FIND);
	if (of_session)
		h->of_session++;
	else if (h->level == 0)
		h->level = GetCurrentTransactionNestLevel();
	return true;
}

/* ---- giving back ---- */

/* Those that nobody holds any more: palloc'd, or NULL when there are none. They are forgotten. */
static EntryKey *take_free(uint32 *n)
{
	HASH_SEQ_STATUS scan;
	EntryKey *locks = NULL;
	Held *h;

	*n = 0;
	if (count() == 0)
		return NULL;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
	{
		if (h->of_session > 0 || h->level > 0)
			continue;
		if (locks == NULL)
			locks = palloc(count() * sizeof(EntryKey));
		locks[(*n)++] = lock_of(h);
		(void) hash_search(all, &h->key, HASH_REMOVE, NULL);
	}
	return locks;
}

static bool give_back_free(bool wait)
{
	uint32 n;
	EntryKey *locks = take_free(&n);
	bool had_them = true;

	if (locks == NULL)
		return true;
	had_them = cluster_give_back(locks, n, count() > 0, wait);
	pfree(locks);
	return had_them;
}

bool held_unlock(EntryKey lock)
{
	LOCKTAG tag = held_tag(lock);
	Held *h = find(lock, HASH_FIND);

	/* warns, and says false, when the session does not have it */
	if (!LockRelease(&tag, held_mode(lock), true))
		return false;
	if (h == NULL || h->of_session == 0)
		return true;
	h->of_session--;
	if (give_back_free(true))
		return true;
	ereport(WARNING, (errmsg("the advisory lock was lost before it was released"),
					  errdetail("This node was disconnected from the other nodes.")));
	return false;
}

static void forget_sessions(void)
{
	HASH_SEQ_STATUS scan;
	Held *h;

	if (count() == 0)
		return;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
		h->of_session = 0;
	(void) give_back_free(true);
}

void held_unlock_all(void)
{
	LockReleaseSession(USER_LOCKMETHOD);
	forget_sessions();
}

/* ---- ends of (sub)transactions ---- */

/* From this level on. keep: they are the outer transaction's now. */
static void end_level(int level, bool keep)
{
	HASH_SEQ_STATUS scan;
	Held *h;

	if (count() == 0)
		return;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
		if (h->level >= level)
			h->level = keep ? level - 1 : 0;
}

static bool under(EntryLocks *locks)
{
	HASH_SEQ_STATUS scan;
	Held *h;

	if (!cluster_session(&locks->session, &locks->number))
		return false;
	locks->n = 0;
	locks->locks = palloc((count() + 1) * sizeof(EntryKey));
	if (count() == 0)
		return true;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
		if (h->of_session == 0 && h->level > 0)
			locks->locks[locks->n++] = lock_of(h);
	return true;
}

/* Locks of the transaction, though PostgreSQL's own are kept until it is over. */
static void alone(void)
{
	end_level(1, false);
	(void) give_back_free(true);
}

/* The entry has given them back. */
static void committed(void)
{
	uint32 n;
	EntryKey *locks;

	end_level(1, false);
	locks = take_free(&n);
	if (locks == NULL)
		return;
	pfree(locks);
	if (count() == 0)
		cluster_has_none();
}

static void aborted(void)
{
	end_level(1, false);
	(void) give_back_free(false);
}

static bool of_transaction(void)
{
	HASH_SEQ_STATUS scan;
	Held *h;
	bool any = false;

	if (count() == 0)
		return false;
	hash_seq_init(&scan, all);
	while ((h = hash_seq_search(&scan)) != NULL)
		any |= h->level > 0;
	return any;
}

static void subxact_callback(SubXactEvent event, SubTransactionId mine, SubTransactionId parent,
							 void *arg)
{
	int level = GetCurrentTransactionNestLevel();

	if (event == SUBXACT_EVENT_COMMIT_SUB)
		end_level(level, true);
	else if (event == SUBXACT_EVENT_ABORT_SUB)
	{
		end_level(level, false);
		(void) give_back_free(false);
	}
}

/* ---- DISCARD ALL ---- */

static void utility(PlannedStmt *pstmt, const char *source, bool read_only_tree,
					ProcessUtilityContext context, ParamListInfo params, QueryEnvironment *env,
					DestReceiver *dest, QueryCompletion *qc)
{
	bool discards = IsA(pstmt->utilityStmt, DiscardStmt) &&
					((DiscardStmt *) pstmt->utilityStmt)->target == DISCARD_ALL;

	(prev_utility ? prev_utility : standard_ProcessUtility)(pstmt, source, read_only_tree, context,
															params, env, dest, qc);
	if (discards)
		forget_sessions();
}

void advisory_init(void)
{
	static const CommitLocks locks = {.under = under,
									  .alone = alone,
									  .committed = committed,
									  .aborted = aborted,
									  .of_transaction = of_transaction};

	commit_locks = &locks;
	RegisterSubXactCallback(subxact_callback, NULL);
	prev_utility = ProcessUtility_hook;
	ProcessUtility_hook = utility;
}
