/*
 * applier.c: the background worker that replays one database's committed entries into its tables:
 * those of other nodes, and local ones whose backend is gone.
 *
 * It takes the appliers' first open ticket and consecutive ones, replays them in one transaction,
 * waits for its turn and commits. It may begin before its turn. Earlier tickets then belong to
 * backends that are about to commit, and it waits for their row locks where it needs their changes.
 *
 * Invariants:
 * 1. A batch is consecutive tickets. It commits only when the turnstile is at the first of them.
 * 2. An error while an earlier ticket is open means nothing, because that ticket's effects may be
 *    missing. The applier rolls back and restarts, as it does if an earlier ticket is handed over.
 * 3. Only an error at the turnstile, in a batch of one, counts. Every error is retried indefinitely,
 *    and a lasting one is published (stuck.h). The applier skips only entries that are voided, and
 *    saves their changes first (lost_changes.h).
 * 4. Nothing is replayed twice, because the ledger rows are in the same transaction, like all parts
 *    of a ticket.
 * 5. A ticket that has asked for it is replayed alone, and only from its turn on. So is one that
 *    follows a backend's open schema change, which may give the entry's names to other objects.
 * 6. Nothing after a bulk applier's ticket begins before that ticket is finished, because the bulk
 *    applier may still need locks that later tickets take.
 * 7. A batch that logical decoding could send (logical_batch.h), or that a cluster snapshot could
 *    divide (snapshot_history.h), is one ticket.
 * 8. The applier does not retry while an administrator repairs the node or discards the entry.
 * 9. Only the applier that holds `replaying_applier` replays, and a batch stays within one
 *    database. All appliers together therefore behave like one process. A ticket without effect
 *    is passed to the home database's applier, which writes its ledger rows.
 * 10. The applier may hand a backlog to parallel appliers (parallel.c). It replays nothing itself
 *    until they have committed or rolled back.
 */
#include "apply_repair.h"
#include "bulk.h"
#include "state/worker/database_workers.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "state/commit/ledger.h"
#include "lock_space.h"
#include "apply/prefetch.h"
#include "logical_batch.h"
#include "lost_changes.h"
#include "parallel.h"
#include "state/commit/notifications.h"
#include "remedy.h"
#include "replay.h"
#include "replay_steps.h"
#include "state/replica/replicas.h"
#include "ddl/ddl.h"
#include "state/commit/voided.h"
#include "voided_parts.h"
#include "state/worker/background.h"
#include "state/replica/snapshot_history.h"

#include "shmem.h"
#include "stop_event.h"
#include "state/commit/turnstile.h"
#include "visits.h"
#include "transaction_end.h"
#include "wait.h"
#include "apply.h"
#include "apply_fit.h"
#include "util/latch_sleep.h"

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "storage/procsignal.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#define IDLE_MS 5000
#define BATCH_MS 100 /* a slow batch ends early, because others see progress only at its commit */
#define UNREACHABLE_MS 2000
#define LASTING_TRIES 5
#define LASTING_MS 5000		 /* until an error that usually passes by itself is published */
#define LASTING_FULL_MS 1000 /* until a full disk is; the nodes' reports must arrive first */
#define COPY_AFTER_MS 10000	 /* the later attempts of ddl/folding.c must come first */
#define LOG_EVERY_TRIES 60

/* The batch that the current local transaction carries; 0 tickets = none. */
static struct
{
	uint64 first;
	uint32 n;
	bool passes;	 /* it skips its one ticket, which is voided */
	uint32 honoured; /* ... as of it */
} batch;

/* The part that was replayed last, and its transaction (counter 0 if unknown), for messages. */
static NodedbPart at_part;
static TxnId at_txn;

/* A voided ticket (voided.h), which the next transaction skips. 0: none. */
static uint64 struck_ticket = 0;
static bool newly_struck = false;
static uint64 at_ticket; /* being replayed */

static Oid my_database;				 /* database ID */
static const char *my_database_name; /* as of this process's start, for messages */
static bool is_replaying = false;	 /* this process holds `replaying_applier` */
static bool passed_on = false;		 /* the last error only gave at_ticket to another applier */

/* ---- several appliers (invariant 9) ---- */

static bool begin_replaying(void)
{
	uint32 none = 0;

	is_replaying = pg_atomic_compare_exchange_u32(&nodedb_shared->replaying_applier, &none,
												  pg_procno(MyProc) + 1);
	return is_replaying;
}

