/*
 * commit_chunks.c: sends a large write set to the log in chunks (commit_chunks.h).
 *
 * Other nodes replay chunks speculatively (apply/bulk.c). So that they work concurrently with the
 * origin, the backend sends *early chunks* while the write set grows. Early chunks are only an
 * optimization. If anything unusual happens the backend abandons them, and the transaction sends
 * its whole write set at commit.
 *
 * Invariants:
 * 1. A chunk's base is sampled while the transaction holds the locks of all records up to the
 *    chunk's end. A command's record precedes its locks, so no chunk is sent while a command runs.
 *    The caller of commit_chunks_flush() has reserved all of its command's tables instead.
 * 2. A TXN names early chunks only if no rollback has changed a byte of them.
 * 3. Chunks that replace early chunks are sent under a new ID, or after the withdrawal has been
 *    delivered. A withdrawal that came later would end them too.
 * 4. A missing majority or a full log disk never fails a statement here, only the commit.
 * 5. A rollback keeps its cluster locks until the other nodes have rolled back too, so that NOWAIT
 *    and SKIP LOCKED do not find the rows locked there. That wait is bounded.
 */
#include "commit_chunks.h"
#include "commit_internal.h"
#include "commit_prepare.h"
#include "commit_remote.h"

#include "bulk.h"
#include "capture/writeset_internal.h"
#include "core/wire/chunk.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "state/commit/early_chunks.h"
#include "util/latch_sleep.h"
#include "util/planted_bugs.h"
#include "wait.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define LARGE_BYTES ((uint64) BULK_PIECES_MIN * CHUNK_BYTES)
/* The newest bytes are not sent, so that the rollback of a small subtransaction costs nothing. */
#define HELD_BACK_BYTES (CHUNK_BYTES / 4)
#define EARLY_CHUNKS_MAX (BULK_PIECES_MAX - 1)
#define ROLLBACK_WAIT_SHARE 10 /* of nodedb.commit_timeout */
#define POLL_MS 2

StaticAssertDecl((CHUNK_EARLY | EARLY_CHUNKS_MAX) < CHUNK_WITHDRAWAL, "the numbers fit");

/* The early chunks of the current transaction. */
static struct
{
	uint64 counter; /* of the ID that they were sent under; 0 if there are none */
	NdGroupId group;
	bool stopped;	  /* no more are sent, and no TXN will name them */
	bool id_given_up; /* a CANCEL ends them */
	bool rolled_back; /* invariant 5 has been seen to */
	uint64 sent_bytes;
	uint64 request;	 /* of the chunk that has no answer yet, or 0 */
	uint64 *indexes; /* of the answered ones; in TopTransactionContext */
	uint32 count;
} early;

static uint32 my_slot_number(void)
{
	return (uint32) (nodedb_my_slot() - nodedb_slots);
}

static void sleep_briefly(long ms)
{
	latch_wait(ms, wait_events[WAIT_COMMIT_LOG]);
}

/* The question also makes the leader tell all nodes at once that the index is committed. */
static void ask_prepared(uint64 index)
{
	pg_atomic_uint64 *wanted = &nodedb_groups[early.group].prepared_wanted;
	uint64 old = pg_atomic_read_u64(wanted);

	while (old < index && !pg_atomic_compare_exchange_u64(wanted, &old, index))
		;
	nodedb_wake(&nodedb_shared->raft_latch);
}

static bool is_prepared(NdGroupId group, uint64 index)
{
	return pg_atomic_read_u64(&nodedb_groups[group].prepared_by_all) >= index;
}

/* ---- abandoning early chunks ---- */

static void abandon_early_chunks(void)
{
	early.stopped = true;
	if (early.counter != 0 &&
		early_chunks_change(my_slot_number(), early.counter, EARLY_OPEN, EARLY_ABANDONED))
		nodedb_wake(&nodedb_shared->raft_latch);
}

static void forget_early_chunks(void)
{
	EarlyChunks *shared = &early_chunks[my_slot_number()];

	SpinLockAcquire(&shared->lock);
	shared->state = EARLY_NONE;
	SpinLockRelease(&shared->lock);
	early.counter = 0;
	early.stopped = true;
	early.request = 0;
	early.count = 0;
	early.sent_bytes = 0;
}

