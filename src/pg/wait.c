/*
 * wait.c: waiting for the turnstile and for watermarks (wait.h).
 */
#include "wait.h"
#include "state/applier/stuck.h"
#include "state/member/witness.h"

#include "state/member/adoption_state.h"
#include "state/member/damage.h"
#include "state/member/membership.h"
#include "state/replica/replicas.h"
#include "placement.h"

#include "catalog/pg_type_d.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "utils/array.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

uint32		wait_events[WAIT_NAMES];

void
wait_name_events(void)
{
	static const char *const names[WAIT_NAMES] = {
		[WAIT_COMMIT_LOG] = "NodedbCommitLog",
		[WAIT_COMMIT_TURN] = "NodedbCommitTurn",
		[WAIT_READ_ROUND] = "NodedbReadRound",
		[WAIT_READ_APPLIED] = "NodedbReadApplied",
		[WAIT_LOCK_LEADER] = "NodedbLockLeader",
		[WAIT_FLOW_CONTROL] = "NodedbFlowControl",
		[WAIT_RAFT_WORKER] = "NodedbRaftWorkerMain",
		[WAIT_APPLIER] = "NodedbApplierMain",
		[WAIT_GUARD] = "NodedbGuardMain",
	};

	for (int i = 0; i < WAIT_NAMES; i++)
		wait_events[i] = pg_wait_event(names[i]);
}

/*
 * Could somebody have seen effects of the ticket at the turnstile? Of a backend's only once PostgreSQL has taken its transaction out of the list of running ones, which
 * clears its xid, under a lock that everybody takes who asks whether it still runs. Until then it may have to wait for its turn, for a processor, or for a lock of ours.
 */
static bool
may_be_seen(uint64 ticket)
{
	NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];
	NodedbSlot *slot;

	if (pg_atomic_read_u64(&nodedb_shared->applier_committing) == ticket)
		return true;
	if (pg_atomic_read_u32(&t->owner) != TICKET_LOCAL)
		return false;
	slot = &nodedb_slots[t->slot];
	return slot_state(pg_atomic_read_u64(&slot->word)) == SLOT_GRANTED &&
		!TransactionIdIsValid(*(volatile TransactionId *) &ProcGlobal->allProcs[slot->pgprocno].xid);
}

void
wait_turn_passed(uint64 ticket)
{
	/* What is left of a commit takes microseconds: look a few times before sleeping. */
	for (int i = 0; i < 200; i++)
	{
		if (pg_atomic_read_u64(&nodedb_shared->turn) > ticket || !may_be_seen(ticket))
			return;
		pg_spin_delay();
	}
	ConditionVariablePrepareToSleep(&nodedb_shared->applied_cv);
	/* The ticket's owner may change without a word: look again. */
	while (pg_atomic_read_u64(&nodedb_shared->turn) <= ticket && may_be_seen(ticket))
		(void) ConditionVariableTimedSleep(&nodedb_shared->applied_cv, 10, PG_WAIT_EXTENSION);
	ConditionVariableCancelSleep();
}

void
check_applying(void)
{
	MemberState state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);

	stuck_check_wait();
	/* leave_cluster() keeps the node running for the transactions that began before it changed the state. */
	if (state == MEMBER_RUNNING || state == MEMBER_STARTING ||
		(state == MEMBER_NONE && adoption_has_left() && adoption_phase() == ADOPTION_LEAVING))
		return;
	witness_refuse();
	damage_refuse_if_discarded();
	if (state == MEMBER_NONE && !membership_is_restored())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this server has no replicated log"),
				 errhint("See nodedb.status(). Set nodedb.read_consistency to \"local\" to read an older state.")));
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("this node has stopped applying the replicated log"),
			 errhint("See nodedb.status(). Set nodedb.read_consistency to \"local\" to read an older state.")));
}

/*
 * The applier moves the watermark in its COMMIT callback, which PostgreSQL calls before it sends the transaction's invalidations: whoever looks into
 * the catalogues in between finds a table of the entry missing, or one that it dropped. The rest of a commit takes microseconds.
 */
