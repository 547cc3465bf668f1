/*
 * sent_values.c: sends a new row's values in expression and partial indexes to a branch
 * (sent_values.h).
 *
 * For each index, a row is preceded by VALUES_MARK, the index's fingerprint, whether the row has an
 * entry, and the values of the expressions. They are part of the request, so a failover repeats them.
 *
 * Invariants:
 * 1. Values are sent only when all members run 0.7, and are always accepted.
 * 2. A branch calls no function of an index whose values it has received, not even to fold constants.
 * 3. It evaluates any other index with the settings of its build, as the group's appliers do.
 */
#include "sent_values.h"

#include "row_codec.h"
#include "storage_internal.h"

#include "capture/index_values.h"
#include "state/member/cluster_version.h"
#include "state/applier/index_notes.h"
#include "util/subtransaction.h"

#include "access/htup_details.h"
#include "catalog/index.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "nodes/makefuncs.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* A row begins with the high byte of its number of columns, which is always smaller. */
#define VALUES_MARK 0xFF

/* ---- on the coordinator ---- */

typedef struct NewRow
{
	Relation rel;
	TupleTableSlot *slot;
	HeapTuple old;
	List *indexes; /* of IndexValues */
} NewRow;

static bool has_values(Relation rel)
{
	return relation_entry_full(rel)->info->evaluates && cluster_runs_0_7();
}

static void compute(void *arg)
{
	NewRow *row = arg;

	slot_getallattrs(row->slot);
	row->indexes =
		index_values_compute(row->rel, relation_entry_full(row->rel)->info, row->slot, row->old);
}

static void put_index(StringInfo out, const IndexValues *index)
{
	pq_sendbyte(out, VALUES_MARK);
	pq_sendint64(out, index->fingerprint);
	pq_sendbyte(out, index->has_entry);
	pq_sendbyte(out, index->count);
	for (int i = 0; i < index->count; i++)
	{
		StringInfoData value;

		initStringInfo(&value);
		if (!index->nulls[i])
			row_codec_put_value(&value, index->types[i].base, index->values[i]);
		pq_sendint32(out, value.len); /* 0 for a null */
		appendBinaryStringInfo(out, value.data, value.len);
	}
}

static StringInfo encode(const List *indexes)
{
	StringInfo out = makeStringInfo();
	MemoryContext scratch =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb sent values", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(scratch);
	ListCell *cell;

	foreach (cell, indexes)
		put_index(out, lfirst(cell));
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(scratch);
	return out;
}

StringInfo sent_values_for_insert(Relation rel, TupleTableSlot *row)
{
	NewRow new_row = {rel, row};

	if (!has_values(rel))
		return NULL;
	compute(&new_row);
	return encode(new_row.indexes);
}

/*
 * PostgreSQL evaluates nothing if the update is HOT or meets a concurrent one, so an error is ignored
 * here. If the branch does index the row, the executor evaluates it afterward and raises the error.
 */
StringInfo sent_values_for_update(Relation rel, TupleTableSlot *row, ItemPointer old_tid)
{
	NewRow new_row = {rel, row};
	bool is_computed;

	if (!has_values(rel))
		return NULL;
	new_row.old = heap_copytuple(fetch_find_recent(rel, old_tid));
	is_computed = subtransaction_try(compute, index_values_error_is_own, &new_row);
	if (new_row.old != NULL)
		heap_freetuple(new_row.old);
	return is_computed ? encode(new_row.indexes) : NULL;
}

void sent_values_put(StringInfo out, StringInfo values)
{
	if (values == NULL)
		return;
	appendBinaryStringInfo(out, values->data, values->len);
	pfree(values->data);
	pfree(values);
}

/* ---- on the branch ---- */

typedef struct SentIndex
{
	uint64 fingerprint;
	bool has_entry;
	int count;
	StringInfoData values[FLEXIBLE_ARRAY_MEMBER];
} SentIndex;

/* Takes the place of an expression or the predicate in an IndexInfo. */
typedef struct SentExpression
{
	ExprState state;
	Relation index;
	uint64 fingerprint;
	List *const *sent;
	EState *estate;
	int number; /* -1 for the predicate */
	Oid type;
	ExprState *own;	   /* prepared when a row comes without values */
	IndexNotes *notes; /* read at that time, if the index calls user code */
} SentExpression;

