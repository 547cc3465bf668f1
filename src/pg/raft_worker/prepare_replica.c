/*
 * prepare_replica.c: has a bulk applier run another node's schema change, and answers the origin
 * (preparation.h).
 *
 * The question names all chunks, so it does not matter whether chunks.c has gathered them. It can
 * arrive before its own entries, and is *accepted* when they are delivered. A question about rows
 * only reports on the bulk applier that chunks.c has chosen.
 *
 * Invariants:
 * 1. A bulk applier starts only when this node has applied the bases, so it holds no lock that an
 *    entry below them needs.
 * 2. Each question is answered at once, and again whenever the answer changes.
 * 3. The answer stays WORKING only while a bulk applier makes progress, for the origin's patience
 *    before and after that, and for a bounded number of attempts. It also stays WORKING while the
 *    question waits for a bulk applier that another transaction has.
 * 4. An accepted question ends with its ticket, or with the entry that ends its chunks or its
 *    reservation. Any other ends when the origin no longer repeats it.
 */
#include "worker.h"

#include "chunks.h"
#include "prepare.h"

#include "state/applier/stuck.h"
#include "state/replica/move_state.h"
#include "node/messages.h"
#include "placement.h"
#include "state/member/serving.h"
#include "util/monotonic.h"

#include "miscadmin.h"
#include "utils/memutils.h"

#define ATTEMPTS_MAX 50
#define BACKOFF_MS_MAX 200
#define FORGET_AFTER_MS 5000
#define EAGER_FOR_MS 200 /* how long the loop polls for the bases or for a process */

typedef struct Question
{
	dlist_node node;
	BulkClaim claim; /* without a bulk applier, no attempt is running */
	bool is_about_rows;
	bool is_accepted;
	uint64 heard_ms;
	uint64 last_index; /* in group 1: of the last chunk, or else the base */
	uint32 patience_ms;
	uint32 group_count;
	uint64 bases[ENTRY_GROUPS_MAX + 1]; /* by group */

	PrepareAnswer answer;
	PrepareProgress progress;
	int attempts;
	uint64 start_ms;  /* the next attempt may start then */
	uint64 queued_ms; /* when it last waited for another transaction's bulk applier */
	uint64 worked_ms; /* about rows: when the bulk applier was last seen working */

	BulkRequest request;
	uint64 chunks[FLEXIBLE_ARRAY_MEMBER];
} Question;

static dlist_head questions = DLIST_STATIC_INIT(questions); /* in TopMemoryContext until they end */

static uint64 last_commits[ENTRY_GROUPS_MAX + 1]; /* by group: the last entry that has committed */

/* ---- messages ---- */

static void send_answer(Question *q)
{
	NdBuf message;

	q->answer.ready = serving_check().ready;
	preparation_begin_message(&message, PREPARE_ANSWER, q->claim.txn.counter);
	preparation_put_answer(&message, &q->answer);
	if (!message.failed)
		(void) node_message_send(rw.node, q->claim.txn.node, WIRE_SERVICE_BULK, message.data,
								 message.len);
	nd_buf_free(&message);
}

static void change_answer(Question *q, const PrepareAnswer *answer)
{
	bool changes = q->answer.result != answer->result || q->answer.wait != answer->wait;

	q->answer = *answer;
	if (changes)
		send_answer(q);
}

static void change_result(Question *q, PrepareResult result)
{
	if (q->answer.result != result)
		change_answer(q, &(PrepareAnswer){.result = result});
}

