/*
 * index_values.c: computes the values of a row in expression and partial indexes (index_values.h).
 *
 * Invariants:
 * 1. Only indexes that this node's executor maintains are evaluated, so a concurrent build that is
 *    not ready for insertions cannot make a statement fail.
 * 2. A fingerprint contains the index's name. An outdated one therefore matches the same index on
 *    another node, or none.
 * 3. The executor gets a computed value only for the row version that it was computed for.
 */
#include "index_values.h"

#include "value_version.h"
#include "compressed.h"
#include "oid_hashes.h"
#include "state/applier/index_notes.h"
#include "state/replica/row_storage.h"
#include "util/expression_memory.h"
#include "util/relcache_callbacks.h"
#include "util/setting_save.h"
#include "util/subtransaction.h"
#include "util/user_code.h"

#include "access/detoast.h"
#include "access/genam.h"
#include "access/heaptoast.h"
#include "access/htup_details.h"
#include "access/sysattr.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/ruleutils.h"
#include "utils/syscache.h"

/* ---- definitions ---- */

bool index_values_row_has_expressions(HeapTuple index_row)
{
	return !heap_attisnull(index_row, Anum_pg_index_indexprs, NULL) ||
		   !heap_attisnull(index_row, Anum_pg_index_indpred, NULL);
}

bool index_values_are_computed(Relation index)
{
	return index_values_row_has_expressions(index->rd_indextuple);
}

List *index_values_types(Relation index)
{
	List *types = NIL;
	ListCell *cell;

	foreach (cell, (List *) linitial(index_notes_expressions(index)))
		types = lappend_oid(types, exprType(lfirst(cell)));
	return types;
}

typedef struct IndexFacts
{
	Oid index;
	Oid table;
	bool calls_user_code;
	bool depends_on_oids;
	bool is_reproducible;
	bool is_settled;	/* it does not await the comparison of a concurrent build */
	uint64 fingerprint; /* 0 until it is needed */
} IndexFacts;

static HTAB *facts = NULL;

static void forget_relation(Datum arg, Oid relid)
{
	HASH_SEQ_STATUS scan;
	IndexFacts *known;

	hash_seq_init(&scan, facts);
	while ((known = hash_seq_search(&scan)) != NULL)
		if (!OidIsValid(relid) || known->index == relid || known->table == relid)
			(void) hash_search(facts, &known->index, HASH_REMOVE, NULL);
}

/* The facts depend on functions, types and schemas, whose changes do not invalidate the index. */
static void forget_all(Datum arg, int cache, uint32 hash)
{
	forget_relation(arg, InvalidOid);
}

static uint64 hash_definition(Relation index)
{
	const char *name = RelationGetRelationName(index);
	List *parts = index_notes_expressions(index);
	List *context = deparse_context_for("t", index->rd_index->indrelid);
	uint64 hash = nd_checksum(name, strlen(name), 0);
	int level = NewGUCNestLevel();

	(void) value_settings_begin(TEXT_ALL);
	setting_save("standard_conforming_strings", "on");
	for (int i = 0; i < list_length(parts); i++)
	{
		Node *expression = list_nth(parts, i);
		char *text =
			expression != NULL ? deparse_expression(expression, context, false, false) : "";

		hash = nd_checksum(text, strlen(text) + 1, hash);
	}
	AtEOXact_GUC(true, level);
	return hash | 1;
}

static bool is_session_bound(Oid function, void *context)
{
	return function_may_read_session(function);
}

bool index_values_find_user_code(Node *node, void *context)
{
	return node != NULL &&
		   (IsA(node, CoerceToDomain) || check_functions_in_node(node, is_session_bound, NULL) ||
			expression_tree_walker(node, index_values_find_user_code, NULL));
}

static bool converts_text(Node *node, void *arg)
{
	return node != NULL &&
		   (IsA(node, CoerceViaIO) || expression_tree_walker(node, converts_text, NULL));
}

static bool may_read_session(Node *node)
{
	return index_values_find_user_code(node, NULL) || converts_text(node, NULL);
}

static bool is_added_function(Oid function, void *arg)
{
	return function >= FirstNormalObjectId;
}

static bool calls_added_function(Node *node, void *arg)
{
	return node != NULL && (check_functions_in_node(node, is_added_function, NULL) ||
							expression_tree_walker(node, calls_added_function, NULL));
}