static void end_replaying(void)
{
	uint64 ticket;
	Oid database;

	if (!is_replaying)
		return;
	is_replaying = false;
	pg_atomic_write_u64(&nodedb_shared->applier_ticket, 0);
	(void) pg_atomic_exchange_u32(&nodedb_shared->replaying_applier, 0);
	/* Another applier may have been woken while it could not begin. */
	if (nodedb_shared->several_databases && database_workers_next_ticket(&ticket, &database) &&
		database != my_database)
		database_workers_wake_applier(database);
}

static void pass_to_home(uint64 ticket)
{
	nodedb_tickets[ticket % TICKETS].for_home = true;
	nodedb_tickets[ticket % TICKETS].database = DATABASE_ID_HOME;
}

/* Roll the batch back, because at_ticket now belongs to another applier. */
static void abandon_batch(void)
{
	passed_on = true;
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("the transaction belongs to another database")));
}

/* The commit that has moved the turnstile may not have sent its invalidations yet. */
static bool is_replicated_now(Oid database)
{
	InvalidateCatalogSnapshot();
	return databases_is_marked(database);
}

/* The ticket at the turnstile whose database exists, but whose applier could not connect. */
static struct
{
	uint64 ticket; /* 0: none */
	TimestampTz since;
	bool shown;
} unreachable;

/* A single failure is normal, because a template's workers are terminated. */
static void note_unreachable(uint64 ticket, Oid database)
{
	char *name = get_database_name(database);

	if (unreachable.ticket != ticket)
		unreachable.since = GetCurrentTimestamp();
	unreachable.ticket = ticket;
	if (name == NULL ||
		!TimestampDifferenceExceeds(unreachable.since, GetCurrentTimestamp(), UNREACHABLE_MS))
		return;
	unreachable.shown = true;
	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	snprintf(voided_shared->stands_at, sizeof(voided_shared->stands_at),
			 "the applier could not connect to database \"%s\"", name);
	strlcpy(voided_shared->remedy, "Fix the error in the server log, or rebuild this node.",
			sizeof(voided_shared->remedy));
	LWLockRelease(nodedb_shared->status_lock);
}

static void forget_unreachable(void)
{
	if (!unreachable.shown || pg_atomic_read_u64(&nodedb_shared->turn) <= unreachable.ticket)
		return;
	unreachable.shown = false;
	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	voided_shared->stands_at[0] = voided_shared->remedy[0] = '\0';
	LWLockRelease(nodedb_shared->status_lock);
}

/* The home applier takes the ticket at the turnstile if that ticket's database is gone. */
static void adopt_orphaned_ticket(void)
{
	uint64 ticket;
	Oid database;

	forget_unreachable();
	if (!database_workers_next_ticket(&ticket, &database) || database == DATABASE_ID_HOME ||
		!database_workers_applier_failed(database) || !begin_replaying())
		return;
	if (database_workers_next_ticket(&ticket, &database) && database != DATABASE_ID_HOME &&
		ticket == pg_atomic_read_u64(&nodedb_shared->turn))
	{
		StartTransactionCommand();
		if (!is_replicated_now(database))
			pass_to_home(ticket);
		else
			note_unreachable(ticket, database);
		CommitTransactionCommand();
	}
	end_replaying();
}

/* ---- one part of a ticket ---- */

static bool check_part(const NodedbPart *part, const EntryHeader *header)
{
	at_txn = header->txn;
	apply_in_schema_change = replicas_are_partial() && voided_parts_is_schema_change(part, header);
	if (voided_cover(part->group, part->index, header->base, header->honours))
	{
		if (header->kind == ENTRY_MARKER &&
			!voided_cover_whole(part->group, part->index, header->base, header->honours))
		{
			voided_parts_skip(part, header);
			at_txn.counter = 0; /* a later error is not this part's */
			return false;
		}
		if (my_database != DATABASE_ID_HOME)
		{
			pass_to_home(at_ticket);
			abandon_batch();
		}
		struck_ticket = at_ticket;
		newly_struck = true;
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("the transaction has been voided")));
	}
	if (header->database == my_database)
		return true;
	if (!nodedb_tickets[at_ticket % TICKETS].for_home)
	{
		nodedb_shared->several_databases = true;
		nodedb_tickets[at_ticket % TICKETS].database = header->database;
		abandon_batch();
	}
	ereport(LOG, (errmsg("nodedb: entry " UINT64_FORMAT
						 " of group %u has no effect, because database %u has been dropped",
						 part->index, part->group, header->database)));
	return false;
}

