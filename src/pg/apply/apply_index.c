/*
 * apply_index.c: inserts the index entries of a replayed row.
 *
 * PostgreSQL's executor does the insertion, one index at a time. It gets the values of expressions
 * from this file, which takes them from the 'E' record that precedes the row (capture/writeset.h).
 * An expression is evaluated here only if the origin has sent no value for that index, and then with
 * the settings of the index's build (index_notes.h).
 *
 * Invariants:
 * 1. No index vetoes a row. In a careful attempt (apply_index_failure.c), an index that fails is
 *    set aside, and the row stays.
 * 2. The insertion waits for a local transaction that has a conflicting key, so that the guard
 *    aborts it. If the index is set aside there is no such transaction (index_aside.h).
 * 3. A HOT update keeps the row's old keys, and any other gets the origin's new values. If this node
 *    and the origin choose differently, that row's keys are computed again (check_keys()).
 */
#include "apply_fit.h"
#include "apply_internal.h"

#include "state/applier/aside_list.h"
#include "capture/index_values.h"
#include "state/member/cluster_version.h"
#include "ddl/index_outdated.h"
#include "state/replica/held_rows.h"
#include "state/applier/index_notes.h"
#include "util/planted_bugs.h"
#include "util/subtransaction.h"

#include "access/htup_details.h"
#include "catalog/index.h"
#include "miscadmin.h"
#include "parser/parser.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "utils/guc.h"

/* An index of an open table. */
typedef struct ApplyIndex
{
	ApplyTable *table;
	Relation rel;
	IndexInfo *info;   /* has no predicate, and its expressions are ApplyExpressions */
	bool is_set_aside; /* never search it */
	bool takes_entries;

	/* The following fields are for an index with expressions or a predicate. */
	uint64 fingerprint; /* 0 for any other index */
	int n_expressions;
	ValueType *types;
	bool is_prepared; /* the next two fields are set */
	ExprState *predicate;
	List *expressions;
	IndexNotes *notes; /* read before the first evaluation of user code */
	bool is_checked;   /* check_keys() has prepared the expressions under a watch */
	bool has_escapes;  /* it has met a row with INDEX_ROW_ESCAPES */

	TupleTableSlot *row; /* the row that the origin's values belong to, or NULL */
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
} ApplyIndex;

typedef struct ApplyExpression
{
	ExprState state;
	ApplyIndex *index;
	int number;
} ApplyExpression;

/* These count within one transaction. */
static struct
{
	LocalTransactionId lxid;
	int open_indexes;
	int insertions; /* for nodedb.debug_fail_index_insertion */
} counts;

static void follow_transaction(void)
{
	if (counts.lxid == pg_lxid(MyProc))
		return;
	counts.lxid = pg_lxid(MyProc);
	counts.open_indexes = counts.insertions = 0;
}

/* ---- expressions ---- */

/* PostgreSQL inlines functions and folds constants here, so the caller has the writer's role. */
static void prepare_expressions(ApplyIndex *index)
{
	EState *estate = index->table->estate;
	MemoryContext caller;

	if (index->is_prepared)
		return;
	caller = MemoryContextSwitchTo(estate->es_query_cxt);
	index->expressions = ExecPrepareExprList(RelationGetIndexExpressions(index->rel), estate);
	index->predicate = ExecPrepareQual(RelationGetIndexPredicate(index->rel), estate);
	index->is_prepared = true;
	MemoryContextSwitchTo(caller);
}

typedef struct Evaluation
{
	int guc_level;
	bool is_watched;
	Rights caller;
} Evaluation;

/* The rows of a move or a repair have keys on other nodes already, which this node may miss. */
static bool is_old_row(const ApplyTable *table)
{
	return table->repairing || OidIsValid(held_rows_loading);
}

/*
 * Checks are frequent and regular expressions are common, so a check counts backslashes only if the
 * build or a writer has had standard_conforming_strings off.
 */
