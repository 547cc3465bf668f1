/*
 * arbiters.c: lets ON CONFLICT find its conflicting row in any shard.
 *
 * PostgreSQL searches only the shard that a new row is routed to. So each row is examined on its way
 * from the input plan to the ModifyTable node. DO NOTHING drops a row that conflicts. DO UPDATE locks
 * the existing row, and *diverts* the new one by exchanging the ResultRelInfos of the two shards.
 * PostgreSQL then finds the conflict and updates the row as usual.
 *
 * Invariants:
 * 1. BEFORE INSERT triggers can change the key, so they fire here, and not again in PostgreSQL.
 * 2. A value that was not found stays locked until its row is inserted. One that was found is unlocked
 *    before its row is locked, because a DELETE takes those locks in the other order.
 * 3. A diverted row is never inserted.
 * 4. Uniqueness does not depend on this file. An inserted row is checked like any other (claims.c).
 */
#include "keys.h"

#include "search.h"

#include "locks/acquire.h"
#include "locks/removals.h"
#include "locks/rows.h"
#include "placement.h"
#include "scale/remote/insert_batch.h"
#include "scale/remote/storage_internal.h"
#include "session/commit_internal.h"
#include "session/read.h"
#include "util/hash_table.h"
#include "util/node_wrapper.h"

#include "access/table.h"
#include "access/tupconvert.h"
#include "commands/trigger.h"
#include "executor/execPartition.h"
#include "executor/executor.h"
#include "executor/nodeModifyTable.h"
#include "miscadmin.h"
#include "partitioning/partdesc.h"
#include "utils/datum.h"
#include "utils/snapmgr.h"

/* A shard that the statement has routed a row to. */
typedef struct Target
{
	Oid relid;
	ResultRelInfo *result;
	List *arbiters; /* ShardKeys */
	bool has_triggers;
	TupleTableSlot *row;
	AttrMap *from_root;
	AttrMap *to_root;
} Target;

typedef struct Upsert
{
	dlist_node link;
	MemoryContextCallback on_free;
	ModifyTableState *insert;
	EState *estate;
	bool updates;
	bool has_waited;
	uint64 required; /* an index of group 1 that all searches must show */
	HTAB *targets;
	TupleTableSlot *row;	  /* after the triggers, with the columns of the root table */
	TupleTableSlot *existing; /* with the same columns */
	ResultRelInfo *exchanged[2];
	MemoryContext row_memory;
} Upsert;

typedef struct Value
{
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
} Value;

static dlist_head upserts = DLIST_STATIC_INIT(upserts);

pg_noreturn static void raise_concurrent_update(void)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access due to concurrent update")));
}

/* ---- routing ---- */

static void describe_target(const Upsert *upsert, Target *target)
{
	ResultRelInfo *result = target->result;
	TupleDesc own = RelationGetDescr(result->ri_RelationDesc);
	ListCell *cell;

	foreach (cell, global_keys_of_shard(result->ri_RelationDesc))
	{
		ShardKey *part = lfirst(cell);

		if (!part->key->is_deferrable &&
			(result->ri_onConflictArbiterIndexes == NIL ||
			 list_member_oid(result->ri_onConflictArbiterIndexes, part->index->indexoid)))
			target->arbiters = lappend(target->arbiters, part);
	}
	if (target->arbiters == NIL)
		return;
	target->has_triggers =
		result->ri_TrigDesc != NULL && result->ri_TrigDesc->trig_insert_before_row;
	if (target->has_triggers)
		result->ri_TrigDesc->trig_insert_before_row = false; /* in the statement's own copy */
	target->row = table_slot_create(result->ri_RelationDesc, &upsert->estate->es_tupleTable);
	target->from_root = pg_attrmap_by_name(upsert->row->tts_tupleDescriptor, own);
	target->to_root = pg_attrmap_by_name(own, upsert->row->tts_tupleDescriptor);
}

static Target *route_row(const Upsert *upsert, TupleTableSlot *row)
{
	MemoryContext caller = MemoryContextSwitchTo(upsert->estate->es_query_cxt);
	ResultRelInfo *result =
		ExecFindPartition(upsert->insert, upsert->insert->rootResultRelInfo,
						  upsert->insert->mt_partition_tuple_routing, row, upsert->estate);
	Oid relid = RelationGetRelid(result->ri_RelationDesc);
	bool found;
	Target *target = hash_search(upsert->targets, &relid, HASH_ENTER, &found);

	if (!found)
	{
		*target = (Target){relid, result};
		describe_target(upsert, target);
	}
	MemoryContextSwitchTo(caller);
	return target;
}

static void generate_columns(const Upsert *upsert, const Target *target, TupleTableSlot *row)
{
	const TupleConstr *constraints = RelationGetDescr(target->result->ri_RelationDesc)->constr;

	if (constraints != NULL && constraints->has_generated_stored)
		ExecComputeStoredGenerated(target->result, upsert->estate, row, CMD_INSERT);
}

static void exchange_results(const Upsert *upsert)
{
	ResultRelInfo first = *upsert->exchanged[0];

	*upsert->exchanged[0] = *upsert->exchanged[1];
	*upsert->exchanged[1] = first;
}

