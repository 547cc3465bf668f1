/*
 * freshness.h: measures a replica's staleness, for bounded-staleness reads.
 *
 * A ReadIndex round (read.c) returns an index that covers every commit acknowledged before the
 * round began. Once the replica has applied that index, its data is no older than the start of the
 * round. Only this node's clock is used.
 *
 * Three rounds are remembered. Rounds can complete faster than their indexes are applied, so the
 * newest round alone might never be usable.
 *
 * Invariant: for every mark that freshness_of() returns, all commits acknowledged before since_us
 * are at or below index.
 */
#ifndef ND_FRESHNESS_H
#define ND_FRESHNESS_H

#include <stdint.h>

typedef struct FreshMark
{
	uint64_t index;
	uint64_t since_us; /* 0: nothing is known */
} FreshMark;

/* Initialize to zero. */
typedef struct Freshness
{
	FreshMark newest;
	FreshMark awaited; /* kept until its index is applied */
	FreshMark shown;
} Freshness;

/* Record that a round which began at since_us returned `index`. `shown` is the applied index. */
void freshness_round(Freshness *f, uint64_t index, uint64_t since_us, uint64_t shown);

/* Return the newest mark whose index is at or below the applied index `shown`. */
FreshMark freshness_of(const Freshness *f, uint64_t shown);

#endif