static Evaluation begin_evaluation(ApplyIndex *index, bool is_check)
{
	ApplyTable *table = index->table;
	Evaluation evaluation = {.guc_level = NewGUCNestLevel()};
	bool has_keys = is_check || is_old_row(table);
	Oid owner = table->rel->rd_rel->relowner;

	if (index->notes == NULL && index_values_call_user_code(index->rel))
	{
		MemoryContext caller = MemoryContextSwitchTo(table->cx);

		index->notes = index_notes_read(index->rel);
		MemoryContextSwitchTo(caller);
	}
	/* An old row has no writer. With the writer's search path, a check would repeat the origin. */
	if (has_keys)
		evaluation.caller = rights_of_role(owner, GetConfigOptionResetString("search_path"));
	if (index->notes != NULL)
		index_notes_use_settings(index->notes, owner);
	if (!has_keys)
		evaluation.caller = apply_as_writer(table->rel);
	evaluation.is_watched =
		index->notes != NULL && index->notes->key_state == KEYS_TRUSTED && has_keys;
	if (evaluation.is_watched && is_check)
		index_notes_stop_at_objection();
	if (evaluation.is_watched && !index->is_prepared)
		index_notes_watch_anew(index->rel,
							   !is_check || index->has_escapes || !standard_conforming_strings);
	else if (evaluation.is_watched)
		index_notes_watch();
	if (has_keys && !index->is_prepared &&
		(index_outdated_count_changes(RelationGetRelid(index->rel)) > 0 ||
		 (index->notes == NULL && index_notes_keys_follow_setting(index->rel))))
		index_notes_report(index->rel);
	prepare_expressions(index);
	return evaluation;
}

static void end_evaluation(ApplyIndex *index, const Evaluation *evaluation)
{
	apply_as_end(&evaluation->caller);
	AtEOXact_GUC(false, evaluation->guc_level);
	if (evaluation->is_watched && index_notes_end_watch())
	{
		index_notes_report(index->rel);
		index->notes->key_state = KEYS_UNVERIFIED;
	}
}

/* An exclusion constraint also asks for the values of the rows that it finds. */
static Datum expression_value(ExprState *state, ExprContext *context, bool *isnull)
{
	const ApplyExpression *expression = (ApplyExpression *) state;
	ApplyIndex *index = expression->index;
	Evaluation evaluation;
	Datum value;

	if (context->ecxt_scantuple == index->row)
	{
		*isnull = index->nulls[expression->number];
		return index->values[expression->number];
	}
	evaluation = begin_evaluation(index, false);
	value = ExecEvalExpr(list_nth(index->expressions, expression->number), context, isnull);
	end_evaluation(index, &evaluation);
	return value;
}

static bool satisfies_predicate(ApplyIndex *index, TupleTableSlot *slot)
{
	ExprContext *context = GetPerTupleExprContext(index->table->estate);
	Evaluation evaluation;
	bool satisfies;

	if (heap_attisnull(index->rel->rd_indextuple, Anum_pg_index_indpred, NULL))
		return true;
	evaluation = begin_evaluation(index, false);
	context->ecxt_scantuple = slot;
	satisfies = ExecQual(index->predicate, context);
	end_evaluation(index, &evaluation);
	return satisfies;
}

static void describe_expressions(ApplyIndex *index)
{
	List *types = index_values_types(index->rel);
	ListCell *cell;

	index->fingerprint = index_values_fingerprint(index->rel);
	index->n_expressions = list_length(types);
	index->types = palloc0(Max(index->n_expressions, 1) * sizeof(ValueType));
	foreach (cell, types)
	{
		ApplyExpression *expression = palloc0(sizeof(ApplyExpression));

		expression->state.type = T_ExprState;
		expression->state.evalfunc = expression_value;
		expression->index = index;
		expression->number = foreach_current_index(cell);
		index->info->ii_ExpressionsState = lappend(index->info->ii_ExpressionsState, expression);
		value_type_init(&index->types[expression->number], lfirst_oid(cell), index->table->cx);
	}
}

