/*
 * move_host.c: the raft worker's share of loading and dropping rows (../scale/moves/README.md).
 *
 * It reports the state of the rows to the driver, publishes the driver's placement, starts the mover
 * when the two differ, and writes the journal of the table that is being loaded.
 *
 * Invariants:
 * 1. A journal begins only after the driver knows the group's state, so every later commit in the
 *    group has a ticket.
 * 2. The journal has a record for each such part, or it shows a failure.
 * 3. While a journal is open, the logs of its group and of group 1 are not truncated past its start.
 */
#include "move_host.h"

#include "state/replica/automatic_moves.h"
#include "state/worker/workers.h"
#include "move_reports.h"
#include "state/replica/move_state.h"
#include "node/recovery/recovery.h"
#include "placement.h"
#include "state/member/witness.h"
#include "worker.h"

#include "storage/fd.h"

#include <fcntl.h>
#include <unistd.h>

#define PUBLISH_MS 200
#define PARTIAL_PUBLISH_MS 40
#define ROOM_CHECK_MS 250
#define RESTART_MS 200
#define BUFFERED_RECORDS 256

static struct
{
	NdGroupId group; /* 0: there is no journal */
	int fd;
	uint64 next_ticket;
	uint64 group_durable; /* when the journal began */
	uint64 schema_durable;
	uint32 buffered;
	MoveJournalRecord buffer[BUFFERED_RECORDS];
} journal = {.fd = -1};

static ReplicaState reported[ENTRY_GROUPS_MAX + 1];
static BackgroundWorkerHandle *mover = NULL;
static uint64 publish_at = 0;
static uint64 restart_at = 0;

/* ---- states and placement ---- */

void move_host_report_states(void)
{
	for (NdGroupId group = 2; group < raft_worker_groups(); group++)
	{
		ReplicaState state = move_replica_state(move_phase(group));

		if (state != reported[group])
			node_set_replica_state(rw.node, group, state);
		reported[group] = state;
	}
}

/* The mover counts the tables before it loads one, and again after each failure. */
static bool has_all_tables(NdGroupId group)
{
	MoveProgress progress;

	if (move_phase(group) != MOVE_LOADING)
		return false;
	move_progress_get(group, &progress);
	return progress.is_counted && progress.tables_done == progress.tables_total;
}

static void publish_placement(void)
{
	uint32 changes = pg_atomic_read_u32(&move_shared->changes);

	pg_read_barrier();
	move_host_report_states();
	for (NdGroupId group = 1; group < raft_worker_groups(); group++)
	{
		NodeGroupReplicas replicas;

		node_set_rows_complete(rw.node, group, has_all_tables(group));
		node_group_replicas(rw.node, group, &replicas);
		if (replicas.rows_blocking && reported[group] == REPLICA_COPYING)
		{
			node_detach_replica(rw.node, group);
			node_group_replicas(rw.node, group, &replicas);
		}
		replicas_publish(group, &replicas);
	}
	replicas_publish_partial(node_is_partial(rw.node));
	if (pg_atomic_exchange_u32(&move_shared->changes_seen, changes) != changes)
		nodedb_wake(&move_shared->waiter);
}

static void report_settings_and_room(uint64 now_ms)
{
	static uint64 check_at = 0;
	NodeHealingSettings settings = automatic_moves_settings();

	node_set_healing(rw.node, &settings);
	if (!node_is_partial(rw.node) || now_ms < check_at)
		return;
	check_at = now_ms + ROOM_CHECK_MS;
	node_set_room(rw.node, automatic_moves_room());
}

void move_host_start(void)
{
	publish_placement();
	move_reports_start();
}

/* ---- the journal ---- */

static void fail_journal(int error)
{
	if (pg_atomic_read_u32(&move_shared->journal.failure) == 0)
		pg_atomic_write_u32(&move_shared->journal.failure, error);
}

static void stop_journal(void)
{
	if (journal.group != 0)
		fail_journal(ECANCELED);
	if (journal.fd >= 0)
	{
		close(journal.fd);
		unlink(MOVE_JOURNAL_FILE);
	}
	journal.fd = -1;
	journal.group = 0;
}

/* A watermark is higher after the group's log has been emptied. */
static uint64 last_passed_index(NdGroupId group)
{
	return Max(pg_atomic_read_u64(&nodedb_groups[group].delivered), nodedb_watermark(group));
}

static void start_journal(NdGroupId group)
{
	MoveJournal *shared = &move_shared->journal;

	move_host_report_states();
	journal.group = group;
	journal.buffered = 0;
	journal.next_ticket = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	journal.group_durable = pg_atomic_read_u64(&nodedb_groups[group].durable);
	journal.schema_durable = pg_atomic_read_u64(&nodedb_groups[PLACEMENT_DEFAULT].durable);
	shared->group_start = last_passed_index(group);
	shared->schema_start = last_passed_index(PLACEMENT_DEFAULT);
	pg_atomic_write_u64(&shared->records, 0);
	pg_atomic_write_u64(&shared->tickets_end, journal.next_ticket);
	(void) MakePGDirectory(MOVE_JOURNAL_DIRECTORY);
	journal.fd = BasicOpenFile(MOVE_JOURNAL_FILE, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC);
	pg_atomic_write_u32(&shared->failure, journal.fd < 0 ? errno : 0);
}

