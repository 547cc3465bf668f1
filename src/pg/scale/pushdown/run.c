/*
 * run.c: sends fragments to the replicas and receives their rows in batches (run.h).
 *
 * Invariants:
 * 1. No request is outstanding when a function here returns, so any other use of the branches can
 *    follow.
 * 2. If a branch is lost while it has more rows of a fragment, the result is a serialization failure.
 * 3. The coordinator holds one batch for each fragment, and a branch limits a batch's size.
 * 4. A replica's error is raised, and a lazy input is evaluated, only when the statement wants the
 *    row that depends on it.
 * 5. A fragment starts again with that input, and skips as many rows as it has returned. If those are
 *    not the same rows, the result is a serialization failure.
 */
#include "run.h"

#include "plan_walk.h"
#include "portable.h"
#include "settings.h"

#include "capture/readset.h"
#include "state/member/cluster_version.h"
#include "scale/remote/only_scan.h"
#include "scale/remote/protocol.h"
#include "scale/remote/storage.h"
#include "scale/remote/view.h"
#include "scale/tenant/tenant.h"

#include "access/xact.h"
#include "common/hashfn.h"
#include "common/int.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "utils/memutils.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#define FIRST_BATCH_ROWS 32
#define BATCH_ROWS_MAX 65536
#define BATCH_GROWTH 8
#define NO_LIMIT (-1)

/* The fragments of a query's shards usually have equal inputs, which can be large. */
typedef struct SentInputs
{
	int user_count;
	StringInfoData bytes;
} SentInputs;

/* ---- requests ---- */

static MemoryContext enter_request_context(void)
{
	return MemoryContextSwitchTo(
		AllocSetContextCreate(CurrentMemoryContext, "nodedb request", ALLOCSET_DEFAULT_SIZES));
}

static uint32 milliseconds_left(void)
{
	if (!get_timeout_active(STATEMENT_TIMEOUT))
		return 0;
	return (uint32) TimestampDifferenceMilliseconds(GetCurrentTimestamp(),
													get_timeout_finish_time(STATEMENT_TIMEOUT)) +
		   1;
}

static StringInfo begin_request(FragmentState *state, FragmentOp op)
{
	StringInfo request = makeStringInfo();

	pq_sendbyte(request, op);
	pq_sendint32(request, state->batch_rows);
	pq_sendint32(request, milliseconds_left());
	state->batch_rows = Min(state->batch_rows * BATCH_GROWTH, BATCH_ROWS_MAX);
	state->request_count++;
	return request;
}

static Datum evaluate_input(FragmentState *state, int position, bool *is_null)
{
	return ExecEvalExprSwitchContext(list_nth(state->inputs, position),
									 state->node.ss.ps.ps_ExprContext, is_null);
}

/* A null count means no limit, and a null offset is 0. */
static int64 evaluate_limit(FragmentState *state)
{
	int first = list_length(state->inputs) - state->fragment.limit_count;
	int64 limit = state->fragment.limit_count > 0 ? 0 : NO_LIMIT;

	for (int i = first; i < list_length(state->inputs); i++)
	{
		bool is_null;
		Datum value = evaluate_input(state, i, &is_null);

		if (is_null ? i == first : pg_add_s64_overflow(limit, DatumGetInt64(value), &limit))
			return NO_LIMIT;
	}
	return limit;
}

static bool may_call_extension(const Fragment *fragment)
{
	return list_member_int(fragment->object_kinds, OBJECT_KIND_FUNCTION) ||
		   list_member_int(fragment->object_kinds, OBJECT_KIND_OPERATOR);
}

static bool equal_bytes(const StringInfoData *one, const StringInfoData *other)
{
	return one->len == other->len && memcmp(one->data, other->data, one->len) == 0;
}

