/*
 * lease_clock.h: the clock by which leases end (src/core/raft/lease.c), and whether
 * this machine has one that is fit for them.
 *
 * It is never set, and counts the time for which a machine was suspended. What
 * leases cannot bear is a clock that stands still while the other nodes go on: a
 * virtual machine that is paused, migrated or put back to a saved state may have
 * one, and nobody inside can see that.
 */
#ifndef NODEDB_LEASE_CLOCK_H
#define NODEDB_LEASE_CLOCK_H

#include "compat.h"

extern uint64 lease_clock_us(void);

/* NULL: it is fit, or nodedb.lease_clock says so. Else why it may not be, as a
 * sentence; it stays as it is. */
extern const char *lease_clock_trouble(void);

extern void lease_clock_guc_init(void);

#endif
