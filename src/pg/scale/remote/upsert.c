/*
 * upsert.c: reads the input of ON CONFLICT ahead, and probes its keys (upsert.h).
 */
#include "upsert.h"

#include "batch_size.h"
#include "probe.h"
#include "row_cache.h"

#include "state/replica/replicas.h"
#include "util/hash_table.h"
#include "util/planted_bugs.h"
#include "util/user_code.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

typedef struct InputRow
{
	HeapTuple tuple;
	Oid shard; /* InvalidOid if it is unknown */
} InputRow;

typedef struct Value
{
	ProbeValueName name;
	bool was_searched;
	uint64 probe;		 /* the last one that has asked for the value */
	const InputRow *row; /* whose key it has sent */
	ProbeAnswer answer;
} Value;

/* A shard's index that the statement has searched. */
typedef struct Arbiter
{
	Oid index;
	AttrNumber columns[INDEX_MAX_KEYS]; /* in the input; 0 for an expression */
	int probe_size;						/* the keys in its last probe; 0 before the first */
	int used_count;						/* the answers that have been used since */
} Arbiter;

struct Upsert
{
	Relation target;
	bool is_at_end;
	TupleTableSlot *slot;
	HTAB *arbiters;
	uint64 probe_count;
	MemoryContext scratch; /* reset for each search */
	MemoryContext window;  /* holds the rest */
	List *rows;
	int position; /* of the row that the executor is handling */
	HTAB *values;
};

/* ---- the input ---- */

bool upsert_function_needs_order(Oid function, void *context)
{
	if (function == F_NEXTVAL || function == F_GEN_RANDOM_UUID)
		return false;
	return function_is_user_code(function) || func_volatile(function) == PROVOLATILE_VOLATILE;
}

static bool expression_needs_order(Node *node, void *context)
{
	return node != NULL && (check_functions_in_node(node, upsert_function_needs_order, context) ||
							expression_tree_walker(node, expression_needs_order, context));
}

/* The expressions of VALUES are prepared row by row, so ExecutorStart() has not seen them. */
static bool values_need_order(PlanState *state, void *context)
{
	return (IsA(state, ValuesScanState) &&
			expression_needs_order((Node *) ((ValuesScan *) state->plan)->values_lists, context)) ||
		   planstate_tree_walker(state, values_need_order, context);
}