/* Returns true if that changes them. `other` is NULL or belongs to a fragment of the same query. */
static bool replace_inputs(FragmentState *state, const StringInfoData *bytes, SentInputs *other)
{
	SentInputs *old = state->sent;

	if (old != NULL && equal_bytes(&old->bytes, bytes))
		return false;
	if (other == NULL || !equal_bytes(&other->bytes, bytes))
	{
		other = MemoryContextAlloc(state->node.ss.ps.state->es_query_cxt,
								   sizeof(SentInputs) + bytes->len);
		*other = (SentInputs){.bytes = {.data = (char *) (other + 1), .len = bytes->len}};
		memcpy(other->bytes.data, bytes->data, bytes->len);
	}
	other->user_count++;
	state->sent = other;
	if (old != NULL && --old->user_count == 0)
		pfree(old);
	return true;
}

/* Returns true if that changes them. */
static bool replace_bytes(StringInfo kept, const StringInfoData *bytes)
{
	bool changed = !equal_bytes(kept, bytes);

	resetStringInfo(kept);
	appendBinaryStringInfo(kept, bytes->data, bytes->len);
	return changed;
}

/* A parameter that has its value costs nothing to read. */
static bool is_known_parameter(const FragmentState *state, const Expr *input)
{
	const Param *param = (const Param *) input;

	return IsA(input, Param) && param->paramkind == PARAM_EXEC &&
		   state->node.ss.ps.state->es_param_exec_vals[param->paramid].execPlan == NULL;
}

static Bitmapset *choose_withheld_inputs(const FragmentState *state)
{
	Bitmapset *withheld = NULL;
	ListCell *cell;

	if (!cluster_runs_0_7())
		return NULL;
	foreach (cell, state->fragment.lazy_inputs)
	{
		const ExprState *input = list_nth(state->inputs, lfirst_int(cell));

		if (!bms_is_member(lfirst_int(cell), state->needed_inputs) &&
			!is_known_parameter(state, input->expr) &&
			!tenant_has_evaluated(state->node.ss.ps.state->es_plannedstmt, input->expr))
			withheld = bms_add_member(withheld, lfirst_int(cell));
	}
	return withheld;
}

void run_forget_needed_inputs(FragmentState *state)
{
	for (int i = -1; (i = bms_next_member(state->needed_inputs, i)) >= 0;)
		if (portable_has_executor_parameter(
				(Node *) ((ExprState *) list_nth(state->inputs, i))->expr, NULL))
			state->needed_inputs = bms_del_member(state->needed_inputs, i);
}

/* Returns true if the inputs or the settings differ from those of the previous execution. */
static bool evaluate_inputs(FragmentState *state, SentInputs *other)
{
	MemoryContext caller = enter_request_context();
	int count = list_length(state->inputs) - state->fragment.limit_count;
	int64 limit = evaluate_limit(state);
	Bitmapset *withheld = choose_withheld_inputs(state);
	StringInfoData bytes;
	bool changed;

	initStringInfo(&bytes);
	pq_sendint64(&bytes, limit);
	message_put_inputs(&bytes, state->inputs, count, withheld, state->node.ss.ps.ps_ExprContext);
	state->withholds_inputs = withheld != NULL;
	changed = replace_inputs(state, &bytes, other);
	resetStringInfo(&bytes);
	fragment_settings_put(&bytes, may_call_extension(&state->fragment));
	changed |= replace_bytes(&state->sent_settings, &bytes);
	state->batch_rows =
		state->fragment.may_stop && limit == NO_LIMIT ? FIRST_BATCH_ROWS : BATCH_ROWS_MAX;
	MemoryContextDelete(MemoryContextSwitchTo(caller));
	return changed;
}

static List *put_tables(StringInfo request, const FragmentState *state)
{
	List *tables = NIL;
	ListCell *cell;

	pq_sendint32(request, list_length(state->fragment.tables));
	foreach (cell, state->fragment.tables)
	{
		Index index = (Index) lfirst_int(cell);
		Relation rel = ExecOpenScanRelation(state->node.ss.ps.state, index, 0);

		message_put_table(request, index, rel);
		if (IsolationIsSerializable() && readset_wanted(rel))
			readset_relation(rel);
		tables = lappend(tables, rel);
	}
	return tables;
}