/* ---- the origin's values ---- */

/* One index's part of an 'E' record. */
typedef struct SentValues
{
	uint64 fingerprint;
	bool has_entry;
	uint64 count;
	WireValue *values;
} SentValues;

static SentValues read_sent_values(NdReader *r)
{
	SentValues sent = {.fingerprint = nd_read_u64(r)};
	NdReader ahead;

	sent.has_entry = nd_read_u8(r) != 0;
	ahead = *r;
	sent.count = nd_read_varint(&ahead);
	sent.values = apply_read_tuple(r, Min(sent.count, INDEX_MAX_KEYS));
	return sent;
}

void apply_index_read_values(ApplyTable *table, NdReader *r)
{
	Size len = nd_reader_left(r);

	if (table->sent != NULL)
		apply_damaged(table, "the values of its indexes belong to no row");
	table->sent = MemoryContextAlloc(table->cx, sizeof(NdReader) + len);
	memcpy(table->sent + 1, r->p, len);
	nd_reader_init(table->sent, table->sent + 1, len);
	/* A malformed record is the entry's fault, so it must not fail in an index. */
	(void) nd_read_u8(r);
	while (nd_reader_left(r) > 0)
		(void) read_sent_values(r);
}

NdReader *apply_index_take_values(ApplyTable *table)
{
	NdReader *sent = table->sent;

	table->sent = NULL;
	return sent;
}

static void decode_values(ApplyIndex *index, const SentValues *sent)
{
	if (sent->count != (uint64) index->n_expressions)
		apply_damaged(index->table, "an index has a different number of expressions");
	for (int i = 0; i < index->n_expressions; i++)
	{
		const WireValue *value = &sent->values[i];

		index->nulls[i] = value->form == VALUE_NULL;
		if (!index->nulls[i])
			index->values[i] =
				index_values_decode(&index->types[i], value->form, value->data, value->len);
	}
}

static uint8 sent_flags(const NdReader *record)
{
	return record != NULL ? record->p[0] : 0;
}

/* Returns whether the row belongs in the index. `record` may be NULL. */
static bool find_values(ApplyIndex *index, TupleTableSlot *slot, const NdReader *record)
{
	NdReader r = record != NULL ? *record : (NdReader){0};

	index->row = NULL;
	if (record != NULL)
		(void) nd_read_u8(&r);
	while (record != NULL && nd_reader_left(&r) > 0)
	{
		SentValues sent = read_sent_values(&r);

		if (sent.fingerprint != index->fingerprint)
			continue;
		if (sent.has_entry)
		{
			decode_values(index, &sent);
			index->row = slot;
		}
		return sent.has_entry;
	}
	return satisfies_predicate(index, slot);
}

/* ---- opening and closing ---- */

/* Makes the executor see this index alone. */
static ResultRelInfo *select_index(ApplyIndex *index, Relation *rel)
{
	ResultRelInfo *target = index->table->result_rel;

	target->ri_NumIndices = 1;
	target->ri_IndexRelationDescs = rel;
	target->ri_IndexRelationInfo = &index->info;
	return target;
}

static void open_index(ApplyTable *table, ApplyIndex *index, Oid oid, bool is_marked)
{
	Relation rel = index_open(oid, RowExclusiveLock);
	IndexInfo *info = BuildDummyIndexInfo(rel); /* BuildIndexInfo() would call functions */
	IndexState state = is_marked ? index_aside_read_mark(rel).state : INDEX_IN_USE;

	if (rel->rd_index->indisexclusion)
		RelationGetExclusionInfo(rel, &info->ii_ExclusionOps, &info->ii_ExclusionProcs,
								 &info->ii_ExclusionStrats);
	/* This is only a hint for btree, which the executor would derive from the real expressions. */
	info->ii_CheckedUnchanged = info->ii_IndexUnchanged = true;
	*index = (ApplyIndex){.table = table,
						  .rel = rel,
						  .info = info,
						  .is_set_aside = state != INDEX_IN_USE,
						  .takes_entries = state != INDEX_SET_ASIDE && rel->rd_index->indisready};
	if (index_values_are_computed(rel))
	{
		describe_expressions(index);
		index_values_note_write(rel);
		table->evaluates = true;
	}
}