/* Invariant 5. This runs in an abort callback, so it serves no interrupts. */
static void await_remote_rollback(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(),
												  nodedb_commit_timeout / ROLLBACK_WAIT_SHARE);
	uint64 index = 0;

	/* The applier is waiting for the locks of a doomed transaction. */
	if (early.rolled_back || proc_exit_inprogress || session_is_doomed())
		return;
	early.rolled_back = true;
	while (GetCurrentTimestamp() < end && !QueryCancelPending && !ProcDiePending)
	{
		EarlyChunks shared = early_chunks_read(my_slot_number());

		/* A first chunk that is delivered after the CANCEL is ignored. */
		if (shared.first_index == 0 && early.count == 0)
			break;
		if (shared.state == EARLY_CLOSED && index == 0)
		{
			index = shared.closed_index;
			ask_prepared(index);
		}
		if (index != 0 && is_prepared(early.group, index))
			break;
		sleep_briefly(POLL_MS);
	}
	SetLatch(MyLatch); /* for whatever else has set it meanwhile */
}

void commit_chunks_forget_id(void)
{
	if (early.counter == 0)
		return;
	early.stopped = true;
	early.id_given_up = true;
	early.request = 0;
}

void commit_chunks_abort_subtransaction(void)
{
	if (early.counter == 0 || (!early.id_given_up && writeset_body_len() >= early.sent_bytes))
		return;
	if (apply_bug == APPLY_BUG_STALE_CHUNKS)
		return;
	if (!early.id_given_up)
		abandon_early_chunks();
	await_remote_rollback();
}

void commit_chunks_end_transaction(void)
{
	if (early.counter != 0)
	{
		await_remote_rollback();
		forget_early_chunks();
	}
	memset(&early, 0, sizeof(early));
}

/* ---- sending early chunks ---- */

/* Returns false if the last chunk is still on its way. */
static bool collect_answer(void)
{
	NodedbSlot *slot = nodedb_my_slot();
	uint64 word = pg_atomic_read_u64(&slot->word);

	if (early.request == 0)
		return true;
	if (word == slot_word(early.request, SLOT_SUBMITTED) ||
		word == slot_word(early.request, SLOT_TAKEN))
		return false;
	pg_read_barrier();
	if (word == slot_word(early.request, SLOT_GRANTED))
		early.indexes[early.count++] = slot->index;
	else
		abandon_early_chunks();
	early.request = 0;
	return true;
}

void commit_chunks_settle(void)
{
	while (early.request != 0 && !collect_answer())
	{
		check_applying();
		CHECK_FOR_INTERRUPTS();
		sleep_briefly(1000);
	}
}

/* The data group of all records so far, or 0 if the write set will have to be split. */
static NdGroupId find_only_group(void)
{
	int64 count;
	const NdGroupId *groups = writeset_relation_groups(&count);

	if (parts_groups() == 1)
		return PLACEMENT_DEFAULT;
	if (count == 0 || writeset_has_utility() || writeset_has_emptied())
		return 0;
	for (int64 i = 1; i < count; i++)
		if (groups[i] != groups[0])
			return 0;
	return groups[0];
}

static void begin_early_chunks(NdGroupId group)
{
	EarlyChunks *shared = &early_chunks[my_slot_number()];

	early.indexes = MemoryContextAlloc(TopTransactionContext, EARLY_CHUNKS_MAX * sizeof(uint64));
	early.group = group;
	early.counter = commit_txn_id().counter;
	SpinLockAcquire(&shared->lock);
	shared->state = EARLY_OPEN;
	shared->counter = early.counter;
	shared->first_index = 0;
	shared->progress_at = 0;
	SpinLockRelease(&shared->lock);
}