/* The inputs follow it. */
static StringInfo build_open_request(FragmentState *state)
{
	const EState *estate = state->node.ss.ps.state;
	StringInfo request = begin_request(state, FRAGMENT_OPEN);
	List *tables = put_tables(request, state);

	remote_view_put_snapshot(request, state->fragment.group, estate->es_snapshot);
	pq_sendint32(request, PG_VERSION_NUM);
	message_put_objects(request, &state->fragment, tables);
	appendBinaryStringInfo(request, state->sent_settings.data, state->sent_settings.len);
	protocol_put_string(request, state->fragment.plan_text);
	pq_sendint32(request, list_length(estate->es_plannedstmt->paramExecTypes));
	pq_sendint32(request, estate->es_instrument & (INSTRUMENT_TIMER | INSTRUMENT_ROWS));
	return request;
}

/* ---- replies ---- */

pg_noreturn static void raise_other_rows(const FragmentState *state)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
		 errmsg("could not serialize access because node %u could not resume its part of the query",
				state->replica),
		 errdetail("The part was started again with the result of a subquery, and did not repeat "
				   "the rows that it had already returned."),
		 errhint("Retry the transaction.")));
}

static void take_refusal(FragmentState *state, const char *reason)
{
	if (state->returned.count > 0)
		raise_other_rows(state);
	if (state->fragment.needs_replica)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("node %u cannot run its part of this query", state->replica),
						errdetail_internal("%s", reason),
						errhint("Make the nodes equal in this respect, or set nodedb.pushdown to "
								"off.")));
	state->runs_here = true;
}

static void take_reply(FragmentState *state, StringInfo reply)
{
	FragmentStatus status = (FragmentStatus) pq_getmsgbyte(reply);

	state->status = status;
	state->replica = remote_place(state->fragment.group);
	if (status == FRAGMENT_REFUSED)
	{
		take_refusal(state, pq_getmsgrawstring(reply));
		return;
	}
	state->cursor = (int) pq_getmsgint(reply, 4);
	if (status != FRAGMENT_UNFINISHED)
	{
		state->cursor = 0;
		remote_unpin(&state->pin, 0);
	}
	else if (state->pin.group == 0)
		remote_pin(&state->pin, state->fragment.group);
	state->row_count = state->rows_left = (int) pq_getmsgint(reply, 4);
	state->rows_received += state->row_count;
	remote_count_rows(state->row_count);
	if (state->row_count > 0 || status == FRAGMENT_FINISHED || status == FRAGMENT_UNFINISHED)
		fragment_statistics_get(reply, state);
	resetStringInfo(&state->batch);
	appendBinaryStringInfo(&state->batch, reply->data + reply->cursor, reply->len - reply->cursor);
}

/* ---- execution ---- */

/* An input can run a query, so all are evaluated before the first snapshot is encoded. */
static List *select_states_to_send(const List *states)
{
	List *to_send = NIL;
	ListCell *cell;

	foreach (cell, states)
	{
		FragmentState *state = lfirst(cell);
		SentInputs *previous = to_send != NIL ? ((FragmentState *) llast(to_send))->sent : NULL;

		if (!evaluate_inputs(state, previous) && state->has_all_rows)
		{
			state->batch.cursor = 0;
			state->rows_left = state->row_count;
			state->is_started = true;
			continue;
		}
		state->has_all_rows = false;
		to_send = lappend(to_send, state);
	}
	return to_send;
}

void run_start(const List *states)
{
	MemoryContext caller = enter_request_context();
	List *to_send = select_states_to_send(states);
	int count = list_length(to_send);
	RemoteCall *calls = palloc0(count * sizeof(RemoteCall));

	for (int i = 0; i < count; i++)
	{
		FragmentState *state = list_nth(to_send, i);

		calls[i].group = state->fragment.group;
		calls[i].request = build_open_request(state);
		calls[i].tail = &state->sent->bytes;
	}
	remote_set_only_request(count == 1 && only_scan_find() == linitial(to_send));
	remote_call_many(REMOTE_SERVICE_FRAGMENT, calls, count);
	for (int i = 0; i < count; i++)
	{
		FragmentState *state = list_nth(to_send, i);

		if (state->reported != NULL)
			pfree(state->reported);
		state->reported = NULL;
		take_reply(state, calls[i].reply);
		state->is_started = true;
		state->has_all_rows = state->cursor == 0;
	}
	remote_set_only_request(false);
	MemoryContextDelete(MemoryContextSwitchTo(caller));
}

