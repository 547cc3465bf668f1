/*
 * insert_batch.c: sends the rows of a multi-row INSERT to the branches in batches (insert_batch.h).
 *
 * The executor needs two things from an insertion: the tuple ID, and whether the row has a
 * duplicate. A row is kept back if only AFTER triggers use its tuple ID (trigger_rows.h), and its
 * duplicates are reported when the batch is sent. Cluster locks and the write set still get each row
 * at once. upsert.h has the additional rules for ON CONFLICT.
 *
 * Invariants:
 * 1. All rows are sent before ExecutorRun() returns, at the statement's own transaction level. They
 *    are discarded only with an error that aborts that level.
 * 2. No row is kept back while a trigger or a function could look for it. Such code may run in a
 *    subtransaction, where the rows could not be sent.
 * 3. Of several rows that violate a constraint, the first is reported, as in PostgreSQL. Only an
 *    error of a branch can take precedence over the duplicate of an earlier row.
 */
#include "insert_batch.h"

#include "batch_size.h"
#include "probe.h"
#include "sent_values.h"
#include "storage_internal.h"
#include "trigger_rows.h"
#include "upsert.h"

#include "capture/writeset_internal.h"
#include "hooks.h"
#include "state/replica/replicas.h"
#include "shmem.h"
#include "util/catalog_scan.h"
#include "util/rethrow.h"
#include "util/user_code.h"

#include "access/genam.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "storage/lwlock.h"
#include "tcop/pquery.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* Of all tables together. */
#define BATCH_KB_MAX 1024
#define BATCH_ROWS_MAX 10000

/* The rows that are kept back for one table or shard. */
typedef struct TableRows
{
	Relation rel; /* the executor keeps it open */
	StringInfoData bytes;
	List *positions; /* of each row in the batch */
	List *tuples;	 /* the same rows, if triggers will need them */
} TableRows;

typedef struct Suspect
{
	Relation rel;
	const RowConflict *conflict; /* NULL: the row has no duplicate */
} Suspect;

typedef struct Batch
{
	Oid target; /* the table that the statement names */
	CommandId command;
	int level;
	List *partitions; /* the OIDs of the target and its partitions; NIL before the first row */
	Upsert *upsert;	  /* NULL without ON CONFLICT */
	bool is_disabled;
	bool has_partial_row;	  /* after an error in this state, the rows cannot be sent */
	MemoryContext memory;	  /* holds `tables` */
	MemoryContext row_memory; /* reset after each row */
	List *tables;
	int row_count;
	Size byte_count;
} Batch;

static Batch *current;			   /* of the innermost running statement that has one */
static const QueryDesc *candidate; /* the statement that was started last, if it can have a batch */
static bool is_starting;		   /* ExecutorStart() is running for a possible candidate */
static bool calls_reader;		   /* it has prepared a function that may see its new rows */
static bool needs_order;		   /* or one that keeps an upsert from reading ahead */

/* ---- sending ---- */

pg_noreturn static void raise_concurrent_insert(Relation rel)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access due to a concurrent insert"),
			 errdetail("Another transaction has inserted a conflicting row into table \"%s\".",
					   RelationGetRelationName(rel)),
			 errhint("Retry the transaction.")));
}

static void check_conflict(const Batch *batch, Relation rel, const RowConflict *conflict)
{
	EState *estate = CreateExecutorState();
	TupleTableSlot *row = table_slot_create(rel, &estate->es_tupleTable);
	ItemPointerData tid = conflict->tid;
	ListCell *cell;

	if (!fetch_row(rel, STORAGE_FETCH, &tid, SnapshotAny, row))
		elog(ERROR, "a new row of \"%s\" has vanished", RelationGetRelationName(rel));
	GetPerTupleExprContext(estate)->ecxt_scantuple = row;
	foreach (cell, RelationGetIndexList(rel))
	{
		Relation index = index_open(lfirst_oid(cell), RowExclusiveLock);
		EntryState entry = conflicts_entry_of(conflict, index);
		Datum values[INDEX_MAX_KEYS];
		bool nulls[INDEX_MAX_KEYS];

		if (index->rd_index->indisunique && entry != ENTRY_UNIQUE)
		{
			FormIndexDatum(BuildIndexInfo(index), row, estate, values, nulls);
			if (index_has_duplicate(rel, index, values, nulls, entry))
			{
				if (batch->upsert != NULL && upsert_has_searched(batch->upsert, index))
					raise_concurrent_insert(rel);
				index_raise_duplicate(rel, index, values, nulls);
			}
		}
		index_close(index, RowExclusiveLock);
	}
	ExecResetTupleTable(estate->es_tupleTable, false);
	FreeExecutorState(estate);
}