List *sent_values_get(StringInfo request)
{
	List *sent = NIL;

	while (request->cursor < request->len && (uint8) request->data[request->cursor] == VALUES_MARK)
	{
		SentIndex head;
		SentIndex *index;

		request->cursor++;
		head.fingerprint = pq_getmsgint64(request);
		head.has_entry = pq_getmsgbyte(request);
		head.count = pq_getmsgbyte(request);
		index = palloc(sizeof(SentIndex) + head.count * sizeof(StringInfoData));
		*index = head;
		for (int i = 0; i < head.count; i++)
		{
			int len = (int) pq_getmsgint(request, 4);

			index->values[i] =
				(StringInfoData){.data = (char *) pq_getmsgbytes(request, len), .len = len};
		}
		sent = lappend(sent, index);
	}
	return sent;
}

static Datum read_value(const SentExpression *expression, const SentIndex *index, bool *isnull)
{
	StringInfoData value;

	*isnull = false;
	if (expression->number < 0)
		return BoolGetDatum(index->has_entry);
	if (expression->number >= index->count)
		row_codec_raise_mismatch();
	value = index->values[expression->number];
	*isnull = value.len == 0;
	return *isnull ? (Datum) 0 : row_codec_get_value(&value, expression->type);
}

static void prepare_own(SentExpression *expression)
{
	EState *estate = expression->estate;
	MemoryContext caller = MemoryContextSwitchTo(estate->es_query_cxt);
	Relation index = expression->index;

	if (expression->number < 0)
		expression->own = ExecPrepareQual(RelationGetIndexPredicate(index), estate);
	else
		expression->own = ExecPrepareExpr(
			list_nth(RelationGetIndexExpressions(index), expression->number), estate);
	MemoryContextSwitchTo(caller);
}

static Datum evaluate_own(SentExpression *expression, ExprContext *context, bool *isnull)
{
	if (expression->own == NULL)
		prepare_own(expression);
	if (expression->number >= 0)
		return ExecEvalExpr(expression->own, context, isnull);
	/* A predicate that is folded to true has no ExprState, which only ExecQual() accepts. */
	*isnull = false;
	return BoolGetDatum(ExecQual(expression->own, context));
}

static Datum evaluate_user_code(SentExpression *expression, ExprContext *context, bool *isnull)
{
	const int level = NewGUCNestLevel();
	Datum value;

	if (expression->notes == NULL)
	{
		MemoryContext caller = MemoryContextSwitchTo(expression->estate->es_query_cxt);

		expression->notes = index_notes_read(expression->index);
		MemoryContextSwitchTo(caller);
	}
	index_notes_use_settings(expression->notes, expression->index->rd_rel->relowner);
	value = evaluate_own(expression, context, isnull);
	AtEOXact_GUC(false, level);
	return value;
}

static Datum evaluate(ExprState *state, ExprContext *context, bool *isnull)
{
	SentExpression *expression = (SentExpression *) state;
	ListCell *cell;

	foreach (cell, *expression->sent)
		if (((const SentIndex *) lfirst(cell))->fingerprint == expression->fingerprint)
			return read_value(expression, lfirst(cell), isnull);
	return index_values_call_user_code(expression->index)
			   ? evaluate_user_code(expression, context, isnull)
			   : evaluate_own(expression, context, isnull);
}

static ExprState *make_expression(const SentExpression *common, int number, Oid type)
{
	SentExpression *expression = palloc(sizeof(SentExpression));

	*expression = *common;
	expression->state = (ExprState){
		.type = T_ExprState, .flags = number < 0 ? EEO_FLAG_IS_QUAL : 0, .evalfunc = evaluate};
	expression->number = number;
	expression->type = type;
	return &expression->state;
}

IndexInfo *sent_values_index_info(Relation index, List *const *sent, EState *estate)
{
	IndexInfo *info = BuildDummyIndexInfo(index); /* BuildIndexInfo() would fold constants */
	SentExpression common;
	ListCell *cell;

	if (!index_values_are_computed(index))
		return info;
	common = (SentExpression){.index = index,
							  .fingerprint = index_values_fingerprint(index),
							  .sent = sent,
							  .estate = estate};
	foreach (cell, index_values_types(index))
		info->ii_ExpressionsState =
			lappend(info->ii_ExpressionsState, make_expression(&common, foreach_current_index(cell),
															   getBaseType(lfirst_oid(cell))));
	if (!heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL))
	{
		info->ii_Predicate = list_make1(makeBoolConst(true, false));
		info->ii_PredicateState = make_expression(&common, -1, BOOLOID);
	}
	return info;
}
