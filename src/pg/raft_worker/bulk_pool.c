/*
 * bulk_pool.c: assigns the bulk appliers, and starts their processes (bulk_pool.h).
 */
#include "bulk_pool.h"

#include "state/worker/database_workers.h"
#include "state/worker/worker_slots.h"
#include "state/worker/workers.h"

#include "miscadmin.h"

#include <signal.h>

#define KEPT_FOR_OTHER_DATABASES 4
#define ESSENTIAL_PROCESSES 2 /* further ones leave some worker slots free */
#define REUSE_FOR_MS 50		  /* how long a claim waits for a process that is finishing */
#define EVICT_AFTER_MS 1000
#define REPORT_AFTER_MS 1000
#define START_AGAIN_MS 20

typedef struct Usage
{
	int busy;
	int large;		  /* of those, the ones that do not prepare */
	bool in_database; /* one of them works in the claim's database */
	bool rolls_back;  /* one of them will be free when it has rolled back */
} Usage;

static BackgroundWorkerHandle *handles[BULK_COUNT_MAX];
static dlist_head claims = DLIST_STATIC_INIT(claims);

static BulkState state_of(int i)
{
	return (BulkState) pg_atomic_read_u32(&nodedb_bulks[i].state);
}

/* ---- processes ---- */

static bool has_process(int i)
{
	return worker_is_running(&handles[i]);
}

static bool start_process(int i)
{
	bool was_retired = nodedb_bulks[i].retired;

	nodedb_bulks[i].retired = false;
	if (!database_workers->starved &&
		worker_start_with(WORKER_BULK_APPLIER, nodedb_bulks[i].database, &(uint8){i}, 1,
						  &handles[i]))
		return true;
	nodedb_bulks[i].retired = was_retired;
	return false;
}

void bulk_mind(void)
{
	for (int i = 0; i < bulk_count(); i++)
	{
		NodedbBulk *b = &nodedb_bulks[i];
		uint32 state = state_of(i);

		if (state == BULK_FREE || state == BULK_FAILED || has_process(i))
			continue;
		if (b->retired && state != BULK_DROPPED && start_process(i))
			continue;
		/* Without a process, only the applier can change the state too, from OPEN to TURN. */
		while (state != BULK_FREE && state != BULK_FAILED &&
			   !pg_atomic_compare_exchange_u32(&b->state, &state,
											   state == BULK_DROPPED ? BULK_FREE : BULK_FAILED))
			;
		database_workers_wake_next_applier();
	}
}

/* ---- ranks and limits ---- */

static bool ranks_above(const BulkClaim *a, const BulkClaim *b)
{
	if ((a->use == BULK_USE_EARLY) != (b->use == BULK_USE_EARLY))
		return b->use == BULK_USE_EARLY;
	if ((a->wait == PREPARE_WAITS_FOR_LOCK) != (b->wait == PREPARE_WAITS_FOR_LOCK))
		return b->wait == PREPARE_WAITS_FOR_LOCK;
	if (a->asked_at != b->asked_at)
		return b->asked_at == 0 || (a->asked_at != 0 && a->asked_at < b->asked_at);
	return txnid_compare(a->txn, b->txn) < 0;
}

static Usage count_usage(const BulkClaim *claim)
{
	Usage usage = {0};

	for (int i = 0; i < bulk_count(); i++)
	{
		BulkState state = state_of(i);

		if (state == BULK_FREE)
			continue;
		usage.busy++;
		usage.large += !nodedb_bulks[i].prepares;
		usage.in_database |= nodedb_bulks[i].database == claim->database;
		usage.rolls_back |= state == BULK_DROPPED;
	}
	return usage;
}

static bool exceeds_setting(const BulkClaim *claim, const Usage *usage)
{
	return claim->use != BULK_USE_PREPARATION && usage->large >= nodedb_bulk_appliers;
}

/* Invariants 3 and 4. A claim that has made room may use it. */
static bool is_within_limits(const BulkClaim *claim)
{
	Usage usage = count_usage(claim);
	int kept = usage.in_database && claim->evicted_ms == 0 ? KEPT_FOR_OTHER_DATABASES : 0;

	return !exceeds_setting(claim, &usage) && usage.busy + kept < bulk_count();
}

