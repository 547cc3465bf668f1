/*
 * vote.c: asks the question of a vote and counts the answers (vote.h).
 *
 * A vote takes two transactions. The first writes the question into this node's row of
 * nodedb.votes. The second has a part in the table's group, and in its turn each node's reader takes
 * a snapshot, as for a step of a round (snapshot.c). That snapshot shows the question.
 */
#include "operate/compare/vote.h"

#include "placement.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/worker/background.h"
#include "internal.h"
#include "util/commit_action.h"
#include "util/process_mode.h"
#include "shmem.h"

#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/timestamp.h"

#define ATTEMPTS 30
#define RETRY_MS 100
#define POLL_MS 5
/* The wait for answers doubles each time that it runs out. */
#define ANSWER_FIRST_MS 1000
#define ANSWER_LAST_MS 16000
/* A reader that still writes its answer would miss the next vote, so it gets a little time. */
#define STRAGGLER_MS 200

typedef struct Ballot
{
	Vote *vote;
	MemoryContext context;
	int64 number;
	bool own_snapshot; /* this node's reader got its snapshot */
	bool all_answered; /* all connected nodes */
	bool some_missed;  /* a node answered that it could not read at the right moment */
} Ballot;

static bool get_column(uint64 row, int column, Datum *value)
{
	bool isnull;

	*value = internal_value(row, column, &isnull);
	return !isnull;
}

/* A copy of a variable-length value that outlives the transaction, or NULL. */
static void *keep_column(const Ballot *ballot, int column)
{
	MemoryContext old = MemoryContextSwitchTo(ballot->context);
	Datum value;
	void *copy = get_column(0, column, &value) ? PG_DETOAST_DATUM_COPY(value) : NULL;

	MemoryContextSwitchTo(old);
	return copy;
}

/* ---- asking ---- */

static void write_question(void *arg)
{
	Ballot *ballot = arg;
	const CompareRange *range = &ballot->vote->range;
	Datum number;

	internal_run("INSERT INTO nodedb.votes AS v VALUES ($1, 1, $2, $3, $4, $5, $6, false)"
				 " ON CONFLICT (asked_by) DO UPDATE SET number = v.number + 1, schema = $2,"
				 " table_name = $3, after = $4, up_to = $5, source = $6, reading = false"
				 " RETURNING number",
				 ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self), ARGUMENT_TEXT(range->schema),
						   ARGUMENT_TEXT(range->table),
						   {TEXTARRAYOID, range->after, !range->has_after},
						   {TEXTARRAYOID, range->up_to, !range->has_up_to},
						   ARGUMENT_INT4(ballot->vote->source)));
	(void) get_column(0, 1, &number);
	ballot->number = DatumGetInt64(number);
}

static void take_snapshot(void *arg)
{
	Ballot *ballot = arg;

	ballot->own_snapshot =
		compare_wait_for_snapshot(vote_turn((int32) nodedb_shared->self, ballot->number));
}

static void start_reading(void *arg)
{
	const Ballot *ballot = arg;

	/* The lock gives the transaction a part in every data group. */
	if (!replicas_are_partial())
		internal_run("LOCK TABLE nodedb.votes IN SHARE ROW EXCLUSIVE MODE", NULL);
	else if (!passes_order_with_table(&ballot->vote->range))
		return;
	internal_run("UPDATE nodedb.votes SET reading = true WHERE asked_by = $1",
				 ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self)));
	commit_action_set(take_snapshot, arg, false);
}

void vote_row_applied(TupleTableSlot *row)
{
	bool isnull;

	if (!DatumGetBool(slot_getattr(row, VOTE_COLUMN_READING, &isnull)))
	{
		compare_want_reader();
		return;
	}
	if (!apply_alone)
		apply_ask_alone();
	(void) compare_wait_for_snapshot(
		vote_turn(DatumGetInt32(slot_getattr(row, VOTE_COLUMN_ASKED_BY, &isnull)),
				  DatumGetInt64(slot_getattr(row, VOTE_COLUMN_NUMBER, &isnull))));
}

/* ---- counting ---- */

#define OF_THIS_VOTE "a.asked_by = $1 AND a.number = $2"

static void query_answers(const Ballot *ballot, const char *sql, int32 node)
{
	internal_run(sql, ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self),
								ARGUMENT_INT8(ballot->number), ARGUMENT_INT4(node)));
}

const char *vote_holders_query(const CompareRange *range)
{
	Oid relid = range_table(range);
	NdGroupId group = OidIsValid(relid) ? placement_group(relid) : PLACEMENT_DEFAULT;

	if (!replica_status_is_placed(group))
		return "SELECT node_id, is_self, connected, role = 'voter' AS votes FROM nodedb.nodes";
	return psprintf("SELECT node_id, is_self, connected, true AS votes FROM nodedb.nodes"
					" JOIN nodedb.show_replicas() r USING (node_id)"
					" WHERE r.group_id = %u AND r.state IN ('ready', 'leaving')",
					group);
}

