/*
 * commit.c: a transaction's way through the log: propose at pre-commit, await the verdict, commit in turn, hand over when that fails.
 *
 * Where an error may come from, and what it means:
 *   before the TXN request is submitted         nothing is in the log that could take effect: the error keeps its own code
 *   from the submission to the COMMIT callback  the entry may be committed: every error leaves as 40003 (an error context callback sets the
 *                                               code), and the ABORT callback gives the entry, or its ticket, to the applier
 *   verdict "abort", or "surely not sent"       a definite answer: 40001, or the reason
 *
 * Invariants:
 * 1. One base per transaction and group, sampled after all locks are held and after any ticket that was granted but is not published yet (docs/internals/rules.md, "Locks and keys").
 * 2. A granted ticket is either committed here or handed over, exactly once: handing over is a compare-and-swap of the ticket's owner.
 * 3. The ledger row stands in the same local transaction as the changes.
 * 4. A commit that carries a ticket never waits for a standby, and not for its WAL either, unless it also wrote local tables.
 * 5. A transaction is proposed again only after a verdict in the log, under a new id and with a new base.
 * 6. A ticket has only the parts whose groups are ready here. Without such a part there is no ticket and no ledger row, and the backend commits at the verdict (commit_remote.c).
 * 7. A commit's catalog invalidations are sent before the turnstile and the watermarks move.
 */
#include "commit_internal.h"
#include "commit_chunks.h"
#include "commit_prepare.h"
#include "commit_remote.h"

#include "state/member/adoption_state.h"
#include "state/commit/lock_sessions.h"
#include "stop_event.h"
#include "util/cancel_signal.h"
#include "util/commit_action.h"
#include "capture/value_names.h"
#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "state/commit/ledger.h"
#include "state/replica/replicas.h"
#include "state/commit/request_batch.h"
#include "state/commit/request_buffer.h"
#include "state/replica/routes.h"
#include "state/member/serving.h"
#include "state/commit/turnstile.h"
#include "state/commit/voided.h"
#include "state/commit/wal_mark.h"
#include "conflict.h"
#include "notify.h"
#include "read.h"
#include "reference.h"
#include "renamed_database.h"
#include "session_order.h"
#include "state/commit/throttle.h"
#include "wait.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/syncrep.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/predicate.h"
#include "storage/proc.h"
#include "capture/global_keys.h"
#include "placement.h"
#include "capture/range_keys.h"
#include "capture/readset.h"
#include "capture/writeset_internal.h"
#include "locks/acquire.h"
#include "locks/waiting.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"

#define COUNTER_RANDOM_BITS 24
#define CANCEL_WAIT_SHARE 10	/* of nodedb.commit_timeout */
#define PROPOSALS_MAX 4
#define YIELD_AFTER_MS 1000

/* The one commit of this backend that may be under way. Static: the ABORT callback must find it whatever was freed. */
static struct
{
	uint64		counter;		/* of the transaction id; 0 = none given yet */
	uint64		request;		/* newest request number */
	bool		fence;			/* the newest request is a fence's */
	bool		outcome_open;	/* a TXN or MARKER request was submitted and has no definite answer yet */
	bool		granted;
	uint64		ticket;			/* 0: none of its groups is ready here */
	bool		committing;		/* pre-commit has begun */
	uint32		in_logs;		/* groups with in_log */
	uint32		told_groups;	/* data groups that the id names which was told; 0: none was */
	uint16		reserves;		/* RESERVE entries proposed, for their sequence number */
	int			reserve_level;	/* of the (sub)transaction that reserved first; 0: nothing is reserved */
	bool		yields;			/* the newest RESERVE leaves the queue after YIELD_AFTER_MS */
	NdGroupId	queued_in;		/* the newest RESERVE may still stand in this group's queue; 0: none does */
	bool		local_write;
	bool		used_temporary;
	bool		schema_change;
	bool		awaited;		/* it ends when the connected nodes show it */
	uint64		index;			/* granted schema change, or awaited: of the entry in group 1 */
	bool		cancel_held;
	TimestampTz cancel_due;		/* when a held cancel or termination ends the wait; 0: none has come */
	bool		sync_saved;
	int			sync_commit;	/* value of synchronous_commit to restore */
	ErrorContextCallback context;
	bool		context_pushed;
} tx;

/* What the id has in one group. Of all data groups by number, in TopMemoryContext: the ABORT callback must find it. */
typedef struct InGroup
{
	bool		in_log;			/* a RESERVE or CHUNK of this id may be in the log: something of it stays there until a TXN, an OUTCOME or a CANCEL */
	bool		owns;			/* a RESERVE was granted */
	uint64		id_base;		/* applied here when the id was given: whatever becomes of it stands above */
	uint64		first_base;		/* base of the first entry of this id: a CANCEL that proves something must not have a later one */
} InGroup;

static InGroup *in_group = NULL;

const CommitLocks *commit_locks = NULL;

bool
commit_outcome_open(void)
{
	return tx.outcome_open;
}

void
session_note_local_write(void)
{
	tx.local_write = true;
}

/* ---- the transaction id ---- */

/*
 * The low bits are random, so that nobody ends another's transaction by guessing its id (outcome.c). With 40 bits left, an incarnation lasts for a million
 * transactions a second for twelve days.
 */
static uint64
new_counter(void)
{
	uint64		counter = pg_atomic_fetch_add_u64(&nodedb_shared->next_counter, 1) << COUNTER_RANDOM_BITS;
	static uint32 bits[64];		/* a call for each took a hundredth of a commit's processor time */
	static int	left = 0;

	if (left == 0)
	{
		if (!pg_strong_random(bits, sizeof(bits)))
			ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not generate a random transaction id")));
		left = lengthof(bits);
	}
	return counter | (bits[--left] & ((1 << COUNTER_RANDOM_BITS) - 1));
}

TxnId
commit_new_id(void)
{
	return (TxnId) {.node = nodedb_shared->self, .incarnation = nodedb_shared->incarnation, .counter = new_counter()};
}

