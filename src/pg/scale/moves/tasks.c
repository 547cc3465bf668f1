/*
 * tasks.c: the mover's work in one database, apart from loading rows (moves_internal.h).
 *
 * Invariant: these transactions are local. They run with apply_active set, so nothing is captured.
 */
#include "moves_internal.h"

#include "apply/eviction.h"
#include "apply/replay.h"
#include "ddl/truncate.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "state/replica/held_rows.h"
#include "state/commit/ledger.h"
#include "placement.h"
#include "stop_event.h"
#include "util/subtransaction.h"
#include "state/commit/voided.h"
#include "state/worker/databases_run.h"
#include "state/worker/worker_settings.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/pg_seclabel.h"
#include "catalog/storage.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/predicate.h"
#include "storage/procarray.h"
#include "storage/sinvaladt.h"
#include "storage/smgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define EVICTION_GRACE_MS 500

typedef struct LockRequest
{
	const LOCKTAG *tag;
	LOCKMODE mode;
} LockRequest;

static void run_in_task_worker(void *arg)
{
	MoveTask *task = arg;

	worker_settings_fix(worker_rows[WORKER_MOVER].fixed);
	replay_init();
	LockTimeout = task->lock_wait_ms;
	task->run(task);
}

static void forget_listed_tables(MoveTask *task)
{
	task->count = task->marked_count = 0;
	task->bytes = task->marked_bytes = 0;
}

void moves__run_task(Oid database, MoveTask *task)
{
	task->done = false;
	LockTimeout = task->lock_wait_ms;
	if (database == MyDatabaseId)
		task->run(task);
	else if (!databases_run_unless_dropped(WORKER_DATABASE_TASK, database, run_in_task_worker, task,
										   sizeof(*task)))
	{
		forget_listed_tables(task);
		task->after = InvalidOid;
		task->done = true;
	}
}

/* ---- locks ---- */

static void acquire_lock(void *arg)
{
	const LockRequest *request = arg;

	(void) LockAcquire(request->tag, request->mode, false, false);
}

bool moves__try_lock(const LOCKTAG *tag, LOCKMODE mode, int wait_ms)
{
	LockTimeout = wait_ms;
	return LockAcquire(tag, mode, false, true) != LOCKACQUIRE_NOT_AVAIL ||
		   subtransaction_try(acquire_lock, subtransaction_is_lock_failure,
							  &(LockRequest){tag, mode});
}

static void end_eviction(int code, Datum arg)
{
	eviction_end();
}

/* This aborts the holders that do not finish soon. */
static bool force_lock(const LOCKTAG *tag)
{
	volatile bool is_locked;

	eviction_begin(EVICTION_GRACE_MS);
	PG_ENSURE_ERROR_CLEANUP(end_eviction, (Datum) 0);
	{
		is_locked = moves__try_lock(tag, AccessExclusiveLock, 2 * EVICTION_GRACE_MS);
	}
	PG_END_ENSURE_ERROR_CLEANUP(end_eviction, (Datum) 0);
	eviction_end();
	return is_locked;
}

bool moves__try_table_lock(const MoveTask *task, const LOCKTAG *tag, int wait_ms)
{
	MoveGroup *group = &move_shared->groups[task->group];

	if (task->is_starved ? force_lock(tag) : moves__try_lock(tag, AccessExclusiveLock, wait_ms))
		return true;
	group->blocker = *GetLockConflicts(tag, AccessExclusiveLock, NULL);
	group->blocked_table = *tag;
	return false;
}

static bool is_still_blocked(const MoveGroup *group)
{
	if (!VirtualTransactionIdIsValid(group->blocker))
		return false;
	for (const VirtualTransactionId *holder =
			 GetLockConflicts(&group->blocked_table, AccessExclusiveLock, NULL);
		 VirtualTransactionIdIsValid(*holder); holder++)
		if (VirtualTransactionIdEquals(*holder, group->blocker))
			return true;
	return false;
}

static void await_transaction(void *id)
{
	(void) VirtualXactLock(*(VirtualTransactionId *) id, true);
}

/* The wait shows the deadlock detector why a caller of move_replica() cannot continue. */
void moves__await_blocker(const MoveTask *task, const LOCKTAG *table)
{
	MoveGroup *group = &move_shared->groups[task->group];

	if (task->is_starved ||
		(table != NULL && memcmp(table, &group->blocked_table, sizeof(LOCKTAG)) != 0) ||
		!is_still_blocked(group))
		return;
	LockTimeout = task->lock_wait_ms;
	if (task->has_other_work ||
		!subtransaction_try(await_transaction, subtransaction_is_lock_failure, &group->blocker))
		moves__raise_busy(&group->blocked_table);
}

