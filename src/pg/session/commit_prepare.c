/*
 * commit_prepare.c: the origin's backend asks the other nodes to run its schema change, and waits
 * for the raft worker's decision (preparation.h).
 *
 * Invariants:
 * 1. The bases are sampled while the transaction holds all its locks and reservations. A node that
 *    has applied them finds the catalogs and rows that it would find at the commit's turn.
 * 2. Nothing has been proposed yet, so every error keeps its SQLSTATE and means a rollback.
 */
#include "commit_prepare.h"
#include "commit_internal.h"

#include "capture/writeset.h"
#include "state/member/cluster_version.h"
#include "conflict.h"
#include "state/member/databases.h"
#include "locks/owner.h"
#include "placement.h"
#include "state/commit/preparation.h"
#include "stop_event.h"
#include "util/latch_sleep.h"
#include "util/planted_bugs.h"
#include "wait.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/timestamp.h"

#define INBOX_POLL_MS 1
#define POLL_MS 100

#define REFUSAL_HINT                                                                               \
	"Fix the cause on that node, or drain or stop the node, and then retry the transaction."

const CommitSchema *commit_schema = NULL;

/* Of the transaction that has last begun to commit. */
static struct
{
	bool wanted;
	StringInfoData trailer; /* in TopTransactionContext */
	uint64 digest;
	TimestampTz deadline; /* 0: none */
} state;

/* Tests overtake the locks of other nodes' sessions, which a bulk applier would wait for. */
static bool is_turned_off(void)
{
	return apply_bug == APPLY_BUG_UNPREPARED_SCHEMA_CHANGE ||
		   lock_owner_policy() == LOCK_POLICY_NONE;
}

void commit_prepare_begin(void)
{
	state.wanted = commit_schema != NULL && commit_schema->changes() && cluster_runs_0_7() &&
				   nodedb_shared->n_members > 1 && !is_turned_off();
	if (!state.wanted)
		return;
	initStringInfo(&state.trailer);
	state.digest = commit_schema->record(&state.trailer);
}

const StringInfoData *commit_prepare_trailer(void)
{
	return state.wanted ? &state.trailer : NULL;
}

/* Without chunks, only the end of the reservation tells the other nodes that they can roll back. */
bool commit_prepare_is_small(void)
{
	return writeset_body_len() + state.trailer.len <= PREPARE_BODY_BYTES_MAX &&
		   commit_owns_reservation(PLACEMENT_DEFAULT);
}

/*
 * PostgreSQL stops the statement's timer before a commit. The other nodes repeat all the work of the
 * transaction, so they get the time that it has taken in addition to statement_timeout.
 */
static void set_deadline(void)
{
	TimestampTz now = GetCurrentTimestamp();

	state.deadline = 0;
	if (StatementTimeout > 0)
		state.deadline = TimestampTzPlusMilliseconds(now, StatementTimeout) +
						 (now - GetCurrentTransactionStartTimestamp());
}

static void sleep_or_fail(long ms)
{
	check_applying();
	CHECK_FOR_INTERRUPTS();
	session_check_doomed();
	if (state.deadline != 0 && GetCurrentTimestamp() >= state.deadline)
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED),
						errmsg("canceling statement due to statement timeout"),
						errdetail("The commit was waiting for the other nodes to run the schema "
								  "change. The transaction had no effect.")));
	latch_wait(ms, wait_events[WAIT_COMMIT_LOG]);
}

/* ---- asking ---- */

/* `indexes` has one element for each data group. */
static void begin_question(NdBuf *question, PrepareMessage kind, const uint64 *indexes,
						   uint32 groups)
{
	TxnId txn = commit_txn_id();

	preparation_begin_message(question, kind, txn.counter);
	Assert(question->failed || question->len == PREPARE_WAIT_OFFSET);
	nd_buf_u8(question, PREPARE_WAITS_FOR_NOTHING);
	nd_buf_u64(question, (uint64) GetCurrentTimestamp());
	nd_buf_u32(question, txn.incarnation);
	nd_buf_u32(question, (uint32) MyProcPid);
	nd_buf_u32(question, databases_current_id());
	nd_buf_u32(question, (uint32) LockTimeout);
	nd_buf_u32(question, (uint32) nodedb_commit_timeout);
	nd_buf_varint(question, groups);
	for (uint32 i = 0; i < groups; i++)
		nd_buf_varint(question, indexes[i]);
}

/* Moves the bytes into the current memory context. */
static StringInfoData end_question(NdBuf *question)
{
	StringInfoData copy;

	commit_check(question);
	initStringInfo(&copy);
	appendBinaryStringInfo(&copy, (const char *) question->data, (int) question->len);
	nd_buf_free(question);
	if (copy.len > PREPARE_QUESTION_BYTES_MAX)
		commit_raise_failed(ND_TOOBIG);
	return copy;
}

static StringInfoData encode_question(const uint64 *chunks, uint32 count)
{
	uint32 groups = parts_groups();
	uint64 *bases = palloc(groups * sizeof(uint64));
	Size body_len = count == 0 ? writeset_body_len() : 0;
	char *body = palloc(body_len);
	NdBuf question;

	for (uint32 i = 0; i < groups; i++)
		bases[i] = commit_base(i + 1);
	if (body_len > 0)
		writeset_read(0, body, body_len);
	begin_question(&question, PREPARE_QUESTION, bases, groups);
	nd_buf_varint(&question, count);
	for (uint32 i = 0; i < count; i++)
		nd_buf_varint(&question, chunks[i] - (i > 0 ? chunks[i - 1] : 0));
	if (count == 0)
	{
		nd_buf_varint(&question, body_len);
		nd_buf_bytes(&question, body, body_len);
		nd_buf_bytes(&question, state.trailer.data, state.trailer.len);
	}
	return end_question(&question);
}