static void answer_working(Question *q, PrepareWait wait, uint32 step)
{
	if (q->answer.result != PREPARE_WORKING || q->answer.wait != wait)
		change_answer(q, &(PrepareAnswer){.result = PREPARE_WORKING, .wait = wait, .item = step});
	q->answer.item = step;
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
static Question *read_question(TxnId txn, bool is_about_rows, NdReader *message)
{
	/* Each chunk takes at least one byte of the message. */
	Size size = sizeof(Question) + nd_reader_left(message) * sizeof(uint64);
	Question *q = MemoryContextAllocExtended(TopMemoryContext, size, MCXT_ALLOC_NO_OOM);
	uint64 count;

	if (q == NULL)
		return NULL;
	memset(q, 0, offsetof(Question, request.body));
	q->claim.txn = txn;
	q->claim.use = BULK_USE_PREPARATION;
	q->is_about_rows = is_about_rows;
	q->start_ms = monotonic_ms();
	q->request.origin_pid = (int) nd_read_u32(message);
	q->claim.database = nd_read_u32(message);
	q->request.lock_timeout_ms = (int) (nd_read_u32(message) & PG_INT32_MAX);
	q->patience_ms = nd_read_u32(message);
	count = nd_read_varint(message);
	message->failed |= count > ENTRY_GROUPS_MAX;
	while (!message->failed && q->group_count < count)
		q->bases[++q->group_count] = nd_read_varint(message);
	count = is_about_rows ? 0 : nd_read_varint(message);
	message->failed |= count > nd_reader_left(message);
	while (!message->failed && q->request.n_pieces < count)
		q->chunks[q->request.n_pieces++] = q->last_index += nd_read_varint(message);
	if (count == 0 && !is_about_rows)
	{
		q->last_index = q->bases[PLACEMENT_DEFAULT];
		read_body(&q->request, message);
	}
	if (!message->failed)
		return q;
	pfree(q);
	return NULL;
}

static Question *find_question(TxnId txn)
{
	dlist_iter iter;

	dlist_foreach (iter, &questions)
	{
		Question *q = dlist_container(Question, node, iter.cur);

		if (txnid_compare(q->claim.txn, txn) == 0)
			return q;
	}
	return NULL;
}

static void end_question(Question *q)
{
	bulk_pool_release(&q->claim);
	dlist_delete(&q->node);
	pfree(q);
}

void prepare_replica_take_question(NdNodeId from, PrepareMessage kind, uint64 counter,
								   NdReader *message)
{
	uint8 wait = nd_read_u8(message);
	uint64 asked_at = nd_read_u64(message);
	TxnId txn = {.node = from, .incarnation = nd_read_u32(message), .counter = counter};
	Question *q = find_question(txn);

	if (message->failed || wait > PREPARE_WAITS_FOR_LOCK)
		return;
	if (q == NULL)
	{
		if (nd_reader_left(message) > PREPARE_QUESTION_BYTES_MAX ||
			(q = read_question(txn, kind == PREPARE_ROWS_QUESTION, message)) == NULL)
			return;
		dlist_push_tail(&questions, &q->node);
		node_feed_spares(rw.node);
		node_tell_commit(rw.node);
	}
	q->claim.asked_at = asked_at;
	q->claim.wait = (PrepareWait) wait;
	q->heard_ms = monotonic_ms();
	send_answer(q);
}

/* ---- one attempt ---- */

/* Show the bulk applier as many chunks as its ring takes. Returns false if the log lacks one. */
static bool feed_chunks(Question *q)
{
	NodedbBulk *b = q->claim.bulk;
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
	bulk_pool_release(&q->claim);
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
	bool is_new;

	/* With several groups, the base of a chunk says nothing about the tables of the others. */
	bulk_take_over(&q->claim, q->chunks, q->group_count == 1 ? q->request.n_pieces : 0);
	is_new = q->claim.bulk == NULL;
	if (is_new && !bulk_pool_acquire(&q->claim, now_ms))
		return;
	q->progress = (PrepareProgress){.sampled_ms = now_ms, .advanced_ms = now_ms};
	memcpy(&q->claim.bulk->request, &q->request,
		   offsetof(BulkRequest, body) + q->request.total_len);
	pg_write_barrier();
	q->claim.bulk->prepares = true;
	if (is_new)
		bulk_pool_open(&q->claim);
	else
		nodedb_wake(&q->claim.bulk->latch);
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
	PrepareAnswer failure = q->claim.bulk->failure;

	/* Certification would have refused the transaction, and a retry can succeed. */
	if (q->claim.bulk->row_differs && others_have_committed(q))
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
	uint64 idle_ms = prepare_progress_idle_ms(&q->progress, q->claim.bulk, now_ms);

	if (idle_ms < Max(q->patience_ms, serving_patience_ms()))
		return false;
	ereport(LOG,
			(errmsg("nodedb: bulk applier %d has made no progress for " UINT64_FORMAT " ms",
					q->claim.bulk->pid, idle_ms),
			 errdetail("This node is left out of a schema change of node %u, and applies it later.",
					   q->claim.txn.node),
			 errhint("Check whether the process is stopped or waits for a disk.")));
	return true;
}

static void follow_attempt(Question *q, uint64 now_ms)
{
	bool failed;
	bool prepared = q->claim.bulk->prepared;

	if (q->claim.bulk->pid == 0)
		bulk_mind();
	failed = pg_atomic_read_u32(&q->claim.bulk->state) == BULK_FAILED;
	pg_read_barrier();
	if (failed)
		take_failure(q, now_ms);
	else if (prepared)
		change_answer(q, &q->claim.bulk->success);
	else if (feed_chunks(q) && !is_stalled(q, now_ms))
		answer_working(
			q, q->progress.is_locked ? PREPARE_WAITS_FOR_LOCK : PREPARE_WAITS_FOR_NOTHING, 0);
	else
	{
		/* If the log lacks a chunk, the node has received a snapshot and needs a copy. */
		stop_attempt(q, PG_UINT64_MAX);
		change_result(q, PREPARE_BEHIND);
	}
}

/* ---- the loop ---- */

static bool is_queued(const BulkClaim *claim)
{
	return claim->bulk == NULL && claim->listed_ms != 0 && !claim->is_hopeless;
}

/* Invariant 3. */
static void note_waiting(Question *q, uint64 now_ms)
{
	static const PrepareAnswer no_process = {
		.result = PREPARE_NO,
		.sqlerrcode = ERRCODE_CONFIGURATION_LIMIT_EXCEEDED,
		.message = "no background worker slot is free",
		.hint = "Increase nodedb.reserved_workers or max_worker_processes on that node."};

	if (is_queued(&q->claim))
	{
		q->queued_ms = now_ms;
		answer_working(q, PREPARE_WAITS_FOR_APPLIER, 0);
	}
	else if (now_ms < q->start_ms || now_ms - Max(q->start_ms, q->queued_ms) < q->patience_ms)
	{
		if (q->answer.result == PREPARE_YES || q->answer.result == PREPARE_WORKING)
			answer_working(q, PREPARE_WAITS_FOR_NOTHING, 0);
	}
	else if (q->claim.is_hopeless)
	{
		stop_attempt(q, now_ms);
		change_answer(q, &no_process);
	}
	else
		change_result(q, PREPARE_BEHIND);
}

static bool origin_is_reachable(const Question *q)
{
	MemberHealth health;

	return rw.transport != NULL && rw.transport->ops->connected(rw.transport, q->claim.txn.node) &&
		   node_member_health(rw.node, q->claim.txn.node, &health) && !health.silent;
}

static void serve_accepted(Question *q, uint64 now_ms)
{
	if (q->answer.result == PREPARE_NO || q->answer.result == PREPARE_AT_TURN)
		return;
	/* Its locks would block this node's sessions until a leader has canceled the transaction. */
	if (!origin_is_reachable(q))
	{
		stop_attempt(q, now_ms + BACKOFF_MS_MAX);
		answer_working(q, PREPARE_WAITS_FOR_NOTHING, 0);
		return;
	}
	if (q->claim.bulk == NULL && now_ms >= q->start_ms && has_applied_bases(q))
		start_attempt(q, now_ms);
	else if (q->claim.bulk == NULL)
		bulk_pool_release(&q->claim);
	if (q->claim.bulk != NULL)
		follow_attempt(q, now_ms);
	else
		note_waiting(q, now_ms);
}

static bool is_open(const Question *q)
{
	return prepare_is_open(q->claim.txn, q->request.n_pieces > 0);
}

static void try_to_accept(Question *q, uint64 now_ms)
{
	if (pg_atomic_read_u64(&nodedb_groups[PLACEMENT_DEFAULT].delivered) < q->last_index)
		note_waiting(q, now_ms);
	else if (is_open(q))
		q->is_accepted = true;
	else
		change_result(q, PREPARE_BEHIND); /* the transaction is over */
}

/* How many entries this node must still deliver before it has all chunks of the rows. */
static uint64 count_undelivered(const Question *q)
{
	uint64 count = 0;

	for (NdGroupId group = 1; group <= q->group_count && group < raft_worker_groups(); group++)
	{
		uint64 delivered = pg_atomic_read_u64(&nodedb_groups[group].delivered);

		if (move_group_is_applied(group) && delivered < q->bases[group])
			count += q->bases[group] - delivered;
	}
	return count;
}

/*
 * A number that changes while the bulk applier works, even within one slow chunk. A wait for a lock
 * does not count, because the guard ends it only at the commit's turn.
 */
static uint32 measure_work(Question *q, NodedbBulk *bulk, uint64 now_ms)
{
	if (prepare_progress_idle_ms(&q->progress, bulk, now_ms) == 0 && !q->progress.is_locked)
		q->worked_ms = q->progress.advanced_ms;
	return pg_atomic_read_u32(&bulk->n_done) + (uint32) q->worked_ms;
}

static void serve_rows(Question *q, uint64 now_ms)
{
	BulkClaim *claim = bulk_find_claim(q->claim.txn);
	uint32 step = (uint32) -count_undelivered(q);

	if (claim != NULL)
	{
		claim->asked_at = q->claim.asked_at;
		claim->wait = q->claim.wait;
	}
	claim = bulk_find_unfinished(q->claim.txn);
	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING || stuck_now())
		change_result(q, PREPARE_BEHIND);
	else if (claim == NULL && step == 0)
		change_result(q, PREPARE_YES);
	else if (claim != NULL && claim->bulk != NULL)
		answer_working(q, PREPARE_WAITS_FOR_NOTHING, step + measure_work(q, claim->bulk, now_ms));
	else if (claim != NULL && claim->use == BULK_USE_COMMIT && is_queued(claim))
		answer_working(q, PREPARE_WAITS_FOR_APPLIER, step);
	else
		answer_working(q, PREPARE_WAITS_FOR_NOTHING, step);
}

