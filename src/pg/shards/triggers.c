/*
 * triggers.c: keeps a table's row triggers from doing something else once it is sharded.
 *
 * Invariants, unless nodedb.shard_triggers is on:
 * 1. A trigger in a procedural language gets the table's name, OID and row type, not the shard's.
 * 2. PostgreSQL moves a row by deleting and inserting it, and fires the triggers of those events
 *    instead of AFTER UPDATE. Between shards that is corrected, or else the move is refused.
 * 3. COPY fires AFTER triggers in the order of its input.
 */
#include "as_table.h"

#include "move_guard.h"
#include "moved_triggers.h"
#include "session/copy_order.h"
#include "shard_tid.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"
#include "state/replica/fetched_rows.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/namespace.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "executor/execPartition.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

/* ---- what a trigger sees ---- */

/* A function in C may use the relation's storage, so it needs the real one. */
bool shard_triggers_want_call(Oid function)
{
	Oid language;

	if (function < FirstNormalObjectId || get_func_rettype(function) != TRIGGEROID)
		return false;
	language = GetSysCacheOid1(PROCOID, Anum_pg_proc_prolang, ObjectIdGetDatum(function));
	return shard_tree_may_exist() && language != ClanguageId && language != INTERNALlanguageId;
}

/* Gives NEW or OLD the ctid and tableoid that a query would show (system_columns.c). */
static HeapTuple show_row(HeapTuple row, Oid shard, Oid table, HeapTuple shown)
{
	if (row == NULL || !shard_tid_is_enabled())
		return row;
	*shown = *row;
	shown->t_self = shard_tid_number(shard, row->t_self);
	if (row->t_tableOid == shard && get_rel_relispartition(table))
		shown->t_tableOid = table;
	return shown;
}

/* A shard lacks its table's dropped columns, and has its own values for columns added later. */
static HeapTuple convert_row(HeapTuple row, TupleDesc from, TupleDesc to)
{
	Datum *values;
	bool *nulls;
	Datum *new_values;
	bool *new_nulls;
	HeapTuple converted;
	AttrMap *sources;

	if (row == NULL || from == to)
		return row;
	sources = pg_attrmap_by_name(from, to);
	values = palloc((from->natts + 1) * sizeof(Datum));
	nulls = palloc((from->natts + 1) * sizeof(bool));
	new_values = palloc(to->natts * sizeof(Datum));
	new_nulls = palloc(to->natts * sizeof(bool));
	values[InvalidAttrNumber] = (Datum) 0;
	nulls[InvalidAttrNumber] = true;
	heap_deform_tuple(row, from, values + 1, nulls + 1);
	for (int i = 0; i < to->natts; i++)
	{
		new_values[i] = values[sources->attnums[i]];
		new_nulls[i] = nulls[sources->attnums[i]];
	}
	converted = heap_form_tuple(to, new_values, new_nulls);
	converted->t_self = row->t_self;
	converted->t_tableOid = row->t_tableOid;
	/* Keep xmin and xmax of a stored row, and clear the flags that mark a composite datum. */
	if (HeapTupleHeaderGetTypeId(row->t_data) != from->tdtypeid)
	{
		converted->t_data->t_choice = row->t_data->t_choice;
		converted->t_data->t_infomask &= ~HEAP_XACT_MASK;
	}
	return converted;
}

/* PostgreSQL recognizes an unchanged row by its address. */
static Datum restore_row(Datum result, const TriggerData *shown, const TriggerData *real)
{
	HeapTuple row = (HeapTuple) DatumGetPointer(result);
	HeapTuple original = real->tg_newtuple != NULL ? real->tg_newtuple : real->tg_trigtuple;

	if (row == NULL)
		return result;
	if (row == shown->tg_trigtuple)
		return PointerGetDatum(real->tg_trigtuple);
	if (row == shown->tg_newtuple)
		return PointerGetDatum(real->tg_newtuple);
	row->t_self = original->t_self;
	row->t_tableOid = original->t_tableOid;
	return PointerGetDatum(convert_row(row, shown->tg_relation->rd_att, real->tg_relation->rd_att));
}

/* Only a row that has changed shards fires a row trigger on the table itself (moved_triggers.h). */
static void identify_moved_row(HeapTuple row, FetchedRow fetched, Oid table)
{
	if (row == NULL || shard_tree_table_of(fetched.relid) != table)
		return;
	row->t_self = fetched.tid;
	row->t_tableOid = fetched.relid;
	row->t_data->t_choice.t_heap = fetched.transactions;
	row->t_data->t_infomask &= ~HEAP_XACT_MASK; /* it is no composite datum anymore */
	(void) show_row(row, fetched.relid, table, row);
}

/* A trigger's plans depend on its row type, which the setting or an update of nodedb can change. */
static void note_row_type(bool is_of_table)
{
	static int previous = -1;

	if (previous >= 0 && previous != is_of_table)
		ResetPlanCache();
	previous = is_of_table;
}

