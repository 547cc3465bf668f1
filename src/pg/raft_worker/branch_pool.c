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
 * A process with a lane takes its links from its channel, under the same rule. The lanes of one node
 * and database are a *share*. Lanes leave the reserve and a few more processes to the relay. Beyond
 * that, a new lane replaces an unused one or one of a larger share, so busy shares become equal.
 * Relayed links that wait too long end lanes too.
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

#define RELAY_DIVISOR 16 /* the part of the pool that gets no lanes, apart from the reserve */
#define IDLE_MS 10000
#define LANE_IDLE_MS 60000
#define LANE_UNUSED_MS 500 /* from then on, any link that lacks a process may end the lane */
#define OVERDUE_MS 40	   /* less than any link's timeout */
#define CONTENDED_MS 200   /* after a relayed link was overdue */
#define ROLLBACK_MS 20	   /* so long, waiting for a rollback is cheaper than starting a process */

struct PooledBranch
{
	BackgroundWorkerHandle *handle; /* NULL: the slot is free */
	BranchSlot *slot;
	Oid database;
	void *owner; /* NULL: it has no link */
	int share;	 /* the number of lanes in its share; 0: it has no lane, or is retired */
	uint64 released_ms;
	uint64 awaited_in_pass; /* a waiting link of this pass counts on this process or its slot */
};

static PooledBranch *pool = NULL; /* process life; numbered like the shared slots */
static int pool_end = 0;		  /* the slots from here on are free */
static uint64 pass = 0;
static uint64 pass_ms;
static uint64 overdue_ms = 0; /* when a relayed link was last found to be overdue */
static uint64 relayed_ms = 0; /* when one last got a branch */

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

/* ---- shares ---- */

/* Returns the new size. */
static int resize_share(NdNodeId node, Oid database, int change)
{
	int size = change;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
		if (branch->share > 0 && branch->database == database && branch->slot->node == node)
			size = branch->share += change;
	return size;
}

static void retire_lane(PooledBranch *branch)
{
	if (branch->share == 0)
		return;
	lanes_retire(branch->slot, false);
	(void) resize_share(branch->slot->node, branch->database, -1);
	branch->share = 0;
	wake_branch(branch);
}

/* Retire an unused lane, or else one of the largest share if that has at least this size. */
static bool retire_any_lane(int share_min)
{
	PooledBranch *best = NULL;
	int best_weight = 0;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
	{
		bool is_idle = branch->share > 0 && has_finished(branch);
		bool is_unused = is_idle && pass_ms >= branch->released_ms + LANE_UNUSED_MS;
		int weight = is_unused ? INT_MAX : 2 * branch->share + is_idle;

		if ((!is_unused && branch->share < share_min) || weight < best_weight ||
			(best != NULL && weight == best_weight && branch->released_ms >= best->released_ms))
			continue;
		best = branch;
		best_weight = weight;
	}
	if (best != NULL)
		retire_lane(best);
	return best != NULL;
}

bool branch_pool_grant_lane(NdNodeId node, Oid database)
{
	int size = worker_slots_branches_max();
	int room = size - link_reserved_branches() - Max(size / RELAY_DIVISOR, 1);
	int new_share = resize_share(node, database, 0) + 1;
	int relayed_count = 0;

	for (const PooledBranch *branch = pool; branch < pool + pool_end; branch++)
	{
		room -= branch->share > 0;
		relayed_count += branch->handle != NULL && branch->share == 0;
	}
	/* A contended relay counts as a share, and gives up nothing while its queue stands still. */
	if (pass_ms < overdue_ms + CONTENDED_MS &&
		(relayed_count <= new_share || pass_ms >= relayed_ms + OVERDUE_MS))
		room = 0;
	return room > 0 || retire_any_lane(new_share + 1);
}

/* ---- assigning ---- */

static void dismiss_branch(PooledBranch *branch)
{
	retire_lane(branch);
	if (!has_finished(branch))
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
	pg_atomic_init_u64(&slot->coordinator_applied, 0);
	SpinLockInit(&slot->lock);
	slot->is_direct = slot->takes_links = false;
	slot->lane = 0;
	pool[number] = (PooledBranch){.slot = slot, .database = database};
	if (!worker_start_with(WORKER_BRANCH, database, &number, sizeof(number), &pool[number].handle))
		return false;
	pool_end = Max(pool_end, number + 1);
	return true;
}

