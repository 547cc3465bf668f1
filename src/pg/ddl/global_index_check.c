/*
 * global_index_check.c: checks a global key after a schema change (global_index.h).
 *
 * Each shard's own index rules out duplicates within the shard. The origin finds the others by sorting
 * the values of all shards, as an index build would.
 *
 * Invariants:
 * 1. A key is validated when it becomes valid, and when its table gets another partition. Those
 *    commands keep writers out of all shards, unless the key is pending (global_index_pending.c).
 * 2. Sharding validates nothing, because the key has held until then.
 * 3. All partitions of a table with a global key are replicated tables.
 */
#include "global_index.h"

#include "ddl_internal.h"
#include "locked_rows.h"
#include "sharded.h"

#include "capture/global_keys.h"
#include "session/read.h"
#include "state/replica/replicas.h"
#include "stop_event.h"
#include "util/rights.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_inherits.h"
#include "commands/progress.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/tuplesort.h"

typedef struct Validation
{
	Relation index;
	Tuplesortstate *sort;
	EState *estate;
	IndexInfo *shard_index;
	ExprState *predicate;
	int64 row_count;
} Validation;

static void add_row(TupleTableSlot *row, void *arg)
{
	Validation *v = arg;
	ExprContext *context = GetPerTupleExprContext(v->estate);
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
	ItemPointerData tid;

	pgstat_progress_update_param(PROGRESS_CREATEIDX_TUPLES_DONE, ++v->row_count);
	ResetExprContext(context);
	context->ecxt_scantuple = row;
	if (!ExecQual(v->predicate, context))
		return;
	FormIndexDatum(v->shard_index, row, v->estate, values, nulls);
	/* The sort needs distinct tuple IDs. */
	ItemPointerSet(&tid, v->row_count / MaxOffsetNumber, v->row_count % MaxOffsetNumber + 1);
	tuplesort_putindextuplevalues(v->sort, v->index, &tid, values, nulls);
}

static void add_shard(Validation *v, Oid relid, Snapshot snapshot)
{
	Relation shard = table_open(relid, AccessShareLock);
	Relation index =
		index_open(index_get_partition(shard, RelationGetRelid(v->index)), AccessShareLock);

	v->shard_index = BuildIndexInfo(index);
	v->predicate = ExecPrepareQual(v->shard_index->ii_Predicate, v->estate);
	locked_rows_read_under(shard, snapshot != NULL ? snapshot : GetLatestSnapshot(), add_row, v);
	index_close(index, NoLock);
	table_close(shard, NoLock);
}

/* Without a snapshot, the caller keeps writers out. */
static void validate_key(const GlobalKey *key, Snapshot snapshot)
{
	Relation table = table_open(key->table, AccessShareLock);
	Validation v = {index_open(key->index, AccessShareLock), NULL, CreateExecutorState()};
	/* The versions with the MAINTAIN privilege build indexes with a restricted search_path. */
	Rights caller =
		rights_of_role(table->rd_rel->relowner, ACL_MAINTAIN != 0 ? RIGHTS_OWN_PATH : NULL);

	pgstat_progress_start_command(PROGRESS_COMMAND_CREATE_INDEX, key->table);
	pgstat_progress_update_param(PROGRESS_CREATEIDX_PHASE, PROGRESS_CREATEIDX_PHASE_VALIDATE_SORT);
	pgstat_progress_update_param(PROGRESS_CREATEIDX_PARTITIONS_TOTAL, key->shard_count);
	v.sort =
		tuplesort_begin_index_btree(table, v.index, true, v.index->rd_index->indnullsnotdistinct,
									maintenance_work_mem, NULL, TUPLESORT_NONE);
	for (int i = 0; i < key->shard_count; i++)
	{
		add_shard(&v, key->shards[i], snapshot);
		if (i == 0)
			STOP_EVENT("key-validating");
		pgstat_progress_update_param(PROGRESS_CREATEIDX_PARTITIONS_DONE, i + 1);
	}
	tuplesort_performsort(v.sort);
	/* The last merge compares its values only as they are fetched. */
	while (tuplesort_getindextuple(v.sort, true) != NULL)
		CHECK_FOR_INTERRUPTS();
	tuplesort_end(v.sort);
	pgstat_progress_end_command();
	rights_back(&caller);
	FreeExecutorState(v.estate);
	index_close(v.index, NoLock);
	table_close(table, NoLock);
}

