/*
 * branch_pool.c: the pool of branch processes (branch_pool.h, branch/worker.c).
 *
 * A link gets the first idle process of its database, so that the last ones stay idle and exit.
 *
 * Transactions that have branches on some nodes and wait for more could deadlock. So the last free
 * branch is kept for a transaction that has all others that it can need, the one before it for a
 * transaction that lacks two, and so on. If a transaction with k branches must wait, the one that was
 * admitted last had at least k, and now has more. Such a chain of waits cannot be a cycle. The
 * reserve is a quarter of the pool at most.
 *
 * A process with a lane takes its links from its channels, under the same rule. It loses the lane if
 * it is idle and a relayed link can get no other process.
 *
 * Invariants:
 * 1. A process gets a link only after it has finished the previous one, and never after it has been
 *    asked to exit.
 * 2. A slot is reused only after the postmaster has reported its process as stopped.
 */
#include "branch_pool.h"

#include "scale/remote/lanes.h"
#include "state/worker/database_workers.h"
#include "worker.h"
#include "state/worker/worker_slots.h"

#include "utils/memutils.h"

#include <signal.h>

#define LANES_PERCENT 75 /* of the pool */
#define IDLE_MS 10000
#define ROLLBACK_MS 20 /* so long, waiting for a rollback is cheaper than starting a process */

struct PooledBranch
{
	BackgroundWorkerHandle *handle; /* NULL: the slot is free */
	BranchSlot *slot;
	Oid database;
	void *owner; /* NULL: it has no link */
	uint64 released_ms;
	uint64 awaited_in_pass; /* a waiting link of this pass counts on this process or its slot */
};

static PooledBranch *pool = NULL; /* process life; numbered like the shared slots */
static int pool_end = 0;		  /* the slots from here on are free */
static uint64 pass = 0;
static uint64 pass_ms;
static bool is_full; /* a link of this pass must wait for another link to end */

static bool has_finished(const PooledBranch *branch)
{
	return pg_atomic_read_u32(&branch->slot->finished) ==
		   pg_atomic_read_u32(&branch->slot->assigned);
}

static bool is_leaving(const PooledBranch *branch)
{
	return pg_atomic_read_u32(&branch->slot->must_exit) != 0 ||
		   pg_atomic_read_u32(&branch->slot->exited) != 0;
}

int branch_pool_port(const PooledBranch *branch)
{
	if (pg_atomic_read_u32(&branch->slot->pid) == 0)
		return -1;
	pg_read_barrier();
	return branch->slot->port;
}

static void wake_branch(const PooledBranch *branch)
{
	int port;

	pg_memory_barrier();
	port = branch_pool_port(branch);
	if (port >= 0)
		link_port_wake_reader(port, LINK_IN);
}

/* The branch sets `serving` before it reads the slot, so one side always sees the other. */
static void interrupt_branch(const PooledBranch *branch)
{
	pid_t pid;

	pg_memory_barrier();
	pid = (pid_t) pg_atomic_read_u32(&branch->slot->pid);
	if (pid != 0 && pg_atomic_read_u32(&branch->slot->serving) != 0)
		(void) kill(pid, SIGUSR2);
}

static void dismiss_branch(PooledBranch *branch)
{
	if (!lanes_revoke(branch->slot))
		return;
	pg_atomic_write_u32(&branch->slot->must_exit, 1);
	wake_branch(branch);
}

static bool start_branch(int number, Oid database)
{
	BranchSlot *slot = &link_shared->branches[number];

	pg_atomic_init_u32(&slot->assigned, 0);
	pg_atomic_init_u32(&slot->ended, 0);
	pg_atomic_init_u32(&slot->canceled, 0);
	pg_atomic_init_u32(&slot->must_exit, 0);
	pg_atomic_init_u32(&slot->finished, 0);
	pg_atomic_init_u32(&slot->serving, 0);
	pg_atomic_init_u32(&slot->pid, 0);
	pg_atomic_init_u32(&slot->exited, 0);
	SpinLockInit(&slot->lock);
	slot->is_direct = false;
	slot->lane = 0;
	pool[number] = (PooledBranch){.slot = slot, .database = database};
	if (!worker_start_with(WORKER_BRANCH, database, &number, sizeof(number), &pool[number].handle))
		return false;
	pool_end = Max(pool_end, number + 1);
	return true;
}