static bool reads_oid_aliases(Node *node, void *arg)
{
	return node != NULL && ((IsA(node, Var) && value_holds_oid_aliases(exprType(node))) ||
							expression_tree_walker(node, reads_oid_aliases, NULL));
}

static bool reads_oids(Node *node, void *arg)
{
	return node != NULL && ((IsA(node, Var) && value_holds_oids(exprType(node))) ||
							expression_tree_walker(node, reads_oids, NULL));
}

static IndexFacts find_facts(Relation index)
{
	Node *both = (Node *) index_notes_expressions(index);
	Node *expressions = linitial((List *) both);

	return (IndexFacts){.index = RelationGetRelid(index),
						.table = index->rd_index->indrelid,
						.calls_user_code = index_values_find_user_code(both, NULL),
						.is_reproducible = !may_read_session(expressions) &&
										   !calls_added_function(expressions, NULL) &&
										   !reads_oids(expressions, NULL),
						.depends_on_oids =
							reads_oid_aliases(both, NULL) || oid_hashes_in_expression(both) ||
							(reads_oids(expressions, NULL) && !may_read_session(both))};
}

/* Any catalog access can remove the entry. */
static IndexFacts *facts_of(Relation index)
{
	Oid oid = RelationGetRelid(index);
	IndexFacts *known;
	IndexFacts found;

	if (facts == NULL)
	{
		HASHCTL options = {.keysize = sizeof(Oid), .entrysize = sizeof(IndexFacts)};

		facts = hash_create("nodedb index facts", 16, &options, HASH_ELEM | HASH_BLOBS);
		relcache_callbacks_add(forget_relation);
		CacheRegisterSyscacheCallback(PROCOID, forget_all, (Datum) 0);
		CacheRegisterSyscacheCallback(TYPEOID, forget_all, (Datum) 0);
		CacheRegisterSyscacheCallback(ATTNUM, forget_all, (Datum) 0);
		CacheRegisterSyscacheCallback(NAMESPACEOID, forget_all, (Datum) 0);
	}
	if ((known = hash_search(facts, &oid, HASH_FIND, NULL)) != NULL)
		return known;
	found = find_facts(index);
	known = hash_search(facts, &oid, HASH_ENTER, NULL);
	*known = found;
	return known;
}

bool index_values_call_user_code(Relation index)
{
	return index_values_are_computed(index) && facts_of(index)->calls_user_code;
}

bool index_values_depend_on_oids(Relation index)
{
	return index_values_are_computed(index) && facts_of(index)->depends_on_oids;
}

bool index_values_are_reproducible(Relation index)
{
	return facts_of(index)->is_reproducible;
}

void index_values_note_write(Relation index)
{
	if (!index->rd_index->indisready || !index_values_call_user_code(index) ||
		facts_of(index)->is_settled)
		return;
	if (index_notes_key_state(index) == KEYS_AWAIT_COMPARISON)
		index_notes_report(index);
	facts_of(index)->is_settled = true;
}

uint64 index_values_fingerprint(Relation index)
{
	uint64 fingerprint = facts_of(index)->fingerprint;

	if (fingerprint != 0)
		return fingerprint;
	fingerprint = hash_definition(index);
	facts_of(index)->fingerprint = fingerprint;
	return fingerprint;
}

/* ---- preparation, once in each transaction ---- */

typedef struct IndexStates
{
	EState *estate; /* NULL if they are not prepared */
	ExprState *predicate;
	List *expressions;
} IndexStates;

typedef struct PreparedIndex
{
	Oid oid;
	uint64 fingerprint;
	IndexStates states;
	ValueType *types;
	Bitmapset *inputs; /* offset by FirstLowInvalidHeapAttributeNumber */
	bool is_compiled;  /* it calls no user code and no output function */

	/* The table's last row, and its values. `last` is NULL if they were not computed. */
	const TupleTableSlot *slot;
	ItemPointerData tid;
	const IndexValues *last;
} PreparedIndex;

/* An invalidation gives the table a new RelationInfo, and the old one lasts until the commit. */
typedef struct PreparedTable
{
	const RelationInfo *info;
	List *indexes;
	ExprContext *context; /* its own, because a function of an index may write to another table */
} PreparedTable;

static struct
{
	uint64 serial;
	EState *estate;
	HTAB *tables;
} prepared;

