/*
 * vote_answer.c: the reader reads the range of a vote and writes this node's row of
 * nodedb.vote_answers (vote.h).
 *
 * Invariant: an answer has a digest only if every row was read, under the snapshot of the vote's
 * turn. It has an error if the range is damaged, and neither if the reader missed the turn.
 */
#include "operate/compare/vote.h"

#include "state/worker/background.h"
#include "capture/content.h"
#include "state/replica/replicas.h"
#include "shmem.h"
#include "internal.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "libpq/pqformat.h"
#include "pgstat.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#define PROBE_BYTES (256 * 1024)
#define LIST_BYTES_MAX (128 * 1024 * 1024)

typedef struct Answer
{
	MemoryContext context;
	uint64 turn;
	/* The question. asked_by is 0 until it has been read. */
	int32 asked_by;
	int64 number;
	CompareRange range;
	int32 source;
	/* The answer. */
	bool scanned; /* the scan reached its end */
	uint64 rows;
	uint64 digest;
	bool stopped;
	Datum stopped_at;
	char *error;
	StringInfoData list; /* a bytea; data is NULL if no list is wanted from this node */
} Answer;

static void read_question(Answer *answer)
{
	Relation rel = table_open(get_relname_relid("votes", nodedb_schema_oid()), AccessShareLock);
	TupleTableSlot *row = table_slot_create(rel, NULL);
	TableScanDesc scan = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
	CompareRange *range = &answer->range;

	while (answer->asked_by == 0 && table_scan_getnextslot(scan, ForwardScanDirection, row))
	{
		bool isnull;
		int32 asked_by = DatumGetInt32(slot_getattr(row, VOTE_COLUMN_ASKED_BY, &isnull));
		int64 number = DatumGetInt64(slot_getattr(row, VOTE_COLUMN_NUMBER, &isnull));

		if (vote_turn(asked_by, number) != answer->turn)
			continue;
		answer->asked_by = asked_by;
		answer->number = number;
		answer->source = DatumGetInt32(slot_getattr(row, VOTE_COLUMN_SOURCE, &isnull));
		strlcpy(range->schema, TextDatumGetCString(slot_getattr(row, VOTE_COLUMN_SCHEMA, &isnull)),
				NAMEDATALEN);
		strlcpy(range->table, TextDatumGetCString(slot_getattr(row, VOTE_COLUMN_TABLE, &isnull)),
				NAMEDATALEN);
		range->after = reader_copy_bound(row, VOTE_COLUMN_AFTER, &range->has_after);
		range->up_to = reader_copy_bound(row, VOTE_COLUMN_UP_TO, &range->has_up_to);
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(row);
	table_close(rel, AccessShareLock);
}

static void add_row(const RangeRow *row, void *arg)
{
	Answer *answer = arg;

	answer->rows++;
	answer->digest += row->digest;
	if (row->error != NULL && answer->error == NULL)
		answer->error = pstrdup(row->error);
	if (answer->list.data == NULL)
		return;
	pq_sendint64(&answer->list, row->digest);
	if (answer->source == (int32) nodedb_shared->self && row->error == NULL)
		content_append(row->content, row->slot, &answer->list);
	if (answer->list.len > LIST_BYTES_MAX)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("a range of table \"%s\" is too large to be repaired",
							   answer->range.table)));
}

static void read_answer(Answer *answer)
{
	int32 self = (int32) nodedb_shared->self;
	Relation rel;

	background_begin();
	MemoryContextSwitchTo(answer->context);
	read_question(answer);
	rel = reader_claim_turn(answer->turn, &answer->range);
	if (replicas_table_is_remote(rel))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("this node does not hold table \"%s\"", answer->range.table)));
	pgstat_report_activity(STATE_RUNNING,
						   psprintf("reading %s.%s for node %d", answer->range.schema,
									answer->range.table, answer->asked_by));
	if (answer->source == self || (answer->source != 0 && answer->asked_by == self))
	{
		pq_begintypsend(&answer->list);
		pq_sendbyte(&answer->list, VOTE_LIST_FORMAT);
	}
	answer->stopped =
		range_visit(rel, &answer->range, answer->source == 0 ? PROBE_BYTES : PG_UINT64_MAX, add_row,
					answer, &answer->stopped_at);
	table_close(rel, AccessShareLock);
	background_commit();
	answer->scanned = true;
}

static void write_answer(Answer *answer)
{
	bool has_list = answer->scanned && answer->list.data != NULL;

	findings_write(
		"INSERT INTO nodedb.vote_answers VALUES ($1, $2, $3, $4, $5, $6, $7)"
		" ON CONFLICT (asked_by, node_id) DO UPDATE SET number = $3, digest = $4,"
		" stopped_at = $5, error = $6, list = $7",
		ARGUMENTS(ARGUMENT_INT4(answer->asked_by), ARGUMENT_INT4((int32) nodedb_shared->self),
				  ARGUMENT_INT8(answer->number),
				  {INT8OID, Int64GetDatum((int64) hash_combine64(answer->digest, answer->rows)),
				   !answer->scanned || answer->error != NULL},
				  {TEXTARRAYOID, answer->stopped_at, !answer->stopped},
				  ARGUMENT_TEXT_OR_NULL(answer->error),
				  {BYTEAOID, has_list ? PointerGetDatum(pq_endtypsend(&answer->list)) : (Datum) 0,
				   !has_list}),
		answer->context);
}

void vote_answer(uint64 turn, MemoryContext context)
{
	Answer *answer = MemoryContextAllocZero(context, sizeof(Answer));

	answer->context = context;
	answer->turn = turn;
	PG_TRY();
	{
		read_answer(answer);
	}
	PG_CATCH();
	{
		ErrorData *edata;

		MemoryContextSwitchTo(context);
		edata = CopyErrorData();
		FlushErrorState();
		AbortCurrentTransaction();
		answer->error =
			findings_is_damage(edata) || edata->sqlerrcode == ERRCODE_PROGRAM_LIMIT_EXCEEDED
				? edata->message
				: NULL;
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	if (answer->asked_by != 0)
		write_answer(answer);
}