/* The other claim takes its bulk applier in the next iteration of the loop at the latest. */
static bool must_let_pass(const BulkClaim *claim)
{
	dlist_iter iter;

	dlist_foreach (iter, &claims)
	{
		const BulkClaim *other = dlist_container(BulkClaim, node, iter.cur);

		if (other->bulk == NULL && ranks_above(other, claim) && is_within_limits(other))
			return true;
	}
	return false;
}

/* ---- making room ---- */

static bool may_evict(const BulkClaim *claim, const BulkClaim *holder, uint64 now_ms)
{
	return holder->use == BULK_USE_EARLY ||
		   (holder->wait != PREPARE_WAITS_FOR_NOTHING && ranks_above(claim, holder) &&
			now_ms >= claim->listed_ms + EVICT_AFTER_MS);
}

/* Of two transactions that are still running, the later one probably loses less work. */
static bool is_better_victim(const BulkClaim *a, const BulkClaim *b)
{
	if (a->use == BULK_USE_EARLY && b->use == BULK_USE_EARLY)
		return a->listed_ms > b->listed_ms;
	return ranks_above(b, a);
}

static void make_room(BulkClaim *claim, uint64 now_ms)
{
	Usage usage = count_usage(claim);
	BulkClaim *victim = NULL;
	dlist_iter iter;

	/* A rollback is usually over in a moment, but its process may be stalled. */
	if (claim->use == BULK_USE_EARLY ||
		((usage.rolls_back || claim->evicted_ms != 0) &&
		 now_ms < Max(claim->listed_ms, claim->evicted_ms) + EVICT_AFTER_MS))
		return;
	dlist_foreach (iter, &claims)
	{
		BulkClaim *holder = dlist_container(BulkClaim, node, iter.cur);

		if (holder->bulk != NULL && may_evict(claim, holder, now_ms) &&
			!(holder->bulk->prepares && exceeds_setting(claim, &usage)) &&
			(victim == NULL || is_better_victim(holder, victim)))
			victim = holder;
	}
	if (victim == NULL)
		return;
	ereport(victim->use == BULK_USE_EARLY ? DEBUG1 : LOG,
			(errmsg("nodedb: a transaction of node %u gives up its bulk applier to one of node %u",
					victim->txn.node, claim->txn.node)));
	bulk_pool_release(victim);
	victim->was_evicted = true;
	claim->evicted_ms = now_ms;
}

/* ---- choosing a bulk applier ---- */

static bool is_connected(int i, Oid database)
{
	return nodedb_bulks[i].database == database && !nodedb_bulks[i].retired && has_process(i);
}

/* The process of the previous attempt remembers which node-local objects were in the way. */
static int find_connected(const BulkClaim *claim)
{
	int found = -1;

	for (int i = 0; i < bulk_count(); i++)
		if (state_of(i) == BULK_FREE && is_connected(i, claim->database) &&
			(found < 0 || txnid_compare(nodedb_bulks[i].txn, claim->txn) == 0))
			found = i;
	return found;
}

/* Starting a process takes longer than a small command. */
static bool one_is_finishing(Oid database)
{
	for (int i = 0; i < bulk_count(); i++)
		if ((state_of(i) == BULK_TURN || state_of(i) == BULK_DROPPED) && is_connected(i, database))
			return true;
	return false;
}

static int find_free(bool with_process)
{
	for (int i = 0; i < bulk_count(); i++)
		if (state_of(i) == BULK_FREE && has_process(i) == with_process)
			return i;
	return -1;
}

/* Returns the bulk applier that has got a new process, or -1. */
static int add_process(const BulkClaim *claim, uint64 now_ms)
{
	static uint64 again_ms = 0;
	int i = find_free(false);

	if (i < 0 || now_ms < again_ms)
		return -1;
	nodedb_bulks[i].database = claim->database;
	if ((count_usage(claim).busy < ESSENTIAL_PROCESSES || worker_slots_for_optional() > 0) &&
		start_process(i))
		return i;
	again_ms = now_ms + START_AGAIN_MS;
	if (claim->use != BULK_USE_EARLY)
		database_workers_free_slots();
	return -1;
}

