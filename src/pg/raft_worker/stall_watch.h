/*
 * stall_watch.h: finds a process that is stopped or hung, and that the node has to wait for.
 */
#ifndef NODEDB_STALL_WATCH_H
#define NODEDB_STALL_WATCH_H

/*
 * Returns the ID of a process that has not run for several seconds, and that either keeps the node
 * from applying its next entry, or is a bulk applier with a lock that another process waits for.
 * Returns 0 if there is none. The raft worker calls this on each iteration.
 */
extern int stall_watch_find(void);

#endif