/* Nothing wakes the loop when the bases are applied or a process has started. */
static bool needs_polling(const Question *q, uint64 now_ms)
{
	return q->answer.result == PREPARE_WORKING && now_ms < q->start_ms + EAGER_FOR_MS &&
		   (q->claim.bulk == NULL || q->claim.bulk->pid == 0);
}

bool prepare_replica_turn(uint64 now_ms)
{
	dlist_mutable_iter iter;
	bool polls = false;

	dlist_foreach_modify (iter, &questions)
	{
		Question *q = dlist_container(Question, node, iter.cur);

		if (q->is_about_rows)
			serve_rows(q, now_ms);
		else if (!q->is_accepted)
			try_to_accept(q, now_ms);
		if (q->is_accepted)
		{
			serve_accepted(q, now_ms);
			polls |= needs_polling(q, now_ms);
		}
		else if (now_ms >= q->heard_ms + FORGET_AFTER_MS)
			end_question(q);
	}
	return polls;
}

void prepare_replica_delivered(const NodeDelivery *d)
{
	dlist_mutable_iter iter;

	if (d->verdict.kind == VERDICT_COMMIT &&
		(d->header.kind == ENTRY_TXN || d->header.kind == ENTRY_OUTCOME))
	{
		last_commits[d->group] = d->index;
		for (uint32 i = 0; i < d->n_parts; i++)
			last_commits[d->parts[i].group] = d->parts[i].index;
	}
	dlist_foreach_modify (iter, &questions)
	{
		Question *q = dlist_container(Question, node, iter.cur);

		if (!q->is_accepted && (q->is_about_rows ? txnid_compare(q->claim.txn, d->header.txn) == 0
												 : d->index == q->last_index))
			SetLatch(MyLatch);
		else if (q->is_accepted && d->group == PLACEMENT_DEFAULT && !is_open(q))
			end_question(q);
		else if (q->is_accepted && d->group <= q->group_count && d->index == q->bases[d->group])
			SetLatch(MyLatch);
	}
}

NodedbBulk *prepare_replica_hand_over(TxnId txn)
{
	Question *q = find_question(txn);
	NodedbBulk *b;

	if (q == NULL)
		return NULL;
	b = bulk_pool_hand_over(&q->claim);
	end_question(q);
	return b;
}
