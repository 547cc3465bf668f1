/*
 * prefetch_worker.c: the background worker that requests the pages of tickets that the appliers
 * have not reached. prefetch.c decides when it runs.
 *
 * It works in short transactions, called rounds. A round decodes records (prefetch_rows.c) while
 * few enough reads are in flight, and otherwise continues the oldest lookup (prefetch_lookup.c).
 * Transactions that were sent in chunks are skipped.
 *
 * Invariants:
 * 1. The worker changes no data and has no transaction ID.
 * 2. It holds only ACCESS SHARE locks on users' tables, never waits for them, and releases them
 *    after ROUND_MS_MAX plus one read at the latest. It holds none while it sleeps.
 * 3. When it sees a schema change or a table lock, it releases its locks and waits until that ticket
 *    has committed.
 * 4. After an error it skips the rest of the ticket.
 * 5. It stays a bounded number of pages ahead, so that they are not evicted before they are used.
 */
#include "prefetch_internal.h"
#include "replay.h"
#include "replay_steps.h"

#include "state/worker/background.h"
#include "stop_event.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/ipc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define ROUND_MS 25		/* a round starts no lookups after this time */
#define ROUND_MS_MAX 50 /* ... and abandons the unfinished ones after this time */
#define SLEEP_MS 250
#define IDLE_EXIT_MS 5000
#define AHEAD_TICKETS_MAX 1024
#define AHEAD_PAGES_MAX 1024

static Prefetcher *me = NULL;

static struct
{
	uint64 ticket;	/* the ticket that is being decoded, or the next one */
	uint32 part;	/* its next part */
	bool in_body;	/* `payload` holds a part that has more records */
	NdBuf payload;	/* allocated with malloc() */
	uint64 barrier; /* the last ticket with a schema change or a table lock */
} cursor;

/* For each recent ticket, prefetch__requested_pages() when the worker began it. */
static uint64 pages_before[AHEAD_TICKETS_MAX];

static uint64 current_turn(void)
{
	return pg_atomic_read_u64(&nodedb_shared->turn);
}

static void move_to_ticket(uint64 ticket)
{
	nd_buf_free(&cursor.payload);
	cursor.ticket = ticket;
	cursor.part = 0;
	cursor.in_body = false;
	pages_before[ticket % AHEAD_TICKETS_MAX] = prefetch__requested_pages();
	pg_atomic_write_u64(&me->next, ticket);
}

/* The ticket that the appliers are at. */
static uint64 reached_ticket(void)
{
	return Max(current_turn(), pg_atomic_read_u64(&me->reached));
}

/* Invariant 5. */
static bool is_far_ahead(void)
{
	uint64 reached = reached_ticket();

	if (cursor.ticket <= reached + 1)
		return false;
	return cursor.ticket - reached >= AHEAD_TICKETS_MAX ||
		   prefetch__requested_pages() - pages_before[(reached + 1) % AHEAD_TICKETS_MAX] >=
			   (uint64) Min(AHEAD_PAGES_MAX, NBuffers / 8);
}

static bool has_work(void)
{
	uint64 turn = current_turn();

	if (cursor.ticket < turn)
		move_to_ticket(turn);
	return cursor.barrier < turn &&
		   cursor.ticket < pg_atomic_read_u64(&nodedb_shared->tickets_end) && !is_far_ahead();
}

/* Copy the ticket's next part. Returns false if it has none that this worker should decode. */
static bool copy_next_part(NodedbPart *part)
{
	NodedbTicket *ticket = &nodedb_tickets[cursor.ticket % TICKETS];

	pg_read_barrier();
	if (pg_atomic_read_u32(&ticket->owner) != TICKET_APPLIER || ticket->database != me->database ||
		ticket->bulk != 0 || cursor.part >= ticket->n_parts)
		return false;
	*part = *ticket_part(ticket, cursor.part++);
	/* The ring's entries are reused once the turnstile has passed them. */
	pg_read_barrier();
	return current_turn() <= cursor.ticket;
}