/* Free a slot for a waiting link, unless one is about to become free. */
static void make_room(void)
{
	PooledBranch *oldest = NULL;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
	{
		if (branch->handle == NULL || branch->owner != NULL || branch->awaited_in_pass == pass)
			continue;
		if (is_leaving(branch))
		{
			branch->awaited_in_pass = pass;
			return;
		}
		if (has_finished(branch) && (oldest == NULL || branch->released_ms < oldest->released_ms))
			oldest = branch;
	}
	if (oldest == NULL)
		return;
	oldest->awaited_in_pass = pass;
	dismiss_branch(oldest);
}

static bool has_lane(const PooledBranch *branch)
{
	return branch->handle != NULL && branch->slot->lane != 0;
}

static PooledBranch *find_lane(NdNodeId node, const LinkOpen *open)
{
	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
		if (has_lane(branch) && branch->slot->lane == open->lane && branch->slot->node == node &&
			branch->database == open->database && !is_leaving(branch))
			return branch;
	return NULL;
}

static PooledBranch *find_branch(Oid database, bool is_for_lane)
{
	PooledBranch *of_lane = NULL;
	PooledBranch *rolling_back = NULL;
	int number = 0;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
	{
		if (branch->handle == NULL || branch->owner != NULL || branch->database != database ||
			is_leaving(branch))
			continue;
		if (has_lane(branch))
		{
			if (has_finished(branch) &&
				(of_lane == NULL || branch->slot->lane > of_lane->slot->lane))
				of_lane = branch;
			continue;
		}
		if (has_finished(branch))
			return branch;
		if (branch->awaited_in_pass != pass && pass_ms < branch->released_ms + ROLLBACK_MS)
			rolling_back = branch;
	}
	if (rolling_back != NULL && !is_for_lane)
	{
		rolling_back->awaited_in_pass = pass;
		return NULL;
	}
	while (number < pool_end && pool[number].handle != NULL)
		number++;
	if (number < worker_slots_branches_max() && !database_workers->starved &&
		start_branch(number, database))
		return &pool[number];
	if (is_for_lane)
		return NULL;
	if (of_lane != NULL && lanes_revoke(of_lane->slot))
		return of_lane;
	is_full = true;
	make_room();
	return NULL;
}

static PooledBranch *find_branch_for_lane(NdNodeId node, const LinkOpen *open)
{
	PooledBranch *branch = find_lane(node, open);
	int count = 0;

	if (branch != NULL)
		return lanes_revoke(branch->slot) ? branch : NULL;
	for (int i = 0; i < pool_end; i++)
		count += has_lane(&pool[i]);
	return count < worker_slots_branches_max() * LANES_PERCENT / 100
			   ? find_branch(open->database, true)
			   : NULL;
}

void branch_pool_begin_pass(uint64 now_ms)
{
	if (pool == NULL)
		pool = MemoryContextAllocZero(TopMemoryContext,
									  worker_slots_branches_max() * sizeof(PooledBranch));
	pass++;
	pass_ms = now_ms;
	is_full = false;
}

void branch_pool_end_pass(void)
{
	pg_atomic_write_u32(&link_shared->pool_is_full, is_full);
}

PooledBranch *branch_pool_assign(NdNodeId node, uint64 link, const LinkOpen *open,
								 uint32 other_branches, void *owner)
{
	PooledBranch *branch;

	if (!link_admit(other_branches))
	{
		is_full = true;
		return NULL;
	}
	branch =
		open->lane != 0 ? find_branch_for_lane(node, open) : find_branch(open->database, false);
	if (branch == NULL)
	{
		(void) pg_atomic_fetch_sub_u32(&link_shared->open_branches, 1);
		return NULL;
	}
	branch->owner = owner;
	branch->slot->node = node;
	branch->slot->coordinator_pid = open->pid;
	branch->slot->link = link;
	pg_atomic_write_u32(&branch->slot->canceled, 0);
	/* The link's first record wakes the process. */
	lanes_assign(branch->slot, open->lane);
	return branch;
}

