/*
 * chunks.c: gathers the chunks of other nodes' transactions, gives those of large ones to bulk appliers, and says when one has ended.
 *
 * Owns the list of transactions with chunks whose ticket is to come.
 *
 * Invariants:
 * 1. Chunks of a group are taken in log order, from the first on, without a gap; of copies the first, which is the one that the origin names (apply/bulk.c compares).
 * 2. A transaction leaves the list with its ticket, or is dropped with the first entry behind which the certifier of one of its groups keeps no chunks of it: a TXN, MARKER or OUTCOME
 *    that does not commit, a CANCEL, a fence. (A certifier keeps them up to the OUTCOME. One that commits ends them when it is judged, and is delivered when all groups
 *    have got to theirs; until then nothing is delivered in a group that has.)
 * 3. A transaction that has only early chunks does not hold back the prepared index.
 *    Having lost its bulk applier for any reason, it gets another one at its commit.
 */
#include "worker.h"
#include "chunks.h"

#include "own_chunks.h"
#include "prepare.h"

#include "core/wire/chunk.h"
#include "node/messages.h"
#include "util/monotonic.h"

#include "miscadmin.h"
#include "utils/memutils.h"

#define GATHERED_MAX 256 /* transactions; more are replayed in their turn */
#define AWAITED_FOR_MS 1000

typedef struct Gathered
{
	BulkClaim claim;
	uint32 *n_of;	/* pieces by group, max_groups of them; stays for the next one in this place */
	uint32 n;		/* pieces */
	uint32 n_early; /* the first so many are early chunks */
	uint32 n_reported; /* replayed pieces that the origin knows of */
	bool used;
	bool ignored;	   /* replayed in its turn, whatever comes */
	bool postponed;	   /* it gets no bulk applier while all its pieces are early */
	BulkPiece *pieces; /* BULK_PIECES_MAX of them; stays like n_of */
} Gathered;

/* The entry that ended the transaction of a bulk applier in state DROPPED. */
static struct
{
	TxnId txn;
	NdGroupId group;
	uint64 index; /* 0: none */
} dropped_by[BULK_COUNT_MAX];

static Gathered gathered[GATHERED_MAX];
static uint32 n_gathered = 0;

static Gathered *find(TxnId txn)
{
	for (int i = 0; n_gathered > 0 && i < GATHERED_MAX; i++)
		if (gathered[i].used && txnid_compare(gathered[i].claim.txn, txn) == 0)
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
						.claim = {.txn = d->header.txn, .database = d->header.database},
						.n_of = g->n_of,
						.pieces = g->pieces};
		n_gathered++;
		return g;
	}
	return NULL;
}

static void forget(Gathered *g)
{
	bulk_pool_release(&g->claim);
	g->used = false;
	n_gathered--;
}

static bool is_early(const Gathered *g)
{
	return g->n == g->n_early;
}

static bool wants_bulk(const Gathered *g)
{
	return g->used && !g->ignored && g->claim.bulk == NULL &&
		   (is_early(g) ? !g->postponed && !g->claim.was_evicted : g->n >= BULK_PIECES_MIN);
}

static void assign_bulk(Gathered *g)
{
	if (!bulk_pool_acquire(&g->claim, monotonic_ms()))
		return;
	memcpy(g->claim.bulk->pieces, g->pieces, g->n * sizeof(BulkPiece));
	pg_atomic_write_u32(&g->claim.bulk->n_pieces, g->n);
	g->n_reported = 0;
	bulk_pool_open(&g->claim);
}

static void drop(Gathered *g, const NodeDelivery *d)
{
	if (g->claim.bulk != NULL && is_early(g))
	{
		dropped_by[g->claim.bulk - nodedb_bulks].txn = g->claim.txn;
		dropped_by[g->claim.bulk - nodedb_bulks].group = d->group;
		dropped_by[g->claim.bulk - nodedb_bulks].index = d->index;
	}
	forget(g);
}

/* A committing transaction gets another bulk applier only if this one has never had a process. */
static void postpone_if_failed(Gathered *g)
{
	if (g->claim.bulk == NULL || pg_atomic_read_u32(&g->claim.bulk->state) != BULK_FAILED ||
		!(is_early(g) || g->claim.bulk->retired))
		return;
	bulk_pool_release(&g->claim);
	g->postponed = true;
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
		bulk_pool_release(&g->claim);
	}
	if (number == g->n_of[d->group])
		g->n_of[d->group]++;
	if (g->ignored)
		return;
	postpone_if_failed(g);
	g->pieces[g->n++] = piece;
	g->n_early += early;
	g->claim.use = early ? BULK_USE_EARLY : BULK_USE_COMMIT;
	if (g->claim.bulk != NULL)
	{
		g->claim.bulk->pieces[g->n - 1] = piece;
		g->claim.bulk->early = early;
		pg_write_barrier();
		pg_atomic_write_u32(&g->claim.bulk->n_pieces, g->n);
		nodedb_wake(&g->claim.bulk->latch);
	}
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
			!node_chunks_open(rw.node, d->group, gathered[i].claim.txn))
			drop(&gathered[i], d);
}

