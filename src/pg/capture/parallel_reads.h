/*
 * parallel_reads.h: the tables that the parallel workers of a SERIALIZABLE transaction have read.
 *
 * The read set is in the leader's private memory. The leader knows the tables of its plan, but not
 * those that a function reads in a worker, so workers report them through shared memory.
 *
 * Invariants:
 * 1. A worker reports a table before it reads from it.
 * 2. The leader collects and clears the reports only while it has no workers.
 */
#ifndef NODEDB_PARALLEL_READS_H
#define NODEDB_PARALLEL_READS_H

#include "nodedb.h"

#include "nodes/pg_list.h"

extern Size parallel_reads_shmem_size(void);
extern void parallel_reads_shmem_init(void *at, bool found);

/* In a worker: report a table to the leader. */
extern void parallel_reads_report(Oid relid);
/*
 * In the leader: return the OIDs of the reported tables, or of all replicated tables if there were
 * too many. They are not locked, so some may have been dropped since.
 */
extern List *parallel_reads_collect(void);
/* In the leader: forget the reports. */
extern void parallel_reads_clear(void);

#endif
