/*
 * chunks.c: gathers the chunks of other nodes' transactions, gives those of large ones to bulk appliers, and says when one has ended.
 *
 * Owns the list of transactions with chunks whose ticket is to come, and starts the bulk appliers' processes, one per place, at its first use.
 *
 * Invariants:
 * 1. Chunks of a group are taken in log order, from the first on, without a gap; of copies the first, which is the one that the origin names (apply/bulk.c compares).
 * 2. A transaction leaves the list with its ticket, or is dropped with the first entry behind which the certifier of one of its groups keeps no chunks of it: a TXN, MARKER or OUTCOME
 *    that does not commit, a CANCEL, a fence. (A certifier keeps them up to the OUTCOME. One that commits ends them when it is judged, and is delivered when all groups
 *    have got to theirs; until then nothing is delivered in a group that has.)
 * 3. A process is started only where none is left.
 * 4. A transaction that has only early chunks never delays one that is committing: it gives up its bulk applier to it, and does not hold back the prepared index.
 *    Having lost its bulk applier for any reason, it gets another one at its commit.
 */
#include "worker.h"
#include "chunks.h"

#include "own_chunks.h"
#include "prepare.h"

#include "core/wire/chunk.h"
#include "state/worker/database_workers.h"
#include "node/messages.h"

#include <signal.h>

#include "miscadmin.h"
#include "utils/memutils.h"

#define GATHERED_MAX 64 /* transactions; more are replayed in their turn */

typedef struct Gathered
{
	bool used;
	bool ignored; /* replayed in its turn, whatever comes */
	TxnId txn;
	Oid database;
	uint32 *n_of;	/* pieces by group, max_groups of them; stays for the next one in this place */
	uint32 n;		/* pieces */
	uint32 n_early; /* the first so many are early chunks */
	uint32 n_reported; /* replayed pieces that the origin knows of */
	bool postponed;	   /* it gets no bulk applier while all its pieces are early */
	NodedbBulk *bulk;  /* NULL: none yet */
	BulkPiece *pieces; /* BULK_PIECES_MAX of them; stays like n_of */
} Gathered;

/* The entry that ended the transaction of a bulk applier in state DROPPED. */
static struct
{
	NdGroupId group;
	uint64 index; /* 0: it was dropped for another reason */
} dropped_by[BULK_APPLIERS_MAX + 1];

static Gathered gathered[GATHERED_MAX];
static uint32 n_gathered = 0;
static BackgroundWorkerHandle *handles[BULK_APPLIERS_MAX + 1];

static Gathered *find(TxnId txn)
{
	for (int i = 0; n_gathered > 0 && i < GATHERED_MAX; i++)
		if (gathered[i].used && txnid_compare(gathered[i].txn, txn) == 0)
			return &gathered[i];
	return NULL;
}

static Gathered *begin(const NodeDelivery *d)
{
	if (nodedb_bulk_appliers == 0 || chunk_number(&d->header) != 0 ||
		!node_chunks_open(rw.node, d->group, d->header.txn))
		return NULL;
	for (int i = 0; i < GATHERED_MAX; i++)
	{
		Gathered *g = &gathered[i];

		if (g->used)
			continue;
		if (g->n_of == NULL)
			g->n_of =
				MemoryContextAlloc(TopMemoryContext, nodedb_shared->max_groups * sizeof(uint32));
		if (g->pieces == NULL)
			g->pieces = MemoryContextAlloc(TopMemoryContext, BULK_PIECES_MAX * sizeof(BulkPiece));
		memset(g->n_of, 0, nodedb_shared->max_groups * sizeof(uint32));
		*g = (Gathered){.used = true,
						.txn = d->header.txn,
						.database = d->header.database,
						.n_of = g->n_of,
						.pieces = g->pieces};
		n_gathered++;
		return g;
	}
	return NULL;
}

static void forget(Gathered *g)
{
	g->used = false;
	n_gathered--;
}

static bool has_process(int i)
{
	return worker_is_running(&handles[i]);
}

static bool start_process(int i)
{
	if (handles[i] != NULL)
		pfree(handles[i]);
	handles[i] = NULL;
	nodedb_bulks[i].retired = false;
	return !database_workers->starved &&
		   worker_start_with(WORKER_BULK_APPLIER, nodedb_bulks[i].database, &(uint8){i}, 1,
							 &handles[i]);
}