void moves__raise_busy(const LOCKTAG *table)
{
	const VirtualTransactionId *holders =
		table != NULL ? GetLockConflicts(table, AccessExclusiveLock, NULL) : NULL;
	const PGPROC *holder =
		holders != NULL && VirtualTransactionIdIsValid(*holders) ? pg_holder_of(holders) : NULL;

	ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
					errmsg("waiting for transactions that use the group's tables%s",
						   holder != NULL ? psprintf(" (process %d)", holder->pid) : "")));
}

/* ---- the group's tables ---- */

static bool is_table_of_group(const FormData_pg_seclabel *label, NdGroupId group)
{
	FormData_pg_class table;

	return label->classoid == RelationRelationId && label->objsubid == 0 &&
		   nodedb_pg_class(label->objoid, &table) && table.relkind == RELKIND_RELATION &&
		   nodedb_relid_is_distributed(label->objoid) && placement_group(label->objoid) == group;
}

static void refresh_catalogs(void)
{
	AcceptInvalidationMessages();
	InvalidateCatalogSnapshot();
}

/* The group's table with the lowest OID above `after`, or InvalidOid. */
static Oid next_table(NdGroupId group, Oid after)
{
	Relation labels = table_open(SecLabelRelationId, AccessShareLock);
	Relation index = index_open(SecLabelObjectIndexId, AccessShareLock);
	Oid found = InvalidOid;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple row;

	ScanKeyInit(&key, Anum_pg_seclabel_objoid, BTGreaterStrategyNumber, F_OIDGT,
				ObjectIdGetDatum(after));
	scan = systable_beginscan_ordered(labels, index, NULL, 1, &key);
	while (!OidIsValid(found) &&
		   (row = systable_getnext_ordered(scan, ForwardScanDirection)) != NULL)
		if (is_table_of_group((FormData_pg_seclabel *) GETSTRUCT(row), group))
			found = ((FormData_pg_seclabel *) GETSTRUCT(row))->objoid;
	systable_endscan_ordered(scan);
	index_close(index, AccessShareLock);
	table_close(labels, AccessShareLock);
	return found;
}

List *moves__group_tables(NdGroupId group)
{
	List *relids = NIL;

	refresh_catalogs();
	for (Oid relid = InvalidOid; OidIsValid(relid = next_table(group, relid));)
		relids = lappend_oid(relids, relid);
	return relids;
}

static bool visit_tables_above(Oid relid, MoveTask *task, MoveTableStep step)
{
	while (OidIsValid(relid = next_table(task->group, relid)))
		if (step(task, relid))
		{
			task->resume_after = relid - 1;
			return true;
		}
	return false;
}

bool moves__step_next_table(MoveTask *task, MoveTableStep step)
{
	refresh_catalogs();
	return (OidIsValid(task->resume_after) && visit_tables_above(task->resume_after, task, step)) ||
		   visit_tables_above(InvalidOid, task, step);
}

uint64 moves__estimate_bytes(Oid relid)
{
	FormData_pg_class table;

	return nodedb_pg_class(relid, &table) ? (uint64) (BlockNumber) table.relpages * BLCKSZ : 0;
}

void moves__list_tables(MoveTask *task)
{
	Oid relid;

	refresh_catalogs();
	forget_listed_tables(task);
	while (OidIsValid(relid = next_table(task->group, task->after)))
	{
		if (task->count == MOVE_LISTED_TABLES)
			return;
		task->after = task->relids[task->count++] = relid;
		task->bytes += moves__estimate_bytes(relid);
		if (!held_rows_is_marked(relid, task->group))
			continue;
		task->marked_count++;
		task->marked_bytes += moves__estimate_bytes(relid);
	}
	task->after = InvalidOid;
	task->done = true;
}

void moves__mark_tables(MoveTask *task)
{
	List *relids = moves__group_tables(task->group);
	ListCell *cell;

	foreach (cell, relids)
		held_rows_mark(lfirst_oid(cell), task->group, task->attempt);
	task->done = true;
}

void moves__unmark_tables(MoveTask *task)
{
	held_rows_unmark_group(task->group);
	task->done = true;
}

/* ---- the ledger ---- */

/* ledger_insert() would also tell logical decoding that this transaction commits that entry. */
static void insert_ledger_row(int32 group, uint64 index)
{
	Relation ledger =
		table_open(get_relname_relid("ledger", nodedb_schema_oid()), RowExclusiveLock);
	Datum values[2] = {Int32GetDatum(group), Int64GetDatum((int64) index)};
	bool nulls[2] = {false, false};

	simple_heap_insert(ledger, heap_form_tuple(RelationGetDescr(ledger), values, nulls));
	table_close(ledger, NoLock);
}

void moves__record_watermark(NdGroupId group, uint64 watermark)
{
	insert_ledger_row((int32) group, watermark);
}