static void fetch_batch(FragmentState *state)
{
	MemoryContext caller = enter_request_context();
	StringInfo request = begin_request(state, FRAGMENT_MORE);

	pq_sendint32(request, state->cursor);
	take_reply(state, remote_call(state->fragment.group, REMOTE_SERVICE_FRAGMENT, request, false));
	MemoryContextDelete(MemoryContextSwitchTo(caller));
}

static void read_row(FragmentState *state, TupleTableSlot *slot)
{
	int start = state->batch.cursor;
	MemoryContext caller;
	RowCodec codec;

	if (state->format == NULL)
	{
		MemoryContext query_context = state->node.ss.ps.state->es_query_cxt;

		state->format = row_codec_describe(slot->tts_tupleDescriptor, query_context);
		state->row_context =
			AllocSetContextCreate(query_context, "nodedb row", ALLOCSET_SMALL_SIZES);
	}
	MemoryContextReset(state->row_context);
	caller = MemoryContextSwitchTo(state->row_context);
	codec = row_codec_begin_format(state->format, slot->tts_tupleDescriptor);
	row_codec_get(&codec, &state->batch, slot->tts_values, slot->tts_isnull);
	row_codec_end(&codec);
	MemoryContextSwitchTo(caller);
	state->rows_left--;
	state->read.count++;
	if (state->withholds_inputs || state->read.count <= state->returned.count)
		state->read.sum += hash_bytes_extended((const unsigned char *) state->batch.data + start,
											   state->batch.cursor - start, 0);
}

bool run_next_row(FragmentState *state, TupleTableSlot *slot)
{
	StringInfoData rest;

	ExecClearTuple(slot);
	while (state->rows_left > 0 || state->cursor != 0)
	{
		if (state->rows_left == 0)
		{
			fetch_batch(state);
			continue;
		}
		read_row(state, slot);
		if (state->read.count > state->returned.count)
		{
			ExecStoreVirtualTuple(slot);
			return true;
		}
		if (state->read.count == state->returned.count && state->read.sum != state->returned.sum)
			raise_other_rows(state);
	}
	rest = state->batch;
	if (state->status == FRAGMENT_FAILED)
		ThrowErrorData(protocol_get_error(&rest));
	if (state->status == FRAGMENT_FINISHED && state->read.count < state->returned.count)
		raise_other_rows(state);
	return state->status == FRAGMENT_FINISHED;
}

static int missing_position(const FragmentState *state)
{
	StringInfoData rest = state->batch;
	int position = (int) pq_getmsgint(&rest, 4);

	if (!list_member_int(state->fragment.lazy_inputs, position) ||
		bms_is_member(position, state->needed_inputs))
		elog(ERROR, "node %u has asked for input %d, which was not withheld", state->replica,
			 position);
	return position;
}

const Expr *run_missing_input(const FragmentState *state)
{
	if (!state->is_started || state->status != FRAGMENT_NEEDS_INPUT || state->rows_left > 0)
		return NULL;
	return ((const ExprState *) list_nth(state->inputs, missing_position(state)))->expr;
}

void run_release_input(FragmentState *state)
{
	MemoryContext caller = MemoryContextSwitchTo(state->node.ss.ps.state->es_query_cxt);
	RowDigest returned = state->read.count > state->returned.count ? state->read : state->returned;

	state->needed_inputs = bms_add_member(state->needed_inputs, missing_position(state));
	MemoryContextSwitchTo(caller);
	run_stop(state);
	state->returned = returned;
}

void run_stop(FragmentState *state)
{
	remote_unpin(&state->pin, state->cursor);
	state->cursor = 0;
	state->is_started = false;
	state->read = state->returned = (RowDigest){0};
}