static void apply_part(const NodedbPart *part, ApplyTables *tables)
{
	at_part = *part;
	at_txn.counter = 0;
	replay_part(part, tables, check_part);
}

/* ---- one batch ---- */

/* Wait until the turnstile stands at our first ticket; false: an earlier one has become ours. */
static bool wait_turn(uint64 first, uint32 n)
{
	for (;;)
	{
		uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);

		if (turn != first &&
			pg_atomic_read_u32(&nodedb_tickets[turn % TICKETS].owner) == TICKET_APPLIER)
			return false;
		if (turnstile_wait(first, n, 1000, PG_WAIT_EXTENSION))
			return true;
		CHECK_FOR_INTERRUPTS();
	}
}

static void forget_batch(void)
{
	/* Only when it is ours: a bulk applier may be committing. */
	if (batch.n > 0)
		pg_atomic_write_u64(&nodedb_shared->applier_committing, 0);
	batch.n = 0;
}

void applier_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_COMMIT && batch.n > 0)
	{
		uint64 first = batch.first;
		uint32 n = batch.n;

		batch.n = 0;
		if (batch.passes)
			voided_pass(first, batch.honoured);
		pg_atomic_fetch_add_u64(&nodedb_shared->commits_applied, n);
		notifications_publish();
		nodedb_advance(first, n);
	}
	else if (event == XACT_EVENT_ABORT && my_database_name != NULL) /* only in an applier */
	{
		notifications_forget();
		visits_note_abort();
		forget_batch();
	}
}

/* What asked to be replayed alone (apply_ask_alone()); 0: nothing. */
static uint64 alone_ticket = 0;

static uint32 until_one(uint64 one, uint64 first, uint32 n)
{
	if (one < first || one >= first + n)
		return n;
	return one == first ? 1 : (uint32) (one - first);
}

/* How many of these n tickets can be replayed in one transaction. */
static uint32 until_alone(uint64 first, uint32 n)
{
	n = snapshot_history_batch_limit(first, n);
	return until_one(struck_ticket, first, until_one(alone_ticket, first, n));
}

static void commit_batch(uint64 first, uint32 n)
{
	STOP_EVENT("apply-commit");
	notifications_write();
	batch.n = n;
	pg_atomic_write_u64(&nodedb_shared->applier_committing, first);
	/* From here on, only the commit itself decides whether the turnstile advances. */
	CommitTransactionCommand();
	/* Now its catalogue changes have been announced, too: the COMMIT callback comes before that. */
	pg_atomic_write_u64(&nodedb_shared->applier_committing, 0);
}

static void backoff(int tries)
{
	long ms = Min(1000, 5L << Min(tries, 8));

	latch_sleep(ms, PG_WAIT_EXTENSION);
}

/* No effect but the rows that say so. */
static void pass_over(uint64 ticket)
{
	if (!wait_turn(ticket, 1))
		return;
	batch.honoured = voided_begin_skipping();
	StartTransactionCommand();
	lost_changes_before_skip(ticket);
	batch.first = ticket;
	batch.passes = true;
	ledger_insert_passed(ticket, batch.honoured);
	ledger_insert_tickets(ticket, 1);
	commit_batch(ticket, 1);
	ereport(
		LOG,
		(errmsg("nodedb: entry " UINT64_FORMAT
				" of group %u has no effect: it or an entry that it depends on has been discarded",
				at_part.index, at_part.group)));
}