static void send_rows(Batch *batch)
{
	List *tables = batch->tables;
	int row_count = batch->row_count;
	MemoryContext caller;
	Suspect *suspects;
	ListCell *table_cell;
	ListCell *cell;

	if (tables == NIL)
		return;
	batch->tables = NIL;
	batch->row_count = 0;
	batch->byte_count = 0;
	caller = MemoryContextSwitchTo(batch->memory);
	suspects = palloc0(row_count * sizeof(Suspect));
	foreach (table_cell, tables)
	{
		TableRows *table = lfirst(table_cell);

		foreach (cell, modify_insert_encoded(table->rel, batch->command, &table->bytes,
											 list_length(table->positions), table->tuples))
		{
			const RowConflict *conflict = lfirst(cell);

			suspects[list_nth_int(table->positions, conflict->row)] =
				(Suspect){table->rel, conflict};
		}
	}
	for (int i = 0; i < row_count; i++)
		if (suspects[i].conflict != NULL)
			check_conflict(batch, suspects[i].rel, suspects[i].conflict);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(batch->memory);
}

/* Code is about to run that could look for the rows, so send these and all later ones at once. */
static void disable_batch(Batch *batch)
{
	if (GetCurrentTransactionNestLevel() != batch->level || batch->has_partial_row)
		return;
	batch->is_disabled = true;
	send_rows(batch);
}

void insert_batch_stop(void)
{
	if (current != NULL)
		disable_batch(current);
}

/* ---- collecting ---- */

static bool has_before_row_trigger(Oid relid, int events)
{
	FormData_pg_class form;
	SysScanDesc scan;
	HeapTuple tuple;
	bool found = false;

	if (!nodedb_pg_class(relid, &form) || !form.relhastriggers)
		return false;
	scan = catalog_scan_by_oid(TriggerRelationId, TriggerRelidNameIndexId, Anum_pg_trigger_tgrelid,
							   relid);
	while (!found && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		int type = ((Form_pg_trigger) GETSTRUCT(tuple))->tgtype;

		found = TRIGGER_FOR_ROW(type) && TRIGGER_FOR_BEFORE(type) && (type & events) != 0;
	}
	catalog_scan_end(scan);
	return found;
}

/* A trigger of any partition could read the rows of the others. */
static void check_triggers(Batch *batch, int events)
{
	MemoryContext caller = MemoryContextSwitchTo(GetMemoryChunkContext(batch));
	ListCell *cell;

	batch->partitions = find_all_inheritors(batch->target, NoLock, NULL);
	MemoryContextSwitchTo(caller);
	foreach (cell, batch->partitions)
		batch->is_disabled |= has_before_row_trigger(lfirst_oid(cell), events);
}

/* The trigger of a deferrable unique constraint is queued only for a row that may have a duplicate. */
bool insert_batch_needs_tuple_ids(Relation rel)
{
	for (int i = 0; rel->trigdesc != NULL && i < rel->trigdesc->numtriggers; i++)
		if (rel->trigdesc->triggers[i].tgfoid == F_UNIQUE_KEY_RECHECK)
			return true;
	return (trigger_rows_are_needed(rel) && !probe_is_possible()) ||
		   relation_entry_full(rel)->info->exclusive;
}

static TableRows *find_table_rows(Batch *batch, Relation rel)
{
	TableRows *table;
	ListCell *cell;

	foreach (cell, batch->tables)
		if (((TableRows *) lfirst(cell))->rel == rel)
			return lfirst(cell);
	/* From now on the write set sends no early chunks, whose appliers would block the branch. */
	remote_expect_changes(replicas_table_group(rel));
	index_proxies_install(rel);
	table = palloc0(sizeof(TableRows));
	table->rel = rel;
	initStringInfo(&table->bytes);
	batch->tables = lappend(batch->tables, table);
	return table;
}

static void keep_row(Batch *batch, Relation rel, TupleTableSlot *row, StringInfo values)
{
	MemoryContext caller = MemoryContextSwitchTo(batch->memory);
	TableRows *table = find_table_rows(batch, rel);
	int before = table->bytes.len;
	RowCodec codec;

	table->positions = lappend_int(table->positions, batch->row_count++);
	ItemPointerSet(&row->tts_tid, MaxBlockNumber, TRIGGER_ROW_OFFSET);
	if (trigger_rows_are_needed(rel))
	{
		HeapTuple tuple = ExecCopySlotHeapTuple(row);

		row->tts_tid = tuple->t_self = trigger_rows_add(rel, batch->command);
		table->tuples = lappend(table->tuples, tuple);
		batch->byte_count += HEAPTUPLESIZE + tuple->t_len;
	}
	MemoryContextSwitchTo(batch->row_memory);
	sent_values_put(&table->bytes, values);
	codec = row_codec_begin(rel);
	row_codec_put(&codec, &table->bytes, row);
	row_codec_end(&codec);
	batch->byte_count += table->bytes.len - before;
	MemoryContextSwitchTo(caller);
	MemoryContextReset(batch->row_memory);
}

