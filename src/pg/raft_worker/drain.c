/*
 * drain.c: moves the clients of a drained node to other nodes.
 *
 * A drain has four phases, so that no client needs to see an error:
 * 1. The node reports that it is not ready, but still accepts sessions for nodedb.drain_delay,
 *    because a load balancer learns of the drain only at its next health check. This phase is
 *    skipped if no load balancer has been checking.
 * 2. New sessions are refused (session/start.c), so a client with several hosts tries the next one.
 *    A session is terminated with SQLSTATE 57P01 once it has been idle for a second. Pools test
 *    such a connection before they reuse it, but not one that was in use a moment ago.
 * 3. After another nodedb.drain_delay, a session is terminated between any two transactions.
 *    A session that is never found idle ends itself (session/drain_exit.c).
 * 4. nodedb.drain_timeout after phase 2 began, all remaining sessions are terminated.
 *
 * Sessions that connect after phase 1 and accept stale reads, such as monitoring and
 * administrators, are not terminated.
 *
 * Other nodes' transactions that have a branch here count as clients until phase 4, because some of
 * them cannot continue on another replica. They are not terminated. New ones come here only if no
 * other replica can serve them (scale/remote/README.md), and the drain does not wait for those.
 *
 * A client may wait for the locks or the snapshot of the session that waits for the drain. The
 * deadlock detector is therefore told which sessions remain (lock_waits.c).
 */
#include "changes.h"
#include "link_relay.h"
#include "worker.h"

#include "state/member/health.h"
#include "node/change.h"
#include "state/member/serving.h"
#include "util/monotonic.h"

#include <signal.h>

#include "pgstat.h"
#include "storage/proc.h"
#include "utils/backend_status.h"
#include "utils/timestamp.h"

#define POOL_IDLE_MS 1000
#define NOTICE_MS 1000		  /* until the other nodes know of the drain */
#define PROBE_MEMORY_MS 60000 /* longer than the usual interval between health checks */

static TimestampTz refusing_since; /* the beginning of phase 2 */
static uint64 avoided_from_ms = 0; /* when the other nodes stopped choosing this one for branches */

/* Take the database from the applier, which runs as long as the node does. */
static Oid replicated_database(void)
{
	int applier = nodedb_shared->applier_pgprocno;

	return applier < 0 ? InvalidOid : ProcGlobal->allProcs[applier].databaseId;
}

/* Whether the client with this PID is connected to another replicated database. */
static bool in_marked_database(int pid)
{
	for (uint32 i = 0; i < nodedb_shared->n_slots; i++)
		if (nodedb_slots[i].client_pid == pid)
			return true;
	return false;
}

/* The count is only informational, so it is taken without a lock. */
static uint32 count_clients(void)
{
	Oid database = replicated_database();
	uint32 n = 0;

	for (uint32 i = 0; OidIsValid(database) && i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *p = &ProcGlobal->allProcs[i];

		n += p->procLatch.owner_pid != 0 && !pg_is_worker(p) && OidIsValid(p->databaseId) &&
			 (p->databaseId == database || in_marked_database(p->pid)) &&
			 (p->statusFlags & PROC_IS_AUTOVACUUM) == 0;
	}
	return n;
}

static bool has_timed_out(void)
{
	return nodedb_drain_timeout >= 0 &&
		   TimestampDifferenceExceeds(refusing_since, GetCurrentTimestamp(), nodedb_drain_timeout);
}

static bool must_leave(const PgBackendStatus *b)
{
	return b->st_backendType == B_BACKEND &&
		   (b->st_databaseid == replicated_database() || in_marked_database(b->st_procpid)) &&
		   b->st_proc_start_timestamp <= refusing_since &&
		   b->st_procpid != (int) pg_atomic_read_u32(&nodedb_health->drain_caller);
}

/* Terminate sessions that started before phase 2, and return how many of them still exist. */
static uint32 end_sessions(void)
{
	TimestampTz since = refusing_since;
	TimestampTz now = GetCurrentTimestamp();
	bool all = has_timed_out();
	bool any_idle = TimestampDifferenceExceeds(since, now, nodedb_drain_delay);
	uint32 n = 0;

	pg_atomic_write_u64(&nodedb_health->drain_cutoff, any_idle ? (uint64) since : 0);
	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *b = pg_backend_status(i);
		TimestampTz idle_since;

		if (!must_leave(b))
			continue;
		n++;
		/* Counting from `since` spares the sessions if a failed drain is undone at once. */
		idle_since = Max(b->st_state_start_timestamp, since);
		if (all || (b->st_state == STATE_IDLE &&
					(any_idle || TimestampDifferenceExceeds(idle_since, now, POOL_IDLE_MS))))
			(void) kill(b->st_procpid, SIGTERM);
	}
	return n;
}

/* A node that is drained when it starts has never been in a load balancer's rotation. */
static bool load_balancer_needs_notice(void)
{
	uint64 probed_at_ms = pg_atomic_read_u64(&nodedb_health->probed_at_ms);

	return probed_at_ms != 0 && serving_clock_ms() < probed_at_ms + PROBE_MEMORY_MS &&
		   pg_atomic_read_u32(&nodedb_shared->caught_up);
}

uint32 drain_turn(void)
{
	static uint64 announced_at_ms = 0; /* 0 if phase 1 is skipped */
	static uint32 left = 0;
	bool drained = node_drained(rw.node);
	uint32 before = left;

	if (drained != (pg_atomic_read_u32(&nodedb_health->drained) != 0))
	{
		announced_at_ms = load_balancer_needs_notice() ? serving_clock_ms() : 0;
		pg_atomic_write_u32(&nodedb_health->drain_refuses, 0);
		pg_atomic_write_u64(&nodedb_health->drain_cutoff, 0);
		pg_atomic_write_u32(&nodedb_health->drained, drained);
		if (drained)
			ereport(LOG,
					(errmsg("nodedb: this node is drained: it hands over its leadership, "
							"and its clients move to other nodes"),
					 errhint("To return the node to service, run SELECT nodedb.resume_node(%u).",
							 nodedb_shared->self)));
		else
			ereport(LOG, (errmsg("nodedb: this node is no longer drained")));
	}
	if (!drained)
		return count_clients();
	if (!pg_atomic_read_u32(&nodedb_health->drain_refuses))
	{
		if (announced_at_ms != 0 && serving_clock_ms() < announced_at_ms + nodedb_drain_delay)
			return count_clients();
		pg_atomic_write_u32(&nodedb_health->drain_refuses, 1);
		refusing_since = GetCurrentTimestamp();
		avoided_from_ms = monotonic_ms() + NOTICE_MS;
		before = UINT32_MAX;
	}
	left = end_sessions();
	if (!has_timed_out())
		left += link_relay_count_branches(avoided_from_ms, NULL);
	if (left == 0 && before > 0)
		ereport(LOG, (errmsg("nodedb: all clients of this drained node have disconnected")));
	return left;
}

/* The list of sessions is the one that end_sessions() has last read. */
void drain_visit_awaited(void (*visit)(NdNodeId node, uint32 pid))
{
	if (!pg_atomic_read_u32(&nodedb_health->drain_refuses) || has_timed_out())
		return;
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
		if (must_leave(pg_backend_status(i)))
			visit(nodedb_shared->self, (uint32) pg_backend_status(i)->st_procpid);
	(void) link_relay_count_branches(avoided_from_ms, visit);
}