static void begin_next_part(void)
{
	NodedbPart part;
	EntryHeader header;

	if (!copy_next_part(&part))
	{
		move_to_ticket(cursor.ticket + 1);
		return;
	}
	nd_buf_free(&cursor.payload);
	replay_read(part.position, part.group, part.entry, part.term, &cursor.payload, &header);
	cursor.in_body = header.n_chunks == 0 && header.database == me->database;
	if (cursor.in_body)
		prefetch__begin_body(header.body, header.body_len);
}

static void decode_next_record(void)
{
	PrefetchStep step = prefetch__decode_record();

	cursor.in_body = step == PREFETCH_RECORD;
	if (step == PREFETCH_SCHEMA_CHANGE)
	{
		cursor.barrier = cursor.ticket;
		move_to_ticket(cursor.ticket + 1);
	}
}

static bool is_older_than(TimestampTz since, int ms)
{
	TimestampTz now = GetCurrentTimestamp();

	return now < since || TimestampDifferenceExceeds(since, now, ms);
}

static void run_round(void)
{
	TimestampTz began = GetCurrentTimestamp();

	StartTransactionCommand();
	while (!is_older_than(began, ROUND_MS_MAX))
	{
		CHECK_FOR_INTERRUPTS();
		if (prefetch__lookups_are_full() || !has_work() || is_older_than(began, ROUND_MS))
		{
			if (!prefetch__continue_lookup())
				break;
		}
		else if (cursor.in_body)
			decode_next_record();
		else
			begin_next_part();
	}
	STOP_EVENT("prefetch-round");
	prefetch__forget_lookups();
	prefetch__end_tables(true);
	CommitTransactionCommand();
}

static void run_round_or_skip_ticket(MemoryContext context)
{
	uint64 pages = prefetch__requested_pages();

	PG_TRY();
	{
		run_round();
	}
	PG_CATCH();
	{
		ErrorData *error = replay_roll_back(context);

		prefetch__forget_lookups();
		prefetch__end_tables(false);
		ereport(DEBUG1, (errmsg("nodedb: could not prefetch pages: %s", error->message)));
		if (cursor.ticket < pg_atomic_read_u64(&nodedb_shared->tickets_end))
			move_to_ticket(cursor.ticket + 1);
	}
	PG_END_TRY();
	prefetch__count_pages(prefetch__requested_pages() - pages);
}

/* The ticket at which an applier should wake this worker, if there are tickets for it by then. */
static uint64 ticket_to_wake_at(void)
{
	uint64 reached = reached_ticket();

	if (cursor.barrier >= current_turn())
		return cursor.barrier + 1;
	return is_far_ahead() ? reached + (cursor.ticket - reached + 3) / 4 : 1;
}

/* A cancel request ends the current round. Between rounds, it would end the process. */
static void sleep_until_ticket(uint64 ticket)
{
	pgstat_report_activity(STATE_IDLE, NULL);
	(void) pgstat_report_stat(false);
	pg_atomic_write_u64(&me->wake_at, ticket);
	HOLD_CANCEL_INTERRUPTS();
	background_sleep(SLEEP_MS);
	QueryCancelPending = false;
	RESUME_CANCEL_INTERRUPTS();
	pg_atomic_write_u64(&me->wake_at, 0);
}

static void exit_if_slots_are_scarce(void)
{
	static TimestampTz checked_at = 0;

	if (!is_older_than(checked_at, SLEEP_MS))
		return;
	checked_at = GetCurrentTimestamp();
	if (prefetch__slots_are_scarce())
		proc_exit(0);
}

void nodedb_prefetcher_main(Oid database, MemoryContext context)
{
	me = prefetch__attach(database);
	if (me == NULL)
		proc_exit(0);
	replay_init();
	nd_buf_init(&cursor.payload);

	for (;;)
	{
		TimestampTz slow_until = prefetch__slow_until(me);
		TimestampTz now = GetCurrentTimestamp();

		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		background_reload_config();
		exit_if_slots_are_scarce();
		if (TimestampDifferenceExceeds(slow_until, now, IDLE_EXIT_MS))
			proc_exit(0);
		if (now > slow_until)
			sleep_until_ticket(0);
		else if (!has_work())
			sleep_until_ticket(ticket_to_wake_at());
		else
		{
			pgstat_report_activity(STATE_RUNNING, "prefetching pages");
			run_round_or_skip_ticket(context);
		}
	}
}
