/*
 * commit_latency.h: histograms of the durations that slow_commits.c measures for every commit.
 *
 * A commit adds to two atomic counters for each histogram, after it has left the turnstile. It
 * takes no lock, and does not read the clock for this.
 */
#ifndef NODEDB_COMMIT_LATENCY_H
#define NODEDB_COMMIT_LATENCY_H

#include "slow_commits.h"

#define LATENCY_BOUNDS 15

/* The phases are those of the view nodedb.slow_commits. */
typedef enum LatencyPhase
{
	LATENCY_TOTAL,
	LATENCY_LOG,
	LATENCY_TURN,
	LATENCY_LOCAL,
	LATENCY_PHASES
} LatencyPhase;

typedef struct LatencyHistogram
{
	uint64 counts[LATENCY_BOUNDS + 1]; /* not cumulative; the last bucket has no upper bound */
	uint64 sum_us;
} LatencyHistogram;

/* The inclusive upper bounds of the buckets, in ascending order. */
extern const int64 commit_latency_bounds_us[LATENCY_BOUNDS];

extern Size commit_latency_shmem_size(void);
extern void commit_latency_shmem_init(void *at, bool found);
extern void commit_latency_observe(const SlowCommit *commit);
/* The result may include a concurrent commit in the counts but not yet in the sum. */
extern LatencyHistogram commit_latency_read(LatencyPhase phase);

#endif