TxnId
commit_txn_id(void)
{
	if (tx.counter == 0)
	{
		if (in_group == NULL)
			in_group = MemoryContextAllocZero(TopMemoryContext, nodedb_shared->max_groups * sizeof(InGroup));
		for (NdGroupId g = 1; g < pg_atomic_read_u32(&nodedb_shared->n_groups); g++)
			in_group[g].id_base = routes_known_index(g);
		tx.counter = new_counter();
		nodedb_my_slot()->counter = tx.counter;
	}
	return (TxnId) {.node = nodedb_shared->self, .incarnation = nodedb_shared->incarnation, .counter = tx.counter};
}

char *
commit_transaction_id(void)
{
	TxnId		id = commit_txn_id();
	StringInfoData text;

	tx.told_groups = parts_groups();
	initStringInfo(&text);
	appendStringInfo(&text, "%u.%u." UINT64_FORMAT, id.node, id.incarnation, id.counter);
	for (NdGroupId g = 1; g <= tx.told_groups; g++)
		appendStringInfo(&text, "." UINT64_FORMAT, in_group[g].id_base);
	return text.data;
}

/* ---- what the id leaves in the groups' logs ---- */

/* Before the submission of a CHUNK or RESERVE. */
static void
enter_log(NdGroupId group, uint64 base)
{
	if (in_group[group].in_log)
		return;
	in_group[group].in_log = true;
	in_group[group].first_base = base;
	tx.in_logs++;
}

static void
leave_log(NdGroupId group)
{
	tx.in_logs -= in_group[group].in_log;
	in_group[group].in_log = false;
	in_group[group].owns = false;
}

/* ---- 40003 for whatever goes wrong while the outcome is open ---- */

static int
hint_outcome(void)
{
	return errhint("The transaction may have been committed. Check with SELECT nodedb.transaction_status('%s') before you retry it.",
				   commit_transaction_id());
}

static void
outcome_context(void *arg)
{
	/* The callback also runs for log messages, such as that of a restore point. */
	if (!tx.outcome_open || geterrcode() == ERRCODE_SUCCESSFUL_COMPLETION || geterrcode() == ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN)
		return;
	errcode(ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN);
	hint_outcome();
}

static void
push_outcome_context(void)
{
	tx.context.callback = outcome_context;
	tx.context.arg = NULL;
	tx.context.previous = error_context_stack;
	error_context_stack = &tx.context;
	tx.context_pushed = true;
}

static void
pop_outcome_context(void)
{
	if (tx.context_pushed)
	{
		/* After an error the stack was unwound already; after a commit it is ours to pop. */
		if (error_context_stack == &tx.context)
			error_context_stack = tx.context.previous;
		tx.context_pushed = false;
	}
}

/* ---- requests ---- */

void
commit_check(NdBuf *buf)
{
	if (buf->failed)
	{
		nd_buf_free(buf);
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	}
}

void
commit_name_database(NdBuf *entry)
{
	entry_encode_database(entry, databases_current_id());
}

void
commit_check_database(void)
{
	if (databases_current_id() != DATABASE_ID_HOME && !databases_are_supported())
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot replicate this database until all nodes run nodedb 0.6 or later"),
				 errhint("Upgrade the remaining nodes, or use database \"%s\".", nodedb_database)));
}