static void apply_batch(uint64 first, uint32 n)
{
	ApplyTables *tables;
	TimestampTz started_at;

	batch.passes = false;
	if (first == struck_ticket)
	{
		pass_over(first);
		return;
	}
	apply_alone = first == alone_ticket;
	if (apply_alone)
		pgstat_report_activity(STATE_RUNNING, "waiting for earlier commits");
	if (apply_alone && !wait_turn(first, 1))
		return;
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	if (stuck_now() && !stuck_try_lock())
	{
		AbortCurrentTransaction(); /* invariant 8 */
		backoff(LASTING_TRIES);
		return;
	}
	pgstat_report_activity(
		STATE_RUNNING,
		psprintf("applying tickets " UINT64_FORMAT " to " UINT64_FORMAT, first, first + n - 1));
	batch.first = first;
	STOP_EVENT("apply-read");
	started_at = GetCurrentTimestamp();
	tables = apply_tables_begin();
	for (uint32 i = 0; i < n; i++)
	{
		const NodedbTicket *t = &nodedb_tickets[(first + i) % TICKETS];

		at_ticket = first + i;
		notifications_transaction();
		prefetch_before_ticket(at_ticket);
		for (uint32 j = 0; j < t->n_parts; j++)
		{
			if (i > 0 || j > 0)
				CommandCounterIncrement();
			apply_part(ticket_part(t, j), tables);
		}
		prefetch_after_ticket();
		if (TimestampDifferenceExceeds(started_at, GetCurrentTimestamp(), BATCH_MS))
			n = i + 1;
	}
	apply_tables_end(tables);
	ledger_insert_tickets(first, n);
	if (!wait_turn(first, n) || (n > 1 && !logical_batch_is_allowed()))
	{
		AbortCurrentTransaction();
		return;
	}
	if (my_database != DATABASE_ID_HOME && !is_replicated_now(my_database))
		proc_exit(0); /* the home applier takes its tickets */
	commit_batch(first, n);
}

typedef enum Failure
{
	FAILURE_PASSES,	  /* transient: space, memory or locks */
	FAILURE_MENDABLE, /* an administrator of this node can fix it */
	FAILURE_UNCLEAR
} Failure;

static bool ids_have_run_out(const ErrorData *edata)
{
	return edata->funcname != NULL && (strcmp(edata->funcname, "GetNewTransactionId") == 0 ||
									   strcmp(edata->funcname, "GetNewMultiXactId") == 0);
}

static Failure classify(const ErrorData *edata)
{
	if (ddl_code_has_failed && ddl_row_is_too_big(edata))
		return FAILURE_UNCLEAR;
	switch (edata->sqlerrcode)
	{
		case ERRCODE_INSUFFICIENT_PRIVILEGE: /* a table's owner lacks EXECUTE on an index function */
		case ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE: /* node-local objects are in the way */
		case ERRCODE_UNDEFINED_FILE:				   /* the library of a function */
			return FAILURE_MENDABLE;
	}
	switch (ERRCODE_TO_CATEGORY(edata->sqlerrcode))
	{
		case ERRCODE_INSUFFICIENT_RESOURCES: /* 53: disk full, out of memory, lock table full */
		case ERRCODE_T_R_SERIALIZATION_FAILURE & 0xFFF: /* 40 */
		case ERRCODE_OPERATOR_INTERVENTION:				/* 57: cancelled, shutting down */
		case ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE &
			0xFFF:				   /* 55: lock not available, object in use */
		case ERRCODE_SYSTEM_ERROR: /* 58 */
			return FAILURE_PASSES;
		case ERRCODE_PROGRAM_LIMIT_EXCEEDED: /* 54: VACUUM is needed, or a row is too long for an index */
			return ids_have_run_out(edata) ? FAILURE_PASSES : FAILURE_MENDABLE;
	}
	return FAILURE_UNCLEAR;
}

static bool lock_table_is_full(const ErrorData *edata)
{
	return edata->sqlerrcode == ERRCODE_OUT_OF_MEMORY && edata->filename != NULL &&
		   strcmp(edata->filename, "lock.c") == 0;
}

/* How often the current ticket has failed, since when, and whether batches are limited to one. */
static struct
{
	int tries;
	TimestampTz since;
	bool single;
} retry;

static void forget_failures(void)
{
	if (retry.tries > 0)
		ddl_local_conflicts_forget();
	memset(&retry, 0, sizeof(retry));
	apply_fit_wanted = false;
}

static bool is_lasting(const ErrorData *edata, Failure failure)
{
	int lasting_ms = edata->sqlerrcode == ERRCODE_DISK_FULL ? LASTING_FULL_MS : LASTING_MS;
	bool is_old = TimestampDifferenceExceeds(retry.since, GetCurrentTimestamp(), lasting_ms);

	/* One attempt can take hours, but a second deadlock or cancellation still means nothing. */
	if (failure == FAILURE_PASSES &&
		ERRCODE_TO_CATEGORY(edata->sqlerrcode) != ERRCODE_INSUFFICIENT_RESOURCES)
		return is_old && retry.tries >= LASTING_TRIES;
	return is_old || (failure != FAILURE_PASSES && retry.tries >= LASTING_TRIES);
}

