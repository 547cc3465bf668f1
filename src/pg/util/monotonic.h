/*
 * monotonic.h: the clock for measuring intervals. All processes of a server read the same time, and
 * it never goes back. Leader leases need the stronger clock of lease_clock.h.
 *
 * This header needs none of PostgreSQL's, so that threads can use it.
 */
#ifndef NODEDB_MONOTONIC_H
#define NODEDB_MONOTONIC_H

#include <stdint.h>
#include <time.h>

static inline uint64_t monotonic_ns(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (uint64_t) now.tv_sec * 1000000000 + (uint64_t) now.tv_nsec;
}

static inline uint64_t monotonic_us(void)
{
	return monotonic_ns() / 1000;
}

static inline uint64_t monotonic_ms(void)
{
	return monotonic_ns() / 1000000;
}

#endif
