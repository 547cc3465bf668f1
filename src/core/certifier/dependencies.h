/*
 * dependencies.h: finds the earlier transactions that a certified transaction must follow when it
 * is replayed.
 *
 * Transactions are numbered in commit order, from 1, and are grouped into *runs* of consecutive
 * numbers. A run is replayed in one local transaction, and runs commit in order. Two transactions
 * conflict if they have a key with the same hash in conflicting modes, as in the certifier.
 *
 * Each transaction gets a *dependency*: a transaction of an earlier run that must have committed
 * before it is replayed, or 0. If a precedes b, a has not committed, and the two conflict:
 *
 * 1. If a is in an earlier run, b's dependency is a or a later transaction.
 * 2. If a is in the same run, b's dependency is not lower than a's.
 *
 * So a run may replay its transactions in the order of (dependency, number).
 */
#ifndef ND_DEPENDENCIES_H
#define ND_DEPENDENCIES_H

#include "../wire/entry.h"

typedef struct DependencySlot DependencySlot;

/* Zero is the empty state. Memory is proportional to the keys of uncommitted transactions. */
typedef struct Dependencies
{
	DependencySlot *slots;
	uint64_t capacity; /* 0 or a power of two */
	uint64_t used;
	uint64_t run_first;
	uint64_t open_first;		 /* the transactions before it have committed */
	uint64_t ordered_dependency; /* of this run's last ordered transaction */
} Dependencies;

/* Start a run at transaction `first`. All transactions before `open_first` have committed. */
void dependencies_begin_run(Dependencies *d, uint64_t first, uint64_t open_first);

/*
 * Add the next transaction to the run, and return its dependency in *dependency. The transactions
 * of one run that are `ordered` keep their order as if they conflicted.
 *
 * Returns ND_NOMEM if there is no memory, and then nothing has changed.
 */
NdStatus dependencies_add(Dependencies *d, uint64_t number, const EntryKey *keys, uint32_t n_keys,
						  bool ordered, uint64_t *dependency);

/* Release the memory and return to the empty state. */
void dependencies_reset(Dependencies *d);

#endif
