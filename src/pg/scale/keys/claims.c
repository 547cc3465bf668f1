/*
 * claims.c: checks the values that a transaction adds to global keys, and has them certified.
 *
 * Invariants, which hold even if every cluster lock is lost:
 * 1. A transaction that adds or removes a value has a part in group 1.
 * 2. Before it is proposed, a search has found each added value in at most one shard. That search
 *    came after the value's row was stored, and showed group 1 at least up to the *search base*.
 *    As in PostgreSQL, a deferrable key does not check a value for which its trigger is disabled.
 * 3. Its part in group 1 writes each added value, and reads it as of the search base. So of two
 *    transactions that add a value, the later one has either seen the other's row or is aborted.
 * 4. With too many values, the table's *gate* stands for them. All other claims share the gate.
 */
#include "keys.h"

#include "claim_log.h"
#include "handover.h"
#include "moved_rows.h"
#include "search.h"
#include "stream_order.h"
#include "timing.h"

#include "capture/old_values.h"
#include "capture/parts.h"
#include "capture/readset.h"
#include "locks/acquire.h"
#include "locks/removals.h"
#include "locks/rows.h"
#include "placement.h"
#include "shard_tree.h"
#include "scale/remote/insert_batch.h"
#include "scale/remote/storage_internal.h"
#include "session/commit_internal.h"
#include "session/read_internal.h"
#include "util/copy_line.h"
#include "util/monotonic.h"
#include "util/planted_bugs.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "miscadmin.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* A search base must stay inside the certifier's window, so COMMIT renews an older one. */
#define BASE_AGE_MS_MAX 1000
#define BASE_AGE_ENTRIES_MAX 2000
#define CERTIFIED_VALUES_MAX 100000 /* their keys must fit into a request to the sequencer */

typedef struct Gate
{
	uint64 table_hash;
	uint64 hash;
	int64 claim_count;
	bool is_exclusive;
} Gate;

static struct
{
	uint64 checked;		 /* the claims before this position have been searched for */
	uint64 base;		 /* the lowest of those searches */
	uint64 first_ms;	 /* when the first one ended; 0 before it */
	bool has_duplicates; /* of a deferred key, when it was last checked */
	bool is_committing;
	bool has_postponed; /* a duplicate, which the WITH queries of its statement may still remove */
	uint64 rejected_line; /* of COPY, for the error that is being raised */
} state;

static MemoryContext enter_scratch(void)
{
	return MemoryContextSwitchTo(
		AllocSetContextCreate(CurrentMemoryContext, "nodedb claims", ALLOCSET_DEFAULT_SIZES));
}

static void leave_scratch(MemoryContext caller)
{
	MemoryContextDelete(MemoryContextSwitchTo(caller));
}

/* ---- collecting ---- */

pg_noreturn static void raise_duplicate(KeySearch *search, int number);

/* Unlike the encoding for a search, this stays valid if the transaction renames an enum's label. */
static void serialize_value(StringInfo out, TupleDesc columns, const Datum *values,
							const bool *nulls)
{
	for (int i = 0; i < columns->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(columns, i);
		Datum value = values[i];
		char *end;

		if (!nulls[i] && column->attlen == -1)
			value = PointerGetDatum(PG_DETOAST_DATUM_PACKED(value));
		enlargeStringInfo(
			out, (int) datumEstimateSpace(value, nulls[i], column->attbyval, column->attlen));
		end = out->data + out->len;
		datumSerialize(value, nulls[i], column->attbyval, column->attlen, &end);
		out->len = (int) (end - out->data);
	}
}

static void add_serialized_value(KeySearch *search, const char *serialized)
{
	char *next = unconstify(char *, serialized);
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];

	for (int i = 0; i < search->key->columns->natts; i++)
		values[i] = datumRestore(&next, &nulls[i]);
	key_search_encode(&search->values, search->key, values, nulls);
}

static bool claim_value(Relation rel, const ShardKey *part, TupleTableSlot *row)
{
	Claim claim = {.table_hash = part->key->table_hash, .index = part->key->index};
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
	StringInfoData value;

	if (!keys_index_values(rel, part->index, row, values, nulls))
		return false;
	if (!key_timing_is_checked(rel, part))
		return true;
	initStringInfo(&value);
	serialize_value(&value, part->key->columns, values, nulls);
	claim.hash = keys_value_or_null(part->index, values, nulls);
	claim.value_bytes = value.len;
	claim.copy_line = copy_line_current();
	stream_order_check_addition(rel, part->key, claim.hash);
	handover_note_claim(claim.hash);
	claim_log_append(&claim, value.data);
	return true;
}

