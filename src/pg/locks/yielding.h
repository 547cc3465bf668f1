/*
 * yielding.h: locks the tables of one command on all nodes, and gives way in deadlocks.
 */
#ifndef NODEDB_LOCKS_YIELDING_H
#define NODEDB_LOCKS_YIELDING_H

#include "nodedb.h"

#include "nodes/pg_list.h"

/*
 * `modes` has one LOCKMODE for each table. With `first_yields`, the command also gives way while it
 * waits for the first table. Returns true if a new lock was taken.
 */
extern bool yielding_locks_acquire(const List *relids, const List *modes, bool first_yields);

#endif
