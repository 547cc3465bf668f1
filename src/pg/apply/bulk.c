/*
 * bulk.c: the background workers that replay large transactions of other nodes ahead of their turn, so that nobody has to wait at the turnstile meanwhile.
 *
 * Each works on one transaction at a time: in a local transaction it replays the pieces that the raft worker shows it, as they come. The origin proposes the
 * TXN when the nodes have told that they are through (wait.c), at most a while later. When the TXN's ticket stands at the turnstile, the applier, whose
 * ticket it is, gives it the turn: it looks whether the TXN names these very pieces, writes the ledger row and commits. What it has done until then is
 * seen by nobody, and no transaction depends on it: whatever goes wrong, it rolls back, and the applier replays the entry as it does any other.
 *
 * A transaction over several groups has pieces in several logs, which do not wait for each other: they are replayed as they come, for between the parts there is no
 * order (capture/parts.h). MARKERs stand for the TXN, each names the pieces of its group.
 *
 * Why the rows are the right ones. Let b be the base of a group's chunks, T the index of its TXN or MARKER. The origin sampled b when it held all locks of the transaction, and
 * no piece of the group is replayed before the group's watermark has reached b. So what an entry up to b did to rows, values and tables of this part is there. Behind b there
 * are no such entries if it commits: between b and the part's base one would have needed a lock that the origin held until it had proposed (docs/internals/rules.md, "Locks and keys"), and
 * behind that base the certifier refuses; up to the OUTCOME it refuses them as well, for the MARKER owns its keys. Changes of local transactions that are not committed are waited for, as the applier does. They
 * roll back in the end, or commit with an entry behind b: then it is this transaction that does not commit.
 *
 * An early chunk (session/commit_chunks.c) has a base of its own, sampled when the origin held the locks of all records up to that chunk's end. The argument holds for each
 * such prefix, because the origin keeps those locks until it has proposed. If it releases some by a rollback to a savepoint, its TXN names other chunks.
 *
 * A schema change among it is replayed ahead as well. Its reservation stands below b (docs/internals/rules.md, "Several data groups"), and from there to its end no schema change that could alter its result and no change of the tables that
 * it reserved commits: so the catalogs here at b, and those tables, are what it will find at its turn. What it locks without a reservation (CASCADE) is as any lock, below. Sessions of this
 * node wait for these tables from then on, as those of the origin do. With several data groups all of its body is in one group's log (capture/parts.h), so that the base of
 * its pieces says nothing about tables of the others. It is then replayed only at the origin's request, which has a base for each group.
 *
 * The origin makes that request for every schema change, however small, and waits for the result (preparation.h). The bulk applier then finishes the body and its deferred checks before
 * its turn, and reports how that went (bulk_prepare.c).
 *
 * Why nobody waits for it for ever. It holds locks before its turn. An entry that needs one of them conflicts with it, so it will not commit: the guard
 * tells it to give way like any local transaction that is in the applier's way. A lock that is no certification conflict costs no more than the
 * work. Local transactions wait for it as they would for a local one, and it for them: PostgreSQL's deadlock check sees both. At its turn the guard takes
 * it for the applier and frees it. While it has the turn the applier holds no lock and waits for it alone. While the origin is not committing yet, it
 * yields to anybody who waits for it (bulk_yield.c).
 *
 * Invariants:
 * 1. It commits only in state TURN, with the ledger rows, and moves the turnstile itself; the applier touches the ticket again only when the state says that it is
 *    over. A FAILED that was told is true: its transaction was rolled back before.
 * 2. It commits only what the TXN, or the MARKERs, name: the same chunks in the same order, all of them; or the very bytes that the origin's request had.
 * 3. Unless the origin has asked, rows whose arrival has effects before a commit (nodedb's own tables) are not replayed ahead, nor are schema changes where there are several data groups.
 * 4. A process that ends, however, leaves the slot as its transaction is: PostgreSQL restarts all of the server when one dies without a word.
 *
 * What if ... it is killed: as invariant 4. The applier ends while it has the turn: the next one finds the ticket, and waits for the same state. The node
 * restarts: pieces above what its tables hold are gathered again when the first of them is among these; else the applier replays all. Two large transactions
 * conflict: the second waits for the first's rows until that ends, and then its own TXN is refused. All bulk appliers are at work: a further
 * transaction waits before its commit (raft_worker/bulk_pool.h). The log is damaged at a piece: it gives up, and the applier finds the same and says so.
 */
