/*
 * throttle.c: delays the result of a commit while the other nodes cannot keep up (throttle.h).
 */
#include "throttle.h"

#include "transaction_end.h"
#include "util/cancel_signal.h"
#include "util/monotonic.h"
#include "wait.h"
#include "state/worker/workers.h"

#include "miscadmin.h"
#include "storage/latch.h"
#include "storage/spin.h"
#include "utils/resowner.h"

#define SHOWN_US 1000000 /* the status names the voter for this long after a delay */

typedef struct ThrottleShared
{
	pg_atomic_uint32 paced; /* raft worker: the gate has a pace; saves commits the lock */

	slock_t lock; /* protects the fields below */
	FlowGate gate;
	ThrottleStatus status;
	uint64 delayed_us; /* when a backend last waited */
	bool delayed;	   /* a backend has waited since throttle_publish() */
} ThrottleShared;

static ThrottleShared *shared = NULL;
static uint64 transaction_work = 0;

Size throttle_shmem_size(void)
{
	return sizeof(ThrottleShared);
}

void throttle_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	memset(shared, 0, sizeof(*shared));
	pg_atomic_init_u32(&shared->paced, 0);
	SpinLockInit(&shared->lock);
}

/* ---- backends ---- */

void throttle_note_entry(Size bytes)
{
	transaction_work += bytes + FLOW_ENTRY_WORK;
}

static void wait_at_gate(uint64 work)
{
	uint64 began_us = monotonic_us();
	uint64 now_us = began_us;
	bool latch_was_set = false;
	FlowWaiter waiter;
	uint64 sleep_us;
	bool waits;

	SpinLockAcquire(&shared->lock);
	waits = flow_gate_enter(&shared->gate, now_us, work, &waiter);
	sleep_us = waits ? flow_gate_sleep_us(&shared->gate, now_us, &waiter) : 0;
	SpinLockRelease(&shared->lock);
	if (!waits)
		return;
	/* Interrupts are held during a commit, so they are served after the wait. */
	while (sleep_us > 0 && !QueryCancelPending && !ProcDiePending)
	{
		if (WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
					  (long) (sleep_us + 999) / 1000, wait_events[WAIT_FLOW_CONTROL]) &
			WL_LATCH_SET)
		{
			ResetLatch(MyLatch);
			latch_was_set = true;
		}
		now_us = monotonic_us();
		SpinLockAcquire(&shared->lock);
		sleep_us = flow_gate_sleep_us(&shared->gate, now_us, &waiter);
		SpinLockRelease(&shared->lock);
	}
	SpinLockAcquire(&shared->lock);
	flow_gate_leave(&shared->gate, now_us, &waiter);
	shared->status.commits++;
	shared->status.delay_us += now_us - began_us;
	shared->delayed = true;
	SpinLockRelease(&shared->lock);
	cancel_signal_after_commit();
	/* The wakeup may have been meant for the loop that called for the commit. */
	if (latch_was_set)
		SetLatch(MyLatch);
}

/* Unlike a transaction callback, this runs after the transaction's locks have been released. */
void throttle_at_resource_release(ResourceReleasePhase phase, bool is_commit, bool is_top_level,
								  void *arg)
{
	uint64 work = transaction_work;

	if (work == 0 || phase != RESOURCE_RELEASE_AFTER_LOCKS || !is_top_level)
		return;
	transaction_work = 0;
	if (is_commit && pg_atomic_read_u32(&shared->paced) && worker_own_kind() == WORKER_NONE)
		wait_at_gate(work);
}

/* ---- the raft worker and monitoring ---- */

bool throttle_publish(const FlowControl *control, uint32 own_catch_up_ms)
{
	uint64 now_us = monotonic_us();
	bool delayed;

	SpinLockAcquire(&shared->lock);
	flow_gate_set_pace(&shared->gate, now_us, control->pace);
	delayed = shared->delayed || shared->gate.n_waiting > 0;
	shared->delayed = false;
	if (delayed)
		shared->delayed_us = now_us;
	shared->status.waits_for = now_us < shared->delayed_us + SHOWN_US ? control->waits_for : 0;
	shared->status.catch_up_ms = control->catch_up_ms;
	shared->status.own_catch_up_ms = own_catch_up_ms;
	SpinLockRelease(&shared->lock);
	pg_atomic_write_u32(&shared->paced, control->pace > 0);
	return delayed;
}

ThrottleStatus throttle_status(void)
{
	ThrottleStatus status;

	SpinLockAcquire(&shared->lock);
	status = shared->status;
	SpinLockRelease(&shared->lock);
	return status;
}
