/*
 * planted_bugs.h: planted bugs and injected faults, to show that the tests would detect real ones.
 *
 * Invariant: these variables stay 0 in a release build. Only a library that was built with
 * PLANTED_BUGS=1 connects them to their settings (guc.c).
 */
#ifndef NODEDB_PLANTED_BUGS_H
#define NODEDB_PLANTED_BUGS_H

typedef enum ApplyBug
{
	APPLY_BUG_NONE = 0,
	APPLY_BUG_STALE_CHUNKS,			   /* a TXN names early chunks whose rows were rolled back */
	APPLY_BUG_WEAK_LOCK,			   /* the applier skips a row lock if it holds a weaker one */
	APPLY_BUG_UNPREPARED_SCHEMA_CHANGE /* the origin commits without asking the other nodes */
} ApplyBug;

typedef enum ReadBug
{
	READ_BUG_NONE,
	READ_BUG_NO_FIRST_ROUND,
	READ_BUG_NO_FALLBACK,
	READ_BUG_NO_RANGE_KEYS,
	READ_BUG_CHANGED_REFERENCE, /* a replica reads a reference table that the transaction has changed */
	READ_BUG_ANY_SLICES,		/* an outer join is divided as an inner join would be */
	READ_BUG_UNFILTERED_HASH, /* a hashed scan loses the conditions that it cannot send */
	READ_BUG_ANY_SHARD_PLAN,
	READ_BUG_OUTDATED_SHARD_PLAN,
	READ_BUG_PARTIAL_REPEAT,
	READ_BUG_NO_WAIT,
	READ_BUG_NO_CONFIRMATION,
	READ_BUG_NO_RECHECK,
	READ_BUG_UNATTACHED_LOCKS,
	READ_BUG_ANY_TERM,
	READ_BUG_NO_EXPIRY,
	READ_BUG_ALWAYS_RENEW,	/* harmless: every wait replaces the snapshot, as on a busy node */
	READ_BUG_NO_SCHEMA_WAIT /* a node does not notice that it may have missed a schema change */
} ReadBug;

typedef enum RemoteBug
{
	REMOTE_BUG_NONE,
	REMOTE_BUG_LOCK_INDEX_IGNORED, /* a row counts as settled although its lock is newer */
	REMOTE_BUG_REPLACED_ROW_LIVE,  /* the row cache misses an update or a deletion */
	REMOTE_BUG_QUEUE_IN_SAVEPOINT, /* queued changes are made inside a later savepoint */
	REMOTE_BUG_CHANGED_VALUE_KEPT, /* an update keeps a long value without comparing it */
	REMOTE_BUG_PARENT_UNLOCKED,	   /* a foreign key's check does not lock a probed row */
	REMOTE_BUG_STALE_PROBE		   /* a probe's result is used although it may be outdated */
} RemoteBug;

extern int apply_bug;				/* nodedb.debug_apply_bug */
extern int apply_failing_insertion; /* nodedb.debug_fail_index_insertion */
extern int read_bug;				/* nodedb.debug_read_bug */
extern int remote_bug;				/* nodedb.debug_remote_bug */
extern int skipped_locks_percent;	/* nodedb.debug_skip_locks */

/* nodedb.debug_batch_rows; 0: no limit. It is harmless, so it also works in a release build. */
extern int remote_batch_rows_max;

#endif