static bool is_early(const Gathered *g)
{
	return g->n == g->n_early;
}

static bool wants_bulk(const Gathered *g)
{
	return g->used && !g->ignored && g->bulk == NULL &&
		   (is_early(g) ? !g->postponed : g->n >= BULK_PIECES_MIN);
}

/* Returns false if the free bulk applier has no process, and none can be started. */
static bool reset_bulk(int i, TxnId txn, Oid database)
{
	static const PrepareAnswer interrupted = {
		.result = PREPARE_WORKING,
		.sqlerrcode = ERRCODE_T_R_SERIALIZATION_FAILURE,
		.message = "its worker was interrupted repeatedly",
		.hint = "Retry the transaction. If the error persists, see the server log of that node."};
	NodedbBulk *b = &nodedb_bulks[i];

	/* A process that is connected to another database retires, and bulk_mind() starts its successor. */
	b->database = database;
	if (OidIsValid(database))
		nodedb_shared->several_databases = true;
	if (!has_process(i) && !start_process(i))
		return false;
	b->txn = txn;
	b->ticket = 0;
	b->early = b->prepares = b->prepared = b->row_differs = false;
	b->failure = interrupted;
	pg_atomic_write_u32(&b->n_pieces, 0);
	pg_atomic_write_u32(&b->n_done, 0);
	dropped_by[i].index = 0;
	return true;
}

static bool open_bulk(Gathered *g, int i)
{
	NodedbBulk *b = &nodedb_bulks[i];

	if (!reset_bulk(i, g->txn, g->database))
		return false;
	b->early = is_early(g);
	memcpy(b->pieces, g->pieces, g->n * sizeof(BulkPiece));
	pg_atomic_write_u32(&b->n_pieces, g->n);
	pg_write_barrier();
	pg_atomic_write_u32(&b->state, BULK_OPEN);
	nodedb_wake(&b->latch);
	g->bulk = b;
	g->n_reported = 0;
	return true;
}

void bulk_release(NodedbBulk *b)
{
	uint32 state = BULK_OPEN;

	if (pg_atomic_compare_exchange_u32(&b->state, &state, BULK_DROPPED))
	{
		int pid = *(volatile int *) &b->pid;

		nodedb_wake(&b->latch);
		/* It may wait for a lock. */
		if (pid != 0)
			kill(pid, SIGINT);
	}
	else if (state == BULK_FAILED)
		pg_atomic_write_u32(&b->state, BULK_FREE);
}

static void let_go(Gathered *g)
{
	if (g->bulk != NULL)
		bulk_release(g->bulk);
	g->bulk = NULL;
}

static void drop(Gathered *g, const NodeDelivery *d)
{
	if (g->bulk != NULL && is_early(g))
	{
		dropped_by[g->bulk - nodedb_bulks].group = d->group;
		dropped_by[g->bulk - nodedb_bulks].index = d->index;
	}
	let_go(g);
	forget(g);
}

static void postpone(Gathered *g)
{
	let_go(g);
	g->postponed = true;
}

static void postpone_if_failed(Gathered *g)
{
	if (g->used && g->bulk != NULL && is_early(g) &&
		pg_atomic_read_u32(&g->bulk->state) == BULK_FAILED)
		postpone(g);
}

static int find_bulk(BulkState state)
{
	for (int i = 0; i < nodedb_bulk_appliers; i++)
		if (pg_atomic_read_u32(&nodedb_bulks[i].state) == state)
			return i;
	return -1;
}

/* Returns true if a bulk applier is free now, or will be when it has rolled back (invariant 4). */
static bool make_room(void)
{
	if (find_bulk(BULK_DROPPED) >= 0 || find_bulk(BULK_FREE) >= 0)
		return true;
	for (int i = 0; i < GATHERED_MAX; i++)
		if (gathered[i].used && gathered[i].bulk != NULL && is_early(&gathered[i]))
		{
			postpone(&gathered[i]);
			return true;
		}
	return false;
}

/* Find a bulk applier for it. A committing transaction that can get none is replayed in its turn. */
static void assign_bulk(Gathered *g)
{
	int i;

	if (!is_early(g) && !make_room())
		g->ignored = true;
	else if ((i = find_bulk(BULK_FREE)) >= 0 && !open_bulk(g, i))
	{
		g->postponed = true;
		g->ignored = !is_early(g);
	}
}

