/*
 * locks.h: the raft worker's part in cluster-wide advisory locks.
 */
#ifndef NODEDB_RAFT_WORKER_LOCKS_H
#define NODEDB_RAFT_WORKER_LOCKS_H

#include "shmem.h"

/*
 * The log has ended this ID. If it is a lock session of this server that still holds locks,
 * terminate its process.
 */
extern void locks_ended(TxnId id);
/*
 * This node will never deliver some entries of the group. If those may have ended its lock sessions,
 * terminate all holders.
 */
extern void locks_log_has_gap(NdGroupId group);
/* For nodedb.advisory_locks, under status_lock. */
extern void locks_publish(void);

#endif
