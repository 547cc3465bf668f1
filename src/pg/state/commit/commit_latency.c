/*
 * commit_latency.c: keeps the commit latency histograms in shared memory (commit_latency.h).
 */
#include "commit_latency.h"

#include "port/atomics.h"

typedef struct SharedHistogram
{
	pg_atomic_uint64 sum_us;
	pg_atomic_uint64 counts[LATENCY_BOUNDS + 1];
} SharedHistogram;

const int64 commit_latency_bounds_us[LATENCY_BOUNDS] = {
	250,	500,	1000,	2500,	 5000,	  10000,   25000,	50000,
	100000, 250000, 500000, 1000000, 2500000, 5000000, 10000000};

static SharedHistogram *histograms = NULL; /* one for each LatencyPhase */

Size commit_latency_shmem_size(void)
{
	return LATENCY_PHASES * sizeof(SharedHistogram);
}

void commit_latency_shmem_init(void *at, bool found)
{
	histograms = at;
	for (int phase = 0; !found && phase < LATENCY_PHASES; phase++)
	{
		pg_atomic_init_u64(&histograms[phase].sum_us, 0);
		for (int i = 0; i <= LATENCY_BOUNDS; i++)
			pg_atomic_init_u64(&histograms[phase].counts[i], 0);
	}
}

static void observe_phase(LatencyPhase phase, int64 us)
{
	int bucket = 0;

	us = Max(us, 0); /* the system clock may have been set back */
	while (bucket < LATENCY_BOUNDS && us > commit_latency_bounds_us[bucket])
		bucket++;
	pg_atomic_fetch_add_u64(&histograms[phase].counts[bucket], 1);
	pg_atomic_fetch_add_u64(&histograms[phase].sum_us, us);
}

void commit_latency_observe(const SlowCommit *commit)
{
	int64 log_us = commit->us[COMMIT_IN_LOG];
	int64 turn_us = commit->us[COMMIT_LEDGER] + commit->us[COMMIT_TURN];
	int64 local_us = commit->us[COMMIT_TABLES];

	observe_phase(LATENCY_TOTAL, log_us + turn_us + local_us);
	observe_phase(LATENCY_LOG, log_us);
	observe_phase(LATENCY_TURN, turn_us);
	observe_phase(LATENCY_LOCAL, local_us);
}

LatencyHistogram commit_latency_read(LatencyPhase phase)
{
	LatencyHistogram histogram = {.sum_us = pg_atomic_read_u64(&histograms[phase].sum_us)};

	for (int i = 0; i <= LATENCY_BOUNDS; i++)
		histogram.counts[i] = pg_atomic_read_u64(&histograms[phase].counts[i]);
	return histogram;
}