static void take_piece(const NodeDelivery *d)
{
	Gathered *g = find(d->header.txn);
	BulkPiece piece = {.group = d->group,
					   .base = d->header.base,
					   .index = d->index,
					   .term = d->term,
					   .position = d->position};
	uint32 number = chunk_number(&d->header);
	bool early = chunk_is_early(&d->header);

	/* The origin starts over. Its withdrawal can come later if it is in another group's log. */
	if (g != NULL && is_early(g) && !early && number == 0)
	{
		drop(g, d);
		g = NULL;
	}
	if (g == NULL)
		g = begin(d);
	if (g == NULL || number < g->n_of[d->group] || (early && !is_early(g)))
		return;
	if (number > g->n_of[d->group] || g->n == BULK_PIECES_MAX)
	{
		g->ignored = true;
		let_go(g);
	}
	if (number == g->n_of[d->group])
		g->n_of[d->group]++;
	if (g->ignored)
		return;
	postpone_if_failed(g);
	g->pieces[g->n++] = piece;
	g->n_early += early;
	if (g->bulk != NULL)
	{
		g->bulk->pieces[g->n - 1] = piece;
		g->bulk->early = early;
		pg_write_barrier();
		pg_atomic_write_u32(&g->bulk->n_pieces, g->n);
		nodedb_wake(&g->bulk->latch);
	}
	else if (early)
		SetLatch(MyLatch); /* for bulk_turn(), which serves committing transactions first */
	else if (wants_bulk(g))
		assign_bulk(g);
}

void bulk_delivered(const NodeDelivery *d)
{
	own_chunks_delivered(d);
	prepare_replica_delivered(d);
	if (d->header.kind == ENTRY_CHUNK && !chunk_is_withdrawal(&d->header) &&
		d->header.txn.node != nodedb_shared->self)
		take_piece(d);
	for (int i = 0; n_gathered > 0 && i < GATHERED_MAX; i++)
		if (gathered[i].used && gathered[i].n_of[d->group] > 0 &&
			!node_chunks_open(rw.node, d->group, gathered[i].txn))
			drop(&gathered[i], d);
}

static void report_progress(Gathered *g)
{
	uint32 done = pg_atomic_read_u32(&g->bulk->n_done);

	if (g->n_early == 0 || is_early(g) || done == g->n_reported)
		return;
	g->n_reported = done;
	own_chunks_report_progress(g->txn);
}

void bulk_turn(void)
{
	bool committing_waits = false;

	own_chunks_turn();
	for (int i = 0; n_gathered > 0 && i < GATHERED_MAX; i++)
	{
		Gathered *g = &gathered[i];

		postpone_if_failed(g);
		if (wants_bulk(g) && !is_early(g))
			assign_bulk(g);
		committing_waits |= wants_bulk(g) && !is_early(g);
		if (g->used && g->bulk != NULL)
			report_progress(g);
	}
	for (int i = 0; n_gathered > 0 && !committing_waits && i < GATHERED_MAX; i++)
		if (wants_bulk(&gathered[i]))
			assign_bulk(&gathered[i]);
}

uint32 bulk_of(const NodeDelivery *d)
{
	Gathered *g = find(d->header.txn);
	NodedbBulk *b = prepare_replica_hand_over(d->header.txn);

	if (g != NULL && b == NULL)
		b = g->bulk;
	if (g != NULL)
		forget(g);
	return b == NULL ? 0 : (uint32) (b - nodedb_bulks) + 1;
}

uint64 bulk_prepared(NdGroupId group)
{
	uint64 until = UINT64_MAX;

	for (int i = 0; n_gathered > 0 && i < GATHERED_MAX; i++)
	{
		const Gathered *g = &gathered[i];
		uint32 next;

		if (!g->used || g->n_of[group] == 0 ||
			(g->bulk == NULL ? !wants_bulk(g) : pg_atomic_read_u32(&g->bulk->state) != BULK_OPEN))
			continue;
		next = Max(g->n_early, g->bulk != NULL ? pg_atomic_read_u32(&g->bulk->n_done) : 0);
		while (next < g->n && g->pieces[next].group != group)
			next++;
		if (next < g->n)
			until = Min(until, g->pieces[next].index);
	}
	/* The origin of a rollback waits until the rows are unlocked here. */
	for (int i = 0; i < nodedb_bulk_appliers; i++)
		if (dropped_by[i].index != 0 && dropped_by[i].group == group &&
			pg_atomic_read_u32(&nodedb_bulks[i].state) == BULK_DROPPED)
			until = Min(until, dropped_by[i].index);
	return until;
}

