/*
 * catch_up.c: replays the changes that a table has missed since the source's snapshot, and hands
 * the table over to the appliers.
 *
 * The journal (move_state.h) lists the committed parts in ticket order. The appliers skip the table
 * in all of them, and share its hand-over lock while they do. Once the mover holds that lock
 * exclusively, every ticket that has skipped the table is below the turnstile, and every later
 * ticket will find the mark.
 *
 * Invariant: the mover replays only tickets below the turnstile, each at most once.
 */
#include "moves_internal.h"

#include "apply/replay_steps.h"
#include "state/member/databases.h"
#include "state/replica/held_rows.h"
#include "state/worker/background.h"
#include "state/commit/voided.h"

#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include <fcntl.h>
#include <unistd.h>

#define READ_RECORDS 256
#define CLOSE_MS 50		 /* a pass that takes less has almost reached the appliers */
#define LOCK_WAIT_MS 250 /* more than an applier's batch takes */
#define PAUSE_MS 250	 /* the appliers wait no longer for the last pass */
#define PAUSE_MS_MAX 4000

typedef struct CatchUp
{
	NdGroupId group;
	ApplyTables *tables;
	MovePosition loaded;
	int fd;
	uint64 next; /* record */
	MemoryContext context;
} CatchUp;

static uint32 my_journal = 0; /* the request that started it */

/* ---- the journal ---- */

static uint32 ask_for_journal(NdGroupId group)
{
	MoveJournal *journal = &move_shared->journal;
	uint32 number;

	journal->group = group;
	number = pg_atomic_add_fetch_u32(&journal->asked, 1);
	move_await_raft_worker(&journal->answered, number);
	return number;
}

MovePosition moves__start_journal(NdGroupId group)
{
	my_journal = ask_for_journal(group);
	return (MovePosition){move_shared->journal.group_start, move_shared->journal.schema_start};
}

void moves__stop_journal(void)
{
	if (move_shared->journal.group != 0)
		(void) ask_for_journal(0);
}

static void check_journal(void)
{
	MoveJournal *journal = &move_shared->journal;
	int failure = (int) pg_atomic_read_u32(&journal->failure);

	if (failure == 0 && pg_atomic_read_u32(&journal->asked) == my_journal)
		return;
	errno = failure != 0 ? failure : ECANCELED;
	ereport(ERROR, (errcode_for_file_access(),
					errmsg("could not write file \"%s\": %m", MOVE_JOURNAL_FILE)));
}

/* Returns the number of records, once they cover all tickets below `ticket`. */
static uint64 wait_for_records(uint64 ticket)
{
	while (pg_atomic_read_u64(&move_shared->journal.tickets_end) < ticket)
	{
		check_journal();
		CHECK_FOR_INTERRUPTS();
		pg_usleep(200);
	}
	pg_read_barrier();
	return pg_atomic_read_u64(&move_shared->journal.records);
}

static void read_records(const CatchUp *state, MoveJournalRecord *records, uint32 count)
{
	size_t size = count * sizeof(MoveJournalRecord);

	errno = EIO;
	if (pread(state->fd, records, size, (off_t) (state->next * sizeof(MoveJournalRecord))) !=
		(ssize_t) size)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not read file \"%s\": %m", MOVE_JOURNAL_FILE)));
}

/* ---- replay ---- */

static bool has_effect(const NodedbPart *part, const EntryHeader *header)
{
	return header->database == databases_current_id() &&
		   !voided_cover(part->group, part->index, header->base, header->honours);
}

static void replay_record(CatchUp *state, const NodedbPart *part)
{
	MemoryContext caller;

	if (part->index <=
		(part->group == state->group ? state->loaded.group_index : state->loaded.schema_index))
		return;
	caller = MemoryContextSwitchTo(state->context);
	replay_part(part, state->tables, has_effect);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(state->context);
}

/* Replay the tickets below the turnstile. Returns false if `limit_ms`, unless 0, has ended that. */
static bool replay_passed_tickets(CatchUp *state, int limit_ms)
{
	TimestampTz start = GetCurrentTimestamp();
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);
	uint64 end = wait_for_records(turn);
	MoveJournalRecord records[READ_RECORDS];

	while (state->next < end)
	{
		uint32 count = (uint32) Min(READ_RECORDS, end - state->next);

		moves__check_attempt(state->group);
		read_records(state, records, count);
		check_journal();
		for (uint32 i = 0; i < count; i++, state->next++)
		{
			if (records[i].ticket >= turn)
				return true;
			if (limit_ms > 0 && TimestampDifferenceExceeds(start, GetCurrentTimestamp(), limit_ms))
				return false;
			replay_record(state, &records[i].part);
		}
	}
	check_journal();
	return true;
}

/* Returns false, without a lock, if the appliers would have to wait longer than `pause_ms`. */
static bool try_last_pass(CatchUp *state, Oid relid, int pause_ms, uint64 *watermark)
{
	LOCKTAG gate = held_rows_schema_gate();
	LOCKTAG table = held_rows_hand_over_lock(relid);

	if (!moves__try_lock(&gate, ExclusiveLock, LOCK_WAIT_MS))
		return false;
	if (moves__try_lock(&table, ExclusiveLock, LOCK_WAIT_MS))
	{
		LockTimeout = 0;
		*watermark = nodedb_watermark_exact(state->group);
		if (replay_passed_tickets(state, pause_ms))
			return true;
		LockRelease(&table, ExclusiveLock, false);
	}
	LockRelease(&gate, ExclusiveLock, false);
	return false;
}

uint64 moves__catch_up(NdGroupId group, Oid relid, ApplyTables *tables, MovePosition loaded)
{
	CatchUp state = {.group = group, .tables = tables, .loaded = loaded};
	int64 last_pass_ms = PG_INT64_MAX;
	int pause_ms = PAUSE_MS;
	uint64 watermark = 0;

	check_journal();
	state.fd = OpenTransientFile(MOVE_JOURNAL_FILE, O_RDONLY | PG_BINARY);
	if (state.fd < 0)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not open file \"%s\": %m", MOVE_JOURNAL_FILE)));
	state.context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb catch-up", ALLOCSET_DEFAULT_SIZES);
	for (;;)
	{
		TimestampTz start = GetCurrentTimestamp();
		int64 pass_ms;
		bool is_gaining;

		LockTimeout = 0;
		moves__check_attempt(group);
		(void) replay_passed_tickets(&state, 0);
		pass_ms = TimestampDifferenceMilliseconds(start, GetCurrentTimestamp());
		is_gaining = pass_ms < last_pass_ms;
		last_pass_ms = pass_ms;
		if (pass_ms > CLOSE_MS && is_gaining)
			continue;
		if (try_last_pass(&state, relid, pause_ms, &watermark))
			break;
		/* Only a longer pause helps against writers that are faster than the replay. */
		pause_ms = Min(PAUSE_MS_MAX, 2 * pause_ms);
		if (pass_ms <= CLOSE_MS)
			background_sleep(LOCK_WAIT_MS);
	}
	CloseTransientFile(state.fd);
	MemoryContextDelete(state.context);
	return watermark;
}