/* Wait until the raft worker no longer reads the request buffer: an abandoned predecessor may still be queued. */
static void
wait_buffer_free(NodedbSlot *slot)
{
	while (pg_atomic_read_u32(&slot->queued) != 0)
	{
		nodedb_wake(&nodedb_shared->raft_latch);
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 1, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

/* Shows the newest request, which stands in the slot, to the raft worker. True: its list was empty. */
static bool
enqueue(NodedbSlot *slot, SlotState state)
{
	uint32		head;

	pg_write_barrier();
	pg_atomic_write_u64(&slot->word, slot_word(tx.request, state));
	pg_atomic_write_u32(&slot->queued, 1);
	head = pg_atomic_read_u32(&nodedb_shared->queue_head);
	do
		slot->next_queued = head;
	while (!pg_atomic_compare_exchange_u32(&nodedb_shared->queue_head, &head, (uint32) (slot - nodedb_slots) + 1));
	return head == 0;
}

/* Header and a piece of the body, copied into the request buffer; then SUBMITTED and linked. */
static void
submit(EntryKind kind, NdGroupId group, NdBuf *header, uint64 body_offset, uint64 body_len)
{
	NodedbSlot *slot = nodedb_my_slot();
	Size		len = header->len + body_len;
	char	   *to;
	bool		is_first;

	check_raft_worker();
	commit_chunks_settle();
	wait_buffer_free(slot);
	to = request_buffer_reserve(slot, len);
	memcpy(to, header->data, header->len);
	if (body_len > 0)
		writeset_read(body_offset, to + header->len, body_len);

	slot->group = group;
	slot->kind = kind;
	slot->only_term = kind == ENTRY_TXN ? read_deferred_term(group) : 0;
	slot->timeout_ms = nodedb_commit_timeout;
	slot->len = len;
	if ((kind == ENTRY_TXN || kind == ENTRY_MARKER || kind == ENTRY_CHUNK) && !tx.fence)
		throttle_note_entry(len);
	tx.request = (pg_atomic_read_u64(&slot->word) >> 8) + 1;
	if ((kind == ENTRY_TXN || kind == ENTRY_MARKER) && !tx.fence)
	{
		tx.outcome_open = true;
		push_outcome_context();
	}
	/* Whoever finds the list empty wakes the worker; the others know that it has been woken and has not taken the list yet. */
	is_first = enqueue(slot, SLOT_SUBMITTED);
	if (!(kind == ENTRY_TXN ? request_batch_join() : request_batch_hurry()) && is_first)
		nodedb_wake(&nodedb_shared->raft_latch);
}

static bool
deadlocks_are_detected(NdGroupId group)
{
	return lock_owner_policy() != LOCK_POLICY_NONE && !(replicas_are_partial() && (tx.committing || replicas_group_is_remote(group)));
}

/*
 * For a RESERVE in the queue: how long the backend may sleep, or 0 if it has to give up. It waits like for any lock. Without the cluster's deadlock detector, which older members
 * lack, nodedb.commit_timeout ends the wait. So it does at commit in a partial cluster, where the detector also depends on each group's leader.
 */
static long
wait_in_queue(TimestampTz began)
{
	long		sleep_ms;

	session_check_doomed();
	lock_waiting_begin((LockWait) {.kind = LOCK_WAIT_RESERVATION, .alias = tx.counter, .mode = KEY_REL_EXCLUSIVE});
	sleep_ms = lock_waiting_check();
	if (tx.yields)
		return Min(sleep_ms, TimestampDifferenceMilliseconds(GetCurrentTimestamp(), TimestampTzPlusMilliseconds(began, YIELD_AFTER_MS)));
	if (deadlocks_are_detected(nodedb_my_slot()->group))
		return sleep_ms;
	return Min(sleep_ms, TimestampDifferenceMilliseconds(GetCurrentTimestamp(), TimestampTzPlusMilliseconds(began, nodedb_commit_timeout)));
}

static void
hold_cancel(bool held)
{
	if (held && !tx.cancel_held)
		HOLD_CANCEL_INTERRUPTS();
	else if (!held && tx.cancel_held)
		RESUME_CANCEL_INTERRUPTS();
	tx.cancel_held = held;
}

/*
 * Whether a termination waits for the commit, as a cancel always does. The applier could not restore node-local changes, and it would have to abort the waiters that a
 * schema change's rollback gives its table locks to.
 */
static bool
defers_termination(void)
{
	return tx.local_write || writeset_has_utility() || writeset_has_emptied();
}

/* How much longer the commit puts off a cancel or a termination. The first call starts that period. */
static long
grace_left_ms(void)
{
	TimestampTz now = GetCurrentTimestamp();
	bool		has_local_half = tx.local_write || tx.used_temporary;

	if (nodedb_shared->raft_latch == NULL || (ProcDiePending && !defers_termination()))
		return 0;
	if (tx.cancel_due == 0)
		tx.cancel_due = TimestampTzPlusMilliseconds(now, nodedb_commit_timeout / (has_local_half ? 1 : CANCEL_WAIT_SHARE));
	return TimestampDifferenceMilliseconds(now, tx.cancel_due);
}

/* Wait for the raft worker's answer to the newest request. SLOT_TAKEN: it waits in the queue of reservations, for too long. */
static SlotState
await_answer(void)
{
	NodedbSlot *slot = nodedb_my_slot();
	TimestampTz began = slot->kind == ENTRY_RESERVE ? GetCurrentTimestamp() : 0;

	for (;;)
	{
		SlotState	state = slot_state(pg_atomic_read_u64(&slot->word));
		bool		queued = began != 0 && session_reserve_waited();
		long		pause_ms = 1000;

		if (state == SLOT_GRANTED || state == SLOT_REFUSED || state == SLOT_FAILED)
		{
			pg_read_barrier();
			if (state != SLOT_GRANTED)
				hold_cancel(false);
			return state;
		}
		if (slot->demoted_request == tx.request)
			ereport(ERROR,
					(errcode(ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN),
					 errmsg("transaction was interrupted by replicated changes while waiting for the outcome of its commit"),
					 hint_outcome()));
		check_applying();
		if (tx.cancel_held && (QueryCancelPending || ProcDiePending))
		{
			pause_ms = Min(pause_ms, grace_left_ms());
			hold_cancel(pause_ms > 0);
		}
		if (!tx.cancel_held || !ProcDiePending)
			CHECK_FOR_INTERRUPTS();
		if (queued && (pause_ms = wait_in_queue(began)) == 0)
			return SLOT_TAKEN;
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, pause_ms, queued ? PG_WAIT_LOCK | LOCKTAG_OBJECT : wait_events[WAIT_COMMIT_LOG]);
		ResetLatch(MyLatch);
	}
}

void
commit_raise_failed(NdStatus reason)
{
	if (reason == ND_NOTLEADER)
		read_deferred_raise_lost();
	if (reason == ND_TOOBIG)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("transaction is too large for the replicated log"),
				 errhint("Split it into smaller transactions.")));
	if (reason == ND_FULL)
		ereport(ERROR,
				(errcode(ERRCODE_DISK_FULL),
				 errmsg("could not write to the replicated log: no space left on device"),
				 errhint("The transaction had no effect. Free up space on the log disk (nodedb.directory).")));
	if (reason == ND_COMPACTED)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access because a data group's log was replaced"),
				 errdetail("The transaction had no effect. The group was recovered, or this node fell too far behind in it."),
				 errhint("Retry the transaction.")));
	if (nodedb_sqlstate(reason) == ERRCODE_CANNOT_CONNECT_NOW && serving_lacks_sequencer())
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("could not reach a majority of the sequencer's nodes"),
				 errdetail("The transaction had no effect. Schema changes and transactions that span data groups need the sequencer."),
				 errhint(SERVING_SEQUENCER_REMEDY)));
	ereport(ERROR,
			(errcode(nodedb_sqlstate(reason)),
			 errmsg("could not reach a majority of the cluster's nodes within %d ms", nodedb_commit_timeout),
			 errdetail("The transaction had no effect (%s).", nd_status_text(reason)),
			 errhint("See nodedb.nodes and nodedb.groups. The node recovers automatically when a majority is reachable again. To wait longer, increase nodedb.commit_timeout.")));
}

/* The same, but names the data group if groups fail separately. */
static void
raise_failed_in(NdGroupId group, NdStatus reason)
{
	if (replicas_are_partial() && group > 1 && (reason == ND_NOLEADER || reason == ND_NOQUORUM))
		routes_raise_unavailable(group);
	commit_raise_failed(reason);
}

/* Answer of a request that is no TXN: true when it is in the log with verdict "commit". */
static bool
await_side_request(NdGroupId group)
{
	NodedbSlot *slot = nodedb_my_slot();
	SlotState	state = await_answer();

	lock_waiting_end();
	if (state == SLOT_FAILED)
		raise_failed_in(group, slot->failure);
	return state == SLOT_GRANTED;
}

/* ---- base ---- */

/*
 * Sample the base. A row lock may have been got from a transaction that is committed in PostgreSQL's eyes but has not advanced the turnstile yet:
 * its entry must be covered, else this transaction would abort for a change that it saw. Such a ticket is at the turnstile's head right now; it
 * passes in microseconds, unless its commit waits for WAL.
 */