bool insert_batch_add(Relation rel, TupleTableSlot *row, CommandId command)
{
	Batch *batch = current;
	StringInfo values;

	if (batch == NULL || batch->command != command ||
		batch->level != GetCurrentTransactionNestLevel())
		return false;
	if (batch->partitions == NIL)
		check_triggers(batch, TRIGGER_TYPE_INSERT);
	/* A function in C can insert into another table, and close it before the rows are sent. */
	if (batch->is_disabled || !list_member_oid(batch->partitions, RelationGetRelid(rel)) ||
		insert_batch_needs_tuple_ids(rel))
		return false;
	values = sent_values_for_insert(rel, row);
	if (batch->is_disabled) /* by a function of an index */
		return false;
	if (batch->row_count >= remote_batch_rows(BATCH_ROWS_MAX) ||
		batch->byte_count / 1024 >= (Size) Min(BATCH_KB_MAX, work_mem / 4))
		send_rows(batch);
	batch->has_partial_row = true;
	keep_row(batch, rel, row, values);
	batch->has_partial_row = false;
	row->tts_tableOid = RelationGetRelid(rel);
	return true;
}

/* ---- ON CONFLICT ---- */

static bool is_batching_upsert(const Batch *batch)
{
	return batch != NULL && batch->upsert != NULL && !batch->is_disabled &&
		   batch->level == GetCurrentTransactionNestLevel();
}

int insert_batch_rows_ahead(void)
{
	return is_batching_upsert(current) ? upsert_window_rows(current->upsert) : 0;
}

bool insert_batch_search(IndexScanDesc scan, HeapTuple *row)
{
	UpsertAnswer answer;

	if (!is_batching_upsert(current) || insert_batch_needs_tuple_ids(scan->heapRelation) ||
		!list_member_oid(current->partitions, RelationGetRelid(scan->heapRelation)))
		return false;
	answer = upsert_search(current->upsert, scan, row);
	if (answer == UPSERT_REPEATED)
		send_rows(current);
	return answer == UPSERT_KNOWN;
}

static TupleTableSlot *next_upsert_row(NodeWrapper *input)
{
	TupleTableSlot *row = upsert_next_row(current->upsert);

	if (row != NULL)
		return row;
	send_rows(current);
	return upsert_read_window(current->upsert, input) ? upsert_next_row(current->upsert) : NULL;
}

static void begin_upsert(Batch *batch, ModifyTableState *insert)
{
	bool updates = ((ModifyTable *) insert->ps.plan)->onConflictAction == ONCONFLICT_UPDATE;
	bool is_remote = false;
	ListCell *cell;

	check_triggers(batch, TRIGGER_TYPE_INSERT | (updates ? TRIGGER_TYPE_UPDATE : 0));
	foreach (cell, batch->partitions)
		is_remote = is_remote || probe_table_is_remote(lfirst_oid(cell));
	if (is_remote && !batch->is_disabled && nodedb_row_locks && probe_is_possible())
		batch->upsert = upsert_create(insert);
	batch->is_disabled = batch->upsert == NULL;
	if (batch->upsert != NULL)
		(void) node_wrapper_add(outerPlanState(insert), next_upsert_row, NULL);
}

static bool has_on_conflict(const QueryDesc *query)
{
	return ((const ModifyTable *) query->plannedstmt->planTree)->onConflictAction !=
		   ONCONFLICT_NONE;
}

/* ---- which statements have a batch ---- */

static bool uses_system_column(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Var))
		return ((Var *) node)->varattno < 0 && ((Var *) node)->varattno != TableOidAttributeNumber;
	return expression_tree_walker(node, uses_system_column, context);
}

static bool is_multi_row_insert(const PlannedStmt *plan)
{
	const ModifyTable *insert = (const ModifyTable *) plan->planTree;

	if (plan->commandType != CMD_INSERT || plan->hasModifyingCTE || !IsA(insert, ModifyTable) ||
		(IsA(outerPlan(insert), Result) && outerPlan(outerPlan(insert)) == NULL))
		return false;
	return !uses_system_column((Node *) insert->returningLists, NULL) &&
		   !uses_system_column((Node *) insert->withCheckOptionLists, NULL);
}

/*
 * Only a VOLATILE function takes a snapshot that shows the statement's new rows. A function in a
 * procedural language can call one inside a subtransaction, when it is too late to send them.
 */