static Preparation *my_preparation(void)
{
	return &preparations->slots[nodedb_my_slot() - nodedb_slots];
}

static void withdraw_question(int code, Datum arg)
{
	pg_atomic_write_u64(&my_preparation()->asked, 0);
}

/* Returns the question's number. Nothing can fail while the inbox is being filled. */
static uint64 submit_question(PrepareQuestion question, const StringInfoData *bytes)
{
	uint32 empty = PREPARE_INBOX_EMPTY;

	question.slot = (uint32) (my_preparation() - preparations->slots);
	question.latch = MyLatch;
	question.txn = commit_txn_id();
	question.len = (uint32) bytes->len;
	for (;
		 !pg_atomic_compare_exchange_u32(&preparations->inbox_state, &empty, PREPARE_INBOX_FILLING);
		 empty = PREPARE_INBOX_EMPTY)
		sleep_or_fail(INBOX_POLL_MS);
	question.number = preparations->question.number + 1;
	preparations->question = question;
	memcpy(preparations->bytes, bytes->data, bytes->len);
	pg_atomic_write_u64(&preparations->slots[question.slot].asked, question.number);
	pg_write_barrier();
	pg_atomic_write_u32(&preparations->inbox_state, PREPARE_INBOX_FULL);
	nodedb_wake(&nodedb_shared->raft_latch);
	return question.number;
}

static void ask_and_wait(const PrepareQuestion *question, const StringInfoData *bytes)
{
	PG_ENSURE_ERROR_CLEANUP(withdraw_question, (Datum) 0);
	{
		uint64 number = submit_question(*question, bytes);

		while (pg_atomic_read_u64(&my_preparation()->decided) != number)
			sleep_or_fail(POLL_MS);
		pg_read_barrier();
	}
	PG_END_ENSURE_ERROR_CLEANUP(withdraw_question, (Datum) 0);
}

/* ---- the decision ---- */

static void raise_difference(const char *node, const PrepareAnswer *answer)
{
	char *name = "an object";
	char *definition = "";

	(void) commit_schema->describe(answer->item, &name, &definition);
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("schema change defines %s differently on node \"%s\"", name, node),
			 errdetail("On this node: %s\nOn node \"%s\": %s", definition, node, answer->detail),
			 errhint("Qualify names with their schemas, and write out values that depend on the "
					 "session. If an object exists on only one of the nodes, rename or drop it.")));
}

static void raise_refusal(const char *node, const PrepareAnswer *answer)
{
	int category = ERRCODE_TO_CATEGORY(answer->sqlerrcode);

	if (answer->result == PREPARE_YES)
		raise_difference(node, answer);
	if (category == ERRCODE_SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION ||
		category == ERRCODE_INVALID_SCHEMA_NAME)
		commit_schema->explain();
	ereport(ERROR, (errcode(answer->sqlerrcode),
					errmsg("schema change failed on node \"%s\": %s", node, answer->message),
					errdetail("%s%sNothing has been changed on any node.", answer->detail,
							  answer->detail[0] != '\0' ? "\n" : ""),
					errhint("%s", answer->hint[0] != '\0' ? answer->hint : REFUSAL_HINT)));
}

static void raise_unless_agreed(void)
{
	const Preparation *preparation = my_preparation();
	Verdict canceled = {.kind = VERDICT_ABORT_CANCELLED, .by_txn = commit_txn_id()};

	if (preparation->outcome == PREPARE_REFUSED)
		raise_refusal(preparation->node, &preparation->answer);
	if (preparation->outcome == PREPARE_CANCELED)
		conflict_raise_refused(&canceled, PLACEMENT_DEFAULT);
	if (preparation->outcome == PREPARE_NO_MAJORITY)
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("could not run the schema change on a majority of the nodes within %d ms",
						nodedb_commit_timeout),
				 errdetail("Node \"%s\" of data group %u is down, is stalled or has not applied "
						   "earlier commits. The transaction had no effect.",
						   preparation->node, preparation->group),
				 errhint("See nodedb.nodes, and nodedb.status() on that node. To wait longer, "
						 "increase nodedb.commit_timeout.")));
}

void commit_prepare_await(const uint64 *chunks, uint32 count)
{
	StringInfoData question = encode_question(chunks, count);

	set_deadline();
	ask_and_wait(&(PrepareQuestion){.kind = PREPARE_QUESTION,
									.has_chunks = count > 0,
									.digest = state.digest,
									.patience_ms = nodedb_commit_timeout},
				 &question);
	raise_unless_agreed();
}

void commit_prepare_await_rows(const uint64 *last_chunks, uint32 groups)
{
	StringInfoData bytes;
	NdBuf question;

	if (nodedb_bulk_wait == 0 || nodedb_shared->n_members == 1)
		return;
	STOP_EVENT("before-ask");
	begin_question(&question, PREPARE_ROWS_QUESTION, last_chunks, groups);
	bytes = end_question(&question);
	state.deadline = 0;
	ask_and_wait(&(PrepareQuestion){.kind = PREPARE_ROWS_QUESTION, .patience_ms = nodedb_bulk_wait},
				 &bytes);
}