uint64
commit_base(NdGroupId group)
{
	uint64		turn = pg_atomic_read_u64(&nodedb_shared->turn);

	if (replicas_group_is_remote(group))
		return commit_remote_base(group);
	if (turn < pg_atomic_read_u64(&nodedb_shared->tickets_end))
	{
		NodedbTicket *t = &nodedb_tickets[turn % TICKETS];

		if (pg_atomic_read_u32(&t->owner) == TICKET_LOCAL || pg_atomic_read_u64(&nodedb_shared->applier_committing) == turn)
			wait_turn_passed(turn);
	}
	return nodedb_watermark_exact(group);
}

/* ---- reservation ---- */

static void
submit_reserve(NdGroupId group, EntryKey *keys, uint32 n, ReserveWait wait)
{
	NdBuf		header;
	TxnId		id = commit_txn_id();
	uint64		base = commit_base(group);

	nd_buf_init(&header);
	if (entry_encode_header(&header, ENTRY_RESERVE, ++tx.reserves, id, base, keys, n, NULL, 0) != ND_OK)
		header.failed = true;
	if (wait != RESERVE_NO_WAIT)
		nd_buf_varint(&header, 0);	/* no age limit */
	if (wait >= RESERVE_WAIT)
		nd_buf_u8(&header, 1);	/* it waits even if it is an owner, perhaps by a wait that it has given up */
	commit_check(&header);
	if (tx.reserve_level == 0)
		tx.reserve_level = GetCurrentTransactionNestLevel();
	/* A long wait must not use up the numbers of the transaction's RESERVE entries. */
	tx.yields = wait == RESERVE_WAIT_YIELDING && deadlocks_are_detected(group) && tx.reserves < PG_UINT16_MAX / 4;
	enter_log(group, base);
	submit(ENTRY_RESERVE, group, &header, 0, 0);
	tx.queued_in = group;
	nd_buf_free(&header);
}

bool
session_reserve(NdGroupId group, EntryKey *keys, uint32 n, bool queues)
{
	return commit_reserve(group, keys, n, queues ? RESERVE_WAIT_UNLESS_OWNER : RESERVE_NO_WAIT);
}

bool
commit_reserve(NdGroupId group, EntryKey *keys, uint32 n, ReserveWait wait)
{
	uint64		index;

	submit_reserve(group, keys, n, wait);
	/* A request that does not wait ends the earlier one's place in the queue. To lock_timeout, it is all one wait. */
	while (tx.yields && await_answer() == SLOT_TAKEN)
	{
		submit_reserve(group, keys, n, RESERVE_NO_WAIT);
		if (await_answer() == SLOT_REFUSED && nodedb_my_slot()->verdict.kind == VERDICT_ABORT_RESERVED)
			submit_reserve(group, keys, n, wait);
	}
	/* One that leaves the queue unserved is ended by its transaction's next entry: TXN, or CANCEL. Should its turn come before, no harm. */
	if (!await_side_request(group))
	{
		if (nodedb_my_slot()->verdict.kind == VERDICT_ABORT_CANCELLED && slot_state(pg_atomic_read_u64(&nodedb_my_slot()->word)) == SLOT_REFUSED)
			conflict_raise_refused(&nodedb_my_slot()->verdict, group);
		if (slot_state(pg_atomic_read_u64(&nodedb_my_slot()->word)) == SLOT_REFUSED)
			tx.queued_in = 0;
		return false;
	}
	tx.queued_in = 0;
	in_group[group].owns = true;
	index = nodedb_my_slot()->index;
	if (replicas_group_is_remote(group))
		commit_remote_reserved(group, index);
	else
		wait_watermark(group, index, nodedb_commit_timeout);
	STOP_EVENT("reserved");
	return true;
}

bool
session_reserve_waited(void)
{
	return pg_atomic_read_u64(&nodedb_my_slot()->queued_request) == tx.request;
}

/*
 * Submits without an error; false: it could not. To the raft worker every request that nobody waits
 * for (SLOT_ABANDONED) is a CANCEL, whatever it holds.
 */
static bool
tell(EntryKind kind, NdGroupId group, NdBuf *request, SlotState state)
{
	NodedbSlot *slot = nodedb_my_slot();
	int			tries = 0;
	bool		told;

	if (request->failed || request->len > SLOT_INLINE_BYTES || nodedb_shared->raft_latch == NULL)
	{
		nd_buf_free(request);
		return false;
	}
	while (pg_atomic_read_u32(&slot->queued) != 0 && tries++ < 1000)
	{
		nodedb_wake(&nodedb_shared->raft_latch);
		pg_usleep(1000);		/* in an abort callback: no latch, no interrupts */
	}
	told = pg_atomic_read_u32(&slot->queued) == 0;
	if (told)
	{
		memcpy(request_buffer_reserve(slot, request->len), request->data, request->len);
		slot->group = group;
		slot->kind = kind;
		slot->timeout_ms = 60000;
		slot->len = request->len;
		tx.request = (pg_atomic_read_u64(&slot->word) >> 8) + 1;
		(void) enqueue(slot, state);
		nodedb_wake(&nodedb_shared->raft_latch);
	}
	nd_buf_free(request);
	return told;
}

/* Two sessions that ask for one id have two requests; 0 and the driver's own number are taken. */
static uint16
awaited_cancel_flags(void)
{
	return (uint16) (1 + (nodedb_my_slot() - nodedb_slots) % (NODE_CANCEL_FLAGS - 1));
}

static bool
propose_cancel(NdGroupId group, SlotState state)
{
	NdBuf		header;

	nd_buf_init(&header);
	if (entry_encode_header(&header, ENTRY_CANCEL, state == SLOT_SUBMITTED ? awaited_cancel_flags() : 0, commit_txn_id(), in_group[group].first_base,
							NULL, 0, NULL, 0) != ND_OK)
		header.failed = true;
	return tell(ENTRY_CANCEL, group, &header, state);
}

/*
 * Nobody here waits for the newest request any more: what comes of it, a ticket above all, is the applier's.
 */