static bool may_see_new_rows(Oid function)
{
	Oid language = user_code_language(function);

	return language == SQLlanguageId ? func_volatile(function) == PROVOLATILE_VOLATILE
									 : OidIsValid(language);
}

/* The expressions of constraints are prepared only when the first row needs them. */
void insert_batch_object_access(ObjectAccessType access, Oid class_id, Oid object, int sub,
								void *arg)
{
	if (access != OAT_FUNCTION_EXECUTE || (!is_starting && current == NULL))
		return;
	needs_order |= is_starting && upsert_function_needs_order(object, NULL);
	if (!may_see_new_rows(object))
		return;
	calls_reader = true;
	insert_batch_stop();
}

void insert_batch_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	bool is_possible = nodedb_shared != NULL && query->operation == CMD_INSERT &&
					   replicas_are_partial() && is_multi_row_insert(query->plannedstmt);

	is_starting = is_possible;
	calls_reader = needs_order = false;
	executor_next(query, call);
	/* A query that was started meanwhile has cleared the flag, and may have hidden a function. */
	candidate = is_possible && is_starting && !calls_reader ? query : NULL;
	if (candidate != NULL && needs_order && has_on_conflict(query))
		candidate = NULL;
	is_starting = false;
}

/* ---- running a statement ---- */

static bool is_about_a_row(int sqlstate)
{
	return ERRCODE_TO_CATEGORY(sqlstate) == ERRCODE_DATA_EXCEPTION ||
		   ERRCODE_TO_CATEGORY(sqlstate) == ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION ||
		   sqlstate == ERRCODE_WITH_CHECK_OPTION_VIOLATION ||
		   sqlstate == ERRCODE_INSUFFICIENT_PRIVILEGE;
}

/*
 * Call this in PG_CATCH(). If a row that was kept back has a duplicate, that error comes first. A
 * branch that has failed cannot check that: it has rolled back, so deleted rows are there again.
 */
pg_noreturn static void raise_first_error(Batch *batch)
{
	ErrorData *error = CopyErrorData();

	FlushErrorState();
	LWLockReleaseAll(); /* as the abort would, so that the wait blocks no other process */
	if (!protocol_is_received_error(error))
		send_rows(batch);
	ReThrowError(error);
}

static void run_with_batch(QueryDesc *query, const ExecutorCall *call)
{
	Batch *batch = current;
	MemoryContext caller = CurrentMemoryContext;
	Snapshot snapshot = GetActiveSnapshot();
	Oid role = GetUserId();

	PG_TRY();
	{
		executor_next(query, call);
		send_rows(batch);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(caller);
		current = NULL;
		/* A function that has failed can leave its own role or snapshot behind. */
		if (batch->tables != NIL && !batch->has_partial_row && is_about_a_row(geterrcode()) &&
			GetUserId() == role && ActiveSnapshotSet() && GetActiveSnapshot() == snapshot)
			raise_first_error(batch);
		rethrow_error();
	}
	PG_END_TRY();
}

static Batch *create_batch(const QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	MemoryContext parent = query->estate->es_query_cxt;
	Batch *batch = MemoryContextAllocZero(parent, sizeof(Batch));

	batch->target = rt_fetch(linitial_int(plan->resultRelations), plan->rtable)->relid;
	batch->command = query->estate->es_output_cid;
	batch->level = GetCurrentTransactionNestLevel();
	batch->memory = AllocSetContextCreate(parent, "nodedb insert batch", ALLOCSET_DEFAULT_SIZES);
	batch->row_memory = AllocSetContextCreate(parent, "nodedb batch row", ALLOCSET_DEFAULT_SIZES);
	if (has_on_conflict(query))
		begin_upsert(batch, castNode(ModifyTableState, query->planstate));
	return batch;
}

/* It may have been opened before the batch, unlike the pinned portal of a function's loop. */
static bool is_cursor(const QueryDesc *query)
{
	return ActivePortal != NULL && ActivePortal->queryDesc == query && !ActivePortal->portalPinned;
}

void insert_batch_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	Batch *outer = current;
	/* A statement that may stop early must not read its input ahead. */
	volatile bool has_batch = query == candidate && (call->count == 0 || !has_on_conflict(query));

	candidate = NULL;
	if (outer == NULL && !has_batch)
	{
		executor_next(query, call);
		return;
	}
	/* A function in C can run a query under a newer snapshot. A cursor can call any function. */
	if (outer != NULL && (query->snapshot->curcid > outer->command || is_cursor(query)))
		disable_batch(outer);
	PG_TRY();
	{
		if (has_batch)
			current = create_batch(query);
		(has_batch ? run_with_batch : executor_next)(query, call);
	}
	PG_FINALLY();
	{
		current = outer;
	}
	PG_END_TRY();
}