#include "bulk.h"
#include "bulk_prepare.h"
#include "capture/value_names.h"
#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "state/commit/ledger.h"
#include "state/replica/move_state.h"
#include "lending.h"
#include "placement.h"
#include "state/commit/notifications.h"
#include "replay.h"
#include "replay_steps.h"

#include "stop_event.h"
#include "state/applier/stuck.h"
#include "transaction_end.h"
#include "wait.h"
#include "state/worker/worker_slots.h"
#include "apply.h"
#include "state/worker/background.h"
#include "state/replica/snapshot_history.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "storage/procsignal.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/wait_event.h"

#define SCARCE_IDLE_MS 100		/* how long it keeps a worker slot that others may need */

static NodedbBulk *mine = NULL;
static Oid	my_database;		/* database ID */

/* Of the local transaction that is to commit, or has. */
static struct
{
	bool		committing;
	bool		committed;
} now;

Size
bulk_shmem_size(void)
{
	return mul_size(bulk_count(), MAXALIGN(sizeof(NodedbBulk)));
}

void
bulk_shmem_init(void *at, bool found)
{
	nodedb_bulks = at;
	for (int i = 0; !found && i < bulk_count(); i++)
	{
		pg_atomic_init_u32(&nodedb_bulks[i].state, BULK_FREE);
		pg_atomic_init_u32(&nodedb_bulks[i].n_pieces, 0);
		pg_atomic_init_u32(&nodedb_bulks[i].n_done, 0);
	}
}

void
bulk_give_turn(NodedbBulk *b, uint64 ticket)
{
	uint32		open = BULK_OPEN;

	b->ticket = ticket;
	pg_write_barrier();
	pg_atomic_compare_exchange_u32(&b->state, &open, BULK_TURN);
	nodedb_wake(&b->latch);
}

void
bulk_drop(NodedbBulk *b)
{
	uint32		open = BULK_OPEN;

	pg_atomic_compare_exchange_u32(&b->state, &open, BULK_DROPPED);
	nodedb_wake(&b->latch);
}

bool
bulk_find_origin(int pid, NdNodeId *node, int *origin_pid)
{
	for (NodedbBulk *b = nodedb_bulks; b < nodedb_bulks + bulk_count(); b++)
		if (b->pid == pid && pg_atomic_read_u32(&b->state) == BULK_OPEN && b->prepares)
		{
			pg_read_barrier();
			*node = b->txn.node;
			*origin_pid = b->request.origin_pid;
			return true;
		}
	return false;
}

/* The counters are about large transactions, and not about small schema changes. */
static bool
is_counted(void)
{
	return !mine->prepares || mine->request.n_pieces >= BULK_PIECES_MIN;
}

/* ---- pieces ---- */

/* ereports when there is no use in going on. */
static BulkState
look(void)
{
	BulkState	state = (BulkState) pg_atomic_read_u32(&mine->state);

	pg_read_barrier();
	if (state == BULK_DROPPED)
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED), errmsg("the transaction did not commit")));
	/* Its locks would block the repair of a stuck node. */
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED || stuck_now())
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED), errmsg("this node has stopped applying the replicated log")));
	bulk_prepare_adjust(mine, state);
	return state;
}

static void
nap(long ms)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms, PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

/* At the turnstile everything below is there, though the watermark may stand lower. */
static void
wait_base(const BulkPiece *piece)
{
	uint64		unsettled;

	while (look() != BULK_TURN && nodedb_watermark(piece->group) < piece->base)
		nap(10);
	/* The commit that moved the watermark may not have sent its invalidations yet. */
	unsettled = wait_unsettled_ticket();
	while (unsettled != 0 && wait_unsettled_ticket() == unsettled && look() != BULK_TURN)
		nap(1);
}

/* What is replayed of a group. */
typedef struct Part
{
	NdGroupId	group;
	ApplyBody  *body;
	List	   *indexes;		/* uint64 *: of the pieces */
	bool		from_request;	/* instead, it has replayed the body in the request */
} Part;