static void
abandon(void)
{
	NodedbSlot *slot = nodedb_my_slot();
	uint64		word = pg_atomic_read_u64(&slot->word);

	while (slot_state(word) == SLOT_SUBMITTED || slot_state(word) == SLOT_TAKEN)
		if (pg_atomic_compare_exchange_u64(&slot->word, &word, slot_word(tx.request, SLOT_ABANDONED)))
			break;
	/* CHUNK, RESERVE and CANCEL are granted without a ticket. */
	if (slot_state(word) == SLOT_GRANTED && (slot->kind == ENTRY_TXN || slot->kind == ENTRY_MARKER))
	{
		uint64		ticket = slot->ticket;
		uint32		local = TICKET_LOCAL;

		if (ticket != 0)
		{
			pg_atomic_compare_exchange_u32(&nodedb_tickets[ticket % TICKETS].owner, &local, TICKET_APPLIER);
			pg_atomic_fetch_add_u64(&nodedb_shared->handed_over, !tx.fence);
			database_workers_wake_next_applier();
		}
		/* Else the guard would take the next transaction here for one that is about to commit. */
		pg_atomic_write_u64(&slot->word, slot_word(tx.request, SLOT_IDLE));
	}
}

/* True: the log has the request. Raises no error and serves no interrupt, but stops waiting for one. */
static bool
wait_for_grant_until(TimestampTz end)
{
	NodedbSlot *slot = nodedb_my_slot();
	SlotState	state;

	for (;;)
	{
		long		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);

		state = slot_state(pg_atomic_read_u64(&slot->word));
		if ((state != SLOT_SUBMITTED && state != SLOT_TAKEN) || left <= 0 || QueryCancelPending || ProcDiePending)
			break;
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, left, wait_events[WAIT_COMMIT_LOG]);
		ResetLatch(MyLatch);
	}
	abandon();
	SetLatch(MyLatch);			/* for whatever else has set it meanwhile */
	return state == SLOT_GRANTED;
}

/* Returns 0 if the end of this transaction must not wait. */
static TimestampTz
release_deadline(void)
{
	if (tx.outcome_open || proc_exit_inprogress || session_is_doomed())
		return 0;
	return TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout / CANCEL_WAIT_SHARE);
}

/*
 * Put a CANCEL of this id into the logs that have something of it: it frees reservations and chunks, and no later TXN or MARKER of the id can commit there. Right
 * also while the outcome is open: the first of them in the log wins.
 *
 * The end of a reservation is waited for: else the client's next statement, on another node, could
 * overtake it and get 40001. The wait is short, for the majority may be lost. A transaction that
 * stands in the applier's way does not wait.
 */
static void
give_up_id(void)
{
	TimestampTz end = tx.in_logs > 0 ? release_deadline() : 0;

	for (NdGroupId g = 1; tx.in_logs > 0 && g < nodedb_shared->max_groups; g++)
		if (in_group[g].in_log)
		{
			if (!in_group[g].owns || GetCurrentTimestamp() >= end || !propose_cancel(g, SLOT_SUBMITTED) || !wait_for_grant_until(end))
				(void) propose_cancel(g, SLOT_ABANDONED);
			leave_log(g);
		}
}

void
commit_ask(EntryKind kind, NdGroupId group, NdBuf *request)
{
	submit(kind, group, request, 0, 0);
	nd_buf_free(request);
}

void
commit_tell(NdGroupId group, NdBuf *request)
{
	if (tx.request != 0)
		abandon();
	(void) tell(ENTRY_CANCEL, group, request, SLOT_ABANDONED);
}

bool
commit_ask_in_abort(EntryKind kind, NdGroupId group, NdBuf *request)
{
	TimestampTz end = release_deadline();

	if (end == 0)
	{
		nd_buf_free(request);
		return false;
	}
	if (tx.request != 0)
		abandon();
	return tell(kind, group, request, SLOT_SUBMITTED) && wait_for_grant_until(end);
}

/* The transaction continues under another id. */
static void
forget_id(void)
{
	give_up_id();
	tx.counter = 0;
	nodedb_my_slot()->counter = 0;
	tx.reserve_level = 0;
	tx.queued_in = 0;
	commit_chunks_forget_id();
}

bool
commit_renew_id(void)
{
	if (tx.told_groups > 0 || tx.reserve_level > 0)
		return false;
	forget_id();
	return true;
}

void
commit_refresh_id_base(NdGroupId group)
{
	if (tx.told_groups == 0)
		in_group[group].id_base = in_group[group].first_base = routes_known_index(group);
}

bool
commit_owns_reservation(NdGroupId group)
{
	return in_group != NULL && in_group[group].owns;
}

uint64
commit_reserving(void)
{
	return tx.reserve_level > 0 ? tx.counter : 0;
}

/* A RESERVE without keys ends the wait of the earlier one, and leaves the id its older keys. */
static void
leave_queue(void)
{
	NdGroupId	group = tx.queued_in;
	NdBuf		header;

	tx.queued_in = 0;
	nd_buf_init(&header);
	if (entry_encode_header(&header, ENTRY_RESERVE, ++tx.reserves, commit_txn_id(), routes_known_index(group), NULL, 0, NULL, 0) != ND_OK)
		header.failed = true;
	commit_tell(group, &header);
}

/*
 * As a lock does, what was reserved in a subtransaction ends with it. Reservations are an id's, and end together: so only when none is older; and an id that somebody was told stays.
 */
void
commit_subxact(SubXactEvent event)
{
	int			level = GetCurrentTransactionNestLevel();

	if (event == SUBXACT_EVENT_COMMIT_SUB && tx.reserve_level >= level)
		tx.reserve_level = level - 1;
	else if (event == SUBXACT_EVENT_ABORT_SUB && tx.reserve_level >= level && tx.told_groups == 0)
	{
		abandon();
		forget_id();
	}
	else if (event == SUBXACT_EVENT_ABORT_SUB && tx.queued_in != 0)
		leave_queue();
}

/* ---- the outcome of another transaction ---- */

bool
commit_ask_outcome(TxnId id, NdGroupId group, uint64 base, Verdict *verdict)
{
	NodedbSlot *slot = nodedb_my_slot();
	NdBuf		header;

	nd_buf_init(&header);
	if (entry_encode_header(&header, ENTRY_CANCEL, awaited_cancel_flags(), id, base, NULL, 0, NULL, 0) != ND_OK)
		header.failed = true;
	commit_check(&header);
	submit(ENTRY_CANCEL, group, &header, 0, 0);
	nd_buf_free(&header);
	if (await_answer() == SLOT_FAILED)
		return false;
	*verdict = slot->verdict;
	return true;
}

/*
 * The sequencer did not take the request, but a copy of it may be under way (node_propose_several()): a CANCEL of the id in one of its groups decides. True: it came
 * first, so the transaction has no effect.
 */
