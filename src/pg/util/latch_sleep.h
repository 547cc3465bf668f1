/*
 * latch_sleep.h: sleeps until the process's latch is set or a time has passed. The process exits if
 * the postmaster dies.
 */
#ifndef NODEDB_LATCH_SLEEP_H
#define NODEDB_LATCH_SLEEP_H

#include "compat.h"

#include "miscadmin.h"
#include "storage/latch.h"
#include "utils/wait_event.h"

/* For a caller that decides by itself when to process interrupts. */
static inline void latch_wait(long ms, uint32 wait_event)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms, wait_event);
	ResetLatch(MyLatch);
}

/* Processes interrupts afterward. */
static inline void latch_sleep(long ms, uint32 wait_event)
{
	latch_wait(ms, wait_event);
	CHECK_FOR_INTERRUPTS();
}

#endif
