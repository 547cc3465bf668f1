/*
 * lock_first.h: lets a statement that is run again lock its rows before it takes its snapshot.
 *
 * In REPEATABLE READ and SERIALIZABLE a statement fails if it had to wait for a row that was then
 * changed. On a hot row every attempt would fail. With the locks taken first, none does.
 */
#ifndef NODEDB_RETRY_LOCK_FIRST_H
#define NODEDB_RETRY_LOCK_FIRST_H

#include "locks/rows.h"

typedef struct FirstLocks
{
	int count;
	LockedRow rows[ROW_LOCKS_REMEMBERED];
} FirstLocks;

/* Before the failed attempt is rolled back: notes the rows that it has locked or tried to lock. */
extern void lock_first_note(FirstLocks *first);
/*
 * In the next attempt's transaction, before it has a snapshot. Rows that are gone are skipped. An
 * attempt ends at the first changed row, so for many hot rows `whole_tables` excludes all writers.
 * Other transactions do not expect those locks, so the attempt is then the victim of any deadlock.
 */
extern void lock_first_take(const FirstLocks *first, bool whole_tables);
/* After each attempt, whatever its outcome. */
extern void lock_first_end(void);

#endif