void claims_note_change(Relation rel, HeapTuple old, TupleTableSlot *row)
{
	List *parts = global_keys_of_shard(rel);
	MemoryContext caller;
	Datum *values;
	bool *nulls;
	ListCell *cell;

	if (parts == NIL)
		return;
	caller = enter_scratch();
	values = palloc(RelationGetNumberOfAttributes(rel) * sizeof(Datum));
	nulls = palloc(RelationGetNumberOfAttributes(rel) * sizeof(bool));
	if (old != NULL)
		heap_deform_tuple(old, RelationGetDescr(rel), values, nulls);
	if (row != NULL)
		slot_getallattrs(row);
	foreach (cell, parts)
	{
		const ShardKey *part = lfirst(cell);
		OldValue removed = OLD_VALUE_NONE;
		KeySearch *overlap;
		uint64 hash;

		if (old != NULL && row != NULL &&
			!old_values_differ(rel, part->index->atts, values, nulls, row->tts_values,
							   row->tts_isnull))
			continue;
		if (old != NULL)
			removed = old_values_hash(rel, part->index, values, nulls, &hash);
		if (removed != OLD_VALUE_NONE)
		{
			moved_rows_note_removal(rel);
			stream_order_note_removal(rel, part->key, removed == OLD_VALUE_HASHED ? &hash : NULL);
		}
		if (removed == OLD_VALUE_HASHED &&
			(overlap = handover_find_overlap(rel, part, old, hash)) != NULL)
			raise_duplicate(overlap, 0);
		/* Without that part, a snapshot could show a value's next row before this removal. */
		if ((row != NULL && claim_value(rel, part, row)) || removed != OLD_VALUE_NONE)
			parts_include_groups(bms_make_singleton(PLACEMENT_DEFAULT));
	}
	leave_scratch(caller);
}

/* ---- checking ---- */

/* A SERIALIZABLE transaction that has looked for a value in vain must not be told that it exists. */
static void check_duplicate_is_visible(KeySearch *search, int number)
{
	const Oid *shards = search->key->shards;
	KeyHit hit = search->hits[number];

	if (!IsolationIsSerializable() ||
		!(readset_has_table(shards[hit.shards[0]]) || readset_has_table(shards[hit.shards[1]])))
		return;
	CommandCounterIncrement();
	key_search_snapshot(search, GetTransactionSnapshot(), false);
	if (search->is_complete && search->hits[number].count < 2)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to read/write dependencies among "
						"transactions"),
				 errdetail("A concurrent transaction has written a row with a conflicting key."),
				 errhint("The transaction might succeed if retried.")));
}

pg_noreturn static void raise_duplicate(KeySearch *search, int number)
{
	Relation table = table_open(search->key->table, AccessShareLock);
	Relation index = index_open(search->key->index, AccessShareLock);
	SoughtValues sought = {search->values, search->count};
	int at = number * search->key->columns->natts;

	shard_scan_decode(&sought, index);
	read_duplicate_forget();
	index_raise_duplicate(table, index, &sought.values[at], &sought.nulls[at]);
}

typedef enum CheckTime
{
	CHECK_EARLY, /* the statement has WITH queries that ExecutorFinish() may still run */
	CHECK_IMMEDIATE,
	CHECK_ALL /* deferred keys too */
} CheckTime;

typedef struct BatchItem
{
	Claim claim;
	KeySearch *search;
	int number; /* of its value in that search */
} BatchItem;

/* The searches for some claims. */
typedef struct Batch
{
	List *searches;
	List *items;
	uint64 start; /* the position of the first claim */
	CheckTime time;
} Batch;

/* If the transaction has dropped or rebuilt the key since, that command has checked all rows. */
static KeySearch *search_for_index(Batch *batch, Oid index)
{
	GlobalKey *key;
	ListCell *cell;

	foreach (cell, batch->searches)
		if (((KeySearch *) lfirst(cell))->key->index == index)
			return lfirst(cell);
	key = global_keys_find(index);
	if (key == NULL)
		return NULL;
	batch->searches = lappend(batch->searches, key_search_create(key));
	return llast(batch->searches);
}

static Batch read_batch(uint64 *position)
{
	Batch batch = {.start = *position};
	StringInfo bytes = claim_log_read(position);
	const char *value;
	Claim claim;

	while ((value = claim_log_next(bytes, &claim)) != NULL)
	{
		KeySearch *search = search_for_index(&batch, claim.index);
		BatchItem *item;

		if (search == NULL)
			continue;
		add_serialized_value(search, value);
		item = palloc(sizeof(BatchItem));
		*item = (BatchItem){claim, search, search->count++};
		batch.items = lappend(batch.items, item);
	}
	return batch;
}