static void reset_bulk(NodedbBulk *b, const BulkClaim *claim)
{
	static const PrepareAnswer interrupted = {
		.result = PREPARE_WORKING,
		.sqlerrcode = ERRCODE_T_R_SERIALIZATION_FAILURE,
		.message = "its worker was interrupted repeatedly",
		.hint = "Retry the transaction. If the error persists, see the server log of that node."};

	b->database = claim->database;
	if (OidIsValid(claim->database))
		nodedb_shared->several_databases = true;
	b->txn = claim->txn;
	b->ticket = 0;
	b->early = claim->use == BULK_USE_EARLY;
	b->prepares = b->prepared = b->row_differs = false;
	b->failure = interrupted;
	pg_atomic_write_u32(&b->n_pieces, 0);
	pg_atomic_write_u32(&b->n_done, 0);
}

static void list_claim(BulkClaim *claim, uint64 now_ms)
{
	if (claim->listed_ms != 0)
		return;
	claim->listed_ms = now_ms;
	dlist_push_tail(&claims, &claim->node);
}

static void report_long_wait(BulkClaim *claim, uint64 now_ms)
{
	if (claim->use == BULK_USE_EARLY || claim->is_reported ||
		now_ms < claim->listed_ms + REPORT_AFTER_MS)
		return;
	claim->is_reported = true;
	ereport(LOG,
			(errmsg("nodedb: a commit of node %u is waiting for a bulk applier", claim->txn.node),
			 errhint("If this happens often, increase nodedb.bulk_appliers or "
					 "nodedb.reserved_workers.")));
}

bool bulk_pool_acquire(BulkClaim *claim, uint64 now_ms)
{
	int i;

	list_claim(claim, now_ms);
	report_long_wait(claim, now_ms);
	claim->is_hopeless = false;
	if (!is_within_limits(claim))
	{
		make_room(claim, now_ms);
		return false;
	}
	i = must_let_pass(claim) ? -1 : find_connected(claim);
	if (i < 0 && now_ms < claim->listed_ms + REUSE_FOR_MS && one_is_finishing(claim->database))
		return false;
	if (i < 0 && !must_let_pass(claim))
	{
		i = add_process(claim, now_ms);
		/* A process of another database exits, and bulk_mind() starts its successor. */
		if (i < 0)
			i = find_free(true);
		if (i < 0)
			make_room(claim, now_ms);
	}
	if (i < 0)
	{
		claim->is_hopeless = count_usage(claim).busy == 0;
		return false;
	}
	claim->bulk = &nodedb_bulks[i];
	claim->was_evicted = false;
	reset_bulk(claim->bulk, claim);
	return true;
}

void bulk_pool_open(BulkClaim *claim)
{
	pg_write_barrier();
	pg_atomic_write_u32(&claim->bulk->state, BULK_OPEN);
	nodedb_wake(&claim->bulk->latch);
}

/* ---- the end of a claim ---- */

NodedbBulk *bulk_pool_hand_over(BulkClaim *claim)
{
	NodedbBulk *b = claim->bulk;

	if (claim->listed_ms != 0)
		dlist_delete(&claim->node);
	claim->bulk = NULL;
	claim->is_hopeless = false;
	claim->listed_ms = claim->evicted_ms = 0;
	return b;
}

void bulk_pool_transfer(BulkClaim *from, BulkClaim *to)
{
	list_claim(to, from->listed_ms);
	to->bulk = bulk_pool_hand_over(from);
}

void bulk_pool_release(BulkClaim *claim)
{
	NodedbBulk *b = bulk_pool_hand_over(claim);
	uint32 state = BULK_OPEN;

	if (b == NULL)
		return;
	if (pg_atomic_compare_exchange_u32(&b->state, &state, BULK_DROPPED))
	{
		int pid = *(volatile int *) &b->pid;

		nodedb_wake(&b->latch);
		/* It may wait for a lock. */
		if (pid != 0)
			kill(pid, SIGINT);
	}
	else if (state == BULK_FAILED)
		pg_atomic_write_u32(&b->state, BULK_FREE);
}