void apply_indexes_open(ApplyTable *table)
{
	List *oids = RelationGetIndexList(table->rel);
	List *marked = oids != NIL ? index_aside_of_table(RelationGetRelid(table->rel)) : NIL;
	ListCell *cell;

	table->indexes = palloc(Max(list_length(oids), 1) * sizeof(ApplyIndex));
	table->n_indexes = list_length(oids);
	foreach (cell, oids)
		open_index(table, &table->indexes[foreach_current_index(cell)], lfirst_oid(cell),
				   list_member_oid(marked, lfirst_oid(cell)));
	follow_transaction();
	counts.open_indexes += table->n_indexes;
}

void apply_indexes_close(ApplyTable *table)
{
	for (int i = 0; i < table->n_indexes; i++)
		ExecCloseIndices(select_index(&table->indexes[i], &table->indexes[i].rel));
	counts.open_indexes -= table->n_indexes;
	table->n_indexes = 0;
}

bool apply_index_locks_are_many(void)
{
	follow_transaction();
	return counts.open_indexes > (apply_alone ? 0 : max_locks_per_xact * MaxBackends / 4);
}

static void set_aside(ApplyIndex *index, const char *reason)
{
	index_set_aside(index->rel, reason);
	index->is_set_aside = true;
	index->takes_entries = false;
	apply_stop_searching(index->table, index->rel);
}

void apply_indexes_set_aside_condemned(ApplyTable *table)
{
	ListCell *cell;

	if (likely(!apply_alone))
		return;
	foreach (cell, RelationGetIndexList(table->rel))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);
		const char *reason = apply_index_condemnation(table->rel, index);

		if (reason != NULL && !index_is_set_aside(index))
			index_set_aside(index, reason);
		index_close(index, AccessShareLock);
	}
}

/* ---- insertion ---- */

typedef struct Insertion
{
	ApplyIndex *index;
	TupleTableSlot *slot;
	const NdReader *sent;
	bool update;
	bool summaries;
	bool is_injected; /* must fail, for a test */
	bool needs_recheck;
	int sqlerrcode; /* of the last error */
	char *message;
} Insertion;

static void insert_entry(Insertion *insertion, Relation *rel)
{
	ApplyIndex *index = insertion->index;
	List *doubtful;

	if (index->fingerprint != 0 && !find_values(index, insertion->slot, insertion->sent))
		return;
	doubtful = pg_index_entries(select_index(index, rel), insertion->slot, index->table->estate,
								insertion->update, insertion->summaries);
	insertion->needs_recheck = doubtful != NIL;
	list_free(doubtful);
}

static void inject_error(const Insertion *insertion)
{
	if (unlikely(insertion->is_injected))
		ereport(ERROR, (errcode(ERRCODE_DATA_EXCEPTION),
						errmsg("error injected by nodedb.debug_fail_index_insertion")));
}

/* An access method may keep pins until the index is closed, and they belong to the subtransaction. */
static void insert_in_subtransaction(void *arg)
{
	Insertion *insertion = arg;
	Relation rel = index_open(RelationGetRelid(insertion->index->rel), RowExclusiveLock);

	inject_error(insertion);
	insert_entry(insertion, &rel);
	ExecCloseIndices(select_index(insertion->index, &rel));
}

static bool note_error(void *arg, const ErrorData *error)
{
	Insertion *insertion = arg;

	(void) index_notes_end_watch();
	insertion->index->info->ii_AmCache = NULL;
	insertion->sqlerrcode = error->sqlerrcode;
	insertion->message = pstrdup(error->message);
	if (!apply_index_error_lasts(error->sqlerrcode))
		return false;
	apply_writer_was_caught();
	return true;
}