Datum shard_triggers_wrap_call(WatchedCall *call)
{
	TriggerData *real = (TriggerData *) call->fcinfo->context;
	FormData_pg_class form;
	RelationData table;
	HeapTupleData rows[2];
	TriggerData shown;
	Datum result;
	Oid shard;
	Oid relid;

	if (!CALLED_AS_TRIGGER(call->fcinfo) || !TRIGGER_FIRED_FOR_ROW(real->tg_event) ||
		!shard_triggers_want_call(call->function))
		return function_calls_continue(call);
	shard = RelationGetRelid(real->tg_relation);
	if (real->tg_relation->rd_rel->relkind == RELKIND_PARTITIONED_TABLE)
	{
		identify_moved_row(real->tg_trigtuple, fetched_rows[0], shard);
		identify_moved_row(real->tg_newtuple, fetched_rows[1], shard);
	}
	relid = shard_tree_table_of(shard);
	if (OidIsValid(shard_tree_identify(shard).table))
		note_row_type(OidIsValid(relid) && !nodedb_shard_triggers);
	if (!OidIsValid(relid) || !nodedb_pg_class(relid, &form))
		return function_calls_continue(call);
	shown = *real;
	shown.tg_trigtuple = show_row(real->tg_trigtuple, shard, relid, &rows[0]);
	shown.tg_newtuple = show_row(real->tg_newtuple, shard, relid, &rows[1]);
	table = *real->tg_relation;
	table.rd_att = lookup_rowtype_tupdesc(form.reltype, -1);
	table.rd_id = relid;
	table.rd_rel = &form;
	if (real->tg_trigger->tgisclone && !nodedb_shard_triggers)
	{
		shown.tg_relation = &table;
		shown.tg_trigtuple =
			convert_row(shown.tg_trigtuple, real->tg_relation->rd_att, table.rd_att);
		shown.tg_newtuple = convert_row(shown.tg_newtuple, real->tg_relation->rd_att, table.rd_att);
	}
	call->fcinfo->context = (Node *) &shown;
	result = function_calls_continue(call);
	call->fcinfo->context = (Node *) real;
	result = restore_row(result, &shown, real);
	ReleaseTupleDesc(table.rd_att);
	return result;
}

/* ---- rows that move ---- */

#define EVENTS_OF_MOVE (TRIGGER_TYPE_DELETE | TRIGGER_TYPE_INSERT)

typedef struct UpdatedShard
{
	ModifyTableState *modify;
	ResultRelInfo *result;
} UpdatedShard;

static bool is_enabled(const Trigger *trigger)
{
	char silent = SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA
					  ? TRIGGER_FIRES_ON_ORIGIN
					  : TRIGGER_FIRES_ON_REPLICA;

	return trigger->tgenabled != TRIGGER_DISABLED && trigger->tgenabled != silent;
}

static const char *find_affected_trigger(const TriggerDesc *triggers)
{
	for (int i = 0; triggers != NULL && i < triggers->numtriggers; i++)
	{
		const Trigger *trigger = &triggers->triggers[i];

		if (trigger->tgisclone && !trigger->tgisinternal && is_enabled(trigger) &&
			((TRIGGER_FOR_AFTER(trigger->tgtype) && TRIGGER_FOR_UPDATE(trigger->tgtype)) ||
			 (trigger->tgtype & EVENTS_OF_MOVE) != 0))
			return trigger->tgname;
	}
	return NULL;
}

/* MERGE puts a moved row into the transition tables of DELETE and INSERT, not those of UPDATE. */
static const char *find_transition_trigger(const ModifyTableState *modify)
{
	const TriggerDesc *triggers = modify->rootResultRelInfo->ri_TrigDesc;
	int actions = modify->mt_merge_subcommands;
	int events = TRIGGER_TYPE_UPDATE | ((actions & MERGE_INSERT) != 0 ? TRIGGER_TYPE_INSERT : 0) |
				 ((actions & MERGE_DELETE) != 0 ? TRIGGER_TYPE_DELETE : 0);

	for (int i = 0; actions != 0 && triggers != NULL && i < triggers->numtriggers; i++)
	{
		const Trigger *trigger = &triggers->triggers[i];

		if ((trigger->tgoldtable != NULL || trigger->tgnewtable != NULL) &&
			(trigger->tgtype & events) != 0 && is_enabled(trigger))
			return trigger->tgname;
	}
	return NULL;
}

/* This changes the statement's own copy. */
static void silence_triggers(const ResultRelInfo *shard, int event)
{
	for (int i = 0; shard->ri_TrigDesc != NULL && i < shard->ri_TrigDesc->numtriggers; i++)
	{
		Trigger *trigger = &shard->ri_TrigDesc->triggers[i];

		if (trigger->tgisclone && !trigger->tgisinternal)
			trigger->tgtype &= ~event;
	}
}

