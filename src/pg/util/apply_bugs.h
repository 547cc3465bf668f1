/*
 * apply_bugs.h: planted bugs in the replay shortcuts, to show that the tests would detect real ones.
 */
#ifndef NODEDB_APPLY_BUGS_H
#define NODEDB_APPLY_BUGS_H

typedef enum ApplyBug
{
	APPLY_BUG_NONE = 0,
	APPLY_BUG_STALE_CHUNKS,			   /* a TXN names early chunks whose rows were rolled back */
	APPLY_BUG_WEAK_LOCK,			   /* the applier skips a row lock if it holds a weaker one */
	APPLY_BUG_UNPREPARED_SCHEMA_CHANGE /* the origin commits without asking the other nodes */
} ApplyBug;

extern int apply_bug; /* nodedb.debug_apply_bug */

extern int apply_failing_insertion; /* nodedb.debug_fail_index_insertion */

extern void apply_bugs_init(void);

#endif