/*
 * An update that was HOT on the origin may not be HOT here, and the row's index entries may date
 * from a session with the other compression method. The rows of a repair carry no method at all.
 * An index rejects an entry that is too large before it stores it, so the second try creates no
 * duplicate. GIN may have stored the row's other keys, but it merges equal postings.
 */
static bool try_other_compression(Insertion *insertion)
{
	int level = compressed_use_default_method(
		compressed_default_method() == WIRE_METHOD_LZ4 ? WIRE_METHOD_PGLZ : WIRE_METHOD_LZ4);
	bool fits = subtransaction_try(insert_in_subtransaction, note_error, insertion);

	value_settings_end(level);
	return fits;
}

static void insert_carefully(Insertion *insertion)
{
	ApplyIndex *index = insertion->index;

	if (subtransaction_try(insert_in_subtransaction, note_error, insertion) ||
		(insertion->sqlerrcode == ERRCODE_PROGRAM_LIMIT_EXCEEDED && compressed_has_lz4 &&
		 try_other_compression(insertion)))
		return;
	if (insertion->sqlerrcode == ERRCODE_UNIQUE_VIOLATION ||
		insertion->sqlerrcode == ERRCODE_EXCLUSION_VIOLATION)
		aside_list_request_comparison();
	set_aside(index, insertion->message);
}

static bool is_injected(const ApplyIndex *index)
{
	if (likely(apply_failing_insertion == 0) ||
		RelationGetNamespace(index->rel) == nodedb_schema_oid())
		return false;
	follow_transaction();
	return ++counts.insertions == apply_failing_insertion;
}

/* The hash of a row's expressions, starting from 1. It is 0 if the row fails the predicate. */
static uint64 hash_keys(ApplyIndex *index, ExprContext *context)
{
	uint64 hash = ExecQual(index->predicate, context) ? 1 : 0;

	for (int i = 0; hash != 0 && i < index->n_expressions; i++)
	{
		bool is_null;
		Datum value = ExecEvalExpr(list_nth(index->expressions, i), context, &is_null);

		hash = index_values_hash(&index->types[i], value, is_null, hash);
	}
	return hash;
}

/* Returns `own` if the origin has sent no values. */
static uint64 hash_sent_keys(const Insertion *insertion, uint64 own)
{
	ApplyIndex *index = insertion->index;
	uint64 hash = find_values(index, insertion->slot, insertion->sent) ? 1 : 0;

	if (hash != 0 && index->row == NULL)
		return own;
	for (int i = 0; hash != 0 && i < index->n_expressions; i++)
		hash = index_values_hash(&index->types[i], index->values[i], index->nulls[i], hash);
	index->row = NULL;
	return hash;
}

/* The old keys may come from any session, so agreement with the origin is not enough. */
static void evaluate_under_watch(void *arg)
{
	const Insertion *insertion = arg;
	ApplyIndex *index = insertion->index;
	ExprContext *context = GetPerTupleExprContext(index->table->estate);
	MemoryContext caller = MemoryContextSwitchTo(context->ecxt_per_tuple_memory);
	Evaluation evaluation = begin_evaluation(index, true);
	uint64 own;

	context->ecxt_scantuple = insertion->slot;
	own = evaluation.is_watched ? hash_keys(index, context) : 0;
	end_evaluation(index, &evaluation);
	if (evaluation.is_watched && hash_sent_keys(insertion, own) != own)
		index_notes_report(index->rel);
	MemoryContextSwitchTo(caller);
}