static ValueType *describe_types(Relation index)
{
	List *types = index_values_types(index);
	ValueType *result = palloc0(Max(list_length(types), 1) * sizeof(ValueType));

	for (int i = 0; i < list_length(types); i++)
		value_type_init(&result[i], list_nth_oid(types, i), CurrentMemoryContext);
	return result;
}

static PreparedIndex *prepare_index(Relation index)
{
	PreparedIndex *result = palloc0(sizeof(PreparedIndex));
	Node *stored = (Node *) index_notes_expressions(index);

	index_values_note_write(index);
	result->oid = RelationGetRelid(index);
	result->fingerprint = index_values_fingerprint(index);
	result->types = describe_types(index);
	pull_varattnos(stored, 1, &result->inputs);
	result->is_compiled = !may_read_session(stored);
	return result;
}

static void begin_transaction(void)
{
	HASHCTL options = {.keysize = sizeof(RelationInfo *),
					   .entrysize = sizeof(PreparedTable),
					   .hcxt = TopTransactionContext};
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	prepared.estate = CreateExecutorState();
	prepared.tables =
		hash_create("nodedb index values", 16, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	prepared.serial = writeset_serial();
	MemoryContextSwitchTo(caller);
}

static PreparedTable *prepare_table(Relation rel, const RelationInfo *info)
{
	PreparedTable *table;
	MemoryContext caller;
	ExprContext *context;
	List *indexes = NIL;
	ListCell *cell;

	if (prepared.serial != writeset_serial())
		begin_transaction();
	if ((table = hash_search(prepared.tables, &info, HASH_FIND, NULL)) != NULL)
		return table;
	caller = MemoryContextSwitchTo(prepared.estate->es_query_cxt);
	foreach (cell, RelationGetIndexList(rel))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		if (index->rd_index->indisready && index_values_are_computed(index) &&
			!index_values_depend_on_oids(index))
			indexes = lappend(indexes, prepare_index(index));
		index_close(index, AccessShareLock);
	}
	MemoryContextSwitchTo(caller);
	context = CreateExprContext(prepared.estate);
	table = hash_search(prepared.tables, &info, HASH_ENTER, NULL);
	*table = (PreparedTable){info, indexes, context};
	return table;
}

/* ---- sharing the values with the executor ---- */

EState *index_values_executor = NULL;

/* Replaces an expression or the predicate in the executor's IndexInfo. */
typedef struct SharedExpression
{
	ExprState state;
	const PreparedIndex *index;
	int number; /* -1 for the predicate */
	EState *estate;
	IndexInfo *info;
	ExprState *own; /* prepared when a row has no computed value */
} SharedExpression;

static Datum shared_value(ExprState *state, ExprContext *context, bool *isnull)
{
	SharedExpression *shared = (SharedExpression *) state;
	const PreparedIndex *index = shared->index;
	TupleTableSlot *slot = context->ecxt_scantuple;

	if (index->last != NULL && slot == index->slot &&
		ItemPointerEquals(&slot->tts_tid, (ItemPointer) &index->tid))
	{
		*isnull = shared->number >= 0 && index->last->nulls[shared->number];
		return shared->number >= 0 ? index->last->values[shared->number]
								   : BoolGetDatum(index->last->has_entry);
	}
	if (shared->own == NULL)
		shared->own = shared->number >= 0
						  ? ExecPrepareExpr(list_nth(shared->info->ii_Expressions, shared->number),
											shared->estate)
						  : ExecPrepareQual(shared->info->ii_Predicate, shared->estate);
	return ExecEvalExpr(shared->own, context, isnull);
}

static ExprState *share_expression(const PreparedIndex *index, IndexInfo *info, int number)
{
	SharedExpression *shared = palloc(sizeof(SharedExpression));

	*shared = (SharedExpression){.state = {.type = T_ExprState,
										   .flags = number < 0 ? EEO_FLAG_IS_QUAL : 0,
										   .evalfunc = shared_value},
								 .index = index,
								 .number = number,
								 .estate = index_values_executor,
								 .info = info};
	return &shared->state;
}