/* Returns the first claim that violates its key now, or NULL. */
static const BatchItem *search_batch(const Batch *batch, uint64 required)
{
	uint64 base = key_search_newest(batch->searches, required);
	ListCell *cell;

	if (state.first_ms == 0 || base < state.base)
		state.base = base;
	if (state.first_ms == 0)
		state.first_ms = monotonic_ms();
	foreach (cell, batch->items)
	{
		const BatchItem *item = lfirst(cell);
		const KeySearch *search = item->search;

		if (search->hits[item->number].count < 2)
			continue;
		if (batch->time == CHECK_ALL || !key_timing_is_deferred(search->key))
		{
			if (batch->time != CHECK_EARLY || !search->key->is_deferrable)
				return item;
			state.has_postponed = true;
		}
		state.has_duplicates = true;
	}
	return NULL;
}

static void await_bulk_removals(const KeySearch *search)
{
	List *shards = NIL;
	ListCell *cell;

	for (const KeyHit *hit = search->hits; hit < search->hits + search->count; hit++)
		for (int i = 0; hit->count >= 2 && i < 2; i++)
			shards = list_append_unique_oid(shards, search->key->shards[hit->shards[i]]);
	foreach (cell, shards)
		(void) removals_await_in_shard(lfirst_oid(cell));
}

static void await_deferrable_removals(const Batch *batch)
{
	ListCell *cell;

	foreach (cell, batch->items)
	{
		const BatchItem *item = lfirst(cell);
		const GlobalKey *key = item->search->key;

		if (item->search->hits[item->number].count >= 2 && key->is_deferrable &&
			(batch->time == CHECK_ALL || !key_timing_is_deferred(key)))
			row_locks_before_global_recheck(item->claim.table_hash, item->claim.hash);
	}
}

/* Of several lines with one value, PostgreSQL would keep the first. */
static uint64 find_rejected_line(const Claim *failed, uint64 from)
{
	uint64 line = failed->copy_line;

	for (uint64 position = from; position < claim_log_end();)
	{
		StringInfo batch = claim_log_read(&position);
		Claim claim;

		CHECK_FOR_INTERRUPTS();
		while (claim_log_next(batch, &claim) != NULL)
			if (claim.index == failed->index && claim.hash == failed->hash &&
				claim.copy_line > line)
				return claim.copy_line;
		pfree(batch->data);
	}
	return line;
}

static void check_batch(const Batch *batch, uint64 required)
{
	const BatchItem *first;
	ListCell *cell;

	if (search_batch(batch, required) == NULL)
		return;
	foreach (cell, batch->searches)
		await_bulk_removals(lfirst(cell));
	await_deferrable_removals(batch);
	/* Without its lock, the other row may be one whose removal the client already knows of. */
	read_know(PLACEMENT_DEFAULT);
	first = search_batch(batch, commit_base(PLACEMENT_DEFAULT));
	if (first == NULL)
		return;
	check_duplicate_is_visible(first->search, first->number);
	if (!first->search->key->is_deferrable)
		state.rejected_line = find_rejected_line(&first->claim, batch->start);
	raise_duplicate(first->search, first->number);
}

static void check_claims(uint64 from, CheckTime time)
{
	uint64 required = lock_acquire_global_index();

	/* The search base also applies to the transaction's other reads, which must not get older. */
	if (state.is_committing || IsolationIsSerializable() || lock_owner_policy() != LOCK_POLICY_WAIT)
		required = commit_base(PLACEMENT_DEFAULT);
	for (uint64 position = from; position < claim_log_end();)
	{
		MemoryContext caller = enter_scratch();
		Batch batch = read_batch(&position);

		batch.time = time;
		check_batch(&batch, required);
		leave_scratch(caller);
	}
}

/* The claims of an outer statement are left to it, because its rows may not be stored yet. */
static void check_statement(uint64 from, bool is_early)
{
	from = Max(from, state.checked);
	if (from >= claim_log_end())
		return;
	insert_batch_stop();
	check_claims(from, is_early ? CHECK_EARLY : CHECK_IMMEDIATE);
	if (from != state.checked)
		return;
	state.checked = claim_log_end();
	handover_note_checked();
}

void claims_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	uint64 from = claim_log_end();

	moved_rows_executor(query, call);
	check_statement(from, query->plannedstmt->hasModifyingCTE && call->phase == EXECUTOR_RUN);
	if (state.has_postponed && query->plannedstmt->hasModifyingCTE &&
		call->phase == EXECUTOR_FINISH)
	{
		state.has_postponed = false;
		check_claims(0, CHECK_IMMEDIATE);
	}
}

static void add_copy_context(void *table)
{
	if (state.rejected_line > 0)
		errcontext("COPY %s, line %llu", (char *) table, (unsigned long long) state.rejected_line);
}

static void check_copy(const CopyStmt *copy, uint64 from)
{
	ErrorContextCallback context = {error_context_stack, add_copy_context,
									copy->relation != NULL ? copy->relation->relname : ""};

	state.rejected_line = 0;
	error_context_stack = &context;
	check_statement(from, false);
	error_context_stack = context.previous;
}