static void report_progress(Gathered *g)
{
	uint32 done = pg_atomic_read_u32(&g->claim.bulk->n_done);

	if (g->n_early == 0 || is_early(g) || done == g->n_reported)
		return;
	g->n_reported = done;
	own_chunks_report_progress(g->claim.txn);
}

void bulk_turn(void)
{
	own_chunks_turn();
	for (int i = 0; n_gathered > 0 && i < GATHERED_MAX; i++)
	{
		Gathered *g = &gathered[i];

		if (!g->used)
			continue;
		postpone_if_failed(g);
		if (wants_bulk(g))
			assign_bulk(g);
		if (g->claim.bulk != NULL)
			report_progress(g);
	}
}

uint32 bulk_of(const NodeDelivery *d)
{
	Gathered *g = find(d->header.txn);
	NodedbBulk *b = prepare_replica_hand_over(d->header.txn);

	if (g != NULL && b == NULL)
		b = bulk_pool_hand_over(&g->claim);
	if (g != NULL)
		forget(g);
	return b == NULL ? 0 : (uint32) (b - nodedb_bulks) + 1;
}

/*
 * An origin of release 0.6 waits for the prepared index. If a long wait for a bulk applier held that
 * index back, it would also delay the transactions that have one.
 */
static bool is_awaited(const Gathered *g)
{
	if (g->claim.bulk != NULL)
		return pg_atomic_read_u32(&g->claim.bulk->state) == BULK_OPEN;
	return wants_bulk(g) && monotonic_ms() < g->claim.listed_ms + AWAITED_FOR_MS;
}

uint64 bulk_prepared(NdGroupId group)
{
	uint64 until = UINT64_MAX;

	for (int i = 0; n_gathered > 0 && i < GATHERED_MAX; i++)
	{
		const Gathered *g = &gathered[i];
		uint32 next;

		if (!g->used || g->n_of[group] == 0 || !is_awaited(g))
			continue;
		next =
			Max(g->n_early, g->claim.bulk != NULL ? pg_atomic_read_u32(&g->claim.bulk->n_done) : 0);
		while (next < g->n && g->pieces[next].group != group)
			next++;
		if (next < g->n)
			until = Min(until, g->pieces[next].index);
	}
	/* The origin of a rollback waits until the rows are unlocked here. */
	for (int i = 0; i < bulk_count(); i++)
		if (dropped_by[i].index != 0 && dropped_by[i].group == group &&
			txnid_compare(dropped_by[i].txn, nodedb_bulks[i].txn) == 0 &&
			pg_atomic_read_u32(&nodedb_bulks[i].state) == BULK_DROPPED)
			until = Min(until, dropped_by[i].index);
	return until;
}

/* ---- the questions of other nodes (preparation.h) ---- */

static bool has_pieces(const Gathered *g, const uint64 *chunks, uint32 count)
{
	bool equal = g->n == count;

	for (uint32 i = 0; equal && i < count; i++)
		equal = g->pieces[i].index == chunks[i];
	return equal;
}

void bulk_take_over(BulkClaim *claim, const uint64 *chunks, uint32 count)
{
	Gathered *g = find(claim->txn);

	if (g == NULL)
		return;
	g->ignored = true;
	if (g->claim.bulk != NULL && has_pieces(g, chunks, count))
		bulk_pool_transfer(&g->claim, claim);
	else
		bulk_pool_release(&g->claim);
}

BulkClaim *bulk_find_unfinished(TxnId txn)
{
	Gathered *g = find(txn);

	if (g == NULL)
		return NULL;
	postpone_if_failed(g);
	if (g->claim.bulk == NULL)
		return wants_bulk(g) ? &g->claim : NULL;
	return is_awaited(g) && pg_atomic_read_u32(&g->claim.bulk->n_done) < g->n ? &g->claim : NULL;
}

BulkClaim *bulk_find_claim(TxnId txn)
{
	Gathered *g = find(txn);

	return g != NULL ? &g->claim : NULL;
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
	if (kind == PREPARE_QUESTION || kind == PREPARE_ROWS_QUESTION)
		prepare_replica_take_question(from, (PrepareMessage) kind, counter, &message);
	else if (kind == PREPARE_ANSWER)
		prepare_origin_take_answer(from, counter, &message);
}

void bulk_start(void)
{
	node_message_set_handler(rw.node, WIRE_SERVICE_BULK, receive_message, NULL);
}