/* Free a slot for a waiting link, unless one is about to become free. Returns false if none is. */
static bool make_room(void)
{
	PooledBranch *oldest = NULL;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
	{
		if (branch->handle == NULL || branch->owner != NULL || branch->share > 0 ||
			branch->awaited_in_pass == pass)
			continue;
		if (is_leaving(branch))
		{
			branch->awaited_in_pass = pass;
			return true;
		}
		if (has_finished(branch) && (oldest == NULL || branch->released_ms < oldest->released_ms))
			oldest = branch;
	}
	if (oldest == NULL)
		return false;
	oldest->awaited_in_pass = pass;
	dismiss_branch(oldest);
	return true;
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

/* If this returns NULL, *is_full says that no process is about to become free. */
static PooledBranch *find_branch(Oid database, bool *is_full)
{
	PooledBranch *rolling_back = NULL;
	int number = 0;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
	{
		if (branch->handle == NULL || branch->owner != NULL || branch->database != database ||
			branch->share > 0 || is_leaving(branch))
			continue;
		if (has_finished(branch))
			return branch;
		if (branch->awaited_in_pass != pass && pass_ms < branch->released_ms + ROLLBACK_MS)
			rolling_back = branch;
	}
	*is_full = false;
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
	*is_full = !make_room();
	return NULL;
}

/* An overdue link takes any idle process, even if a busy share is larger. */
static bool retire_idle_lane(void)
{
	PooledBranch *best = NULL;

	for (PooledBranch *branch = pool; branch < pool + pool_end; branch++)
		if (branch->share > 0 && has_finished(branch) &&
			(best == NULL || branch->share >= best->share))
			best = branch;
	if (best != NULL)
		retire_lane(best);
	return best != NULL;
}

/* Returns NULL, and counts no open branch, if the link must wait. */
static PooledBranch *admit_link(const LinkOpen *open, uint32 other_branches, uint64 opened_ms)
{
	bool is_admitted = link_admit(other_branches);
	bool is_full = true;
	PooledBranch *branch = is_admitted ? find_branch(open->database, &is_full) : NULL;

	if (branch == NULL && is_admitted && is_full && retire_any_lane(INT_MAX))
		branch = find_branch(open->database, &is_full);
	if (branch != NULL)
		return branch;
	if (is_admitted)
		(void) pg_atomic_fetch_sub_u32(&link_shared->open_branches, 1);
	if (is_full && open->lane == 0 && pass_ms >= Max(opened_ms, overdue_ms) + OVERDUE_MS)
	{
		overdue_ms = pass_ms;
		if (!retire_idle_lane())
			(void) retire_any_lane(1);
	}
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

PooledBranch *branch_pool_assign(NdNodeId node, uint64 link, const LinkOpen *open,
								 uint32 other_branches, uint64 opened_ms, void *owner)
{
	PooledBranch *branch = admit_link(open, other_branches, opened_ms);

	if (branch == NULL)
		return NULL;
	if (open->lane != 0)
		branch->share = resize_share(node, open->database, 1);
	else
		relayed_ms = pass_ms;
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

bool branch_pool_next_direct(DirectLinkScan *scan)
{
	while (scan->next < pool_end)
	{
		const PooledBranch *branch = &pool[scan->next++];

		if (!has_lane(branch))
			continue;
		scan->node = branch->slot->node;
		scan->link = lanes_direct_link(branch->slot, &scan->opened_ms);
		scan->coordinator_pid = branch->slot->coordinator_pid;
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
		if (stopped || is_leaving(branch) || !branch->slot->takes_links)
			retire_lane(branch);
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
		else if (slot_wanted ||
				 now_ms >= branch->released_ms + (branch->share > 0 ? LANE_IDLE_MS : IDLE_MS))
			dismiss_branch(branch);
	}
	while (pool_end > 0 && pool[pool_end - 1].handle == NULL)
		pool_end--;
	return pool_end > 0;
}