uint64
wait_unsettled_ticket(void)
{
	uint64		committing = pg_atomic_read_u64(&nodedb_shared->applier_committing);

	return pg_atomic_read_u64(&nodedb_shared->turn) > committing ? committing : 0;
}

static void
wait_settled(void)
{
	uint64		committing = wait_unsettled_ticket();

	while (committing != 0 && pg_atomic_read_u64(&nodedb_shared->applier_committing) == committing)
	{
		check_applying();
		CHECK_FOR_INTERRUPTS();
		pgstat_report_wait_start(PG_WAIT_EXTENSION);
		pg_usleep(20);
		pgstat_report_wait_end();
	}
}

static bool
wait_reached(NdGroupId group, uint64 index, int timeout_ms)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), timeout_ms);
	long		left = timeout_ms;
	bool		was_remote = replicas_group_is_remote(group);

	ConditionVariablePrepareToSleep(&nodedb_shared->applied_cv);
	while (nodedb_watermark(group) < index && left > 0 && (was_remote || !replicas_group_is_remote(group)))
	{
		check_applying();
		(void) ConditionVariableTimedSleep(&nodedb_shared->applied_cv, Min(left, 1000), PG_WAIT_EXTENSION);
		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);
	}
	ConditionVariableCancelSleep();
	if (nodedb_watermark(group) >= index)
		return true;
	check_applying();
	return false;
}

bool
wait_watermark_briefly(NdGroupId group, uint64 index, int timeout_ms)
{
	if (nodedb_watermark(group) < index && !wait_reached(group, index, timeout_ms))
		return false;
	wait_settled();
	return true;
}

void
wait_watermark(NdGroupId group, uint64 index, int timeout_ms)
{
	if (wait_watermark_briefly(group, index, timeout_ms))
		return;
	if (replicas_group_is_remote(group))
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access because the rows of group %u have moved", group),
				 errdetail("The replica was removed while the statement was waiting for it."),
				 errhint("Retry the transaction.")));
	else
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("this node has not caught up with the cluster within %d ms", timeout_ms),
				 errdetail("Group %u is applied up to entry " UINT64_FORMAT ", but entry " UINT64_FORMAT " is required.",
						   group, nodedb_watermark(group), index),
				 errhint("Wait, use another node, or set nodedb.read_consistency to \"local\" to read an older state.")));
}

/* Asks, without waiting: the answer is there when somebody looks again. */
static void
ask_shown(NdGroupId group, uint64 index)
{
	NodedbGroup *g = &nodedb_groups[group];
	uint64		wanted = pg_atomic_read_u64(&g->shown_wanted);

	while (wanted < index && !pg_atomic_compare_exchange_u64(&g->shown_wanted, &wanted, index))
		;
	nodedb_wake(&nodedb_shared->raft_latch);
}

bool
wait_shown(NdGroupId group, uint64 index, int timeout_ms)
{
	NodedbGroup *g = &nodedb_groups[group];
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), timeout_ms);
	bool		shown;

	ask_shown(group, index);
	ConditionVariablePrepareToSleep(&nodedb_shared->applied_cv);
	for (;;)
	{
		long		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);

		shown = pg_atomic_read_u64(&g->shown_by_all) >= index;
		if (shown || left <= 0)
			break;
		(void) ConditionVariableTimedSleep(&nodedb_shared->applied_cv, left, PG_WAIT_EXTENSION);
	}
	ConditionVariableCancelSleep();
	return shown;
}

static int
place_in(WaitHeadway *w, const NodeMember *m)
{
	uint32		i = 0;

	while (i < w->n && w->members[i].node != m->node)
		i++;
	if (i < w->n)
		return i;
	if (w->n == RAFT_MEMBERS_MAX)
		return -1;				/* members come and go: it is waited for */
	w->members[i].node = m->node;
	w->members[i].shown = 0;
	w->members[i].since = GetCurrentTimestamp();
	w->members[i].still = false;
	strlcpy(w->members[i].name, m->name, ND_NAME_MAX);
	w->n++;
	return i;
}

