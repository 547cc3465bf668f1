/*
 * prepare_replica.c: has a bulk applier run another node's schema change, and answers the origin
 * (preparation.h).
 *
 * The question names all chunks, so it does not matter whether chunks.c has gathered them. Schema
 * changes take turns, so there is one current question. The next one can arrive while this node
 * still lacks the entry that ends the current one, and waits until its own entries are delivered.
 *
 * Invariants:
 * 1. A bulk applier starts only when this node has applied the bases, so it holds no lock that an
 *    entry below them needs.
 * 2. Each question is answered at once, and again whenever the answer changes.
 * 3. The answer stays WORKING only while a bulk applier makes progress, for the origin's patience
 *    before and after that, and for a bounded number of attempts.
 * 4. The current question ends with its ticket, or with the entry that ends its chunks or
 *    its reservation.
 */
#include "worker.h"

#include "chunks.h"
#include "prepare.h"

#include "state/worker/database_workers.h"
#include "state/replica/move_state.h"
#include "node/messages.h"
#include "placement.h"
#include "state/member/serving.h"
#include "util/monotonic.h"

#include "miscadmin.h"
#include "utils/memutils.h"

#define ATTEMPTS_MAX 50
#define BACKOFF_MS_MAX 200
#define REUSE_FOR_MS 1000 /* how long it waits for a bulk applier that is finishing */
#define EAGER_FOR_MS 200  /* how long the loop polls for the bases or for a process */

typedef struct Question
{
	TxnId txn;
	Oid database;
	uint64 last_index; /* in group 1: of the last chunk, or else the base */
	uint32 patience_ms;
	uint32 group_count;
	uint64 bases[ENTRY_GROUPS_MAX + 1]; /* by group */

	PrepareAnswer answer;
	NodedbBulk *bulk; /* NULL: no attempt is running */
	PrepareProgress progress;
	int attempts;
	uint64 start_ms;	/* the next attempt may start then */
	bool lacks_process; /* the last start found no free worker slot */

	BulkRequest request;
	uint64 chunks[FLEXIBLE_ARRAY_MEMBER];
} Question;

/* Both are in TopMemoryContext until they end. */
static Question *current;
static Question *upcoming;

static uint64 last_commits[ENTRY_GROUPS_MAX + 1]; /* by group: the last entry that has committed */

/* ---- messages ---- */

static void send_answer(Question *q)
{
	NdBuf message;

	q->answer.ready = serving_check().ready;
	preparation_begin_message(&message, PREPARE_ANSWER, q->txn.counter);
	preparation_put_answer(&message, &q->answer);
	if (!message.failed)
		(void) node_message_send(rw.node, q->txn.node, WIRE_SERVICE_BULK, message.data,
								 message.len);
	nd_buf_free(&message);
}

static void change_answer(Question *q, const PrepareAnswer *answer)
{
	bool changes = q->answer.result != answer->result;

	q->answer = *answer;
	if (changes)
		send_answer(q);
}

static void change_result(Question *q, PrepareResult result)
{
	if (q->answer.result != result)
		change_answer(q, &(PrepareAnswer){.result = result});
}

static void read_body(BulkRequest *request, NdReader *message)
{
	uint64 body_len = nd_read_varint(message);
	Size total_len = nd_reader_left(message);

	message->failed |= total_len == 0 || total_len > sizeof(request->body) || body_len > total_len;
	if (message->failed)
		return;
	request->body_len = (uint32) body_len;
	request->total_len = (uint32) total_len;
	memcpy(request->body, nd_read_bytes(message, total_len), total_len);
}

/* Returns NULL if the bytes are malformed or memory is lacking. The origin will ask again. */
static Question *read_question(TxnId txn, NdReader *message)
{
	/* Each chunk takes at least one byte of the message. */
	Size size = sizeof(Question) + nd_reader_left(message) * sizeof(uint64);
	Question *q = MemoryContextAllocExtended(TopMemoryContext, size, MCXT_ALLOC_NO_OOM);
	uint64 count;

	if (q == NULL)
		return NULL;
	memset(q, 0, offsetof(Question, request.body));
	q->txn = txn;
	q->start_ms = monotonic_ms();
	q->request.origin_pid = (int) nd_read_u32(message);
	q->database = nd_read_u32(message);
	q->request.lock_timeout_ms = (int) (nd_read_u32(message) & PG_INT32_MAX);
	q->patience_ms = nd_read_u32(message);
	count = nd_read_varint(message);
	message->failed |= count > ENTRY_GROUPS_MAX;
	while (!message->failed && q->group_count < count)
		q->bases[++q->group_count] = nd_read_varint(message);
	count = nd_read_varint(message);
	message->failed |= count > nd_reader_left(message);
	while (!message->failed && q->request.n_pieces < count)
		q->chunks[q->request.n_pieces++] = q->last_index += nd_read_varint(message);
	if (count == 0)
	{
		q->last_index = q->bases[PLACEMENT_DEFAULT];
		read_body(&q->request, message);
	}
	if (!message->failed)
		return q;
	pfree(q);
	return NULL;
}

