/*
 * snapshot_history.c: the rings and the VACUUM horizon of held cluster snapshots
 * (snapshot_history.h).
 *
 * A writer fills place `head % size` and then advances `head`. A reader copies a record and then
 * checks that the writer has not come around to its place.
 */
#include "snapshot_history.h"

#include "shmem.h"

#include "access/transam.h"
#include "access/xact.h"
#include "storage/procarray.h"
#include "utils/snapmgr.h"

#define NO_TICKET PG_UINT64_MAX

typedef struct HistoryOutcome
{
	uint64 newest_hold; /* when it was delivered */
	uint64 decision;
	uint64 index;
	NdGroupId group;
} HistoryOutcome;

typedef struct History
{
	pg_atomic_uint64 commits_head; /* written by the process whose turn it is */

	/* The raft worker writes the rest. */
	pg_atomic_uint64 outcomes_head;
	pg_atomic_uint64 first_ticket; /* of the oldest hold, or NO_TICKET */
	pg_atomic_uint64 oldest_hold;
	pg_atomic_uint64 newest_hold;
	pg_atomic_uint64 unready_until[ENTRY_GROUPS_MAX + 1]; /* holds up to this one lack the group */
} History;

static History *history;
static HistoryCommit *commits;
static HistoryOutcome *outcomes;

Size snapshot_history_shmem_size(void)
{
	return sizeof(History) +
		   (sizeof(HistoryCommit) + sizeof(HistoryOutcome)) * nodedb_snapshot_history;
}

void snapshot_history_shmem_init(void *at, bool found)
{
	history = at;
	commits = (HistoryCommit *) (history + 1);
	outcomes = (HistoryOutcome *) (commits + nodedb_snapshot_history);
	if (found)
		return;
	pg_atomic_init_u64(&history->commits_head, 0);
	pg_atomic_init_u64(&history->outcomes_head, 0);
	pg_atomic_init_u64(&history->first_ticket, NO_TICKET);
	pg_atomic_init_u64(&history->oldest_hold, 0);
	pg_atomic_init_u64(&history->newest_hold, 0);
	for (NdGroupId group = 0; group <= ENTRY_GROUPS_MAX; group++)
		pg_atomic_init_u64(&history->unready_until[group], 0);
}

static uint64 read_head(pg_atomic_uint64 *head)
{
	uint64 position = pg_atomic_read_u64(head);

	pg_read_barrier();
	return position;
}

static bool is_overwritten(pg_atomic_uint64 *head, uint64 position)
{
	pg_read_barrier();
	return pg_atomic_read_u64(head) - position >= (uint64) nodedb_snapshot_history;
}

/* ---- processes that commit tickets ---- */

static uint64 first_recorded_ticket(void)
{
	pg_read_barrier(); /* the caller has seen its tickets, which were issued after the hold began */
	return pg_atomic_read_u64(&history->first_ticket);
}

uint32 snapshot_history_batch_limit(uint64 first, uint32 count)
{
	uint64 recorded = first_recorded_ticket();

	return (uint32) Min(count, recorded > first ? recorded - first : 1);
}

void snapshot_history_note_commit(uint64 ticket)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];
	HistoryCommit commit = {.ticket = ticket};
	TransactionId *children;

	if (ticket < first_recorded_ticket())
		return;
	commit.xid = GetTopTransactionIdIfAny();
	if (!TransactionIdIsValid(commit.xid))
		return;
	commit.time = pg_snapshot_time();
	commit.next_xid = ReadNextTransactionId();
	commit.has_subxacts = xactGetCommittedChildren(&children) > 0;
	for (uint32 i = 0; i < t->n_parts; i++)
	{
		commit.group = ticket_part(t, i)->group;
		commit.index = ticket_part(t, i)->index;
		commits[pg_atomic_read_u64(&history->commits_head) % nodedb_snapshot_history] = commit;
		pg_atomic_fetch_add_u64(&history->commits_head, 1);
	}
}

/* ---- the raft worker ---- */

/* A process without a database is not in the ProcArray, where VACUUM looks for xmins. */
static void join_proc_array(void)
{
	static bool joined = false;

	if (joined)
		return;
	joined = true;
	MyProc->statusFlags |= PROC_AFFECTS_ALL_HORIZONS;
	InitProcessPhase2();
}

void snapshot_history_begin_hold(SnapshotHold *hold)
{
	join_proc_array();
	hold->ticket = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	hold->position = pg_atomic_read_u64(&history->commits_head);
	/* No later ticket can commit before the xmin is set, because this process issues them. */
	hold->horizon = GetOldestActiveTransactionId();
	pg_atomic_write_u64(&history->newest_hold, hold->id);
	if (snapshot_history_oldest_hold() == 0)
		snapshot_history_set_oldest(hold);
}