void
wait_headway(WaitHeadway *w, int timeout_ms)
{
	NodedbShared *s = nodedb_shared;
	TimestampTz now = GetCurrentTimestamp();
	bool		reached = true;

	check_applying();
	LWLockAcquire(s->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		int			at = s->members[i].node == s->self || s->members[i].witness ? -1 : place_in(w, &s->members[i]);

		if (at < 0)
			continue;
		if (s->member_shown[i] > w->members[at].shown || s->member_shown[i] >= w->goal || !s->member_connected[i])
		{
			w->members[at].shown = s->member_shown[i];
			w->members[at].since = now;
		}
		w->members[at].still = TimestampDifferenceExceeds(w->members[at].since, now, timeout_ms) ||
			(s->member_connected[i] && s->member_health[i].seen.known &&
			 member_health_reason(&s->member_health[i].seen) == SERVING_NOT_APPLYING);
		reached &= s->member_shown[i] >= w->goal || w->members[at].still || !s->member_connected[i];
	}
	LWLockRelease(s->status_lock);
	/* One goal at a time: who is told of later ones only would never reach any while others write. */
	if (reached)
	{
		w->goal = nodedb_watermark(PLACEMENT_DEFAULT);
		ask_shown(PLACEMENT_DEFAULT, w->goal);
	}
}

Datum
wait_headway_still(const WaitHeadway *w)
{
	Datum		nodes[RAFT_MEMBERS_MAX];
	int			n = 0;

	for (uint32 i = 0; i < w->n; i++)
		if (w->members[i].still)
			nodes[n++] = Int32GetDatum((int32) w->members[i].node);
	return PointerGetDatum(construct_array(nodes, n, INT4OID, sizeof(int32), true, TYPALIGN_INT));
}

void
wait_headway_warn(WaitHeadway *w, const char *later)
{
	uint32		still = 0;

	for (uint32 i = 0; i < w->n; i++)
		still += w->members[i].still;
	for (uint32 i = 0; still > w->told && i < w->n; i++)
		if (w->members[i].still)
			ereport(WARNING,
					(errmsg("not waiting for node \"%s\" because it is not applying changes", w->members[i].name),
					 errdetail_internal("%s", later),
					 errhint("See nodedb.status() and the server log on that node.")));
	w->told = still;
}

void
wait_prepared(NdGroupId group, uint64 index, int timeout_ms)
{
	NodedbGroup *g = &nodedb_groups[group];
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), timeout_ms);
	uint64		wanted = pg_atomic_read_u64(&g->prepared_wanted);
	uint64		before = 0;

	while (wanted < index && !pg_atomic_compare_exchange_u64(&g->prepared_wanted, &wanted, index))
		;
	nodedb_wake(&nodedb_shared->raft_latch);
	ConditionVariablePrepareToSleep(&nodedb_shared->applied_cv);
	for (;;)
	{
		uint64		all = pg_atomic_read_u64(&g->prepared_by_all);
		TimestampTz now = GetCurrentTimestamp();

		if (all > before)
			end = TimestampTzPlusMilliseconds(now, timeout_ms);
		before = Max(before, all);
		if (all >= index || now >= end)
			break;
		check_applying();
		(void) ConditionVariableTimedSleep(&nodedb_shared->applied_cv, TimestampDifferenceMilliseconds(now, end), PG_WAIT_EXTENSION);
	}
	ConditionVariableCancelSleep();
}

void
check_raft_worker(void)
{
	if (nodedb_shared->raft_latch != NULL)
		return;
	/* The worker can exit before the postmaster has signaled this process. */
	for (int ms = 0; ms < 1000 && nodedb_shared->raft_started && INTERRUPTS_CAN_BE_PROCESSED(); ms++)
	{
		CHECK_FOR_INTERRUPTS();
		pg_usleep(1000);
	}
	ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW), errmsg("nodedb's raft worker is not running"),
					errhint("The server is starting or shutting down. Connect to another node.")));
}