Upsert *upsert_create(ModifyTableState *insert)
{
	const ModifyTable *plan = (ModifyTable *) insert->ps.plan;
	EState *estate = insert->ps.state;
	PlanState *input = outerPlanState(insert);
	Relation target = insert->resultRelInfo->ri_RelationDesc;
	MemoryContext memory = estate->es_query_cxt;
	MemoryContext caller;
	Upsert *upsert;

	if (estate->es_plannedstmt->rowMarks != NIL || values_need_order(&insert->ps, NULL) ||
		ExecGetResultType(input)->natts != RelationGetDescr(target)->natts ||
		contain_volatile_functions(
			(Node *) list_make3(plan->onConflictSet, plan->onConflictWhere, plan->returningLists)))
		return NULL;
	caller = MemoryContextSwitchTo(memory);
	upsert = palloc(sizeof(Upsert));
	*upsert = (Upsert){.target = target};
	upsert->slot = ExecInitExtraTupleSlot(estate, ExecGetResultType(input), &TTSOpsHeapTuple);
	upsert->arbiters =
		hash_table_create("nodedb arbiters", 8, sizeof(Oid), sizeof(Arbiter), memory);
	upsert->scratch = AllocSetContextCreate(memory, "nodedb search", ALLOCSET_DEFAULT_SIZES);
	upsert->window = AllocSetContextCreate(memory, "nodedb window", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSwitchTo(caller);
	return upsert;
}

/* Returns the row's size. */
static Size keep_input_row(Upsert *upsert, TupleTableSlot *slot)
{
	MemoryContext caller = MemoryContextSwitchTo(upsert->window);
	InputRow *row = palloc(sizeof(InputRow));

	slot_getallattrs(slot);
	row->tuple =
		heap_form_tuple(upsert->slot->tts_tupleDescriptor, slot->tts_values, slot->tts_isnull);
	row->shard = probe_shard_of(upsert->target, slot->tts_values, slot->tts_isnull);
	upsert->rows = lappend(upsert->rows, row);
	MemoryContextSwitchTo(caller);
	return row->tuple->t_len;
}

bool upsert_read_window(Upsert *upsert, const NodeWrapper *input)
{
	Size bytes = 0;

	ExecClearTuple(upsert->slot);
	MemoryContextReset(upsert->window);
	upsert->rows = NIL;
	upsert->position = -1;
	upsert->values = hash_table_create("nodedb values", 64, sizeof(ProbeValueName), sizeof(Value),
									   upsert->window);
	for (int count = 1; !upsert->is_at_end; count++)
	{
		TupleTableSlot *slot = node_wrapper_read(input);

		upsert->is_at_end = TupIsNull(slot);
		if (upsert->is_at_end)
			break;
		bytes += keep_input_row(upsert, slot);
		if (count >= remote_batch_rows(row_cache_batch_rows(bytes / count)))
			break;
	}
	return upsert->rows != NIL;
}

int upsert_window_rows(const Upsert *upsert)
{
	return list_length(upsert->rows);
}

TupleTableSlot *upsert_next_row(Upsert *upsert)
{
	const InputRow *row;

	CHECK_FOR_INTERRUPTS();
	if (upsert->position + 1 >= list_length(upsert->rows))
		return NULL;
	row = list_nth(upsert->rows, ++upsert->position);
	return ExecStoreHeapTuple(row->tuple, upsert->slot, false);
}

/* ---- searches ---- */

typedef struct Search
{
	Upsert *upsert;
	IndexScanDesc scan;
	KeyIndex *index;
	Arbiter *arbiter;
	Datum key[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
} Search;

static Arbiter *find_arbiter(Upsert *upsert, Relation shard, const KeyIndex *index)
{
	bool found;
	Arbiter *arbiter = hash_search(upsert->arbiters, &index->indexoid, HASH_ENTER, &found);

	if (found)
		return arbiter;
	*arbiter = (Arbiter){.index = index->indexoid};
	for (int i = 0; i < index->n_columns; i++)
		if (index->columns[i].attnum != InvalidAttrNumber)
			arbiter->columns[i] =
				probe_table_column(upsert->target, shard, index->columns[i].attnum);
	return arbiter;
}

bool upsert_has_searched(const Upsert *upsert, Relation index)
{
	return hash_search(upsert->arbiters, &RelationGetRelid(index), HASH_FIND, NULL) != NULL;
}

static Value *find_value(const Search *search, Datum *key, const bool *nulls)
{
	uint64 hash = keys_value_or_null(search->index, key, nulls);
	ProbeValueName name = {hash, search->index->indexoid};
	bool found;
	Value *value = hash_search(search->upsert->values, &name, HASH_ENTER, &found);

	if (!found)
		*value = (Value){.name = name};
	return value;
}

/* Returns false if the row belongs to another shard, or if its key cannot be probed. */
static bool read_key(const Search *search, const InputRow *row, Datum *key)
{
	if (row->shard != RelationGetRelid(search->scan->heapRelation))
		return false;
	for (int i = 0; i < search->index->n_columns; i++)
	{
		AttrNumber column = search->arbiter->columns[i];
		bool isnull = true;

		if (column != InvalidAttrNumber)
			key[i] = heap_getattr(row->tuple, column, search->upsert->slot->tts_tupleDescriptor,
								  &isnull);
		if (isnull)
			return false;
	}
	return true;
}

/* Different keys can have the same hash. */
static bool has_searched_key(const Search *search, const InputRow *row)
{
	Datum key[INDEX_MAX_KEYS] = {0};

	if (!read_key(search, row, key))
		return false;
	for (int i = 0; i < search->index->n_columns; i++)
	{
		/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): read_key() checks the column */
		Form_pg_attribute column = TupleDescAttr(RelationGetDescr(search->upsert->target),
												 search->arbiter->columns[i] - 1);

		if (search->nulls[i] ||
			!datum_image_eq(key[i], search->key[i], column->attbyval, column->attlen))
			return false;
	}
	return true;
}

/* Under contention the answers are soon outdated, so the probes shrink to what was useful. */
static void probe_next_rows(const Search *search)
{
	Upsert *upsert = search->upsert;
	Arbiter *arbiter = search->arbiter;
	int limit = arbiter->probe_size == 0
					? list_length(upsert->rows)
					: Max(arbiter->probe_size / 2, 2 * arbiter->used_count) + 1;
	List *probes = NIL;

	upsert->probe_count++;
	arbiter->probe_size = arbiter->used_count = 0;
	for (int i = upsert->position; i < list_length(upsert->rows) && arbiter->probe_size < limit;
		 i++)
	{
		const InputRow *row = list_nth(upsert->rows, i);
		Datum key[INDEX_MAX_KEYS];
		Value *value = read_key(search, row, key) ? find_value(search, key, NULL) : NULL;

		if (value == NULL || value->was_searched || value->probe == upsert->probe_count)
			continue;
		value->probe = upsert->probe_count;
		value->row = row;
		probe_add_key(&probes, search->scan->heapRelation, search->index, key, &value->answer);
		arbiter->probe_size++;
	}
	probe_send(probes, search->scan->xs_snapshot);
}

static bool use_answer(const Search *search, Value *value, HeapTuple *row)
{
	Relation shard = search->scan->heapRelation;

	if (value->answer.mark == PROBE_END || !has_searched_key(search, value->row) ||
		(value->answer.applied < row_cache_lock_index(replicas_table_group(shard)) &&
		 remote_bug != REMOTE_BUG_STALE_PROBE))
		return false;
	*row = probe_found_row(shard, &value->answer);
	return *row != NULL || value->answer.mark == PROBE_ABSENT;
}

static UpsertAnswer answer_search(Search *search, HeapTuple *row)
{
	Upsert *upsert = search->upsert;
	Value *value;
	bool is_known;

	for (int i = 0; i < search->index->n_columns; i++)
	{
		search->key[i] = search->scan->keyData[i].sk_argument;
		search->nulls[i] = (search->scan->keyData[i].sk_flags & SK_ISNULL) != 0;
	}
	search->arbiter = find_arbiter(upsert, search->scan->heapRelation, search->index);
	value = find_value(search, search->key, search->nulls);
	if (value->was_searched)
		return UPSERT_REPEATED;
	is_known = use_answer(search, value, row);
	if (!is_known && has_searched_key(search, list_nth(upsert->rows, upsert->position)))
	{
		probe_next_rows(search);
		is_known = use_answer(search, value, row);
	}
	value->was_searched = true;
	search->arbiter->used_count += is_known;
	return is_known ? UPSERT_KNOWN : UPSERT_UNKNOWN;
}

UpsertAnswer upsert_search(Upsert *upsert, IndexScanDesc scan, HeapTuple *row)
{
	MemoryContext caller = MemoryContextSwitchTo(upsert->scratch);
	UpsertAnswer answer = UPSERT_REPEATED;
	ListCell *cell;

	foreach (cell, probe_unique_indexes(scan->heapRelation))
	{
		KeyIndex *index = lfirst(cell);

		if (index->indexoid == RelationGetRelid(scan->indexRelation) &&
			index->n_columns == scan->numberOfKeys && upsert->position >= 0)
			answer = answer_search(&(Search){upsert, scan, index}, row);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextReset(upsert->scratch);
	return answer;
}
