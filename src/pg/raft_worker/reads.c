/*
 * reads.c: runs ReadIndex rounds for this node's sessions (read_index.h). A round queries
 * the leader of each group that a session wants to read from.
 */
#include "worker.h"

#include "util/lease_clock.h"
#include "state/replica/replicas.h"
#include "state/replica/routes.h"
#include "state/member/serving.h"
#include "state/commit/read_index.h"
#include "state/commit/schema_version.h"
#include "state/commit/request_batch.h"
#include "state/member/witness.h"

#include "lib/ilist.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#define CONFIRM_EVERY_US 50000
#define CONFIRM_TOKEN (UINT64_C(1) << 62) /* set in the tokens of confirm_deferred_reads() */

typedef struct ActiveRound
{
	dlist_node node;
	Round round;
	uint32 waiting; /* groups still to answer */
} ActiveRound;

/*
 * Newest first, in TopMemoryContext. Their number has no limit, because the rounds that wait for a
 * group without a majority must not keep other rounds from starting. Each ends by its deadline.
 */
static dlist_head active_rounds = DLIST_STATIC_INIT(active_rounds);

static void group_done(ActiveRound *u)
{
	if (--u->waiting > 0)
		return;
	dlist_delete(&u->node);
	read_index_end(&u->round, false);
	pfree(u);
}

/* Query every group that a request after `earlier` reads from. */
static void begin_round(const Round *round, uint64 earlier)
{
	uint32 n = raft_worker_groups();
	ActiveRound *u;

	applier_is_awaited();
	/* A quarantined node may be up to date and still have rows that no other node has. */
	if (n == 0 || pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED)
	{
		read_index_end(round, true);
		return;
	}
	u = MemoryContextAlloc(TopMemoryContext, sizeof(*u));
	u->round = *round;
	u->waiting = 1; /* so that an answer inside node_read() does not end the round early */
	dlist_push_head(&active_rounds, &u->node);
	for (NdGroupId g = 0; g < n; g++)
	{
		if (!read_index_wants(g, earlier))
			continue;
		u->waiting++;
		if (node_read(rw.node, g, round->last, Max(1, nodedb_commit_timeout / TICK_MS)) != ND_OK)
		{
			u->waiting--;
			read_index_group_failed(round, g);
		}
	}
	group_done(u);
}

/*
 * Confirm deferred reads that no session has asked about. If this node is deposed, only
 * transactions that read in its last moments as the leader then fail.
 */
static void confirm_deferred_reads(void)
{
	static uint64 due_us = 0;
	uint64 now = lease_clock_us();

	if (now < due_us || !read_index_take_deferred())
		return;
	due_us = now + CONFIRM_EVERY_US;
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		uint64 moment = read_index_confirm_begin(g);

		/* If this fails, the transactions ask for a round themselves when they commit. */
		if (moment != 0)
			(void) node_read(rw.node, g, CONFIRM_TOKEN | moment,
							 Max(1, nodedb_commit_timeout / TICK_MS));
	}
}

/* The reads of a closed batch may have to wait for a running round, but not for another batch. */
static void begin_due_rounds(void)
{
	static bool has_closed_batch = false;
	Round round;
	uint64 earlier;

	if (request_batch_due_ms() != 0 && !has_closed_batch)
		return;
	has_closed_batch = !dlist_is_empty(&active_rounds);
	while (read_index_begin(&round, &earlier))
	{
		has_closed_batch = false;
		begin_round(&round, earlier);
	}
}

void requests_reads(void)
{
	if (rw.node != NULL)
		node_want_leases(rw.node, read_index_leases_wanted());
	begin_due_rounds();
	if (rw.node != NULL)
		confirm_deferred_reads();
}

void requests_read_done(void *ctx, NdGroupId group, uint64_t token, NdStatus status, uint64_t index)
{
	dlist_iter iter;

	if ((token & CONFIRM_TOKEN) != 0 && status == ND_OK)
		read_index_confirm_end(group, token & ~CONFIRM_TOKEN);
	dlist_foreach (iter, &active_rounds)
	{
		ActiveRound *u = dlist_container(ActiveRound, node, iter.cur);

		if (u->round.last != token)
			continue;
		if (status != ND_OK)
			read_index_group_failed(&u->round, group);
		else
			read_index_result(&u->round, group, index);
		group_done(u);
		requests_reads(); /* start the next round without waiting for a wakeup */
		return;
	}
}

