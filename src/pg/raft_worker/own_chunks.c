/*
 * own_chunks.c: watches the early chunks of this node's transactions, and withdraws them when they
 * are abandoned (early_chunks.h).
 *
 * The log cannot be truncated beyond the first chunk of an open transaction. That transaction may
 * be idle, so its backend cannot be relied on to notice. The raft worker abandons the chunks itself
 * when they retain too much of the log.
 *
 * A progress report is a message of WIRE_SERVICE_BULK with the transaction's counter as a u64.
 *
 * Invariants:
 * 1. A withdrawal is proposed until it is delivered, or until the backend no longer needs it.
 * 2. The backend is told that its chunks are closed before it gets the answer to any later entry.
 */
#include "worker.h"

#include "own_chunks.h"

#include "core/wire/chunk.h"
#include "node/messages.h"
#include "state/commit/early_chunks.h"

#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

/* Early chunks may retain this much of other entries, plus a multiple of their own size. */
#define RETAINED_MB_MAX 1024
#define RETAINED_PER_OWN_BYTE 4
#define RETRY_MS 200

/* A transaction whose first early chunk has been delivered. */
typedef struct Watched
{
	uint32 slot;
	TxnId txn;
	NdGroupId group;
	uint64 first_index;
	uint64 own_bytes;
	uint64 other_bytes;
	TimestampTz proposed_at; /* of the withdrawal */
} Watched;

static Watched *watched; /* at most one for each slot; lives as long as the process */
static uint32 watched_count;

void own_chunks_take_progress(uint64 counter)
{
	TimestampTz now = GetCurrentTimestamp();

	for (uint32 i = 0; i < watched_count; i++)
	{
		EarlyChunks *shared = &early_chunks[watched[i].slot];

		SpinLockAcquire(&shared->lock);
		if (shared->counter == counter)
			shared->progress_at = now;
		SpinLockRelease(&shared->lock);
	}
}

void own_chunks_report_progress(TxnId txn)
{
	NdBuf message;

	nd_buf_init(&message);
	nd_buf_u64(&message, txn.counter);
	if (!message.failed)
		(void) node_message_send(rw.node, txn.node, WIRE_SERVICE_BULK, message.data, message.len);
	nd_buf_free(&message);
}

/* Returns false if the slot has another transaction, or if this entry is a second copy. */
static bool note_first_chunk(uint32 slot, const NodeDelivery *d)
{
	EarlyChunks *shared = &early_chunks[slot];
	bool is_first;

	SpinLockAcquire(&shared->lock);
	is_first = shared->state != EARLY_NONE && shared->counter == d->header.txn.counter &&
			   shared->first_index == 0;
	if (is_first)
		shared->first_index = d->index;
	SpinLockRelease(&shared->lock);
	return is_first;
}

static void begin_watching(const NodeDelivery *d)
{
	uint32 slot = 0;
	uint32 i = 0;

	if (watched == NULL)
		watched = MemoryContextAlloc(TopMemoryContext, MaxBackends * sizeof(Watched));
	while (slot < (uint32) MaxBackends && !note_first_chunk(slot, d))
		slot++;
	if (slot == (uint32) MaxBackends)
		return;
	while (i < watched_count && watched[i].slot != slot)
		i++;
	watched[i] =
		(Watched){.slot = slot, .txn = d->header.txn, .group = d->group, .first_index = d->index};
	watched_count = Max(watched_count, i + 1);
}

static void note_closed(const Watched *w, uint64 index)
{
	EarlyChunks *shared = &early_chunks[w->slot];

	SpinLockAcquire(&shared->lock);
	if (shared->counter == w->txn.counter && shared->state != EARLY_NONE)
	{
		shared->state = EARLY_CLOSED;
		shared->closed_index = index;
	}
	SpinLockRelease(&shared->lock);
}

static bool retains_too_much(const Watched *w)
{
	uint64 allowance = (uint64) Min(nodedb_log_keep, RETAINED_MB_MAX) << 20;

	return w->other_bytes > allowance + RETAINED_PER_OWN_BYTE * w->own_bytes;
}

void own_chunks_delivered(const NodeDelivery *d)
{
	const EntryHeader *h = &d->header;
	uint64 bytes = h->body_len + ((uint64) h->n_keys + h->n_reads) * ENTRY_KEY_BYTES;

	if (d->local && chunk_is_early(h) && chunk_number(h) == 0)
		begin_watching(d);
	for (uint32 i = watched_count; i-- > 0;)
	{
		Watched *w = &watched[i];

		if (txnid_compare(w->txn, h->txn) == 0)
			w->own_bytes += bytes;
		else
			w->other_bytes += bytes;
		if (w->group == d->group && !node_chunks_open(rw.node, w->group, w->txn))
		{
			note_closed(w, d->index);
			*w = watched[--watched_count];
		}
		else if (retains_too_much(w))
			(void) early_chunks_change(w->slot, w->txn.counter, EARLY_OPEN, EARLY_ABANDONED);
	}
}

/* The driver refuses a proposal that it already has, and a failure is repaired by the next call. */
static void propose_withdrawal(const Watched *w)
{
	NdBuf entry;
	NdBlob *blob = NULL;

	nd_buf_init(&entry);
	if (entry_encode_header(&entry, ENTRY_CHUNK, CHUNK_WITHDRAWAL, w->txn, w->first_index, NULL, 0,
							NULL, 0) == ND_OK &&
		!entry.failed)
		blob = nd_blob_new(entry.data, entry.len);
	if (blob != NULL)
		(void) node_propose(rw.node, w->group, blob, NODE_NO_DEADLINE);
	nd_blob_unref(blob);
	nd_buf_free(&entry);
}

void own_chunks_turn(void)
{
	for (uint32 i = watched_count; i-- > 0;)
	{
		Watched *w = &watched[i];
		EarlyChunks shared = early_chunks_read(w->slot);

		if (shared.state == EARLY_NONE || shared.counter != w->txn.counter)
			*w = watched[--watched_count];
		else if (shared.state == EARLY_ABANDONED &&
				 TimestampDifferenceExceeds(w->proposed_at, GetCurrentTimestamp(), RETRY_MS))
		{
			w->proposed_at = GetCurrentTimestamp();
			propose_withdrawal(w);
		}
	}
}