typedef struct Parts
{
	uint32		n;
	uint32		cap;
	Part	   *parts;
	StringInfoData definitions;
} Parts;

static ApplyBody *
begin_body(Parts *all, NdGroupId group)
{
	ApplyBody  *body = apply_begin(NULL);

	apply_keep_definitions(body, &all->definitions);
	if (!move_group_is_applied(group))
		apply_ignore_tables(body);
	return body;
}

static Part *
part_of(Parts *all, NdGroupId group, bool has_pieces)
{
	Part	   *found = NULL;

	for (uint32 i = 0; found == NULL && i < all->n; i++)
		if (all->parts[i].group == group)
			found = &all->parts[i];
	/* Before its turn it cannot ignore the group's tables, because they may be loaded meanwhile. */
	if ((has_pieces || found != NULL) && !move_group_is_applied(group))
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED), errmsg("this node has no replica of data group %u", group)));
	if (found != NULL)
		return found;
	if (all->n == all->cap)
	{
		all->cap = Max(8, all->cap * 2);
		all->parts = all->parts == NULL ? palloc(all->cap * sizeof(Part)) : repalloc(all->parts, all->cap * sizeof(Part));
	}
	all->parts[all->n] = (Part) {.group = group, .body = begin_body(all, group)};
	return &all->parts[all->n++];
}

/* An entry's body, once. */
typedef struct EntryReader
{
	NdGroupId	group;
	uint64		index;
	uint64		term;
	StorePosition position;
	const Part *names;			/* the TXN or MARKER: it must name the pieces of this part */
	bool		done;
} EntryReader;

/* Invariant 2. */
static bool
names_the_pieces(const Part *part, const EntryHeader *header)
{
	uint64	   *chunks;
	bool		right = (header->kind == ENTRY_TXN || header->kind == ENTRY_MARKER) && txnid_compare(header->txn, mine->txn) == 0;

	chunks = palloc(sizeof(uint64) * Max(1, header->n_chunks));
	entry_chunks(header, chunks);
	right &= header->n_chunks == list_length(part->indexes);
	for (int i = 0; right && i < list_length(part->indexes); i++)
		right = chunks[i] == *(uint64 *) list_nth(part->indexes, i);
	pfree(chunks);
	if (part->from_request)
		right = right && header->body_len == mine->request.body_len && memcmp(header->body, mine->request.body, header->body_len) == 0;
	return right;
}

static bool
fetch_entry(void *ctx, StringInfo buf)
{
	EntryReader *r = ctx;
	NdBuf		payload;
	EntryHeader header;
	bool		right;

	if (r->done)
		return false;
	r->done = true;
	replay_read(r->position, r->group, r->index, r->term, &payload, &header);
	right = r->names == NULL || names_the_pieces(r->names, &header);
	if (right && (r->names == NULL || !r->names->from_request))
		appendBinaryStringInfo(buf, (const char *) header.body, header.body_len);
	nd_buf_free(&payload);
	if (!right)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("the transaction refers to different chunks than those that were applied")));
	return true;
}

static bool
fetch_request(void *ctx, StringInfo buf)
{
	Part	   *part = ctx;

	if (part->from_request)
		return false;
	part->from_request = true;
	appendBinaryStringInfo(buf, mine->request.body, (int) mine->request.total_len);
	return true;
}

static void
feed_part(Part *part, const BulkPiece *piece, bool first, ApplyFetch fetch, void *ctx)
{
	wait_base(piece);
	/* The origin may have used a table or an enum label that is newer than the previous piece. */
	AcceptInvalidationMessages();
	InvalidateCatalogSnapshot();
	if (first)
		STOP_EVENT("bulk-read");
	/* At its turn it is the applier: who is in its way can be told of which table. */
	apply_ahead = look() != BULK_TURN;
	apply_feed(part->body, fetch, ctx);
	apply_release_pins(part->body);
}