void arbiters_before_insert(Relation rel, CommandId command)
{
	dlist_iter iter;

	dlist_foreach (iter, &upserts)
	{
		const Upsert *upsert = dlist_container(Upsert, link, iter.cur);

		if (upsert->exchanged[0] != NULL && upsert->exchanged[0]->ri_RelationDesc == rel &&
			upsert->estate->es_output_cid == command)
			raise_concurrent_update();
	}
}

/* ---- the existing row ---- */

/* Returns false if another transaction has changed the row. */
static bool lock_and_divert(Upsert *upsert, const Target *target, Relation shard,
							TupleTableSlot *row)
{
	EState *estate = upsert->estate;
	AttrMap *map = pg_attrmap_by_name(RelationGetDescr(shard), upsert->row->tts_tupleDescriptor);
	const Target *holder = route_row(upsert, execute_attr_map_slot(map, row, upsert->existing));
	ItemPointerData tid = row->tts_tid;
	MemoryContext caller;
	LockTupleMode mode;
	TM_FailureData failure;
	TM_Result result;

	/* The next call would otherwise make PostgreSQL 15 prepare only the columns that are updated. */
	if (holder != target)
		generate_columns(upsert, holder, row);
	caller = MemoryContextSwitchTo(estate->es_query_cxt);
	mode = ExecUpdateLockMode(estate, holder->result);
	MemoryContextSwitchTo(caller);
	result = table_tuple_lock(shard, &tid, estate->es_snapshot, row, estate->es_output_cid, mode,
							  LockWaitBlock, 0, &failure);
	if (result == TM_Updated || result == TM_Deleted)
	{
		if (IsolationUsesXactSnapshot())
			raise_concurrent_update();
		return false;
	}
	if (holder != target)
	{
		upsert->exchanged[0] = target->result;
		upsert->exchanged[1] = holder->result;
		exchange_results(upsert);
	}
	return true;
}

/* DO NOTHING must not depend on a row that the transaction's snapshot does not show. */
static void check_row_is_visible(const Upsert *upsert, Relation shard, TupleTableSlot *row)
{
	ItemPointerData tid = row->tts_tid;
	bool isnull;

	if (!table_tuple_fetch_row_version(shard, &tid, SnapshotAny, row) ||
		!(table_tuple_satisfies_snapshot(shard, row, upsert->estate->es_snapshot) ||
		  TransactionIdIsCurrentTransactionId(DatumGetTransactionId(
			  slot_getsysattr(row, MinTransactionIdAttributeNumber, &isnull)))))
		raise_concurrent_update();
}

/* Returns false if the row has changed since the search. */
static bool use_existing_row(Upsert *upsert, const Target *target, const KeySearch *search,
							 const Value *value)
{
	int position = search->hits[0].shards[0];
	Relation shard;
	TupleTableSlot *row;
	bool is_used;

	if (!upsert->updates && !IsolationUsesXactSnapshot())
		return true;
	shard = table_open(search->key->shards[position], RowExclusiveLock);
	row = table_slot_create(shard, NULL);
	is_used = !search->key->is_outdated &&
			  index_fetch_by_value(shard, search->key->shard_indexes[position], value->values,
								   value->nulls, row);
	if (is_used && upsert->updates)
		is_used = lock_and_divert(upsert, target, shard, row);
	else if (is_used)
		check_row_is_visible(upsert, shard, row);
	ExecDropSingleTupleTableSlot(row);
	table_close(shard, NoLock);
	return is_used;
}

/* ---- the new row ---- */

typedef enum Conflict
{
	CONFLICT_NONE,
	CONFLICT_FOUND,
	CONFLICT_CHANGED
} Conflict;

static Conflict find_conflict(Upsert *upsert, const Target *target, const ShardKey *part)
{
	Relation shard = target->result->ri_RelationDesc;
	TupleDesc columns = part->key->columns;
	KeySearch *search;
	Value value;

	if (!keys_index_values(shard, part->index, target->row, value.values, value.nulls))
		return CONFLICT_NONE;
	for (int i = 0; i < columns->natts; i++)
		if (!value.nulls[i])
			value.values[i] = datumCopy(value.values[i], TupleDescAttr(columns, i)->attbyval,
										TupleDescAttr(columns, i)->attlen);
	row_locks_before_global_search(shard, part->key->table_hash,
								   keys_value_or_null(part->index, value.values, value.nulls));
	search = key_search_create_one(part->key, value.values, value.nulls);
	(void) key_search_newest(list_make1(search),
							 Max(upsert->required, lock_acquire_global_index()));
	if (search->hits[0].count > 0 && !upsert->updates &&
		removals_await_in_shard(search->key->shards[search->hits[0].shards[0]]))
	{
		read_know(PLACEMENT_DEFAULT);
		(void) key_search_newest(list_make1(search), commit_base(PLACEMENT_DEFAULT));
	}
	if (search->hits[0].count == 0)
		return CONFLICT_NONE;
	row_locks_value_found();
	return use_existing_row(upsert, target, search, &value) ? CONFLICT_FOUND : CONFLICT_CHANGED;
}