void snapshot_history_set_oldest(const SnapshotHold *hold)
{
	if (snapshot_history_oldest_hold() == (hold != NULL ? hold->id : 0))
		return;
	LWLockAcquire(ProcArrayLock, LW_SHARED);
	pg_atomic_write_u64(&history->oldest_hold, hold != NULL ? hold->id : 0);
	pg_write_barrier(); /* a reader that misses a record must find that its hold has ended */
	pg_atomic_write_u64(&history->first_ticket, hold != NULL ? hold->ticket : NO_TICKET);
	MyProc->xmin = hold != NULL ? hold->horizon : InvalidTransactionId;
	LWLockRelease(ProcArrayLock);
}

bool snapshot_history_has_overrun(const SnapshotHold *hold)
{
	return is_overwritten(&history->commits_head, hold->position) &&
		   snapshot_history_is_lost(&(SnapshotHolder){.ticket = hold->ticket});
}

void snapshot_history_note_outcome(NdGroupId group, uint64 decision, uint64 index)
{
	if (snapshot_history_oldest_hold() == 0)
		return;
	outcomes[pg_atomic_read_u64(&history->outcomes_head) % nodedb_snapshot_history] =
		(HistoryOutcome){snapshot_history_newest_hold(), decision, index, group};
	pg_atomic_fetch_add_u64(&history->outcomes_head, 1);
}

void snapshot_history_note_unready(NdGroupId group)
{
	pg_atomic_write_u64(&history->unready_until[group], snapshot_history_newest_hold());
}

/* ---- readers ---- */

uint64 snapshot_history_oldest_hold(void)
{
	return pg_atomic_read_u64(&history->oldest_hold);
}

uint64 snapshot_history_newest_hold(void)
{
	return pg_atomic_read_u64(&history->newest_hold);
}

/* An older hold keeps everything that a newer one needs. */
bool snapshot_history_is_held(const SnapshotHolder *holder)
{
	uint64 oldest = snapshot_history_oldest_hold();

	return oldest != 0 && oldest <= holder->hold;
}

bool snapshot_history_was_ready(const SnapshotHolder *holder, NdGroupId group)
{
	return pg_atomic_read_u64(&history->unready_until[group]) < holder->hold;
}

bool snapshot_history_is_lost(const SnapshotHolder *holder)
{
	uint64 head = read_head(&history->commits_head);

	return head >= (uint64) nodedb_snapshot_history &&
		   commits[(head + 1) % nodedb_snapshot_history].ticket >= holder->ticket;
}

bool snapshot_history_find_outcome(const SnapshotHolder *holder, NdGroupId group, uint64 decision,
								   uint64 *index)
{
	*index = 0;
	for (uint64 at = read_head(&history->outcomes_head); at > 0; at--)
	{
		HistoryOutcome outcome = outcomes[(at - 1) % nodedb_snapshot_history];

		if (is_overwritten(&history->outcomes_head, at - 1))
			return false;
		if (outcome.newest_hold < holder->hold)
			break;
		if (outcome.group != group || outcome.decision > decision)
			continue;
		if (outcome.decision == decision)
			*index = outcome.index;
		break;
	}
	return true;
}

bool snapshot_history_find_decision(const SnapshotHolder *holder, NdGroupId group, uint64 index,
									uint64 *decision)
{
	for (uint64 at = read_head(&history->outcomes_head); at > 0; at--)
	{
		HistoryOutcome outcome = outcomes[(at - 1) % nodedb_snapshot_history];

		if (is_overwritten(&history->outcomes_head, at - 1) || outcome.newest_hold < holder->hold)
			break;
		if (outcome.group == group && outcome.index == index)
		{
			*decision = outcome.decision;
			return true;
		}
	}
	return false;
}

HistoryCommit *snapshot_history_read(const SnapshotHolder *holder, uint32 *count)
{
	uint64 end = read_head(&history->commits_head);
	uint64 start = end;
	HistoryCommit *copy;

	while (start > 0 && end - start < (uint64) nodedb_snapshot_history &&
		   commits[(start - 1) % nodedb_snapshot_history].ticket >= holder->ticket)
		start--;
	*count = (uint32) (end - start);
	copy = palloc(sizeof(HistoryCommit) * (*count + 1));
	for (uint32 i = 0; i < *count; i++)
		copy[i] = commits[(start + i) % nodedb_snapshot_history];
	/* The record before the first one proves that none is missing. */
	if (!is_overwritten(&history->commits_head, start > 0 ? start - 1 : 0))
		return copy;
	pfree(copy);
	return NULL;
}

bool snapshot_history_install_xmin(const SnapshotHolder *holder, TransactionId xmin)
{
	bool held;

	/* VACUUM must see either the raft worker's xmin or this one. */
	LWLockAcquire(ProcArrayLock, LW_EXCLUSIVE);
	held = snapshot_history_is_held(holder);
	if (held && TransactionIdPrecedes(xmin, MyProc->xmin))
		MyProc->xmin = xmin;
	if (held && TransactionIdPrecedes(xmin, TransactionXmin))
		TransactionXmin = xmin;
	LWLockRelease(ProcArrayLock);
	return held;
}