/* ---- leases ---- */

uint64_t reads_clock(void *ctx)
{
	return lease_clock_us();
}

void reads_lease(void *ctx, NdGroupId group, NodeLease lease)
{
	read_index_set_lease(group, lease);
}

/* ---- catching up after a start ---- */

static ReadIndexRequest start_request;
static uint32 start_groups = 0; /* number of groups requested; 0: no request */
static bool start_known = false;
static uint64 start_changes = 0; /* replicas_change_count() at the request */

/*
 * With a replication factor, a group without a majority must not keep the node from serving the
 * others. It has no part of the schema, and a strong read of it waits for a read index of its own.
 */
static bool is_needed_to_start(NdGroupId group)
{
	return !replicas_group_is_remote(group) && !routes_is_unavailable(group);
}

/* Include group 0, which a session's request for all groups leaves out. */
static void request_all_groups(uint32 n)
{
	Bitmapset *all = bms_add_range(NULL, 0, (int) n - 1);

	for (NdGroupId g = 1; g < n; g++)
		if (!is_needed_to_start(g))
			all = bms_del_member(all, (int) g);
	read_index_ask(&start_request, n, false, all);
	bms_free(all);
	start_groups = n;
	start_changes = replicas_change_count();
}

/* Whether the read indexes that were requested after this start have arrived. */
static bool fetch_start_indexes(uint32 n)
{
	uint64 *indexes = palloc0(sizeof(uint64) * n);
	uint32 ends;
	ReadIndexState state;

	/* A group that has become remote meanwhile need not answer. */
	if (start_groups < n || start_changes != replicas_change_count())
		request_all_groups(n);
	state = read_index_poll(&start_request, n, indexes, &ends);
	if (state == READ_INDEX_FAILED)
		start_groups = 0;
	if (state == READ_INDEX_DONE)
	{
		SpinLockAcquire(&nodedb_shared->read_lock);
		for (NdGroupId g = 0; g < n; g++)
			nodedb_groups[g].start_index = indexes[g];
		SpinLockRelease(&nodedb_shared->read_lock);
	}
	pfree(indexes);
	return state == READ_INDEX_DONE;
}

/*
 * Whether sessions would use rows that the log does not maintain, as on a node that has just joined.
 * The mover would have to abort those sessions (moves/locality.c).
 */
static bool has_abandoned_rows(NdGroupId group)
{
	NodeGroupReplicas replicas;

	if (replicas_group_is_remote(group) || witness_is_self())
		return false;
	node_group_replicas(rw.node, group, &replicas);
	return replicas.rows_stale ||
		   (!replicas.has_log && (!replicas.rows_wanted || !routes_is_unavailable(group)));
}

/* The wait is limited, because a mover that fails must not keep the other groups out of service. */
static bool waits_for_mover(uint32 n)
{
	static uint64 end_ms = 0;

	if (end_ms == 0)
		end_ms = serving_clock_ms() + 2 * (uint64) nodedb_commit_timeout;
	for (NdGroupId g = 2; g < n; g++)
		if (has_abandoned_rows(g))
			return serving_clock_ms() < end_ms;
	return false;
}

/*
 * Set caught_up once this node has applied everything that was acknowledged before the server
 * started, schema changes in particular. A read index requested after the start covers all of that.
 * Group 0 is included because it defines the data groups, and groups that it creates meanwhile are
 * then queried too. A joining node learns its data groups only from group 0, so it is not caught up
 * until it has at least one.
 */
void requests_catch_up(void)
{
	uint32 n = raft_worker_groups();

	if (pg_atomic_read_u32(&nodedb_shared->caught_up) || n < 2)
		return;
	if (!start_known || n > start_groups)
		start_known = fetch_start_indexes(n);
	if (!start_known)
		return;
	for (NdGroupId g = 0; g < n; g++)
		if (is_needed_to_start(g) && nodedb_watermark(g) < nodedb_groups[g].start_index)
			return;
	if (waits_for_mover(n))
		return;
	schema_version_set_lag(false);
	pg_atomic_write_u32(&nodedb_shared->caught_up, 1);
	ConditionVariableBroadcast(&nodedb_shared->applied_cv);
}