/* The previous chunk must have its answer. */
static void send_early_chunk(Size len)
{
	NdGroupId group = find_only_group();

	/* The other nodes' bulk appliers would wait for the locks of this transaction's own branches. */
	if (replicas_group_is_remote(group) || commit_remote_has_branches())
	{
		abandon_early_chunks();
		return;
	}
	/* Older members do not know early chunks. */
	if (early.counter == 0 && group != 0 && databases_are_supported() &&
		nodedb_shared->n_members > 1)
		begin_early_chunks(group);
	if (early.counter == 0 || group != early.group || early.count == EARLY_CHUNKS_MAX ||
		early_chunks_read(my_slot_number()).state != EARLY_OPEN)
	{
		abandon_early_chunks();
		return;
	}
	early.request = commit_submit_chunk(group, CHUNK_EARLY | early.count, commit_base(group), NULL,
										0, early.sent_bytes, len);
	early.sent_bytes += len;
}

void commit_chunks_continue(void)
{
	uint64 len = writeset_stable_len();

	if (likely(len <= LARGE_BYTES) || len < early.sent_bytes + CHUNK_BYTES + HELD_BACK_BYTES ||
		!writeset_has_ops() || writeset_command_is_running())
		return;
	if (collect_answer() && !early.stopped)
		send_early_chunk(CHUNK_BYTES);
}

void commit_chunks_flush(void)
{
	commit_chunks_settle();
	while (!early.stopped && early.sent_bytes < writeset_stable_len())
	{
		send_early_chunk(Min(CHUNK_BYTES, writeset_stable_len() - early.sent_bytes));
		commit_chunks_settle();
	}
	if (!early.stopped && early.count > 0)
		ask_prepared(early.indexes[early.count - 1]);
}

/* ---- at commit ---- */

/* Invariant 3. */
static void await_withdrawal(void)
{
	TimestampTz began = GetCurrentTimestamp();
	EarlyChunks *shared = &early_chunks[my_slot_number()];

	for (;;)
	{
		bool over;

		SpinLockAcquire(&shared->lock);
		over = shared->state == EARLY_CLOSED || (shared->first_index == 0 && early.count == 0);
		if (over)
			shared->state = EARLY_NONE;
		SpinLockRelease(&shared->lock);
		if (over)
			return;
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			commit_raise_failed(ND_NOLEADER);
		check_applying();
		CHECK_FOR_INTERRUPTS();
		sleep_briefly(POLL_MS);
	}
}

void commit_chunks_discard(void)
{
	if (early.counter == 0)
		return;
	commit_chunks_settle();
	if (!early.id_given_up && !commit_renew_id())
	{
		abandon_early_chunks();
		await_withdrawal();
	}
	forget_early_chunks();
}

static bool claim_early_chunks(NdGroupId group)
{
	commit_chunks_settle();
	return early.count > 0 && !early.stopped && group == early.group &&
		   early_chunks_change(my_slot_number(), early.counter, EARLY_OPEN, EARLY_CLAIMED);
}

/* Sends all but the last `kept_bytes` or fewer, after the chunks that are counted already. */
static void send_remainder(NdGroupId group, uint64 kept_bytes, uint64 *indexes, uint32 *count,
						   uint64 *sent_bytes)
{
	uint64 body_len = writeset_body_len();
	uint64 base = commit_base(group);
	/* The other nodes learn of the commit from a chunk that is not early, even an empty one. */
	uint32 count_min = *count > 0 ? *count + 1 : 0;

	while (body_len - *sent_bytes > kept_bytes || *count < count_min)
	{
		uint64 len = Min(CHUNK_BYTES, body_len - *sent_bytes);

		indexes[*count] = commit_chunk(group, *count, base, NULL, 0, *sent_bytes, len);
		(*count)++;
		*sent_bytes += len;
	}
}

static void await_remote_replay(NdGroupId group, uint64 index)
{
	long timeout_ms = nodedb_bulk_wait;

	if (cluster_runs_0_7())
	{
		uint64 *last_chunks = palloc0(group * sizeof(uint64));

		last_chunks[group - 1] = index;
		commit_prepare_await_rows(last_chunks, group);
		return;
	}
	/* A node's prepared index says nothing about early chunks, so it reports that progress itself. */
	while (timeout_ms > 0)
	{
		TimestampTz progress_at;

		wait_prepared(group, index, (int) timeout_ms);
		if (early.counter == 0 || is_prepared(group, index))
			return;
		progress_at = early_chunks_read(my_slot_number()).progress_at;
		timeout_ms =
			nodedb_bulk_wait - TimestampDifferenceMilliseconds(progress_at, GetCurrentTimestamp());
	}
}