static void count_answers(void *arg)
{
	Ballot *ballot = arg;
	Vote *vote = ballot->vote;
	Datum value;

	/* The majority is represented by the source, if that is one of its members. */
	query_answers(
		ballot,
		psprintf("WITH answers AS (SELECT n.node_id, n.is_self, n.votes, n.connected,"
				 "  a.number IS NOT NULL AS answered, a.digest, a.error FROM (%s) n"
				 "  LEFT JOIN nodedb.vote_answers a ON a.node_id = n.node_id AND " OF_THIS_VOTE "),"
				 " majority AS (SELECT node_id, is_self FROM answers WHERE digest = (SELECT digest"
				 "  FROM answers WHERE votes AND digest IS NOT NULL GROUP BY digest"
				 "  HAVING 2 * count(*) > (SELECT count(*) FROM answers WHERE votes)))"
				 " SELECT bool_and(answered OR NOT connected),"
				 " bool_or(answered AND digest IS NULL AND error IS NULL),"
				 " bool_or(is_self AND (digest IS NOT NULL OR error IS NOT NULL)),"
				 " EXISTS (SELECT FROM majority WHERE is_self),"
				 " (SELECT node_id FROM majority ORDER BY node_id <> $3, node_id LIMIT 1),"
				 " (SELECT count(*) = 1 FROM majority) FROM answers",
				 vote_holders_query(&vote->range)),
		vote->source);
	ballot->all_answered = get_column(0, 1, &value) && DatumGetBool(value);
	ballot->some_missed = get_column(0, 2, &value) && DatumGetBool(value);
	vote->majority_node = get_column(0, 5, &value) ? DatumGetInt32(value) : 0;
	vote->is_alone = get_column(0, 6, &value) && DatumGetBool(value);
	if (!get_column(0, 3, &value) || !DatumGetBool(value))
		vote->result = VOTE_MISSED;
	else if (vote->majority_node == 0)
		vote->result = VOTE_NO_MAJORITY;
	else
		vote->result = get_column(0, 4, &value) && DatumGetBool(value) ? VOTE_AGREES : VOTE_DIFFERS;
}

static void query_answer_of(const Ballot *ballot, int32 node)
{
	query_answers(ballot,
				  "SELECT list, stopped_at, error FROM nodedb.vote_answers a"
				  " WHERE node_id = $3 AND " OF_THIS_VOTE,
				  node);
	if (SPI_processed == 0)
		elog(ERROR, "nodedb: the answer of node %d to a vote has vanished", node);
}

/*
 * A difference is attributed to the node that has reported it, unless a majority has. If that node
 * proves right, the one that it was compared with must hold a vote too, and takes the blame. A node
 * that has other wrong ranges may agree only because it has meanwhile repaired the whole table.
 */
static void suspect_other_node(const Ballot *ballot)
{
	query_answers(
		ballot,
		"INSERT INTO nodedb.differences SELECT f.other_node, f.number, round, f.schema,"
		" f.table_name, f.after, f.up_to, f.node_id, other_rows, rows, 0, NULL, pg_catalog.now()"
		" FROM nodedb.differences f JOIN nodedb.votes v USING (schema, table_name)"
		" WHERE v.asked_by = $1 AND f.node_id = $1 AND f.error IS NULL"
		" AND f.number IN (SELECT d.number" UNREPAIRED_RANGES " AND node_id = $1)"
		" AND ((SELECT digest FROM nodedb.vote_answers a WHERE node_id = $1 AND " OF_THIS_VOTE ")"
		" IS DISTINCT FROM (SELECT digest FROM nodedb.vote_answers a"
		"  WHERE node_id = f.other_node AND " OF_THIS_VOTE ")"
		" OR (f.other_node, f.schema, f.table_name) IN"
		"  (SELECT node_id, schema, table_name FROM nodedb.differing_ranges))"
		" ON CONFLICT DO NOTHING",
		0);
}

static void fetch_details(void *arg)
{
	Ballot *ballot = arg;
	Vote *vote = ballot->vote;
	char *error;

	if (vote->result == VOTE_AGREES && vote->suspects_others)
		suspect_other_node(ballot);
	query_answer_of(ballot, (int32) nodedb_shared->self);
	vote->own_digests = keep_column(ballot, 1);
	error = internal_text(0, 3);
	vote->read_error = error != NULL ? MemoryContextStrdup(ballot->context, error) : NULL;

	query_answer_of(ballot, vote->majority_node);
	vote->source_rows = vote->majority_node == vote->source ? keep_column(ballot, 1) : NULL;
	vote->stopped_at = PointerGetDatum(keep_column(ballot, 2));
	vote->stopped = DatumGetPointer(vote->stopped_at) != NULL;
}

static bool is_decided(const Vote *vote)
{
	return vote->result == VOTE_AGREES || vote->result == VOTE_DIFFERS;
}

static void wait_for_answers(Ballot *ballot, long timeout_ms)
{
	TimestampTz start = GetCurrentTimestamp();

	for (;;)
	{
		long waited_ms = TimestampDifferenceMilliseconds(start, GetCurrentTimestamp());

		(void) background_try_queries(count_answers, ballot, ballot->context);
		if (ballot->all_answered ||
			waited_ms >= (is_decided(ballot->vote) ? STRAGGLER_MS : timeout_ms))
			return;
		background_sleep(POLL_MS + waited_ms / 4);
	}
}

void vote_hold(Vote *vote)
{
	MemoryContext context = CurrentMemoryContext;
	long timeout_ms = ANSWER_FIRST_MS;

	for (int attempt = 0; attempt < ATTEMPTS && timeout_ms <= ANSWER_LAST_MS; attempt++)
	{
		Ballot ballot = {.vote = vote, .context = context};

		vote->result = VOTE_MISSED;
		compare_want_reader();
		/* Two nodes that ask at the same time should not collide again. */
		if (attempt > 0)
			background_sleep(RETRY_MS + (long) (GetCurrentTimestamp() % RETRY_MS));
		if (!background_try_queries(write_question, &ballot, context) ||
			!background_try_queries(start_reading, &ballot, context) || !ballot.own_snapshot)
			continue;
		wait_for_answers(&ballot, timeout_ms);
		if (is_decided(vote) && background_try_queries(fetch_details, &ballot, context))
			return;
		if (is_decided(vote))
			vote->result = VOTE_MISSED;
		else if (!ballot.all_answered)
			timeout_ms *= 2;
		else if (!ballot.some_missed)
			return;
	}
}