static void publish_failure(uint64 ticket, const ErrorData *edata, Failure failure)
{
	StuckEntry entry = {.txn = at_txn,
						.part = {at_part.group, at_part.index},
						.is_schema_change = apply_in_schema_change};

	/* The attempt that knew of the others' success has had its chance to repair the table. */
	entry.has_diverged = failure == FAILURE_UNCLEAR && apply_entry_stands;
	entry.code_has_failed = ddl_code_has_failed;
	entry.lacks_space = edata->sqlerrcode == ERRCODE_DISK_FULL;
	entry.needs_copy = entry.has_diverged && ddl_code_has_failed && retry.tries > LASTING_TRIES &&
					   stuck_for(COPY_AFTER_MS);
	snprintf(entry.reason, sizeof(entry.reason), "%s (SQLSTATE %s)", edata->message,
			 unpack_sql_state(edata->sqlerrcode));
	stuck_publish(ticket, &entry,
				  psprintf("entry " UINT64_FORMAT " of group %u, a transaction of node %u in "
						   "database \"%s\", cannot be applied on this node: %s (SQLSTATE %s)",
						   at_part.index, at_part.group, at_txn.node, my_database_name,
						   edata->message, unpack_sql_state(edata->sqlerrcode)),
				  remedy_for_error(edata));
}

static void log_failure(const ErrorData *edata, bool is_news)
{
	bool is_due = retry.tries >= 3 && (retry.tries < 10 || retry.tries % LOG_EVERY_TRIES == 0);

	ereport(is_news || is_due ? LOG : DEBUG1,
			(errmsg("nodedb: applying entry " UINT64_FORMAT " of group %u failed, will retry: %s",
					at_part.entry, at_part.group, edata->message),
			 is_news && edata->detail != NULL ? errdetail_internal("%s", edata->detail) : 0,
			 is_news ? errhint("This node is not ready until it has applied the entry. See "
							   "nodedb.status() for the remedy.")
					 : 0,
			 is_news && edata->context != NULL ? errcontext("%s", edata->context) : 0));
}

static void recover(const ErrorData *edata, uint64 first, uint32 n)
{
	Failure failure;
	bool was_stuck = stuck_now();

	if (apply_asked_alone)
	{
		apply_asked_alone = false;
		alone_ticket = at_ticket;
		return;
	}
	if (newly_struck || passed_on)
	{
		if (passed_on && at_ticket == first)
			forget_failures();
		newly_struck = passed_on = false;
		return;
	}
	pg_atomic_fetch_add_u64(&nodedb_shared->apply_retries, 1);
	if (pg_atomic_read_u64(&nodedb_shared->turn) != first)
	{
		backoff(0); /* invariant 2 */
		return;
	}
	retry.single = true;
	if (n > 1)
		return;
	if (retry.tries++ == 0)
		retry.since = GetCurrentTimestamp();
	if (lock_table_is_full(edata))
		lock_space_make();
	apply_fit_wanted |=
		edata->sqlerrcode == ERRCODE_PROGRAM_LIMIT_EXCEEDED && !ids_have_run_out(edata);
	failure = classify(edata);
	if (was_stuck || is_lasting(edata, failure))
		publish_failure(first, edata, failure);
	log_failure(edata, !was_stuck && stuck_now());
	backoff(retry.tries);
}

static void apply_or_recover(uint64 first, uint32 n, MemoryContext context)
{
	PG_TRY();
	{
		apply_entry_stands = stuck_entry_stands();
		ddl_code_has_failed = false;
		apply_batch(first, n);
		if (!stuck_now())
			forget_failures();
	}
	PG_CATCH();
	{
		recover(replay_roll_back(context), first, n);
	}
	PG_END_TRY();
}

/* ---- a ticket that a bulk applier works on (bulk.c) ---- */

static bool is_struck(uint64 ticket)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];
	bool struck = false;

	for (uint32 i = 0; voided_count() > 0 && !struck && i < t->n_parts; i++)
	{
		const NodedbPart *part = ticket_part(t, i);
		NdBuf payload;
		EntryHeader header;

		replay_read(part->position, part->group, part->entry, part->term, &payload, &header);
		struck = voided_cover(part->group, part->index, header.base, header.honours);
		nd_buf_free(&payload);
	}
	return struck;
}