static bool
settle(NdGroupId group)
{
	uint64		base = in_group[group].in_log ? in_group[group].first_base : in_group[group].id_base;
	Verdict		verdict;

	return commit_ask_outcome(commit_txn_id(), group, base, &verdict) && verdict.kind == VERDICT_NONE && verdict.by_index == 0;
}

static void
raise_no_room(NdStatus reason)
{
	if (reason == ND_TOOBIG)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("transaction over several data groups is too large for the sequencer"),
				 errhint("Split it into smaller transactions.")));
	ereport(ERROR,
			(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
			 errmsg("too many transactions over several data groups are in progress"),
			 errdetail("The sequencer has reached its limit for this role or for one of the data groups. The transaction had no effect."),
			 errhint("Retry the transaction. If the error persists, check nodedb.groups for a data group without a majority.")));
}

/* ---- fences ---- */

void
commit_fence_propose(void)
{
	NdBuf		request;

	nd_buf_init(&request);
	commit_several_fence((TxnId) {.node = nodedb_shared->self, .incarnation = nodedb_shared->incarnation, .counter = new_counter()}, &request);
	tx.fence = true;
	submit(ENTRY_MARKER, ND_GROUP_SEQUENCER, &request, 0, 0);
	nd_buf_free(&request);
}

FenceState
commit_fence_state(void)
{
	NodedbSlot *slot = nodedb_my_slot();
	SlotState	state = slot_state(pg_atomic_read_u64(&slot->word));

	pg_read_barrier();
	if (state == SLOT_REFUSED || state == SLOT_FAILED)
		tx.fence = false;
	if (state == SLOT_FAILED && (slot->failure == ND_BUSY || slot->failure == ND_TOOBIG))
		raise_no_room(slot->failure);
	if (state == SLOT_FAILED)
		commit_raise_failed(slot->failure);
	if (state == SLOT_REFUSED)
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("could not get a consistent snapshot of all data groups"),
				 slot->verdict.kind == VERDICT_ABORT_ELSEWHERE ? errdetail("Data group %u did not agree in time.", slot->verdict_group)
				 : errdetail("This node is too far behind in data group %u.", slot->verdict_group),
				 errhint("Retry the transaction, or check nodedb.groups. Reads with nodedb.read_consistency = strong do not need such a snapshot.")));
	if (state == SLOT_GRANTED && pg_atomic_read_u64(&nodedb_shared->turn) == slot->ticket)
		return FENCE_TURN;
	return slot->demoted_request == tx.request ? FENCE_DEMOTED : FENCE_OPEN;
}

bool
commit_fence_leave(void)
{
	if (!tx.fence)
		return false;
	abandon();
	tx.fence = false;
	return true;
}

/* ---- pre-commit ---- */

uint64
commit_submit_chunk(NdGroupId group, uint32 number, uint64 base, const char *head, Size head_len, uint64 offset, Size len)
{
	NdBuf		buf;

	nd_buf_init(&buf);
	commit_name_database(&buf);
	if (entry_encode_header(&buf, ENTRY_CHUNK, (uint16) (number & 0xffff), commit_txn_id(), base, NULL, 0, NULL, 0) != ND_OK)
		buf.failed = true;
	nd_buf_bytes(&buf, head, head_len);
	commit_check(&buf);
	enter_log(group, base);
	submit(ENTRY_CHUNK, group, &buf, offset, len);
	nd_buf_free(&buf);
	return tx.request;
}

uint64
commit_chunk(NdGroupId group, uint32 number, uint64 base, const char *head, Size head_len, uint64 offset, Size len)
{
	(void) commit_submit_chunk(group, number, base, head, head_len, offset, len);
	(void) await_side_request(group);
	return nodedb_my_slot()->index;
}

uint64
commit_read_base(NdGroupId group)
{
	uint64		searched = group == PLACEMENT_DEFAULT ? parts_search_base() : PG_UINT64_MAX;
	uint64		base;

	if (searched != PG_UINT64_MAX && !IsolationIsSerializable())
		return searched;
	if (!read_serial_base(group, &base))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot commit changes of a SERIALIZABLE transaction that read replicated tables under an imported snapshot"),
				 errhint("Use REPEATABLE READ with SET TRANSACTION SNAPSHOT, or READ ONLY.")));
	return Min(base, searched);
}

/*
 * A branch that has read nothing need not have reached the snapshot, so its base can be older. Reads
 * that are certified from that base are checked against more entries, which is safe.
 */
void
commit_encode_part(NdBuf *entry, const TxnPart *part, uint64 read_base, const EntryLocks *locks, const uint64 *chunks, uint32 n_chunks)
{
	uint64		base = commit_base(part->group);	/* before the strikes that are honoured (voided.h) */
	TxnPart		ranged = range_keys_add(part);

	value_names_check();
	renamed_database_check();
	nd_buf_init(entry);
	session_order_encode(entry, part->group);
	commit_name_database(entry);
	if (entry_encode_locked(entry, commit_honoured_strikes(part->group), locks, commit_txn_id(), base, ranged.keys, ranged.n_keys,
							Min(read_base, base), part->reads, part->n_reads, chunks, n_chunks) == ND_INVALID)
	{
		nd_buf_free(entry);
		elog(ERROR, "nodedb: the transaction's entry for data group %u is invalid", part->group);
	}
}

SlotState
commit_submit(EntryKind kind, NdGroupId group, NdBuf *header, uint64 offset, Size len)
{
	STOP_EVENT("before-propose");
	lock_owner_committing(tx.counter);
	submit(kind, group, header, offset, len);
	nd_buf_free(header);
	/* A cancel can no longer prevent the commit. It would only hide the outcome. */
	hold_cancel(true);
	STOP_EVENT("proposed");
	return await_answer();
}

static SlotState
propose_one(const TxnPart *part)
{
	uint64		body_len = writeset_body_len();
	uint64		read_base = part->n_reads > 0 ? commit_read_base(part->group) : 0;
	uint32		n_chunks;
	uint64		sent;
	uint64	   *chunks = commit_chunks_finish(part->group, &n_chunks, &sent);
	NdBuf		header;
	EntryLocks	locks;
	bool		locked = commit_locks != NULL && commit_locks->under(&locks);

	commit_reserve_tables(part, 1, n_chunks > 0);
	notify_wait(writeset_has_utility() ? NOTIFY_ALONE : NOTIFY_IN_TURN);
	session_enter_commit();
	commit_encode_part(&header, part, read_base, locked ? &locks : NULL, chunks, n_chunks);
	commit_check(&header);
	return commit_submit(ENTRY_TXN, part->group, &header, sent, body_len - sent);
}

