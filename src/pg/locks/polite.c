/*
 * polite.c: locks several tables on all nodes without blocking their clients for long (polite.h).
 *
 * Invariants:
 * 1. The backend waits only briefly while it holds one of the tables. If the next one stays busy, it
 *    releases them all, waits for that one, and begins again with it, unless it has a parent. The
 *    order thus approaches the one in which transactions use the tables.
 * 2. Such a brief wait is the victim of any deadlock that it is part of, and then only ends the round.
 *    Transactions with opposite orders could end every round, so DEADLOCKS_MAX is the limit.
 */
#include "polite.h"

#include "tables.h"

#include "state/member/cluster_version.h"
#include "util/lock_attempts.h"
#include "util/subtransaction.h"

/* A brief wait lasts at most this many times lock_attempt_ms(). */
#define PATIENCE_MAX 8
#define DEADLOCKS_MAX 128

typedef struct Round
{
	List *relids;
	List *modes;
	LockAttempts attempts;
	int position; /* of the table that is being locked */
	int patience;
	int deadlocks;
	bool any;
} Round;

static bool acquire_current(const Round *round, TableLockWait wait)
{
	return table_locks_acquire(list_nth_oid(round->relids, round->position),
							   list_nth_int(round->modes, round->position), wait);
}

static void lock_all(void *arg)
{
	Round *round = arg;

	round->position = 0;
	lock_attempts_limit(&round->attempts, round->attempts.timeout_ms);
	round->any = acquire_current(round, TABLE_LOCK_POLITE);
	while (++round->position < list_length(round->relids))
	{
		lock_attempts_limit(&round->attempts, round->patience * lock_attempt_ms());
		round->any |=
			acquire_current(round, cluster_runs_0_7() ? TABLE_LOCK_YIELD : TABLE_LOCK_POLITE);
	}
}

static bool ends_only_round(void *arg, const ErrorData *error)
{
	Round *round = arg;

	round->deadlocks += error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED;
	return round->position > 0 && (error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED ||
								   lock_attempts_may_retry(&round->attempts, error));
}

static bool await_current_and_release(void *arg)
{
	Round *round = arg;

	lock_attempts_limit(&round->attempts, round->attempts.timeout_ms);
	(void) acquire_current(round, TABLE_LOCK_POLITE);
	return false;
}

/* The patience grows only at a table that was busy before, and not while VACUUM visits each in turn. */
static void lock_in_rounds(Round *round)
{
	List *were_busy = NIL;

	while (!subtransaction_try(lock_all, ends_only_round, round))
	{
		Oid busy = list_nth_oid(round->relids, round->position);

		if (round->deadlocks >= DEADLOCKS_MAX)
			ereport(ERROR, (errcode(ERRCODE_T_R_DEADLOCK_DETECTED), errmsg("deadlock detected"),
							errdetail("The command must lock %d tables together, and has given way "
									  "%d times to transactions that use several of them.",
									  list_length(round->relids), round->deadlocks),
							errhint("Run it when those tables are less busy.")));
		if (list_member_oid(were_busy, busy))
			round->patience = Min(PATIENCE_MAX, round->patience + 1);
		were_busy = list_append_unique_oid(were_busy, busy);
		round->position = table_locks_move_to_front(&round->relids, &round->modes, round->position);
		(void) subtransaction_keep_if(await_current_and_release, round);
	}
}

bool polite_locks_acquire(const List *relids, const List *modes)
{
	Round round = {list_copy(relids), list_copy(modes), lock_attempts_begin(), .patience = 1};

	if (relids == NIL)
		return false;
	PG_TRY();
	{
		lock_in_rounds(&round);
	}
	PG_FINALLY();
	{
		lock_attempts_restore(&round.attempts);
	}
	PG_END_TRY();
	return round.any;
}
