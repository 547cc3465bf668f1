/*
 * rows.h: the cluster locks that the table access method takes before heap changes or locks a row.
 *
 * Each row_locks_before_*() call is followed by heap's work and then by row_locks_after().
 */
#ifndef NODEDB_LOCKS_ROWS_H
#define NODEDB_LOCKS_ROWS_H

#include "nodedb.h"

#include "access/tableam.h"
#include "executor/execdesc.h"

/* If `duplicate_fails`, it may raise the 23505 that would follow the insertion. */
extern void row_locks_before_insert(Relation rel, TupleTableSlot *row, bool duplicate_fails);
/*
 * As on one server, an update waits for its new unique values only after heap has replaced the row,
 * so that this node's insertions of the old values wait too. The first function returns those locks,
 * and the second one takes them. It replaces row_locks_after().
 */
extern List *row_locks_before_update(Relation rel, ItemPointer tid, TupleTableSlot *row);
extern void row_locks_after_update(Relation rel, TM_Result result, List *new_values);
extern void row_locks_before_delete(Relation rel, ItemPointer tid);
/* For exactly this version. Returns false if it is busy and the policy forbids waiting. */
extern bool row_locks_before_lock(Relation rel, ItemPointer tid, LockTupleMode mode,
								  LockWaitPolicy policy);
/*
 * Keeps the new locks after TM_Ok, and releases them otherwise. After TM_Updated the lock on the
 * row stays until the next call, which is normally about the row's newer version.
 */
extern void row_locks_after(TM_Result result);

/* DO NOTHING locks no row. This waits for the value's remover if either has too many locks. */
extern void row_locks_before_skipping(Relation rel, Oid index, const Datum *values,
									  const bool *nulls, uint64 value);
/* ON CONFLICT is about to look for this value of a unique index, or has found a row with it. */
extern void row_locks_before_value_search(Relation rel, Oid index, const Datum *values,
										  const bool *nulls, uint64 value);
extern void row_locks_before_range_search(Relation rel, Relation index, const Datum *values,
										  const bool *nulls);
extern void row_locks_before_global_search(Relation shard, uint64 table_hash, uint64 value);
extern void row_locks_value_found(void);

/*
 * The check of a deferrable constraint waits for the transactions that remove the duplicate. The
 * first function replaces the trigger unique_key_recheck(), and the second one is for global keys.
 */
extern Datum row_locks_recheck_unique(PG_FUNCTION_ARGS);
extern void row_locks_before_global_recheck(uint64 table_hash, uint64 value);

/* If the statement names one row by its key, asks for the row's lock ahead of the read round. */
extern void row_locks_prefetch(QueryDesc *query);
/*
 * Releases the locks that heap has not confirmed: after a statement, and before other locks. It does
 * nothing inside a function that the change of a row has called.
 */
extern void row_locks_settle(void);
/* After a transaction has ended, or a subtransaction has aborted. */
extern void row_locks_forget(bool whole_transaction);

/* A row that the transaction has locked or tried to lock. */
typedef struct LockedRow
{
	Oid relid;
	ItemPointerData tid;
	LockTupleMode mode;
} LockedRow;

#define ROW_LOCKS_REMEMBERED 32

/* The first such rows, in order. Returns their number. */
extern int row_locks_remembered(const LockedRow **rows);
/* Moves *tid to the newest committed or own version. Returns false if the row has been deleted. */
extern bool row_locks_find_latest(Relation rel, ItemPointer tid);
/* Whether this transaction has created the version. */
extern bool row_locks_is_own_version(Relation rel, ItemPointer tid);

#endif