/* Whether the ticket has committed and sent its invalidations. Its files may not be deleted yet. */
static bool is_finished(uint64 ticket)
{
	if (pg_atomic_read_u64(&nodedb_shared->turn) == ticket)
		return false;
	pg_read_barrier();
	return pg_atomic_read_u64(&nodedb_shared->applier_committing) != ticket;
}

/*
 * At the turnstile, the bulk applier gets the turn: it finishes and commits, or says that it has given up, and then the ticket is as any other. No
 * transaction is open here meanwhile: nothing of what it may need to wait for is ours.
 */
static void apply_by_bulk(uint64 first)
{
	NodedbTicket *t = &nodedb_tickets[first % TICKETS];
	NodedbBulk *b = &nodedb_bulks[t->bulk - 1];
	uint32 failed = BULK_FAILED;

	pgstat_report_activity(
		STATE_RUNNING,
		psprintf("waiting for a bulk applier to apply ticket " UINT64_FORMAT, first));
	if (!wait_turn(first, 1))
		return;
	if (is_struck(first) || t->for_home)
		bulk_drop(b);
	else
		bulk_give_turn(b, first);
	while ((pg_atomic_read_u32(&b->state) == BULK_TURN ||
			pg_atomic_read_u32(&b->state) == BULK_DROPPED) &&
		   !is_finished(first))
	{
		long visit_ms = visits_serve();

		CHECK_FOR_INTERRUPTS();
		latch_wait(visit_ms >= 0 ? visit_ms : 1000, PG_WAIT_EXTENSION);
	}
	if (pg_atomic_read_u64(&nodedb_shared->turn) != first)
		return;
	t->bulk = 0;
	/* One that was dropped may work on something else already. */
	pg_atomic_compare_exchange_u32(&b->state, &failed, BULK_FREE);
}

/* ---- life ---- */

static void at_exit(int code, Datum arg)
{
	parallel_abort();
	if (my_database == DATABASE_ID_HOME)
	{
		nodedb_shared->applier_latch = NULL;
		nodedb_shared->applier_pgprocno = -1;
		worker_leave(&nodedb_shared->applier_pid);
	}
	forget_batch();
	end_replaying();
}

/* PostgreSQL releases session locks at exit only if a transaction is open. visits.c holds some. */
static void release_table_locks(int code, Datum arg)
{
	LockReleaseAll(DEFAULT_LOCKMETHOD, true);
}

/*
 * Find the appliers' first open ticket, and count the consecutive ones of this database. A batch of
 * several tickets has at most `max` entries.
 */
static uint32 next_batch(uint64 *first, uint32 max)
{
	uint32 entries = 0;
	uint64 end = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	uint64 t = pg_atomic_read_u64(&nodedb_shared->turn);
	uint32 n = 0;

	pg_read_barrier();
	while (t < end && pg_atomic_read_u32(&nodedb_tickets[t % TICKETS].owner) != TICKET_APPLIER)
		t++;
	*first = t;
	while (n < max && t + n < end &&
		   pg_atomic_read_u32(&nodedb_tickets[(t + n) % TICKETS].owner) == TICKET_APPLIER &&
		   nodedb_tickets[(t + n) % TICKETS].database == my_database)
	{
		if (nodedb_tickets[(t + n) % TICKETS].bulk != 0)
			return Max(n, 1); /* alone */
		entries += nodedb_tickets[(t + n) % TICKETS].n_parts;
		if (n > 0 && entries > max)
			break;
		n++;
	}
	return n;
}

/* Like next_batch(). If there is a batch, the caller must call end_replaying() afterwards. */
static uint32 claim_batch(uint64 *first)
{
	uint32 max =
		retry.single || stuck_now() || !logical_batch_is_allowed() ? 1 : nodedb_apply_batch;
	uint32 n;

	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED ||
		damage_tables_are_discarded())
		return 0;
	if (my_database == DATABASE_ID_HOME && nodedb_shared->several_databases)
		adopt_orphaned_ticket();
	if (next_batch(first, 1) == 0 || !begin_replaying())
		return 0;
	n = next_batch(first, max);
	if (n == 0)
		end_replaying();
	return n;
}

