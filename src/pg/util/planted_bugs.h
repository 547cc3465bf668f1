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
	READ_BUG_NO_WAIT,
	READ_BUG_NO_CONFIRMATION,
	READ_BUG_ANY_TERM,
	READ_BUG_NO_EXPIRY
} ReadBug;

extern int apply_bug;				/* nodedb.debug_apply_bug */
extern int apply_failing_insertion; /* nodedb.debug_fail_index_insertion */
extern int read_bug;				/* nodedb.debug_read_bug */
extern int skipped_locks_percent;	/* nodedb.debug_skip_locks */

#endif
