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
 * Invariants:
 * 1. A process gets a link only after it has finished the previous one, and never after it has been
 *    asked to exit.
 * 2. A slot is reused only after the postmaster has reported its process as stopped.
 */
#include "branch_pool.h"

#include "state/worker/database_workers.h"
#include "worker.h"
#include "state/worker/worker_slots.h"

#include "utils/memutils.h"

#include <signal.h>

#define RESERVE_DIVISOR 4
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

static PooledBranch *find_branch(Oid database)
{
	PooledBranch *rolling_back = NULL;
	int number = 0;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
	{
		if (branch->handle == NULL || branch->owner != NULL || branch->database != database ||
			is_leaving(branch))
			continue;
		if (has_finished(branch))
			return branch;
		if (branch->awaited_in_pass != pass && pass_ms < branch->released_ms + ROLLBACK_MS)
			rolling_back = branch;
	}
	if (rolling_back != NULL)
	{
		rolling_back->awaited_in_pass = pass;
		return NULL;
	}
	while (number < pool_end && pool[number].handle != NULL)
		number++;
	if (number < worker_slots_branches_max() && !database_workers->starved &&
		start_branch(number, database))
		return &pool[number];
	make_room();
	return NULL;
}

void branch_pool_begin_pass(uint64 now_ms)
{
	if (pool == NULL)
		pool = MemoryContextAllocZero(TopMemoryContext,
									  worker_slots_branches_max() * sizeof(PooledBranch));
	pass++;
	pass_ms = now_ms;
}

bool branch_pool_admits(uint32 other_branches)
{
	int size = worker_slots_branches_max();
	int64 reserve = Min((int) nodedb_shared->n_members - 2, size / RESERVE_DIVISOR);

	return size - (int64) pg_atomic_read_u32(&link_shared->open_branches) >
		   Max(reserve - other_branches, 0);
}

PooledBranch *branch_pool_assign(NdNodeId node, uint64 link, const LinkOpen *open, void *owner)
{
	PooledBranch *branch = find_branch(open->database);

	if (branch == NULL)
		return NULL;
	branch->owner = owner;
	branch->slot->node = node;
	branch->slot->coordinator_pid = open->pid;
	branch->slot->link = link;
	pg_atomic_write_u32(&branch->slot->canceled, 0);
	/* The link's first record wakes the process. */
	(void) pg_atomic_fetch_add_u32(&branch->slot->assigned, 1);
	(void) pg_atomic_fetch_add_u32(&link_shared->open_branches, 1);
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
