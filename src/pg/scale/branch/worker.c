/*
 * worker.c: the process of a branch. It serves the links that the raft worker assigns to it
 * (raft_worker/branch_pool.c) and those that arrive on its channels, one after another.
 *
 * Invariants:
 * 1. A cancel interrupt is served only inside branch_serve(), which catches the error.
 * 2. SIGUSR2 cancels a request only if the slot names that request or says that its link has ended,
 *    so a late signal cannot hit a later request.
 * 3. The process reports a link as finished only after the transaction has been rolled back.
 */
#include "branch.h"

#include "scale/remote/channels.h"
#include "scale/remote/link.h"
#include "scale/remote/link_port.h"
#include "state/worker/background.h"
#include "shmem.h"

#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "storage/sinval.h"
#include "utils/memutils.h"

#define IDLE_POLL_MS 1000

PGDLLEXPORT void nodedb_branch_prepare(void);

static BranchSlot *slot;
static Link *current_link = NULL;
static uint32 wait_event;

static bool link_has_ended(void)
{
	return pg_atomic_read_u32(&slot->ended) != pg_atomic_read_u32(&slot->finished);
}

static void cancel_if_requested(void)
{
	uint32 serving = pg_atomic_read_u32(&slot->serving);

	if (serving == 0 || proc_exit_inprogress ||
		(serving != pg_atomic_read_u32(&slot->canceled) && !link_has_ended()))
		return;
	QueryCancelPending = true;
	InterruptPending = true;
}

static void handle_cancel_signal(SIGNAL_ARGS)
{
	int saved_errno = errno;

	cancel_if_requested();
	SetLatch(MyLatch);
	errno = saved_errno;
}

void branch_send(const char *data, Size len, bool may_be_last)
{
	HOLD_CANCEL_INTERRUPTS();
	if (!may_be_last || !link_send_last(current_link, data, len))
		link_send(current_link, data, len);
	RESUME_CANCEL_INTERRUPTS();
}

static void wait_for_work(void)
{
	channels_wait(IDLE_POLL_MS, wait_event);
	HOLD_CANCEL_INTERRUPTS();
	QueryCancelPending = false;
	CHECK_FOR_INTERRUPTS();
	RESUME_CANCEL_INTERRUPTS();
	if (nodedb_shared->raft_pid == 0)
		proc_exit(0);
}

void branch_publish_coordinator_watermark(uint64 index)
{
	pg_atomic_write_u64(&slot->coordinator_applied, index);
}

static void serve_message(char *data, Size len, uint32 number)
{
	StringInfoData message = {.data = data, .len = (int) len, .maxlen = (int) len + 1};

	pgstat_report_activity(STATE_RUNNING, NULL);
	(void) pg_atomic_exchange_u32(&slot->serving, number);
	cancel_if_requested();
	branch_serve(&message);
	pg_atomic_write_u32(&slot->serving, 0);
	QueryCancelPending = false;
	pgstat_report_activity(STATE_IDLEINTRANSACTION, NULL);
	pfree(data);
}

static void serve_link(MemoryContext context)
{
	char name[NAMEDATALEN];
	uint32 served = 0;

	snprintf(name, sizeof(name), "node %u, pid %d", slot->node, slot->coordinator_pid);
	pgstat_report_appname(name);
	while (!link_has_ended())
	{
		Size len;
		char *data = link_poll(current_link, &len);

		MemoryContextSwitchTo(context);
		if (data != NULL)
			serve_message(data, len, ++served);
		else if (!link_was_lost(current_link))
			wait_for_work();
		else if (!link_has_ended())
			proc_exit(0); /* after a malformed record, only an exit tells the coordinator */
		if (served > 0 && !link_has_ended())
		{
			HOLD_CANCEL_INTERRUPTS();
			branch_check_idle();
			QueryCancelHoldoffCount = 0; /* an error that was caught has reset it already */
		}
	}
	HOLD_CANCEL_INTERRUPTS();
	branch_end();
	QueryCancelHoldoffCount = 0;
	QueryCancelPending = false;
	link_close(current_link);
	current_link = NULL;
	MemoryContextSwitchTo(context);
	MemoryContextReset(context);
	pgstat_report_appname("");
	pgstat_report_activity(STATE_IDLE, NULL);
}

static void notify_pool(void)
{
	(void) pg_atomic_exchange_u32(&link_shared->pool_changed, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}

static void leave_pool(int code, Datum arg)
{
	pg_atomic_write_u32(&slot->pid, 0);
	pg_atomic_write_u32(&slot->exited, 1);
	notify_pool();
}

/* The pool learns of the process first, so that it also learns of a failure to connect. */
void nodedb_branch_prepare(void)
{
	int number;

	memcpy(&number, MyBgworkerEntry->bgw_extra, sizeof(number));
	slot = &link_shared->branches[number];
	pqsignal(SIGUSR2, handle_cancel_signal);
	on_shmem_exit(leave_pool, (Datum) 0);
	slot->port = pg_procno(MyProc);
	(void) pg_atomic_exchange_u32(&slot->pid, (uint32) MyProcPid);
	notify_pool();
}

void nodedb_branch_main(Oid database, MemoryContext context)
{
	wait_event = pg_wait_event("NodedbBranchMain");

	while (pg_atomic_read_u32(&slot->must_exit) == 0)
	{
		background_reload_config();
		current_link = link_accept(slot);
		if (current_link != NULL)
		{
			serve_link(context);
			(void) pg_atomic_fetch_add_u32(&slot->finished, 1);
			if (pg_atomic_read_u32(&link_shared->links_wait) != 0)
				notify_pool();
			continue;
		}
		HOLD_CANCEL_INTERRUPTS();
		if (catchupInterruptPending)
			ProcessCatchupInterrupt();
		background_report_statistics();
		RESUME_CANCEL_INTERRUPTS();
		wait_for_work();
	}
}