static bool is_about(const Question *q, TxnId txn)
{
	return q != NULL && txnid_compare(q->txn, txn) == 0;
}

void prepare_replica_take_question(NdNodeId from, uint64 counter, NdReader *message)
{
	TxnId txn = {.node = from, .incarnation = nd_read_u32(message), .counter = counter};
	Question *q = is_about(current, txn) ? current : upcoming;

	if (!is_about(q, txn))
	{
		if (nd_reader_left(message) > PREPARE_QUESTION_BYTES_MAX ||
			(q = read_question(txn, message)) == NULL)
			return;
		if (upcoming != NULL)
			pfree(upcoming);
		upcoming = q;
		node_feed_spares(rw.node);
		node_tell_commit(rw.node);
	}
	send_answer(q);
}

/* ---- one attempt ---- */

/* Show the bulk applier as many chunks as its ring takes. Returns false if the log lacks one. */
static bool feed_chunks(Question *q)
{
	NodedbBulk *b = q->bulk;
	uint32 shown = pg_atomic_read_u32(&b->n_pieces);
	uint32 end = Min(q->request.n_pieces, pg_atomic_read_u32(&b->n_done) + BULK_PIECES_MAX);

	if (shown == end)
		return true;
	pg_memory_barrier();
	for (; shown < end; shown++)
	{
		BulkPiece *piece = &b->pieces[shown % BULK_PIECES_MAX];

		*piece = (BulkPiece){.group = PLACEMENT_DEFAULT, .index = q->chunks[shown]};
		if (node_entry_position(rw.node, piece->group, piece->index, &piece->position,
								&piece->term) != ND_OK)
			return false;
	}
	pg_write_barrier();
	pg_atomic_write_u32(&b->n_pieces, end);
	nodedb_wake(&b->latch);
	return true;
}

static void stop_attempt(Question *q, uint64 start_ms)
{
	if (q->bulk != NULL)
		bulk_release(q->bulk);
	q->bulk = NULL;
	q->start_ms = start_ms;
}

/* Invariant 1. Appliers ignore the tables of the other groups. */
static bool has_applied_bases(const Question *q)
{
	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING ||
		q->group_count >= raft_worker_groups())
		return false;
	for (NdGroupId group = 1; group <= q->group_count; group++)
		if (move_group_is_applied(group) && nodedb_watermark(group) < q->bases[group])
			return false;
	return true;
}

static void start_attempt(Question *q, uint64 now_ms)
{
	q->progress = (PrepareProgress){.sampled_ms = now_ms, .advanced_ms = now_ms};
	/* With several groups, the base of a chunk says nothing about the tables of the others. */
	q->bulk = bulk_take_over(q->txn, q->chunks, q->group_count == 1 ? q->request.n_pieces : 0,
							 &q->request);
	q->lacks_process = false;
	if (q->bulk == NULL)
		q->bulk = bulk_open_prepared(q->txn, q->database, &q->request,
									 now_ms < q->start_ms + REUSE_FOR_MS, &q->lacks_process);
	if (q->lacks_process)
		database_workers_free_slots();
}

static bool others_have_committed(const Question *q)
{
	for (NdGroupId group = 1; group <= q->group_count; group++)
		if (last_commits[group] > q->bases[group])
			return true;
	return false;
}

static void take_failure(Question *q, uint64 now_ms)
{
	PrepareAnswer failure = q->bulk->failure;

	/* Certification would have refused the transaction, and a retry can succeed. */
	if (q->bulk->row_differs && others_have_committed(q))
	{
		failure.sqlerrcode = ERRCODE_T_R_SERIALIZATION_FAILURE;
		strlcpy(failure.hint, "Retry the transaction.", sizeof(failure.hint));
	}
	if (++q->attempts >= ATTEMPTS_MAX && failure.result == PREPARE_WORKING)
		failure.result = PREPARE_NO;
	stop_attempt(q, now_ms + Min((q->attempts - 1) * (q->attempts - 1), BACKOFF_MS_MAX));
	change_answer(q, &failure);
}