/*
 * A slot may already describe its next transaction. In that case, its ticket has either committed or
 * been handed over, and invariant 2 covers the latter.
 */
static bool follows_open_schema_change(uint64 first)
{
	for (uint64 ticket = pg_atomic_read_u64(&nodedb_shared->turn); ticket < first; ticket++)
		if (nodedb_slots[nodedb_tickets[ticket % TICKETS].slot].changes_schema)
			return true;
	return false;
}

static bool needs_this_applier(uint64 first)
{
	return retry.single || stuck_now() || first <= alone_ticket || first <= struck_ticket;
}

static void load_other_ledger(void *arg)
{
	apply_active = true;
	ledger_load();
}

/* Without a ledger the node cannot start. The applier exits and retries, and status() says why. */
static void load_ledger_of(Oid database)
{
	char *name = get_database_name(database);
	MemoryContext context = CurrentMemoryContext;

	PG_TRY();
	{
		databases_run(database, load_other_ledger, NULL, 0);
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
		snprintf(nodedb_shared->state_text, sizeof(nodedb_shared->state_text),
				 "could not read the ledger of database \"%s\": %s", name != NULL ? name : "?",
				 error->message);
		LWLockRelease(nodedb_shared->status_lock);
		PG_RE_THROW();
	}
	PG_END_TRY();
}

static void load_ledgers(void)
{
	List *databases;

	StartTransactionCommand();
	databases = databases_list();
	for (int i = 1; i < list_length(databases); i++)
		load_ledger_of(list_nth_oid(databases, i));
	ledger_load();
	CommitTransactionCommand();
}

static void start_home_applier(void)
{
	NodedbShared *s = nodedb_shared;

	s->home_database = MyDatabaseId;
	if (!s->ledger_ready)
	{
		load_ledgers();
		s->ledger_ready = true;
		nodedb_wake(&s->raft_latch);
	}
	s->applier_pgprocno = pg_procno(MyProc);
	s->applier_latch = MyLatch;
}

void nodedb_applier_main(Oid database, MemoryContext context)
{
	NodedbShared *s = nodedb_shared;

	my_database = database;
	if (my_database != DATABASE_ID_HOME)
		database_worker_attach(WORKER_APPLIER, my_database);
	else
		worker_claim_or_exit(&s->applier_pid);
	before_shmem_exit(at_exit, (Datum) 0);
	on_shmem_exit(release_table_locks, (Datum) 0);
	replay_init();
	StartTransactionCommand();
	my_database_name = MemoryContextStrdup(TopMemoryContext, get_database_name(MyDatabaseId));
	CommitTransactionCommand();
	apply_can_ask_alone = true;

	if (my_database == DATABASE_ID_HOME)
		start_home_applier();

	for (;;)
	{
		uint64 first;
		uint32 n;
		long visit_ms;

		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		CHECK_FOR_INTERRUPTS();
		background_reload_config();
		background_report_statistics();
		(void) database_worker_take_requests();
		visit_ms = visits_serve();
		n = claim_batch(&first);
		if (n == 0)
		{
			long idle_ms = database_worker_pause(true, visits_are_open());

			parallel_note_idle();
			pgstat_report_activity(STATE_IDLE, NULL);
			latch_wait(visit_ms >= 0 ? visit_ms : Min(idle_ms, IDLE_MS), wait_events[WAIT_APPLIER]);
			continue;
		}
		pg_atomic_write_u64(&s->applier_ticket, first);
		pg_memory_barrier(); /* the guard sets guard_asleep before it reads applier_ticket */
		if (pg_atomic_read_u32(&s->guard_asleep) != 0)
			nodedb_wake(&s->guard_latch);

		/* The switch would ask for it by a rollback, which lets the waiting writers in. */
		if (ddl_switch_is_prepared() && visits_hold_locks())
			alone_ticket = first;
		if (follows_open_schema_change(first))
			alone_ticket = first;
		if (nodedb_tickets[first % TICKETS].bulk != 0)
			apply_by_bulk(first);
		else if (needs_this_applier(first) || !parallel_apply(my_database, &n))
			apply_or_recover(first, until_alone(first, n), context);
		stuck_forget_if_passed();
		end_replaying();
		if (retry.tries == 0)
			(void) database_worker_pause(false, visits_are_open());
	}
}