void branch_pool_cancel(PooledBranch *branch, uint32 message)
{
	pg_atomic_write_u32(&branch->slot->canceled, message);
	interrupt_branch(branch);
}

void branch_pool_release(PooledBranch *branch, uint64 now_ms)
{
	branch->owner = NULL;
	branch->released_ms = now_ms;
	(void) pg_atomic_fetch_add_u32(&branch->slot->ended, 1);
	(void) pg_atomic_fetch_sub_u32(&link_shared->open_branches, 1);
	interrupt_branch(branch);
	wake_branch(branch);
}

/* ---- branches of lanes ---- */

bool branch_pool_has_lane(NdNodeId node, const LinkOpen *open)
{
	return find_lane(node, open) != NULL;
}

bool branch_pool_next_direct(DirectLinkScan *scan)
{
	while (scan->next < pool_end)
	{
		const PooledBranch *branch = &pool[scan->next++];

		if (!has_lane(branch))
			continue;
		scan->node = branch->slot->node;
		scan->link = lanes_direct_link(branch->slot, &scan->opened_ms);
		if (scan->link != 0)
			return true;
	}
	return false;
}

void branch_pool_end_direct(NdNodeId node, uint64 link)
{
	for (DirectLinkScan scan = {0}; branch_pool_next_direct(&scan);)
	{
		const PooledBranch *branch = &pool[scan.next - 1];

		if (scan.node != node || scan.link != link || !lanes_end_link(branch->slot, link))
			continue;
		interrupt_branch(branch);
		wake_branch(branch);
	}
}

PooledBranch *branch_pool_take_over(NdNodeId node, uint64 link, const LinkOpen *open, void *owner,
									uint64 *opened_ms)
{
	PooledBranch *branch = find_lane(node, open);

	if (branch == NULL || !lanes_take_link(branch->slot, link))
		return NULL;
	branch->owner = owner;
	*opened_ms = branch->slot->opened_ms;
	return branch;
}

/* Note the branch's last use, and return whether it has a link that the relay does not know. */
static bool follow_lane(PooledBranch *branch, bool stopped, uint64 now_ms)
{
	uint64 opened_ms;
	uint64 link = lanes_direct_link(branch->slot, &opened_ms);

	branch->released_ms = Max(branch->released_ms, link != 0 ? now_ms : opened_ms);
	if (link != 0 && stopped)
		(void) lanes_end_link(branch->slot, link);
	return link != 0 && !stopped;
}

/* ---- ending processes ---- */

bool branch_pool_reap(uint64 now_ms, void (*lose)(void *owner))
{
	bool slot_wanted = database_workers->starved;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
	{
		pid_t pid;
		bool stopped;

		if (branch->handle == NULL)
			continue;
		stopped = pg_atomic_read_u32(&branch->slot->pid) == 0 &&
				  GetBackgroundWorkerPid(branch->handle, &pid) == BGWH_STOPPED;
		if (has_lane(branch) && follow_lane(branch, stopped, now_ms))
			continue;
		if (branch->owner != NULL && (stopped || is_leaving(branch)))
			lose(branch->owner);
		if (stopped)
		{
			pfree(branch->handle);
			branch->handle = NULL;
		}
		else if (branch->owner != NULL)
			continue;
		else if (!has_finished(branch))
			interrupt_branch(branch); /* a user's function may have caught the last cancel */
		else if (slot_wanted || now_ms >= branch->released_ms + IDLE_MS)
			dismiss_branch(branch);
	}
	while (pool_end > 0 && pool[pool_end - 1].handle == NULL)
		pool_end--;
	return pool_end > 0;
}