/* ON CONFLICT evaluates a constraint before the row is stored, when its slot has no valid address. */
static void share_index(const PreparedIndex *index, IndexInfo *info)
{
	MemoryContext caller;

	if (info->ii_ExpressionsState != NIL || info->ii_PredicateState != NULL ||
		info->ii_UniqueOps != NULL || info->ii_ExclusionOps != NULL)
		return;
	caller = MemoryContextSwitchTo(index_values_executor->es_query_cxt);
	for (int i = 0; i < list_length(info->ii_Expressions); i++)
		info->ii_ExpressionsState =
			lappend(info->ii_ExpressionsState, share_expression(index, info, i));
	if (info->ii_Predicate != NIL)
		info->ii_PredicateState = share_expression(index, info, -1);
	MemoryContextSwitchTo(caller);
}

static void share_with_targets(const List *targets, Relation rel, const PreparedIndex *index)
{
	ListCell *cell;

	foreach (cell, targets)
	{
		const ResultRelInfo *target = lfirst(cell);

		for (int i = 0; target->ri_RelationDesc == rel && i < target->ri_NumIndices; i++)
			if (RelationGetRelid(target->ri_IndexRelationDescs[i]) == index->oid)
				share_index(index, target->ri_IndexRelationInfo[i]);
	}
}

/* The executor indexes the row next, and would evaluate everything a second time. */
static void share_with_executor(Relation rel, const PreparedIndex *index)
{
	if (index_values_executor == NULL || row_storage_is_remote(rel))
		return;
	share_with_targets(index_values_executor->es_opened_result_relations, rel, index);
	share_with_targets(index_values_executor->es_tuple_routing_result_relations, rel, index);
}

/* ---- evaluation ---- */

/* Whether an update leaves all inputs of the index as they were, and whether one of them is large. */
static bool keeps_inputs(const PreparedIndex *index, TupleTableSlot *slot, HeapTuple old,
						 bool *has_large_input)
{
	TupleDesc desc = slot->tts_tupleDescriptor;

	*has_large_input = false;
	for (int member = -1; (member = bms_next_member(index->inputs, member)) >= 0;)
	{
		int at = member + FirstLowInvalidHeapAttributeNumber - 1;
		bool was_null;
		Datum was;

		if (at < 0)
			return false; /* the whole row */
		was = heap_getattr(old, at + 1, desc, &was_null);
		if (was_null != slot->tts_isnull[at] ||
			(!was_null && !value_same_image(TupleDescAttr(desc, at), was, slot->tts_values[at])))
			return false;
		*has_large_input |=
			!was_null && value_big_unchanged(TupleDescAttr(desc, at), was, slot->tts_values[at]);
	}
	return true;
}

/* This folds constants and checks the EXECUTE privilege, so it can fail like an evaluation. */
static IndexStates prepare_states(const PreparedIndex *index)
{
	IndexStates states = {expression_memory_create()};
	MemoryContext caller = MemoryContextSwitchTo(states.estate->es_query_cxt);
	Relation rel = index_open(index->oid, AccessShareLock);

	states.predicate = ExecPrepareQual(RelationGetIndexPredicate(rel), states.estate);
	states.expressions = ExecPrepareExprList(RelationGetIndexExpressions(rel), states.estate);
	index_close(rel, AccessShareLock);
	MemoryContextSwitchTo(caller);
	return states;
}

static IndexValues *evaluate_index(PreparedIndex *index, ExprContext *context)
{
	IndexStates states = index->states.estate != NULL ? index->states : prepare_states(index);
	IndexValues *result = palloc(sizeof(IndexValues));
	ListCell *cell;

	index->states.estate = NULL;
	expression_memory_use(states.estate->es_query_cxt);
	result->index = index->oid;
	result->fingerprint = index->fingerprint;
	result->has_entry = ExecQual(states.predicate, context);
	result->count = 0;
	result->types = index->types;
	foreach (cell, result->has_entry ? states.expressions : NIL)
	{
		result->values[result->count] =
			ExecEvalExpr(lfirst(cell), context, &result->nulls[result->count]);
		result->count++;
	}
	expression_memory_keep(states.estate->es_query_cxt);
	index->states = states;
	return result;
}

typedef struct Attempt
{
	PreparedIndex *index;
	ExprContext *context;
	IndexValues *result;
} Attempt;

static void attempt_index(void *arg)
{
	Attempt *attempt = arg;

	attempt->result = evaluate_index(attempt->index, attempt->context);
}