/* Setting `passed` before the commit is safe, because it means nothing until the group is ready. */
void moves__record_voided_entries(NdGroupId group, uint64 watermark)
{
	uint32 count = voided_count();
	bool has_any = false;
	DisputePart held;

	pg_read_barrier();
	for (uint32 i = 0; i < count; i++)
	{
		const Strike *strike = &voided_shared->strikes[i];

		if (strike->group != group || strike->index > watermark)
			continue;
		if (!ledger_has_passed(group, strike->index))
			insert_ledger_row(-(int32) group, strike->index);
		voided_shared->passed[i] = has_any = true;
	}
	/* Otherwise this node's transactions would count as depending on those entries. */
	if (has_any && !voided_held(&held))
	{
		uint32 number = voided_shared->strikes[count - 1].number;

		insert_ledger_row(LEDGER_HONOURED, number);
		pg_atomic_write_u32(&voided_shared->honoured, Max(voided_honoured(), number));
	}
}

/* ---- emptying ---- */

static bool has_pages(Relation rel)
{
	return smgrnblocks(RelationGetSmgr(rel), MAIN_FORKNUM) > 0;
}

/* The planner needs the sizes that the table and its indexes have on a replica. */
static void restore_size(const FormData_pg_class *old)
{
	Relation catalog = table_open(RelationRelationId, RowExclusiveLock);
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(old->oid));

	if (HeapTupleIsValid(row))
	{
		((Form_pg_class) GETSTRUCT(row))->relpages = old->relpages;
		((Form_pg_class) GETSTRUCT(row))->reltuples = old->reltuples;
		CatalogTupleUpdate(catalog, &row->t_self, row);
	}
	table_close(catalog, RowExclusiveLock);
}

static void truncate_table(Relation rel)
{
	Oid relid = RelationGetRelid(rel);
	List *relids = lcons_oid(relid, RelationGetIndexList(rel));
	FormData_pg_class *old = palloc0(list_length(relids) * sizeof(FormData_pg_class));

	for (int i = 0; i < list_length(relids); i++)
		(void) nodedb_pg_class(list_nth_oid(relids, i), &old[i]);
	truncate_replace_files(relid);
	for (int i = 0; i < list_length(relids); i++)
		restore_size(&old[i]);
	CommandCounterIncrement();
}

bool moves__empty_table(MoveTask *task, Oid relid)
{
	Relation rel = try_table_open(relid, AccessShareLock);
	/* Sharding may have made it a partitioned table since it was listed. */
	bool is_empty = rel == NULL || !RELKIND_HAS_STORAGE(rel->rd_rel->relkind) || !has_pages(rel);
	LOCKTAG tag;

	if (rel != NULL)
		table_close(rel, AccessShareLock);
	if (is_empty)
		return false;
	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	moves__await_blocker(task, &tag);
	if (!moves__try_table_lock(task, &tag, task->lock_wait_ms))
		moves__raise_busy(&tag);
	rel = try_table_open(relid, AccessExclusiveLock);
	if (rel == NULL)
		return true;
	/* A schema change may have placed it in a group that this node holds. */
	if (nodedb_is_distributed(rel) && placement_group(relid) == task->group)
	{
		truncate_table(rel);
		if (damage_is_listed(relid))
			(void) damage_remove(relid, damage_mismatch_count(relid));
		STOP_EVENT("move-emptied");
	}
	table_close(rel, NoLock);
	return true;
}

void moves__empty_next_table(MoveTask *task)
{
	if (!moves__step_next_table(task, moves__empty_table))
		moves__unmark_tables(task);
}

/*
 * This cannot be rolled back, and leaves the indexes invalid. The table therefore keeps its first
 * page, which makes moves__empty_table() replace all its files before they are used again.
 */
static void shrink_table(Relation rel)
{
	if (smgrnblocks(RelationGetSmgr(rel), MAIN_FORKNUM) > 1)
		RelationTruncate(rel, 1);
	if (has_pages(rel) && OidIsValid(rel->rd_rel->reltoastrelid))
	{
		Relation toast = table_open(rel->rd_rel->reltoastrelid, AccessExclusiveLock);

		RelationTruncate(toast, 0);
		table_close(toast, AccessExclusiveLock);
	}
}

void moves__shrink_tables(MoveTask *task)
{
	List *relids = moves__group_tables(task->group);
	ListCell *cell;

	foreach (cell, relids)
	{
		Oid relid = lfirst_oid(cell);
		Relation rel;

		if (!ConditionalLockRelationOid(relid, AccessExclusiveLock))
			continue;
		rel = try_table_open(relid, NoLock);
		if (rel != NULL && nodedb_is_distributed(rel) && placement_group(relid) == task->group)
			shrink_table(rel);
		if (rel != NULL)
			table_close(rel, NoLock);
		UnlockRelationOid(relid, AccessExclusiveLock);
	}
	task->done = true;
}