static bool has_conflict(Upsert *upsert, const Target *target)
{
	MemoryContext caller = MemoryContextSwitchTo(upsert->row_memory);
	Conflict conflict;

	if (!upsert->has_waited)
	{
		insert_batch_stop(); /* a search must find the statement's earlier rows */
		read_await_group(PLACEMENT_DEFAULT);
		upsert->required = commit_base(PLACEMENT_DEFAULT);
		upsert->has_waited = true;
	}
	do
	{
		CHECK_FOR_INTERRUPTS();
		MemoryContextReset(upsert->row_memory);
		conflict = CONFLICT_NONE;
		for (int i = 0; conflict == CONFLICT_NONE && i < list_length(target->arbiters); i++)
			conflict = find_conflict(upsert, target, list_nth(target->arbiters, i));
	} while (conflict == CONFLICT_CHANGED);
	MemoryContextSwitchTo(caller);
	return conflict == CONFLICT_FOUND;
}

/* Returns the row that PostgreSQL is to process, or NULL if there is nothing left to do. */
static TupleTableSlot *examine_row(Upsert *upsert, TupleTableSlot *row)
{
	const Target *target = route_row(upsert, row);
	ResultRelInfo *result = target->result;

	if (target->arbiters == NIL)
		return row;
	(void) execute_attr_map_slot(target->from_root, row, target->row);
	ExecMaterializeSlot(target->row);
	if (target->has_triggers)
	{
		if (!ExecBRInsertTriggers(upsert->estate, result, target->row))
			return NULL;
		(void) ExecPartitionCheck(result, target->row, upsert->estate, true);
		row = execute_attr_map_slot(target->to_root, target->row, upsert->row);
		ExecMaterializeSlot(row);
	}
	target->row->tts_tableOid = target->relid;
	generate_columns(upsert, target, target->row);
	/* PostgreSQL checks these before it looks for a conflict. */
	ExecWithCheckOptions(WCO_RLS_INSERT_CHECK, result, target->row, upsert->estate);
	if (RelationGetDescr(result->ri_RelationDesc)->constr != NULL)
		ExecConstraints(result, target->row, upsert->estate);
	return has_conflict(upsert, target) && !upsert->updates ? NULL : row;
}

/* ---- statements ---- */

static TupleTableSlot *next_row(NodeWrapper *input)
{
	Upsert *upsert = input->arg;

	if (upsert->exchanged[0] != NULL)
		exchange_results(upsert);
	upsert->exchanged[0] = NULL;
	for (;;)
	{
		TupleTableSlot *row = node_wrapper_read(input);

		if (TupIsNull(row))
			return NULL;
		row = examine_row(upsert, row);
		if (row != NULL)
			return row;
		ResetPerTupleExprContext(upsert->estate);
	}
}

static bool may_have_global_keys(Relation table)
{
	PartitionDesc partitions = RelationGetPartitionDesc(table, false);

	for (int i = 0; i < partitions->nparts; i++)
		if (!partitions->is_leaf[i])
			return true;
	return global_keys_of_table(RelationGetRelid(table)) != NIL;
}

static void forget_upsert(void *arg)
{
	dlist_delete(&((Upsert *) arg)->link);
}

static void watch_plan(PlanState *plan)
{
	ModifyTableState *insert = (ModifyTableState *) plan;
	MemoryContext memory = plan->state->es_query_cxt;
	MemoryContext caller;
	Relation table;
	Upsert *upsert;

	if (!IsA(plan, ModifyTableState) || insert->mt_partition_tuple_routing == NULL ||
		((ModifyTable *) plan->plan)->onConflictAction == ONCONFLICT_NONE)
		return;
	table = insert->rootResultRelInfo->ri_RelationDesc;
	if (node_wrapper_find(outerPlanState(plan), next_row) != NULL || !may_have_global_keys(table))
		return;
	caller = MemoryContextSwitchTo(memory);
	upsert = palloc0(sizeof(Upsert));
	upsert->insert = insert;
	upsert->estate = plan->state;
	upsert->updates = ((ModifyTable *) plan->plan)->onConflictAction == ONCONFLICT_UPDATE;
	upsert->targets = hash_table_create("nodedb targets", 8, sizeof(Oid), sizeof(Target), memory);
	upsert->row = table_slot_create(table, &plan->state->es_tupleTable);
	upsert->existing = table_slot_create(table, &plan->state->es_tupleTable);
	upsert->row_memory = AllocSetContextCreate(memory, "nodedb arbiters", ALLOCSET_DEFAULT_SIZES);
	upsert->on_free = (MemoryContextCallback){.func = forget_upsert, .arg = upsert};
	dlist_push_head(&upserts, &upsert->link);
	MemoryContextRegisterResetCallback(memory, &upsert->on_free);
	(void) node_wrapper_add(outerPlanState(plan), next_row, upsert);
	MemoryContextSwitchTo(caller);
}

void arbiters_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	ListCell *cell;

	watch_plan(query->planstate);
	foreach (cell, query->estate->es_auxmodifytables)
		watch_plan(lfirst(cell));
	executor_next(query, call);
}