static void
replay_piece(Parts *all, uint32 number)
{
	const BulkPiece *piece = &mine->pieces[number % BULK_PIECES_MAX];
	EntryReader reader = {.group = piece->group, .index = piece->index, .term = piece->term, .position = piece->position};
	Part	   *part = part_of(all, piece->group, true);
	uint64	   *index = palloc(sizeof(uint64));

	*index = piece->index;
	part->indexes = lappend(part->indexes, index);
	feed_part(part, piece, number == 0, fetch_entry, &reader);
}

/* A schema change has its whole body in one group. Its entry adds nothing, but is read into a new body like any other. */
static void
finish_preparing(Parts *all)
{
	Part	   *part = part_of(all, PLACEMENT_DEFAULT, true);

	if (mine->request.n_pieces == 0)
	{
		lending_borrow(mine);
		feed_part(part, &(BulkPiece) {.group = part->group}, true, fetch_request, part);
	}
	(void) apply_end(part->body);
	part->body = begin_body(all, part->group);
	bulk_prepare_succeed(mine, &all->definitions);
	InvalidateCatalogSnapshot();
}

/* Until it is our turn, and all pieces are replayed. */
static void
replay_pieces(Parts *all)
{
	uint32		next = 0;

	for (;;)
	{
		BulkState	state = look();

		/* But for a record that is cut in two, and rows that wait to be inserted together, all below is replayed. */
		(void) pg_atomic_exchange_u32(&mine->n_done, next);
		if (apply_prepares && !mine->prepared && next == mine->request.n_pieces)
		{
			finish_preparing(all);
			continue;
		}
		if (next > 0)
			nodedb_wake(&nodedb_shared->raft_latch);
		if (next < pg_atomic_read_u32(&mine->n_pieces))
		{
			pg_read_barrier();
			replay_piece(all, next++);
			continue;
		}
		if (state == BULK_TURN)
			return;
		STOP_EVENT("bulk-waits");
		nap(1000);
	}
}

/* What the TXN itself carries, or the MARKERs. */
static void
replay_rest(Parts *all)
{
	const NodedbTicket *t = &nodedb_tickets[mine->ticket % TICKETS];

	apply_ahead = false;
	for (uint32 i = 0; i < t->n_parts; i++)
	{
		const NodedbPart *p = ticket_part(t, i);
		Part	   *part = part_of(all, p->group, false);
		EntryReader reader = {.group = p->group, .index = p->entry, .term = p->term, .position = p->position, .names = part};

		apply_feed(part->body, fetch_entry, &reader);
		(void) apply_end(part->body);
	}
	if (all->n != t->n_parts)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("the transaction has no entry in a group that contains some of its chunks")));
}

/* ---- one transaction ---- */

void
bulk_applier_at_xact(XactEvent event)
{
	uint64		ticket;

	if (mine == NULL)
		return;
	ticket = mine->ticket;
	if (event == XACT_EVENT_COMMIT && now.committing)
	{
		now.committed = true;
		pg_atomic_fetch_add_u64(&nodedb_shared->commits_applied, 1);
		pg_atomic_fetch_add_u64(&nodedb_shared->bulk_applied, is_counted());
		notifications_publish();
		nodedb_advance(ticket, 1);
	}
	else if (event == XACT_EVENT_ABORT && now.committing)
		pg_atomic_compare_exchange_u64(&nodedb_shared->applier_committing, &ticket, 0);
	if (event == XACT_EVENT_ABORT)
		notifications_forget();
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		now.committing = false;
}

/* The local transaction is over: say how. */
static void
leave(void)
{
	uint32		state = pg_atomic_read_u32(&mine->state);
	bool		counted = is_counted();

	if (now.committed)
		pg_atomic_write_u32(&mine->state, BULK_FREE);
	else
	{
		while (state != BULK_FREE && state != BULK_FAILED &&
			   !pg_atomic_compare_exchange_u32(&mine->state, &state, state == BULK_DROPPED ? BULK_FREE : BULK_FAILED))
			;
		pg_atomic_fetch_add_u64(&nodedb_shared->bulk_given_up, counted && state != BULK_FREE && state != BULK_FAILED);
	}
	now.committed = false;
	database_workers_wake_next_applier();
	nodedb_wake(&nodedb_shared->raft_latch);
}

