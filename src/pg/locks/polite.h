/*
 * polite.h: locks several tables on all nodes without blocking their clients for long.
 */
#ifndef NODEDB_LOCKS_POLITE_H
#define NODEDB_LOCKS_POLITE_H

#include "nodedb.h"

/*
 * Like table_locks_acquire() with TABLE_LOCK_POLITE for each table, in the mode at the same position
 * of the integer list. A parent must precede its children. Returns true if it has taken a lock.
 */
extern bool polite_locks_acquire(const List *relids, const List *modes);

#endif