/* PostgreSQL routes the row again, and gets the same ResultRelInfo. */
static RowMove predict_move(ModifyTableState *modify, ResultRelInfo *source, TupleTableSlot *row)
{
	EState *estate = modify->ps.state;
	MemoryContext caller = MemoryContextSwitchTo(estate->es_query_cxt);
	ResultRelInfo *root = modify->rootResultRelInfo;
	TupleConversionMap *map = ExecGetChildToRootMap(source);
	ResultRelInfo *destination;

	if (modify->mt_partition_tuple_routing == NULL)
	{
		modify->mt_partition_tuple_routing =
			ExecSetupPartitionTupleRouting(estate, root->ri_RelationDesc);
		modify->mt_root_tuple_slot = table_slot_create(root->ri_RelationDesc, NULL);
	}
	MemoryContextSwitchTo(caller);
	if (map != NULL)
		row = execute_attr_map_slot(map->attrMap, row, modify->mt_root_tuple_slot);
	destination = ExecFindPartition(modify, root, modify->mt_partition_tuple_routing, row, estate);
	if (destination->ri_PartitionTupleSlot != NULL)
		row = destination->ri_PartitionTupleSlot;
	return (RowMove){source, destination, row};
}

void shard_triggers_prepare_move(ModifyTableState *modify, ResultRelInfo *source, Oid table,
								 TupleTableSlot *row)
{
	const char *trigger = find_transition_trigger(modify);

	if (nodedb_shard_triggers)
		return;
	/* Other statements can also have real deletions and insertions. */
	if (trigger == NULL && (modify->mt_merge_subcommands & (MERGE_INSERT | MERGE_DELETE)) == 0 &&
		RelationGetRelid(modify->rootResultRelInfo->ri_RelationDesc) == table)
	{
		RowMove move = predict_move(modify, source, row);

		silence_triggers(move.source, TRIGGER_TYPE_DELETE);
		silence_triggers(move.destination, TRIGGER_TYPE_INSERT);
		moved_triggers_expect(modify, move);
		return;
	}
	if (trigger == NULL)
		trigger = find_affected_trigger(source->ri_TrigDesc);
	if (trigger == NULL)
		return;
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("moving a row of table \"%s\" to another shard fires the wrong triggers",
					get_rel_name(table)),
			 errdetail("Trigger \"%s\" treats the update as a DELETE and an INSERT.", trigger),
			 errhint("To accept that, set nodedb.shard_triggers to on.")));
}

static void before_move(void *arg, Oid table, TupleTableSlot *row)
{
	const UpdatedShard *shard = arg;

	shard_triggers_prepare_move(shard->modify, shard->result, table, row);
}

void shard_triggers_guard_moves(PlanState *state)
{
	ModifyTableState *modify = (ModifyTableState *) state;

	if (!IsA(state, ModifyTableState) || nodedb_shard_triggers ||
		(modify->operation != CMD_UPDATE && modify->operation != CMD_MERGE))
		return;
	for (int i = 0; i < modify->mt_nrels; i++)
	{
		ResultRelInfo *result = &modify->resultRelInfo[i];
		UpdatedShard *shard;

		if ((find_affected_trigger(result->ri_TrigDesc) == NULL &&
			 find_transition_trigger(modify) == NULL) ||
			result == modify->rootResultRelInfo)
			continue;
		shard = MemoryContextAlloc(state->state->es_query_cxt, sizeof(UpdatedShard));
		*shard = (UpdatedShard){modify, result};
		move_guard_install(state->state, result, before_move, shard);
	}
}

/* ---- COPY FROM ---- */

/* The relation cannot be opened, because COPY locks only the partitions that it uses. */
static bool has_own_trigger_after_insert(Oid relid)
{
	SysScanDesc scan = catalog_scan_by_oid(TriggerRelationId, TriggerRelidNameIndexId,
										   Anum_pg_trigger_tgrelid, relid);
	bool found = false;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_trigger trigger = (Form_pg_trigger) GETSTRUCT(row);

		found |= !trigger->tgisinternal &&
				 is_enabled(&(Trigger){.tgenabled = trigger->tgenabled}) &&
				 TRIGGER_TYPE_MATCHES(trigger->tgtype, TRIGGER_TYPE_ROW, TRIGGER_TYPE_AFTER,
									  TRIGGER_TYPE_INSERT);
	}
	catalog_scan_end(scan);
	return found;
}

static bool has_triggers_on_shards(Oid relid)
{
	List *leaves = shard_tree_leaves(relid);
	ListCell *cell;

	foreach (cell, leaves)
		if (has_own_trigger_after_insert(lfirst_oid(cell)) &&
			shard_tree_is_sharded(lfirst_oid(cell)))
			return true;
	return false;
}

/* COPY would collect the rows of each shard, and so fire their triggers in another order. */
void shard_triggers_keep_copy_order(UtilityCall *call)
{
	Oid relid = RangeVarGetRelid(((CopyStmt *) call->pstmt->utilityStmt)->relation, NoLock, true);

	if (!nodedb_shard_triggers && get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE &&
		has_triggers_on_shards(relid))
		copy_order_store_singly(call);
}