static void
replay(void)
{
	Parts		all = {0};
	uint64		ticket;

	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	initStringInfo(&all.definitions);
	bulk_prepare_begin(mine);
	value_names_watch_resolved();
	database_workers_wake_applier(my_database); /* it may hold the transaction's table locks (lending.c) */
	pgstat_report_activity(STATE_RUNNING, psprintf(mine->prepares ? "preparing a schema change of node %u" : "replaying a large transaction of node %u", mine->txn.node));
	replay_pieces(&all);
	value_names_check_resolved();
	replay_rest(&all);
	ticket = mine->ticket;
	ledger_insert_tickets(ticket, 1);
	STOP_EVENT("bulk-commit");
	if (!is_counted())
		STOP_EVENT("apply-commit");
	notifications_write();
	snapshot_history_note_commit(ticket);
	now.committing = true;
	pg_atomic_write_u64(&nodedb_shared->applier_committing, ticket);
	CommitTransactionCommand();
	/* The applier may be at its next batch already. */
	pg_atomic_compare_exchange_u64(&nodedb_shared->applier_committing, &ticket, 0);
}

static void
replay_or_give_up(MemoryContext context)
{
	ErrorData  *edata = replay_try(replay, context);

	if (edata != NULL)
		bulk_prepare_fail(mine, edata);
	if (edata != NULL && mine->prepares)
		ereport(mine->failure.result == PREPARE_NO ? LOG : DEBUG1,
				(errmsg("nodedb: could not prepare a schema change of node %u: %s", mine->txn.node, edata->message)));
	else if (edata != NULL)
		ereport(edata->sqlerrcode == ERRCODE_QUERY_CANCELED || mine->early ? DEBUG1 : LOG,
				(errmsg("nodedb: could not apply a large transaction of node %u speculatively: %s", mine->txn.node, edata->message)));
	pgstat_report_activity(STATE_IDLE, NULL);
	(void) pgstat_report_stat(true);
	bulk_prepare_adjust(mine, BULK_FREE);
	leave();
}

/* ---- life ---- */

static void
at_exit(int code, Datum arg)
{
	/* Invariant 1: PostgreSQL would roll back only behind us. */
	AbortOutOfAnyTransaction();
	if (!mine->retired)
		leave();
	mine->latch = NULL;
	mine->pid = 0;
	nodedb_wake(&nodedb_shared->raft_latch);
}

static void
retire(void)
{
	mine->retired = true;
	proc_exit(0);
}

/* The home database keeps one process. */
static bool
stays_when_idle(void)
{
	for (NodedbBulk *b = nodedb_bulks; b < mine; b++)
		if (b->pid != 0 && b->database == DATABASE_ID_HOME)
			return false;
	return my_database == DATABASE_ID_HOME;
}

void
nodedb_bulk_main(Oid database, MemoryContext context)
{
	mine = &nodedb_bulks[(uint8) MyBgworkerEntry->bgw_extra[0]];
	my_database = database;
	before_shmem_exit(at_exit, (Datum) 0);
	(void) nodedb_my_slot();	/* so that the guard knows that nobody's last request stands there */
	replay_init();
	mine->pid = MyProcPid;
	mine->latch = MyLatch;
	HOLD_CANCEL_INTERRUPTS();	/* a cancel is for a transaction; between two it would end the process */

	for (;;)
	{
		BulkState	state;

		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		CHECK_FOR_INTERRUPTS();
		background_reload_config();
		state = (BulkState) pg_atomic_read_u32(&mine->state);
		pg_read_barrier();
		if (mine->database != my_database)
			retire();
		else if (state == BULK_OPEN || state == BULK_TURN)
			replay_or_give_up(context);
		else if (state == BULK_DROPPED)
			leave();
		else
		{
			bool		scarce = worker_slots_for_optional() < 0;
			int			timeout = !stays_when_idle() || scarce ? WL_TIMEOUT : 0;

			if (WaitLatch(MyLatch, WL_LATCH_SET | timeout | WL_EXIT_ON_PM_DEATH, scarce ? SCARCE_IDLE_MS : DATABASE_WORKER_IDLE_MS, PG_WAIT_EXTENSION) & WL_TIMEOUT)
				retire();
			ResetLatch(MyLatch);
		}
	}
}
