/*
 * wait_graph.h: the guard's part in deadlock detection across nodes.
 */
#ifndef NODEDB_APPLY_WAIT_GRAPH_H
#define NODEDB_APPLY_WAIT_GRAPH_H

#include "nodedb.h"

#include "storage/lock.h"

/*
 * Asks for a deadlock check when a wait has lasted for deadlock_timeout, reports this node's waits
 * when the raft worker asks, and carries out verdicts. Returns the milliseconds until the next
 * check is due, or `longest_ms` if that is sooner.
 */
extern long wait_graph_serve(long longest_ms);

/* Whether the process holds the lock in a mode that conflicts with the wanted one. */
extern bool wait_graph_holds_conflicting(const LockInstanceData *lock, LOCKMODE wanted);

#endif
