/*
 * reads.c: read indexes for the sessions of this node: a round of shared/read_index.h asks
 * the leader of each group that somebody reads from.
 */
#include "worker.h"

#include "util/lease_clock.h"
#include "shared/read_index.h"

#include "miscadmin.h"

typedef struct Under
{
	Round round;	/* last 0: free */
	uint32 waiting; /* groups still to answer */
	bool failed;
} Under;

static Under under_way[ROUNDS_MAX];

static void group_done(Under *u)
{
	Round round = u->round;

	if (--u->waiting > 0)
		return;
	u->round.last = 0;
	read_index_end(&round, u->failed);
}

/*
 * It asks for every group that somebody whose request is not answered yet reads
 * from: its end answers the requests of earlier rounds, too.
 */
static void begin(Under *u, uint64 done)
{
	uint32 n = raft_worker_groups();
	uint64 token = u->round.last;

	applier_is_awaited();
	u->waiting = 1; /* so that an answer inside node_read() does not end the round early */
	/* A node that is quarantined may be up to date, with rows that no other node has. */
	u->failed = n == 0 || pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED;
	for (NdGroupId g = 0; g < n && !u->failed; g++)
	{
		if (!read_index_wants(g, done))
			continue;
		u->waiting++;
		if (node_read(rw.node, g, token, Max(1, nodedb_commit_timeout / TICK_MS)) != ND_OK)
		{
			u->waiting--;
			u->failed = true;
		}
	}
	group_done(u);
}

void requests_reads(void)
{
	Round round;
	uint64 done;

	if (rw.node != NULL)
		node_want_leases(rw.node, read_index_leases_wanted());
	while (read_index_begin(&round, &done))
		for (int i = 0; i < ROUNDS_MAX; i++)
			if (under_way[i].round.last == 0)
			{
				under_way[i].round = round;
				begin(&under_way[i], done);
				break;
			}
}

void requests_read_done(void *ctx, NdGroupId group, uint64_t token, NdStatus status, uint64_t index)
{
	for (int i = 0; i < ROUNDS_MAX; i++)
	{
		Under *u = &under_way[i];

		if (u->round.last != token)
			continue;
		if (status != ND_OK)
			u->failed = true;
		else
			read_index_result(&u->round, group, index);
		group_done(u);
		requests_reads(); /* who has come meanwhile need not wake us */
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

/* ---- the start ---- */

static ReadIndexRequest start_request;
static uint32 start_groups = 0; /* it asks for those below; 0: none is under way */
static bool start_known = false;

/* Group 0, too, which sessions do not ask for together with others. */
static void ask_all(uint32 n)
{
	Bitmapset *all = bms_add_range(NULL, 0, (int) n - 1);

	read_index_ask(&start_request, n, false, all);
	bms_free(all);
	start_groups = n;
}

/* Have we heard the read indexes that were asked for after this start? */
static bool know_start(uint32 n)
{
	uint64 *indexes = palloc0(sizeof(uint64) * n);
	uint32 ends;
	ReadIndexState state;

	if (start_groups < n)
		ask_all(n);
	state = read_index_poll(&start_request, n, indexes, &ends);
	if (state == ROUNDS_FAILED)
		start_groups = 0;
	if (state == ROUNDS_DONE)
	{
		SpinLockAcquire(&nodedb_shared->read_lock);
		for (NdGroupId g = 0; g < n; g++)
			nodedb_groups[g].start_index = indexes[g];
		SpinLockRelease(&nodedb_shared->read_lock);
	}
	pfree(indexes);
	return state == ROUNDS_DONE;
}

/*
 * What was acknowledged before this server's start, schema changes above all, is at
 * or below a read index asked for after it; in group 0, too, which says what data
 * groups there are: those that it makes meanwhile are asked for then. A joiner knows
 * its data groups only from the metadata group: without one nothing is known.
 */
void requests_catch_up(void)
{
	uint32 n = raft_worker_groups();

	if (pg_atomic_read_u32(&nodedb_shared->caught_up) || n < 2)
		return;
	if (!start_known || n > start_groups)
		start_known = know_start(n);
	if (!start_known)
		return;
	for (NdGroupId g = 0; g < n; g++)
		if (nodedb_watermark(g) < nodedb_groups[g].start_index)
			return;
	pg_atomic_write_u32(&nodedb_shared->caught_up, 1);
	ConditionVariableBroadcast(&nodedb_shared->applied_cv);
}