/* The group of a proposal that has no majority, as far as this node knows, or 0. */
static NdGroupId
find_leaderless(const TxnPart *parts, uint32 n)
{
	for (uint32 i = 0; i < n; i++)
		if (routes_lacks_leader(parts[i].group))
			return parts[i].group;
	return n == 1 && replicas_are_partial() ? parts[0].group : 0;
}

static void
raise_unknown(NdGroupId group, NdStatus reason)
{
	if (reason == ND_COMPACTED)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN),
				 errmsg("could not determine whether the transaction was committed"),
				 errdetail("The transaction was proposed, but this node fell too far behind the other nodes to learn the result."),
				 hint_outcome()));
	ereport(ERROR,
			(errcode(ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN),
			 errmsg("could not determine within %d ms whether the transaction was committed", nodedb_commit_timeout),
			 group > 1 ? errdetail("The transaction was proposed, but contact with a majority of the replicas of data group %u was lost before they confirmed it.", group)
			 : errdetail("The transaction was proposed, but contact with a majority of the nodes was lost before they confirmed it."),
			 hint_outcome()));
}

/* A definite answer: errors keep their own code from here. */
static void
close_outcome(SlotState state, const TxnPart *parts, uint32 n)
{
	tx.outcome_open = false;
	pop_outcome_context();
	lock_owner_committing(0);
	for (uint32 i = 0; state == SLOT_REFUSED && !nodedb_my_slot()->lost_early && i < n; i++)
		leave_log(parts[i].group);	/* a verdict in the log ends whatever the id had there; one that was never sent does not */
}

/* The answer was not that the transaction is committed. */
static void
raise_refused(SlotState state, const TxnPart *parts, uint32 n)
{
	NodedbSlot *slot = nodedb_my_slot();
	NdStatus	reason = slot->failure;
	bool		no_room = n > 1 && (reason == ND_BUSY || reason == ND_TOOBIG);

	if (state == SLOT_FAILED && slot->outcome_unknown && !(no_room && settle(parts[0].group)))
		raise_unknown(find_leaderless(parts, n), reason);
	close_outcome(state, parts, n);
	if (state == SLOT_REFUSED && slot->verdict.kind == VERDICT_ABORT_ELSEWHERE && routes_lacks_leader(slot->verdict_group))
		routes_raise_unavailable(slot->verdict_group);
	if (state == SLOT_REFUSED)
		conflict_raise_refused(&slot->verdict, n > 1 ? slot->verdict_group : parts[0].group);
	if (no_room)
		raise_no_room(reason);
	raise_failed_in(find_leaderless(parts, n), reason);
}

/* A schema change would lose its reservation, and a client may ask for the outcome of an id that it was told. */
static bool
may_propose_again(const TxnPart *parts, uint32 n)
{
	NodedbSlot *slot = nodedb_my_slot();
	/* A prepared TRUNCATE has no reservation. */
	bool		changes_schema = writeset_has_utility() && (!writeset_has_emptied() || tx.reserve_level > 0);

	if (slot->verdict.kind == VERDICT_ABORT_CONFLICT && commit_remote_base_is_final(slot->verdict_group))
		return false;
	return !slot->lost_early && tx.told_groups == 0 && !changes_schema && !reference_needs_reservations() && commit_tables_refused(parts, n, &slot->verdict);
}

static SlotState
propose(TxnPart **parts, uint32 *n)
{
	for (int proposals = 1;; proposals++)
	{
		SlotState	state;

		if (*n > 1)
			commit_several_check(parts, n);
		session_order_prepare(*parts, *n);
		commit_remote_prepare(*parts, *n);
		state = *n == 1 ? propose_one(*parts) : commit_several(parts, n);
		if (state != SLOT_REFUSED || proposals == PROPOSALS_MAX || !may_propose_again(*parts, *n))
			return state;
		close_outcome(state, *parts, *n);
		forget_id();
		session_leave_commit();
		if (writeset_may_change_reference())
		{
			reference_before_commit();
			*parts = parts_make(n); /* there may be more groups now */
		}
	}
}

/* Reads of one group stand in its order, whatever else happens. */
static bool
reads_from_several(const TxnPart *parts, uint32 n)
{
	uint32		groups = 0;

	for (uint32 i = 0; i < n; i++)
		groups += parts[i].n_reads > 0;
	return groups > 1;
}

static void
commit_without_entry(void)
{
	read_deferred_confirm();
	if (commit_locks != NULL)
		commit_locks->alone();
	notify_wait(NOTIFY_ALONE);
}

static void
insert_ledger_rows(const TxnPart *parts, uint32 n)
{
	if (writeset_changes_schema())
		wal_mark_as_schema_change();
	if (n == 1)
	{
		tx.index = nodedb_my_slot()->index;
		ledger_insert(parts[0].group, tx.index);
	}
	else
	{
		ledger_insert_tickets(tx.ticket, 1);
		tx.index = ticket_part(&nodedb_tickets[tx.ticket % TICKETS], 0)->index;
	}
}

static void
await_turn(void)
{
	while (!turnstile_wait(tx.ticket, 1, 1000, wait_events[WAIT_COMMIT_TURN]))
	{
		if (nodedb_my_slot()->demoted_request == tx.request)
			ereport(ERROR,
					(errcode(ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN),
					 errmsg("transaction was interrupted by replicated changes while waiting to commit on this node"),
					 errdetail("The cluster has accepted the transaction, and this node will apply it from the replicated log."),
					 hint_outcome()));
		check_applying();
		if (!ProcDiePending || grace_left_ms() == 0)
			CHECK_FOR_INTERRUPTS();
	}
	/* Decided while it waited: the applier has its ticket now, and passes over it. */
	voided_check_parts(tx.ticket, commit_txn_id());
	if (voided_name_ticket(tx.ticket))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("transaction has no effect because most nodes cannot apply it"),
				 errhint("Compare this node's functions, libraries and node-local objects with those of the other nodes.")));
}

