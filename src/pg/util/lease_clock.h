/*
 * lease_clock.h: the clock for leader leases (src/core/raft/lease.c), and whether it is reliable on
 * this machine.
 *
 * The clock is never set, and it keeps counting while the machine is suspended. Leases are unsafe
 * if a clock stops while other nodes keep running. That can happen, undetectably, in a virtual
 * machine that is paused, migrated or restored from a snapshot.
 */
#ifndef NODEDB_LEASE_CLOCK_H
#define NODEDB_LEASE_CLOCK_H

#include "compat.h"

typedef enum LeaseClock
{
	LEASE_CLOCK_CHECKED,
	LEASE_CLOCK_TRUSTED
} LeaseClock;

extern int nodedb_lease_clock;

extern uint64 lease_clock_us(void);

/*
 * Return NULL if the clock is reliable or nodedb.lease_clock declares it trusted. Otherwise return
 * a constant sentence that explains why it may not be.
 */
extern const char *lease_clock_trouble(void);

#endif