static void write_records(void)
{
	size_t size = journal.buffered * sizeof(MoveJournalRecord);

	errno = 0;
	if (size > 0 && write(journal.fd, journal.buffer, size) != (ssize_t) size)
		fail_journal(errno != 0 ? errno : ENOSPC);
	else
		pg_atomic_fetch_add_u64(&move_shared->journal.records, journal.buffered);
	journal.buffered = 0;
}

/* Rows that a schema change has written are in group 1's part, whatever their table's group is. */
static void record_ticket(uint64 number)
{
	const NodedbTicket *ticket = &nodedb_tickets[number % TICKETS];

	for (uint32 i = 0; i < ticket->n_parts; i++)
	{
		const NodedbPart *part = ticket_part(ticket, i);

		if (part->group != journal.group &&
			(part->group != PLACEMENT_DEFAULT || part->entry == part->index))
			continue;
		journal.buffer[journal.buffered++] = (MoveJournalRecord){number, *part};
		if (journal.buffered == BUFFERED_RECORDS)
			write_records();
	}
}

/* Whether the rings have been reused since the last call. Only this process writes them. */
static bool rings_are_overwritten(uint64 end)
{
	const NodedbTicket *first = &nodedb_tickets[journal.next_ticket % TICKETS];
	const NodedbTicket *last = &nodedb_tickets[(end - 1) % TICKETS];

	return end - journal.next_ticket > TICKETS ||
		   last->first_part + last->n_parts - first->first_part > PARTS;
}

static void extend_journal(void)
{
	uint64 end = pg_atomic_read_u64(&nodedb_shared->tickets_end);

	if (end == journal.next_ticket || pg_atomic_read_u32(&move_shared->journal.failure) != 0)
		return;
	if (rings_are_overwritten(end))
	{
		fail_journal(EOVERFLOW);
		return;
	}
	while (journal.next_ticket < end)
		record_ticket(journal.next_ticket++);
	write_records();
	(void) pg_atomic_exchange_u64(&move_shared->journal.tickets_end, end);
}

uint64 move_host_durable_index(NdGroupId group)
{
	uint64 durable;

	if (journal.group != 0 && group == PLACEMENT_DEFAULT)
		return journal.schema_durable;
	if (journal.group == group)
		return journal.group_durable;
	durable = pg_atomic_read_u64(&nodedb_groups[group].durable);
	/* The driver must not see a split as applied before it sees the phase that the split has set. */
	pg_read_barrier();
	if (group == PLACEMENT_DEFAULT &&
		pg_atomic_read_u32(&move_shared->changes) != pg_atomic_read_u32(&move_shared->changes_seen))
		move_host_report_states();
	return durable;
}

/* ---- the mover ---- */

static void answer_mover(pg_atomic_uint32 *answered, uint32 asked)
{
	(void) pg_atomic_exchange_u32(answered, asked);
	nodedb_wake(&move_shared->waiter);
}

static void serve_mover(void)
{
	MoveJournal *shared = &move_shared->journal;
	MoveLookup *lookup = &move_shared->lookup;
	uint32 journal_request = pg_atomic_read_u32(&shared->asked);
	uint32 lookup_request = pg_atomic_read_u32(&lookup->asked);

	pg_read_barrier();
	if (journal_request != pg_atomic_read_u32(&shared->answered))
	{
		NdGroupId group = shared->group;

		stop_journal();
		if (group != 0)
			start_journal(group);
		answer_mover(&shared->answered, journal_request);
	}
	if (journal.group != 0)
		extend_journal();
	if (lookup_request != pg_atomic_read_u32(&lookup->answered))
	{
		lookup->status = node_entry_position(rw.node, lookup->part.group, lookup->part.entry,
											 &lookup->part.position, &lookup->part.term);
		answer_mover(&lookup->answered, lookup_request);
	}
}

static void start_mover_if_needed(uint64 now_ms)
{
	bool needed = false;

	if (mover != NULL)
	{
		if (worker_is_running(&mover))
			return;
		stop_journal();
	}
	for (NdGroupId group = 2; !needed && group < raft_worker_groups(); group++)
		needed = move_is_needed(group);
	if (!needed || now_ms < restart_at || witness_is_self() ||
		pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return;
	restart_at = now_ms + RESTART_MS;
	(void) worker_start(WORKER_MOVER, InvalidOid, &mover);
}

bool move_host_turn(uint64 now_ms)
{
	bool has_changes =
		pg_atomic_read_u32(&move_shared->changes) != pg_atomic_read_u32(&move_shared->changes_seen);

	if (mover != NULL)
		serve_mover();
	if (!has_changes && !rw.changed && now_ms < publish_at)
		return false;
	report_settings_and_room(now_ms);
	publish_placement();
	publish_at = now_ms + (replicas_are_partial() ? PARTIAL_PUBLISH_MS : PUBLISH_MS);
	start_mover_if_needed(now_ms);
	if (mover != NULL)
		move_reports_send(now_ms);
	return has_changes;
}