void claims_utility(UtilityCall *call)
{
	Node *command = call->pstmt->utilityStmt;
	NodeTag kind = nodeTag(command);
	uint64 from = claim_log_end();

	/* Resharding copies rows without a check, and a later search would miss two in one shard. */
	if (kind == T_CallStmt && state.has_duplicates &&
		shard_tree_is_sharding_call((CallStmt *) command))
		check_claims(0, CHECK_ALL);
	utility_next(call);
	if (kind == T_CopyStmt)
		check_copy((CopyStmt *) command, from);
	if (kind != T_ConstraintsSetStmt)
		return;
	key_timing_set((ConstraintsSetStmt *) command);
	if (state.has_duplicates)
		check_claims(0, CHECK_IMMEDIATE);
}

/* ---- committing ---- */

static Gate *find_gate(List **gates, uint64 table_hash)
{
	Gate *gate;
	int at = 0;

	/* They are sorted, so that all transactions lock them in the same order. */
	for (; at < list_length(*gates); at++)
	{
		gate = list_nth(*gates, at);
		if (gate->table_hash == table_hash)
			return gate;
		if (gate->table_hash > table_hash)
			break;
	}
	gate = palloc(sizeof(Gate));
	*gate = (Gate){table_hash, nd_checksum("gate", 4, table_hash)};
	*gates = list_insert_nth(*gates, at, gate);
	return gate;
}

static void visit_claims(List **gates, void (*visit)(Gate *gate, const Claim *claim))
{
	for (uint64 position = 0; position < claim_log_end();)
	{
		StringInfo batch = claim_log_read(&position);
		Claim claim;

		CHECK_FOR_INTERRUPTS();
		while (claim_log_next(batch, &claim) != NULL)
			visit(find_gate(gates, claim.table_hash), &claim);
		pfree(batch->data);
	}
}

static void count_claim(Gate *gate, const Claim *claim)
{
	gate->claim_count++;
}

static void certify_key(uint64 hash, uint8 write_mode, uint8 read_mode)
{
	writeset_default_group_key(hash, write_mode);
	if (remote_bug != REMOTE_BUG_STALE_PROBE)
		parts_add_search(hash, read_mode, state.base);
}

static void certify_claim(Gate *gate, const Claim *claim)
{
	if (!gate->is_exclusive)
		certify_key(claim->hash, KEY_ROW_UPDATE, KEY_ROW_SHARE);
}

/* Whether the certifier could abort the transaction although none of its values has a duplicate. */
static bool base_is_too_old(void)
{
	return state.base < lock_acquire_global_index() ||
		   state.base + BASE_AGE_ENTRIES_MAX < nodedb_watermark(PLACEMENT_DEFAULT) ||
		   (state.first_ms + BASE_AGE_MS_MAX < monotonic_ms() &&
			state.base < nodedb_watermark(PLACEMENT_DEFAULT));
}

static void prepare_commit(void)
{
	MemoryContext caller = enter_scratch();
	List *gates = NIL;
	ListCell *cell;

	session_check_doomed();
	state.is_committing = true;
	visit_claims(&gates, count_claim);
	foreach (cell, gates)
	{
		Gate *gate = lfirst(cell);

		gate->is_exclusive =
			gate->claim_count > Min(nodedb_bulk_keys, CERTIFIED_VALUES_MAX) / list_length(gates);
		lock_acquire_gate(gate->hash, gate->is_exclusive);
	}
	if (state.has_duplicates || base_is_too_old())
		state.checked = state.first_ms = 0;
	if (state.checked < claim_log_end())
	{
		PushActiveSnapshot(GetTransactionSnapshot());
		check_claims(state.checked, CHECK_ALL);
		PopActiveSnapshot();
	}
	visit_claims(&gates, certify_claim);
	foreach (cell, gates)
	{
		const Gate *gate = lfirst(cell);

		if (gate->is_exclusive)
			certify_key(gate->hash, KEY_REL_EXCLUSIVE, KEY_REL_SHARE);
		else
			certify_key(gate->hash, KEY_REL_ROW_EXCLUSIVE, KEY_REL_ROW_SHARE);
	}
	leave_scratch(caller);
}

void claims_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_PRE_COMMIT && claim_log_end() > 0)
		prepare_commit();
	if (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT && event != XACT_EVENT_PREPARE)
		return;
	claim_log_forget();
	handover_forget();
	moved_rows_forget();
	stream_order_forget();
	key_timing_roll_back(InvalidSubTransactionId);
	memset(&state, 0, sizeof(state));
}

void claims_at_subxact(SubXactEvent event, SubTransactionId mine)
{
	if (event != SUBXACT_EVENT_ABORT_SUB)
		return;
	claim_log_roll_back(mine);
	key_timing_roll_back(mine);
	state.checked = Min(state.checked, claim_log_end());
}