/* Reports each index whose functions use more than the row, or fail without the origin's session. */
static void check_keys(ApplyTable *table, TupleTableSlot *slot, const NdReader *sent)
{
	for (int i = 0; i < table->n_indexes; i++)
	{
		ApplyIndex *index = &table->indexes[i];
		Insertion insertion = {index, slot, sent};

		/* The answer for an index without user code is the same for all rows. */
		if (index->fingerprint == 0 || !index->takes_entries ||
			index_values_depend_on_oids(index->rel) ||
			(index->notes != NULL ? index->notes->key_state != KEYS_TRUSTED : index->is_checked))
			continue;
		if (!index->has_escapes && (sent_flags(sent) & INDEX_ROW_ESCAPES))
		{
			index->has_escapes = true;
			index->is_checked = false;
		}
		index->is_prepared &= index->is_checked;
		apply_index_use(INDEX_USE_INSERT, table->rel, index->rel);
		index->is_checked = subtransaction_try(evaluate_under_watch, note_error, &insertion);
		if (index->is_checked)
			continue;
		index_notes_report(index->rel);
		index->is_prepared = false;
		if (index->notes != NULL)
			index->notes->key_state = KEYS_UNVERIFIED;
	}
	apply_index_use(INDEX_USE_NONE, NULL, NULL);
	ResetPerTupleExprContext(table->estate);
}

void apply_index_check_update(ApplyTable *table, const NdReader *sent, bool is_hot)
{
	bool was_hot = !(sent_flags(sent) & INDEX_ROW_NOT_HOT);

	if (is_hot != was_hot && cluster_runs_0_7())
		check_keys(table, table->changed, sent);
}

void apply_insert_index_entries(ApplyTable *table, TupleTableSlot *slot, const NdReader *sent,
								bool update, bool summaries)
{
	bool is_careful = apply_index_is_careful(table);

	slot->tts_tableOid = RelationGetRelid(table->rel);
	for (int i = 0; i < table->n_indexes; i++)
	{
		ApplyIndex *index = &table->indexes[i];
		Insertion insertion = {index, slot, sent, update, summaries};

		if (!index->takes_entries)
			continue;
		insertion.is_injected = is_injected(index);
		apply_index_use(INDEX_USE_INSERT, table->rel, index->rel);
		if (unlikely(is_careful))
			insert_carefully(&insertion);
		else
		{
			inject_error(&insertion);
			insert_entry(&insertion, &index->rel);
		}
		index->row = NULL;
		if (insertion.needs_recheck)
			apply_recheck_add(table->rechecks, table->rel, &slot->tts_tid,
							  RelationGetRelid(index->rel));
	}
	if (unlikely(sent_flags(sent) & INDEX_ROW_ESCAPES))
		check_keys(table, slot, sent);
	apply_index_use(INDEX_USE_NONE, NULL, NULL);
	ResetPerTupleExprContext(table->estate);
}

/* ---- conflicts in a damaged table ---- */

Relation apply_index_relation(const ApplyTable *table, int number)
{
	return table->indexes[number].rel;
}

bool apply_index_find_conflict(ApplyTable *table, int number, TupleTableSlot *slot,
							   ItemPointer conflict)
{
	ApplyIndex *index = &table->indexes[number];
	IndexInfo *info = index->info;
	MemoryContext caller;
	bool found;

	/* A deferrable constraint allows duplicates until the end of the transaction. */
	if ((!info->ii_Unique && info->ii_ExclusionOps == NULL) || !index->takes_entries ||
		index->is_set_aside || !index->rel->rd_index->indimmediate)
		return false;
	caller = MemoryContextSwitchTo(table->cx);
	if (info->ii_ExclusionOps == NULL && info->ii_UniqueOps == NULL)
		BuildSpeculativeIndexInfo(index->rel, info);
	MemoryContextSwitchTo(caller);
	apply_index_use(INDEX_USE_SEARCH, table->rel, index->rel);
	found = satisfies_predicate(index, slot) &&
			!pg_check_index_constraints(select_index(index, &index->rel), slot, table->estate,
										conflict, list_make1_oid(RelationGetRelid(index->rel)));
	apply_index_use(INDEX_USE_NONE, NULL, NULL);
	ResetPerTupleExprContext(table->estate);
	return found;
}