void
commit_pre_commit(bool used_temporary)
{
	NodedbSlot *slot;
	TxnPart    *parts;
	uint32		n;
	SlotState	state;
	MemoryContext old;

	if ((!writeset_has_ops() && !read_needs_certifying()) || (tx.told_groups == 0 && !writeset_has_utility() && adoption_commits_locally()))
	{
		commit_without_entry();
		return;
	}
	/* A replica that has stopped must not propose what it computed from a state that may be damaged. */
	check_applying();
	commit_check_database();
	session_check_doomed();
	/* What PostgreSQL would check after this callback and could still fail is checked before anything is proposed. */
	PreCommit_CheckForSerializationFailure();

	slot = nodedb_my_slot();
	old = MemoryContextSwitchTo(TopTransactionContext);
	tx.committing = true;
	tx.used_temporary = used_temporary;
	commit_prepare_begin();
	/* Only group 1 reaches every node, and is sure to give this backend a turn. */
	parts_include_default(replicas_are_partial() && (commit_action_is_set() || notify_is_pending()));
	if (writeset_has_ops())
	{
		reference_before_commit();
		renamed_database_take_key();
	}
	parts = parts_make(&n);
	if (!writeset_has_ops() && !reads_from_several(parts, n))
	{
		commit_without_entry();
		return;
	}
	/* Somebody may have been told "aborted" for tombstones in all groups that there were. */
	if (tx.told_groups > 0 && parts[n - 1].group > tx.told_groups)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access because data groups were added after the transaction ID was returned"),
				 errdetail("The ID covers %u data groups, but the transaction uses data group %u.", tx.told_groups, parts[n - 1].group),
				 errhint("Retry the transaction.")));
	lock_acquire_deferred();
	read_deferred_confirm_except(n == 1 ? parts[0].group : ND_GROUP_META);
	slot->changes_schema = writeset_has_utility();
	state = propose(&parts, &n);
	if (state != SLOT_GRANTED)
		raise_refused(state, parts, n);

	tx.granted = true;
	tx.ticket = slot->ticket;
	tx.schema_change = writeset_has_utility() || writeset_has_emptied();
	STOP_EVENT("granted");
	/* The entry is committed: a cancel would only move the work to the applier. Termination is still possible. */
	hold_cancel(true);
	for (uint32 i = 0; i < n; i++)
		leave_log(parts[i].group);
	commit_remote_granted(parts, n, slot->index);
	/* Opening the ledger can scan a catalog, which would serve the termination that was put off. */
	if (defers_termination())
		HOLD_INTERRUPTS();
	if (tx.ticket != 0)
		insert_ledger_rows(parts, n);
	if (defers_termination())
		RESUME_INTERRUPTS();
	/* The other nodes commit while this one does. */
	if (tx.schema_change && tx.ticket != 0 && nodedb_schema_wait > 0)
		(void) wait_shown(1, tx.index, 0);
	tx.sync_commit = synchronous_commit;
	tx.sync_saved = true;
	synchronous_commit = tx.local_write ? SYNCHRONOUS_COMMIT_LOCAL_FLUSH : SYNCHRONOUS_COMMIT_OFF;

	STOP_EVENT("before-turn");
	if (tx.ticket != 0)
		await_turn();
	notify_in_turn();
	tx.awaited = commit_action_run();
	STOP_EVENT("in-turn");
	MemoryContextSwitchTo(old);
}

/* ---- end ---- */

static void
end_of_transaction(void)
{
	if (tx.sync_saved)
		synchronous_commit = tx.sync_commit;
	pop_outcome_context();
	request_buffer_end_transaction();
	commit_action_forget();
	commit_tables_forget();
	commit_remote_forget();
	parts_include_default(false);
	if (tx.counter != 0)
		nodedb_my_slot()->counter = 0;	/* nobody works on this id any more (raft_worker/orphans.c) */
	memset(&tx, 0, sizeof(tx));
}

void
commit_done(void)
{
	if (tx.granted)
	{
		NodedbSlot *slot = nodedb_my_slot();

		STOP_EVENT("before-advance");
		/*
		 * Invariant 7. PostgreSQL would send them only after this callback, which may wait for other nodes. A command such as GRANT has no
		 * lock that keeps other processes from using their outdated caches meanwhile. PostgreSQL's own call then finds nothing to send.
		 */
		AtEOXact_Inval(true);
		tx.outcome_open = false;
		pg_atomic_fetch_add_u64(&nodedb_shared->commits_local, 1);
		if (tx.ticket != 0)
			nodedb_advance(tx.ticket, 1);
		pg_atomic_write_u64(&slot->word, slot_word(tx.request, SLOT_IDLE));
		if (tx.cancel_held)
		{
			RESUME_CANCEL_INTERRUPTS();
			cancel_signal_after_commit();
		}
		commit_remote_done(commit_txn_id());
		session_order_committed();
		/* Group 1's part shows when all others do: nodes apply them in one local transaction. */
		if ((tx.schema_change || tx.awaited) && nodedb_schema_wait > 0 && !wait_shown(1, tx.index, nodedb_schema_wait))
			ereport(NOTICE,
					(errmsg("the %s is committed, but is not yet visible on all nodes", tx.awaited ? "transaction" : "schema change"),
					 errdetail("The remaining nodes will apply it as soon as they can. See nodedb.nodes."),
					 errhint("To wait longer for them, increase nodedb.schema_wait.")));
	}
	if (commit_locks != NULL)
		commit_locks->committed();
	give_up_id();
	commit_chunks_end_transaction();
	lock_owner_end(tx.granted ? LOCK_END_COMMITTED : LOCK_END_NOTHING_PROPOSED);
	end_of_transaction();
}

/* PREPARE TRANSACTION of a transaction that used no distributed table, but may have reserved something. */
void
commit_prepared(void)
{
	lock_owner_end(LOCK_END_NOTHING_PROPOSED);
	give_up_id();
	end_of_transaction();
}

void
commit_aborted(void)
{
	if (tx.request != 0)
		abandon();
	give_up_id();
	commit_chunks_end_transaction();
	lock_owner_end(tx.outcome_open ? LOCK_END_UNKNOWN : LOCK_END_NOTHING_PROPOSED);
	if (commit_locks != NULL)
		commit_locks->aborted();
	end_of_transaction();
}