void global_index_validate_unlocked(Oid index)
{
	Oid table = IndexGetRelation(index, true);
	uint64 replica_changes = replicas_change_count();
	const GlobalKey *key;

	if (!OidIsValid(table))
		return;
	/* A rewrite after the snapshot would hide the rows. */
	LockRelationOid(table, AccessShareLock);
	(void) find_inheritance_children(table, AccessShareLock);
	/* With a snapshot for each shard, a row that changes shards could be seen twice. */
	XactIsoLevel = XACT_REPEATABLE_READ;
	read_take_first_snapshot();
	key = global_keys_find(index);
	if (key == NULL)
		return;
	PushActiveSnapshot(GetTransactionSnapshot());
	validate_key(key, GetActiveSnapshot());
	PopActiveSnapshot();
	for (int i = 0; i < key->shard_count; i++)
		if (replicas_changed_at(writeset_group(key->shards[i])) > replica_changes)
			ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
							errmsg("could not validate index \"%s\" while its shards were moved",
								   get_rel_name(index)),
							errhint("Run the command again.")));
}

void global_index_validate_locked(Oid index)
{
	const GlobalKey *key;

	sharded_lock_politely(IndexGetRelation(index, false), ShareLock);
	key = global_keys_find(index);
	if (key != NULL)
		validate_key(key, NULL);
}

void global_index_refuse_pending(Oid index)
{
	/* The search locks the table, and REINDEX has not checked the user's privileges yet. */
	bool may_be_pending =
		get_rel_relkind(index) == RELKIND_PARTITIONED_INDEX && !get_index_isvalid(index);
	const GlobalKey *key = may_be_pending ? global_keys_find(index) : NULL;

	if (key != NULL && key->is_pending)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot make index \"%s\" valid", get_rel_name(index)),
						errdetail("CREATE UNIQUE INDEX CONCURRENTLY has not finished it."),
						errhint("If that command has ended, drop the index and create it again.")));
}

static void check_partitions(const GlobalKey *key)
{
	for (int i = 0; i < key->shard_count; i++)
		if (!nodedb_relid_is_distributed(key->shards[i]))
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot enforce unique index \"%s\" across shards",
							get_rel_name(key->index)),
					 errdetail("The index lacks the distribution column, and partition \"%s\" is "
							   "partitioned or is not replicated.",
							   get_rel_name(key->shards[i])),
					 errhint("Add the distribution column to the index.")));
}

/* The table or index to which the command attaches a partition, or InvalidOid. */
static Oid find_extended_parent(Node *command)
{
	const AlterTableStmt *alter = (const AlterTableStmt *) command;

	return ddl_attaches_partition(command) ? RangeVarGetRelid(alter->relation, NoLock, true)
										   : InvalidOid;
}

void global_index_validate(const DdlCommand *c)
{
	List *tables = list_copy(c->relations);
	List *affected;
	ListCell *table;
	ListCell *cell;

	CommandCounterIncrement();
	affected = list_make1_oid(find_extended_parent(c->stmt));
	foreach (cell, c->created)
	{
		const ObjectAddress *object = lfirst(cell);

		if (object->classId != RelationRelationId ||
			get_rel_relkind(object->objectId) != RELKIND_PARTITIONED_INDEX)
			continue;
		affected = lappend_oid(affected, object->objectId);
		tables = list_append_unique_oid(tables, IndexGetRelation(object->objectId, false));
	}
	foreach (table, tables)
		foreach (cell, global_keys_of_table(lfirst_oid(table)))
		{
			const GlobalKey *key = lfirst(cell);

			check_partitions(key);
			global_keys_check_index(key->index);
			if (key->is_valid) /* ALTER INDEX ATTACH PARTITION can have done that */
				global_index_refuse_pending(key->index);
			if ((key->is_valid || key->is_pending) && key->shard_count > 1 &&
				!IsA(c->stmt, CallStmt) &&
				(list_member_oid(affected, key->index) || list_member_oid(affected, key->table)))
				validate_key(key, NULL);
		}
}