bool index_values_error_is_own(void *arg, const ErrorData *error)
{
	return ERRCODE_TO_CATEGORY(error->sqlerrcode) != ERRCODE_OPERATOR_INTERVENTION &&
		   ERRCODE_TO_CATEGORY(error->sqlerrcode) != ERRCODE_TRANSACTION_ROLLBACK;
}

/*
 * An update that changes no input of an index is often HOT here but not on another node, so the
 * values are sent even then. PostgreSQL would not evaluate them, which leads to two exceptions:
 *
 * - A function that fails, or that the role may not execute, must not make the update fail. If the
 *   update is not HOT, the executor raises the error afterward.
 * - A compiled expression over a large value, such as to_tsvector() of a document, is too expensive
 *   for each update of a counter.
 *
 * Returns NULL in those cases, and a replica that needs the values computes them.
 */
static IndexValues *evaluate_for_row(PreparedIndex *index, ExprContext *context, HeapTuple old)
{
	Attempt attempt = {index, context};
	bool has_large_input;

	if (old == NULL || !keeps_inputs(index, context->ecxt_scantuple, old, &has_large_input))
		return evaluate_index(index, context);
	if (index->is_compiled && has_large_input)
		return NULL;
	if (index->is_compiled && index->states.estate != NULL)
		return evaluate_index(index, context);
	return subtransaction_try(attempt_index, index_values_error_is_own, &attempt) ? attempt.result
																				  : NULL;
}

List *index_values_compute(Relation rel, const RelationInfo *info, TupleTableSlot *slot,
						   HeapTuple old)
{
	PreparedTable *table = prepare_table(rel, info);
	List *results = NIL;
	MemoryContext caller;
	ListCell *cell;

	foreach (cell, table->indexes)
		((PreparedIndex *) lfirst(cell))->last = NULL;
	ResetExprContext(table->context);
	caller = MemoryContextSwitchTo(table->context->ecxt_per_tuple_memory);
	table->context->ecxt_scantuple = slot;
	foreach (cell, table->indexes)
	{
		PreparedIndex *index = lfirst(cell);
		IndexValues *values = evaluate_for_row(index, table->context, old);

		if (values == NULL)
			continue;
		results = lappend(results, values);
		index->slot = slot;
		index->tid = slot->tts_tid;
		index->last = values;
		share_with_executor(rel, index);
	}
	MemoryContextSwitchTo(caller);
	return results;
}

/* ---- hashes ---- */

/* Computed values of an extension's type may have undefined padding, so their text is hashed. */
uint64 index_values_hash(ValueType *type, Datum value, bool is_null, uint64 hash)
{
	const char *data = "";
	char scratch[8];
	Size len = 0;

	if (!is_null && OidIsValid(type->base))
	{
		int level = value_settings_begin(type->settings);

		value_view(type, value, scratch, &data, &len);
		value_settings_end(level);
	}
	return nd_checksum(data, len, hash + is_null);
}

/* ---- encoding ---- */

static FormData_pg_attribute describe_column(const ValueType *type)
{
	return (FormData_pg_attribute){
		.atttypid = type->base, .attlen = type->len, .attstorage = TYPSTORAGE_PLAIN};
}

/* The session's method is the one that the index uses here, so the entry has the same size there. */
ValueForm index_values_encode(ValueType *type, Datum value, char *scratch, const char **data,
							  Size *len)
{
	FormData_pg_attribute column = describe_column(type);
	StringInfoData compressed;

	value_version_check(type->base, value);
	if (type->binary_form != VALUE_RAW || type->len != -1 ||
		toast_raw_datum_size(value) <= TOAST_TUPLE_THRESHOLD)
		return value_encode_binary(type, value, VALUE_FOR_ROW, scratch, data, len);
	if (!compressed_encode(NULL, 0, true, value, &compressed) &&
		!compressed_encode(NULL, 0, true,
						   compressed_again(&column, value, compressed_default_method()),
						   &compressed))
		return value_encode_binary(type, value, VALUE_FOR_ROW, scratch, data, len);
	*data = compressed.data;
	*len = compressed.len;
	return VALUE_COMPRESSED;
}

Datum index_values_decode(ValueType *type, ValueForm form, const char *data, Size len)
{
	FormData_pg_attribute column = describe_column(type);

	return form == VALUE_COMPRESSED && type->binary_form == VALUE_RAW
			   ? compressed_decode(&column, data, len)
			   : value_decode(type, form, data, len);
}