static bool is_stalled(Question *q, uint64 now_ms)
{
	uint64 idle_ms = prepare_progress_idle_ms(&q->progress, q->bulk, now_ms);

	if (idle_ms < Max(q->patience_ms, serving_patience_ms()))
		return false;
	ereport(LOG,
			(errmsg("nodedb: bulk applier %d has made no progress for " UINT64_FORMAT " ms",
					q->bulk->pid, idle_ms),
			 errdetail("This node is left out of a schema change of node %u, and applies it later.",
					   q->txn.node),
			 errhint("Check whether the process is stopped or waits for a disk.")));
	return true;
}

static void follow_attempt(Question *q, uint64 now_ms)
{
	bool failed;
	bool prepared = q->bulk->prepared;

	if (q->bulk->pid == 0)
		bulk_mind();
	failed = pg_atomic_read_u32(&q->bulk->state) == BULK_FAILED;
	pg_read_barrier();
	if (failed)
		take_failure(q, now_ms);
	else if (prepared)
		change_answer(q, &q->bulk->success);
	else if (feed_chunks(q) && !is_stalled(q, now_ms))
		change_result(q, PREPARE_WORKING);
	else
	{
		/* If the log lacks a chunk, the node has received a snapshot and needs a copy. */
		stop_attempt(q, PG_UINT64_MAX);
		change_result(q, PREPARE_BEHIND);
	}
}

/* ---- the loop ---- */

/* Invariant 3. */
static void note_waiting(Question *q, uint64 now_ms)
{
	static const PrepareAnswer no_process = {
		.result = PREPARE_NO,
		.sqlerrcode = ERRCODE_CONFIGURATION_LIMIT_EXCEEDED,
		.message = "no background worker slot is free",
		.hint = "Increase nodedb.reserved_workers or max_worker_processes on that node."};

	if (q->bulk != NULL || now_ms < q->start_ms || now_ms - q->start_ms < q->patience_ms)
		return;
	if (q->lacks_process)
		change_answer(q, &no_process);
	else
		change_result(q, PREPARE_BEHIND);
}

static bool origin_is_reachable(const Question *q)
{
	MemberHealth health;

	return rw.transport != NULL && rw.transport->ops->connected(rw.transport, q->txn.node) &&
		   node_member_health(rw.node, q->txn.node, &health) && !health.silent;
}

static void serve_current(uint64 now_ms)
{
	Question *q = current;

	if (q->answer.result == PREPARE_NO || q->answer.result == PREPARE_AT_TURN)
		return;
	/* Its locks would block this node's sessions until a leader has canceled the transaction. */
	if (!origin_is_reachable(q))
	{
		stop_attempt(q, now_ms + BACKOFF_MS_MAX);
		change_result(q, PREPARE_WORKING);
		return;
	}
	if (q->bulk == NULL && now_ms >= q->start_ms && has_applied_bases(q))
		start_attempt(q, now_ms);
	if (q->bulk != NULL)
		follow_attempt(q, now_ms);
	else
		note_waiting(q, now_ms);
}

static bool is_open(const Question *q)
{
	return prepare_is_open(q->txn, q->request.n_pieces > 0);
}

static void end_current(void)
{
	stop_attempt(current, 0);
	pfree(current);
	current = NULL;
}

static void serve_upcoming(uint64 now_ms)
{
	Question *q = upcoming;

	if (current != NULL ||
		pg_atomic_read_u64(&nodedb_groups[PLACEMENT_DEFAULT].delivered) < q->last_index)
		note_waiting(q, now_ms);
	else if (!is_open(q))
		change_result(q, PREPARE_BEHIND); /* the transaction is over */
	else
	{
		current = q;
		upcoming = NULL;
	}
}

bool prepare_replica_turn(uint64 now_ms)
{
	if (upcoming != NULL)
		serve_upcoming(now_ms);
	if (current == NULL)
		return false;
	serve_current(now_ms);
	return current->answer.result == PREPARE_WORKING && now_ms < current->start_ms + EAGER_FOR_MS &&
		   (current->bulk == NULL || current->bulk->pid == 0);
}

void prepare_replica_delivered(const NodeDelivery *d)
{
	if (d->verdict.kind == VERDICT_COMMIT &&
		(d->header.kind == ENTRY_TXN || d->header.kind == ENTRY_OUTCOME))
	{
		last_commits[d->group] = d->index;
		for (uint32 i = 0; i < d->n_parts; i++)
			last_commits[d->parts[i].group] = d->parts[i].index;
	}
	if (d->group != PLACEMENT_DEFAULT)
		return;
	if (current != NULL && !is_open(current))
		end_current();
	if (upcoming != NULL && d->index == upcoming->last_index)
		SetLatch(MyLatch);
}

NodedbBulk *prepare_replica_hand_over(TxnId txn)
{
	NodedbBulk *b;

	if (!is_about(current, txn))
		return NULL;
	b = current->bulk;
	current->bulk = NULL;
	end_current();
	return b;
}