/* ---- schema changes (preparation.h) ---- */

static void give_request(NodedbBulk *b, const BulkRequest *request)
{
	memcpy(&b->request, request, offsetof(BulkRequest, body) + request->total_len);
	pg_write_barrier();
	b->prepares = true;
}

static bool has_pieces(const Gathered *g, const uint64 *chunks, uint32 count)
{
	bool equal = g->n == count;

	for (uint32 i = 0; equal && i < count; i++)
		equal = g->pieces[i].index == chunks[i];
	return equal;
}

NodedbBulk *bulk_take_over(TxnId txn, const uint64 *chunks, uint32 count,
						   const BulkRequest *request)
{
	Gathered *g = find(txn);
	NodedbBulk *b = g != NULL ? g->bulk : NULL;

	if (g == NULL)
		return NULL;
	g->ignored = true;
	if (b == NULL || !has_pieces(g, chunks, count))
	{
		let_go(g);
		return NULL;
	}
	g->bulk = NULL;
	give_request(b, request);
	nodedb_wake(&b->latch);
	return b;
}

/*
 * A process that is connected to the database is worth waiting for if its last schema change is
 * ending, because starting one takes longer than a small command. It may be stalled, so the caller
 * limits that wait. Returns -1 to wait.
 */
static int choose_for_schema_change(Oid database, bool may_wait)
{
	int chosen = -1;

	for (int i = bulk_count() - 1; i >= 0; i--)
	{
		NodedbBulk *b = &nodedb_bulks[i];
		BulkState state = (BulkState) pg_atomic_read_u32(&b->state);
		bool connected = b->database == database && has_process(i) && !b->retired;

		if (connected && state == BULK_FREE)
			return i;
		if (may_wait && connected && b->prepares && (state == BULK_DROPPED || state == BULK_TURN))
			return -1;
		if (state == BULK_FREE && (chosen < 0 || (has_process(chosen) && !has_process(i))))
			chosen = i;
	}
	return chosen;
}

NodedbBulk *bulk_open_prepared(TxnId txn, Oid database, const BulkRequest *request, bool may_wait,
							   bool *lacks_process)
{
	int i = choose_for_schema_change(database, may_wait);

	if (i < 0)
		return NULL;
	*lacks_process = !reset_bulk(i, txn, database);
	if (*lacks_process)
		return NULL;
	give_request(&nodedb_bulks[i], request);
	pg_write_barrier();
	pg_atomic_write_u32(&nodedb_bulks[i].state, BULK_OPEN);
	nodedb_wake(&nodedb_bulks[i].latch);
	return &nodedb_bulks[i];
}

static void receive_message(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	NdReader message;
	uint64 counter;
	uint8 kind;

	nd_reader_init(&message, data, len);
	if ((counter = nd_read_u64(&message)) != 0)
	{
		own_chunks_take_progress(counter);
		return;
	}
	kind = nd_read_u8(&message);
	counter = nd_read_u64(&message);
	if (kind == PREPARE_QUESTION)
		prepare_replica_take_question(from, counter, &message);
	else if (kind == PREPARE_ANSWER)
		prepare_origin_take_answer(from, counter, &message);
}

void bulk_start(void)
{
	node_message_set_handler(rw.node, WIRE_SERVICE_BULK, receive_message, NULL);
}

void bulk_mind(void)
{
	for (int i = 0; i < bulk_count(); i++)
	{
		NodedbBulk *b = &nodedb_bulks[i];
		uint32 state = pg_atomic_read_u32(&b->state);

		if (state == BULK_FREE || state == BULK_FAILED || has_process(i))
			continue;
		if (b->retired && state != BULK_DROPPED && start_process(i))
			continue;
		/* It never came to life, or left just when it got work: nobody else changes this state but the applier, from OPEN to TURN. */
		while (state != BULK_FREE && state != BULK_FAILED &&
			   !pg_atomic_compare_exchange_u32(&b->state, &state,
											   state == BULK_DROPPED ? BULK_FREE : BULK_FAILED))
			;
		database_workers_wake_next_applier();
	}
}
