/*
 * yielding.c: locks the tables of one command on all nodes, and gives way in deadlocks (yielding.h).
 *
 * One server takes a command's locks within microseconds, and does not lock some children at all.
 * Across nodes, a transaction that uses the tables in another order would often deadlock with it.
 *
 * Invariants:
 * 1. If the command deadlocks while it waits for a child or for any table but the first, it releases
 *    them all and waits for that table. It then begins again with it, unless it is a child.
 * 2. That wait does not yield, so it reports a deadlock that the transaction's earlier locks cause.
 */
#include "yielding.h"

#include "tables.h"

#include "state/member/cluster_version.h"
#include "util/subtransaction.h"

#include "catalog/pg_inherits.h"

/* After this many repeated deadlocks on the same tables, the next one aborts a transaction. */
#define REPEATED_YIELDS_MAX 16

typedef struct Round
{
	List *relids;
	List *modes;
	bool first_yields;
	int position; /* of the table that is being locked */
	bool yields;  /* the wait for that table */
	int repeated_yields;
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

	for (round->position = 0; round->position < list_length(round->relids); round->position++)
	{
		round->yields = round->repeated_yields < REPEATED_YIELDS_MAX && cluster_runs_0_7() &&
						(round->position > 0 || round->first_yields ||
						 has_superclass(linitial_oid(round->relids)));
		round->any |= acquire_current(round, round->yields ? TABLE_LOCK_YIELD : TABLE_LOCK_QUEUE);
	}
}

static bool has_yielded(void *arg, const ErrorData *error)
{
	return ((Round *) arg)->yields && error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED;
}

static bool await_current_and_release(void *arg)
{
	(void) acquire_current(arg, TABLE_LOCK_QUEUE);
	return false;
}

bool yielding_locks_acquire(const List *relids, const List *modes, bool first_yields)
{
	Round round = {list_copy(relids), list_copy(modes), first_yields};
	List *were_busy = NIL;

	while (!subtransaction_try(lock_all, has_yielded, &round))
	{
		Oid busy = list_nth_oid(round.relids, round.position);

		round.repeated_yields += list_member_oid(were_busy, busy);
		were_busy = list_append_unique_oid(were_busy, busy);
		(void) subtransaction_keep_if(await_current_and_release, &round);
		(void) table_locks_move_to_front(&round.relids, &round.modes, round.position);
	}
	return round.any;
}