/* Returns false if a leader has canceled the ID, because this node was unreachable for a while. */
static bool finish_early_chunks(uint64 *indexes, uint32 *count, uint64 *sent_bytes)
{
	memcpy(indexes, early.indexes, early.count * sizeof(uint64));
	*count = early.count;
	*sent_bytes = early.sent_bytes;
	commit_refresh_id_base(early.group);
	send_remainder(early.group, 0, indexes, count, sent_bytes);
	if (early_chunks_read(my_slot_number()).state != EARLY_CLAIMED)
		return false;
	await_remote_replay(early.group, indexes[*count - 1]);
	forget_early_chunks();
	return true;
}

/* The end of the body and the trailer share a chunk, which saves a log round. */
static void send_with_trailer(NdGroupId group, const StringInfoData *trailer, uint64 *indexes,
							  uint32 *count, uint64 *sent_bytes)
{
	uint64 base = commit_base(group);
	Size left;
	Size len;
	char *tail;

	for (; writeset_body_len() - *sent_bytes > CHUNK_BYTES; *sent_bytes += CHUNK_BYTES, (*count)++)
		indexes[*count] = commit_chunk(group, *count, base, NULL, 0, *sent_bytes, CHUNK_BYTES);
	left = writeset_body_len() - *sent_bytes;
	len = left + trailer->len;
	tail = palloc(len);
	if (left > 0)
		writeset_read(*sent_bytes, tail, left);
	memcpy(tail + left, trailer->data, trailer->len);
	for (Size at = 0; at < len; at += CHUNK_BYTES, (*count)++)
		indexes[*count] =
			commit_chunk(group, *count, base, tail + at, Min(CHUNK_BYTES, len - at), 0, 0);
	*sent_bytes += left;
	pfree(tail);
}

/* A schema change keeps its ID, so the decision also tells whether a leader has canceled it. */
static uint64 *finish_schema_change(NdGroupId group, const StringInfoData *trailer, uint32 *count,
									uint64 *sent_bytes)
{
	bool claimed = early.counter != 0 && claim_early_chunks(group);
	uint64 *indexes = palloc(
		(early.count + (writeset_body_len() + trailer->len) / CHUNK_BYTES + 2) * sizeof(uint64));

	*count = claimed ? early.count : 0;
	*sent_bytes = claimed ? early.sent_bytes : 0;
	if (claimed)
	{
		memcpy(indexes, early.indexes, early.count * sizeof(uint64));
		commit_refresh_id_base(group);
	}
	else
		commit_chunks_discard();
	if (claimed || !commit_prepare_is_small())
		send_with_trailer(group, trailer, indexes, count, sent_bytes);
	if (claimed)
		forget_early_chunks();
	commit_prepare_await(indexes, *count);
	return indexes;
}

/*
 * A large body is sent entirely in chunks, and the other nodes get time to replay them. After the
 * TXN, all their commits would wait for that.
 */
static uint64 *finish_rows(NdGroupId group, uint32 *count, uint64 *sent_bytes)
{
	bool large = writeset_body_len() > LARGE_BYTES;
	bool claimed = early.counter != 0 && claim_early_chunks(group);
	uint64 *indexes =
		palloc((early.count + writeset_body_len() / CHUNK_BYTES + 1) * sizeof(uint64));

	if (claimed && finish_early_chunks(indexes, count, sent_bytes))
		return indexes;
	commit_chunks_discard();
	*count = 0;
	*sent_bytes = 0;
	if (writeset_body_len() > CHUNK_BYTES)
		send_remainder(group, large ? 0 : CHUNK_BYTES, indexes, count, sent_bytes);
	if (large)
		await_remote_replay(group, indexes[*count - 1]);
	return indexes;
}

uint64 *commit_chunks_finish(NdGroupId group, uint32 *count, uint64 *sent_bytes)
{
	const StringInfoData *trailer = commit_prepare_trailer();

	if (trailer != NULL)
		return finish_schema_change(group, trailer, count, sent_bytes);
	return finish_rows(group, count, sent_bytes);
}
