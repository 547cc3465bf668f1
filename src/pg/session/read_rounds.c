/*
 * read_rounds.c: lets the later statements of a READ COMMITTED transaction read without a round.
 *
 * The transaction remembers its last ReadIndex round for each data group. At level "transaction",
 * later reads use that round's read index. At level "strong" they need a current one, which only
 * the group's leader knows without asking (read_deferred.c).
 *
 * At level "transaction" a round expires when the transaction waits for a lock, because an
 * application expects to see what the previous holder did. The round is not started at BEGIN, which
 * would save little and would make the result depend on how long the client was idle afterwards.
 *
 * Invariants:
 * 1. The first read from each group takes a round at both levels. So even a transaction that rolls
 *    back sees every commit that was acknowledged before that read.
 * 2. At level "transaction", a statement that begins after a lock wait, after LOCK TABLE or after an
 *    advisory lock was granted uses a round that began later.
 * 3. At every level, such a statement does not share an earlier wait of its client message.
 */
#include "read_internal.h"

#include "locks/waiting.h"
#include "shmem.h"

#include "access/xact.h"
#include "storage/proc.h"
#include "utils/memutils.h"

typedef struct TakenRound
{
	uint64 index;		 /* 0: the transaction has taken none */
	TimestampTz message; /* the client message that requested it */
	bool expired;
} TakenRound;

/* By group, in TopTransactionContext. Valid only in the transaction taken_lxid. */
static TakenRound *taken;
static LocalTransactionId taken_lxid = InvalidLocalTransactionId;
static uint64 lock_wait_epoch;

static bool has_rounds(void)
{
	return taken_lxid != InvalidLocalTransactionId && taken_lxid == pg_lxid(MyProc);
}

void read_rounds_expire(void)
{
	read_order_note_lock();
	read_forget_waits();
	if (!has_rounds() || read_bug == READ_BUG_NO_EXPIRY)
		return;
	for (NdGroupId g = 1; g < read_groups(); g++)
		taken[g].expired = true;
}

void read_rounds_expire_earlier(void)
{
	if (!has_rounds() || read_bug == READ_BUG_NO_EXPIRY)
		return;
	for (NdGroupId g = 1; g < read_groups(); g++)
		taken[g].expired |= taken[g].message != GetCurrentStatementStartTimestamp();
}

/*
 * A holder on this node is waited for in PostgreSQL's lock manager, which has no hook. It sets
 * waitLockMode when a wait begins, never resets it, and reads it only during a wait. After an
 * error, a wait lasts until the abort, so the field must not change while waitLock is set.
 */
void read_rounds_notice_lock_waits(void)
{
	static uint64 noticed_count = 0;

	if (MyProc->waitLockMode == NoLock && lock_waiting_count() == noticed_count)
		return;
	noticed_count = lock_waiting_count();
	lock_wait_epoch++;
	if (MyProc->waitLock == NULL)
		MyProc->waitLockMode = NoLock;
	read_rounds_expire();
}

uint64 read_rounds_lock_wait_epoch(void)
{
	read_rounds_notice_lock_waits();
	return lock_wait_epoch;
}

void read_rounds_note(NdGroupId group, uint64 index, bool is_new)
{
	read_rounds_notice_lock_waits();
	if (!has_rounds())
	{
		taken = MemoryContextAllocZero(TopTransactionContext,
									   nodedb_shared->max_groups * sizeof(TakenRound));
		taken_lxid = pg_lxid(MyProc);
	}
	taken[group].index = index;
	taken[group].message = is_new ? GetCurrentStatementStartTimestamp() : 0;
	taken[group].expired = !is_new; /* a lock wait may have followed its request */
}

void read_rounds_forget(NdGroupId group)
{
	if (has_rounds())
		taken[group].index = 0;
}

bool read_rounds_has_round(NdGroupId group)
{
	return has_rounds() && taken[group].index != 0;
}

bool read_rounds_cover(const ReadGroups *groups)
{
	bool expires = nodedb_read_consistency == READ_TRANSACTION;

	if (!has_rounds() || (!expires && nodedb_read_consistency != READ_STRONG))
		return false;
	read_rounds_notice_lock_waits();
	for (NdGroupId g = 1; g < read_groups(); g++)
		if (read_groups_have(groups, g) && (taken[g].index == 0 || (expires && taken[g].expired)))
			return false;
	return true;
}

bool read_rounds_reuse(const ReadGroups *groups, uint32 n, uint64 *indexes)
{
	/* A quarantined node may have rows that no other node has. Its round fails. */
	if (IsolationUsesXactSnapshot() ||
		pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return false;
	if (nodedb_read_consistency == READ_STRONG)
		return (read_rounds_cover(groups) || read_bug == READ_BUG_NO_FIRST_ROUND) &&
			   read_deferred_begin(groups, n, indexes);
	if (!read_rounds_cover(groups))
		return false;
	for (NdGroupId g = 0; g < n; g++)
		indexes[g] = read_groups_have(groups, g) ? taken[g].index : 0;
	return true;
}
