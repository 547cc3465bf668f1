/*
 * parallel_appliers.h: what other folders need to know about the parallel appliers
 * (../../apply/README.md).
 */
#ifndef NODEDB_PARALLEL_APPLIERS_H
#define NODEDB_PARALLEL_APPLIERS_H

#include "compat.h"

#include "port/atomics.h"

#define PARALLEL_WORKERS_MAX 16 /* of one database */

typedef struct ParallelCounters
{
	pg_atomic_uint64 applied;	/* tickets that parallel appliers have committed */
	pg_atomic_uint64 fallbacks; /* rounds that ended with a rollback */
	pg_atomic_uint64 serial_us; /* processor time that had to follow the previous run's commit */
} ParallelCounters;

extern ParallelCounters *parallel_counters(void);

#endif
