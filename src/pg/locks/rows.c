/*
 * rows.c: which cluster locks a row needs, and for how long (rows.h).
 *
 * A row is locked by its certification key, in the mode that heap will use. A change also locks
 * each unique value that it adds or removes, as an insertion on one server would wait for those.
 * Under a deferrable constraint only the check waits for a removal, which has a key of its own.
 *
 * Invariants:
 * 1. The cluster lock comes before heap's lock, so a waiting backend never blocks the applier. For
 *    a unique value, that is the index entry.
 * 2. A lock is provisional until heap has locked or changed the row. Otherwise it is released, so
 *    the transaction ends up with cluster locks on exactly what heap has locked.
 * 3. Provisional locks are the newest in the transaction's list: the row's, then those of values.
 * 4. They stay while their change is under way, although a function of an index may run a query or
 *    roll back a subtransaction meanwhile.
 * 5. All changes lock a row's values in the same order. ON CONFLICT searches in another order, so it
 *    gives up the values that it has searched for before it waits for one that may precede them.
 *    It cannot do that for batches of remote rows, global keys and exclusion constraints.
 */
#include "rows.h"

#include "acquire.h"
#include "duplicates.h"
#include "events.h"
#include "exclusion.h"
#include "removals.h"
#include "waiting.h"

#include "capture/global_keys.h"
#include "capture/old_values.h"
#include "capture/row.h"
#include "capture/writeset_internal.h"
#include "placement.h"
#include "scale/remote/insert_batch.h"
#include "scale/remote/remote.h"
#include "scale/remote/storage.h"
#include "scale/remote/write_queue.h"
#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"
#include "util/process_mode.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "tcop/pquery.h"
#include "utils/datum.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define SEARCHED_MAX 8 /* further values may break invariant 5 */

static struct
{
	uint32 row_number; /* 0: none */
	LockSpec row;
	bool row_requested;	 /* prefetched, and not waited for yet */
	uint32 first_value;	 /* no lock below this number is a provisional value; 0: there is none */
	bool searches_value; /* the values are those that ON CONFLICT looks for */
	int searched_count;	 /* of those that the insertion has not reached yet */
	LockSpec searched[SEARCHED_MAX];
	bool is_pinned;		/* they cannot be given up, and are not listed */
	bool is_unverified; /* the row may be outdated, so its values are not waited for */
	bool is_refused;	/* a value was busy, and the change must begin again without any */
} provisional;

/* The nesting level of the change between lock_values() and row_locks_after(), or 0. */
static int changing_level;

static LockedRow remembered[ROW_LOCKS_REMEMBERED];
static int remembered_count;

/* The table and the row that one call is about. */
typedef struct RowCall
{
	Relation rel;
	RelationEntry *entry;
	RelationInfo *info;
	MemoryContext caller;
	Datum *values; /* of the existing version; NULL: there is none */
	bool *nulls;
	bool current;		  /* no committed transaction, nor this one, has replaced that version */
	bool duplicate_fails; /* with 23505; not in an update, whose new row can still change */
	List *added_to;		  /* if so, the OIDs of the indexes whose new values are locked */
	List **postponed;	  /* unless NULL, it gets the new values' locks, which are not taken yet */
} RowCall;

static MemoryContext scratch;

/* ---- provisional locks ---- */

static void release_values(void)
{
	if (provisional.first_value != 0)
		lock_owner_release(provisional.first_value, UINT32_MAX);
	provisional.first_value = 0;
	provisional.searches_value = false;
	provisional.searched_count = 0;
	provisional.is_pinned = provisional.is_unverified = provisional.is_refused = false;
}

static void release_row(void)
{
	if (provisional.row_number != 0)
		lock_owner_release(provisional.row_number, provisional.row_number);
	provisional.row_number = 0;
	provisional.row_requested = false;
}

static void cancel_prefetch(void)
{
	if (provisional.row_requested)
		release_row();
}

void row_locks_settle(void)
{
	if (changing_level != 0)
		return;
	release_values();
	release_row();
}

void row_locks_after(TM_Result result)
{
	changing_level = 0;
	if (result == TM_Ok)
		memset(&provisional, 0, sizeof(provisional));
	else if (result == TM_Updated)
		release_values();
	else
		row_locks_settle();
}

void row_locks_forget(bool whole_transaction)
{
	/* A function of an index has failed, but the change of the row continues. */
	if (!whole_transaction && changing_level != 0 &&
		GetCurrentTransactionNestLevel() > changing_level)
		return;
	changing_level = 0;
	if (!whole_transaction)
	{
		row_locks_settle();
		return;
	}
	memset(&provisional, 0, sizeof(provisional));
	remembered_count = 0;
	lock_acquire_forget();
}

/* ---- one call ---- */

/*
 * No other node can have rows of a table that this transaction has created. Of nodedb's own tables,
 * only those need locks in which a client's statement could conflict with another node's change,
 * stream_barrier, whose only row all nodes update when a slot is created, and settings_versions,
 * whose lock orders ALTER SYSTEM.
 */
static bool needs_locks(Relation rel)
{
	return lock_owner_policy() != LOCK_POLICY_NONE &&
		   rel->rd_createSubid == InvalidSubTransactionId &&
		   (RelationGetNamespace(rel) != nodedb_schema_oid() ||
			strcmp(RelationGetRelationName(rel), "large_objects") == 0 ||
			strcmp(RelationGetRelationName(rel), "replication_origins") == 0 ||
			strcmp(RelationGetRelationName(rel), "runner_terms") == 0 ||
			strcmp(RelationGetRelationName(rel), "subscriptions") == 0 ||
			strcmp(RelationGetRelationName(rel), "subscription_streams") == 0 ||
			strcmp(RelationGetRelationName(rel), "settings_versions") == 0 ||
			strcmp(RelationGetRelationName(rel), "slots") == 0 ||
			strcmp(RelationGetRelationName(rel), "stream_barrier") == 0);
}

static void begin_call(RowCall *call, Relation rel)
{
	RelationEntry *entry = relation_entry_full(rel);

	if (scratch == NULL)
		scratch = AllocSetContextCreate(TopMemoryContext, "nodedb row locks", ALLOCSET_SMALL_SIZES);
	*call = (RowCall){.rel = rel, .entry = entry, .info = entry->info};
	call->caller = MemoryContextSwitchTo(scratch);
}

static void end_call(const RowCall *call)
{
	MemoryContextSwitchTo(call->caller);
	/* An index expression can lock rows itself. */
	if (call->caller != scratch && call->caller->parent != scratch)
		MemoryContextReset(scratch);
}

/*
 * A copy of a version, or NULL. A remote one counts as current, which saves a request. If it is not,
 * the branch reports that when it is locked or changed.
 */
static HeapTuple copy_version(Relation rel, ItemPointer tid, bool *current)
{
	HeapTupleData tuple = {.t_self = *tid};
	HeapTuple copy;
	Buffer buffer;

	if (row_storage_is_remote(rel))
	{
		copy = remote_row_version(rel, tid);
		*current = copy != NULL;
		return copy;
	}
	*current = heap_fetch(rel, SnapshotSelf, &tuple, &buffer, true);
	if (!BufferIsValid(buffer))
		return NULL;
	copy = heap_copytuple(&tuple);
	ReleaseBuffer(buffer);
	return copy;
}

static void read_version(RowCall *call, ItemPointer tid)
{
	TupleDesc desc = RelationGetDescr(call->rel);
	HeapTuple version = copy_version(call->rel, tid, &call->current);

	if (version == NULL)
		return;
	call->values = palloc(desc->natts * sizeof(Datum));
	call->nulls = palloc(desc->natts * sizeof(bool));
	heap_deform_tuple(version, desc, call->values, call->nulls);
}

static bool is_current(Relation rel, ItemPointer tid)
{
	HeapTupleData tuple = {.t_self = *tid};
	Buffer buffer;

	if (row_storage_is_remote(rel))
		return true;
	if (!heap_fetch(rel, SnapshotSelf, &tuple, &buffer, false))
		return false;
	ReleaseBuffer(buffer);
	return true;
}

bool row_locks_find_latest(Relation rel, ItemPointer tid)
{
	TableScanDesc scan;
	ItemPointerData tried = {0};
	bool found = false;

	if (row_storage_is_remote(rel))
		return remote_row_find_latest(rel, tid);
	scan = table_beginscan_tid(rel, SnapshotSelf);
	/* A version can be replaced just after it was found. */
	while (!found && table_tuple_tid_valid(scan, tid) &&
		   (!ItemPointerIsValid(&tried) || !ItemPointerEquals(&tried, tid)))
	{
		tried = *tid;
		heap_get_latest_tid(scan, tid);
		found = is_current(rel, tid);
	}
	table_endscan(scan);
	return found;
}

bool row_locks_is_own_version(Relation rel, ItemPointer tid)
{
	bool current;
	HeapTuple version = copy_version(rel, tid, &current);
	bool own;

	if (version == NULL)
		return false;
	own = TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetRawXmin(version->t_data));
	heap_freetuple(version);
	return own;
}

/* ---- rows ---- */

static void remember_row(Relation rel, ItemPointer tid, LockTupleMode mode)
{
	if (remembered_count < ROW_LOCKS_REMEMBERED)
		remembered[remembered_count++] = (LockedRow){RelationGetRelid(rel), *tid, mode};
}

int row_locks_remembered(const LockedRow **rows)
{
	*rows = remembered;
	return remembered_count;
}

static bool is_provisional_row(const LockSpec *spec)
{
	return provisional.row_number != 0 && provisional.row.table == spec->table &&
		   provisional.row.key == spec->key && provisional.row.mode == spec->mode;
}

static bool acquire_row(RowCall *call, ItemPointer tid, LockTupleMode mode, LockWaitPolicy policy)
{
	LockWanted wanted = {.rel = call->rel,
						 .group = call->entry->group,
						 .spec = {.table = call->entry->hash, .mode = (uint8) mode},
						 .policy = policy,
						 .tid = tid};

	keys_lock_row_types(call->info, call->nulls);
	if (!keys_row(call->rel, call->entry, call->info, call->values, call->nulls, &wanted.spec.key))
		wanted.spec.key = keys_key_image(call->entry, call->info, call->values, call->nulls);
	remember_row(call->rel, tid, mode);
	release_values();
	lock_waiting_note_row(&wanted.spec);
	if (!is_provisional_row(&wanted.spec) || (provisional.row_requested && policy != LockWaitBlock))
	{
		release_row();
		provisional.row = wanted.spec;
		return lock_acquire(&wanted, &provisional.row_number);
	}
	if (provisional.row_requested)
		lock_acquire_finish(&wanted, &provisional.row_number);
	provisional.row_requested = false;
	return true;
}

static bool lock_row(RowCall *call, ItemPointer tid, LockTupleMode mode, LockWaitPolicy policy)
{
	if (!acquire_row(call, tid, mode, policy))
		return false;
	if (lock_owner_policy() == LOCK_POLICY_WAIT)
		write_queue_note_cluster_lock(call->rel, tid, mode);
	return true;
}

/*
 * For a version that is outdated here heap reports TM_Updated or TM_Deleted and locks nothing. A
 * prefetched request keeps its place in the queue for the newer version.
 */
static bool lock_if_current(RowCall *call, ItemPointer tid, LockTupleMode mode)
{
	if (call->values != NULL && !call->current)
		remember_row(call->rel, tid, mode);
	if (!call->current)
		return false;
	(void) lock_row(call, tid, mode, LockWaitBlock);
	/* If it changed during the wait, its values may belong to another row by now. */
	return is_current(call->rel, tid);
}

/* ---- values ---- */

static bool acquire_value(Relation rel, NdGroupId group, const LockSpec *spec,
						  LockWaitPolicy policy)
{
	LockWanted wanted = {.rel = rel, .group = group, .spec = *spec, .policy = policy};
	uint32 number;

	cancel_prefetch();
	if (provisional.first_value == 0)
		provisional.first_value = lock_owner_next_number();
	lock_waiting_note_row(spec);
	return lock_acquire(&wanted, &number);
}

/* Returns false if the value was not among those that ON CONFLICT has searched for. */
static bool forget_searched(const LockSpec *spec)
{
	for (int i = 0; i < provisional.searched_count; i++)
		if (provisional.searched[i].table == spec->table &&
			provisional.searched[i].key == spec->key)
		{
			provisional.searched[i] = provisional.searched[--provisional.searched_count];
			return true;
		}
	return false;
}

static void lock_value(Relation rel, NdGroupId group, const LockSpec *spec)
{
	if (provisional.is_refused)
		return;
	if (!provisional.is_unverified && (forget_searched(spec) || provisional.searched_count == 0))
		(void) acquire_value(rel, group, spec, LockWaitBlock);
	else
		provisional.is_refused = !acquire_value(rel, group, spec, LockWaitError);
}

/* For searches that the insertion may not repeat, as a speculative one into a B-tree does. */
static void pin_searched_values(void)
{
	provisional.is_pinned = true;
	provisional.searched_count = 0;
}

static void lock_searched_value(Relation rel, NdGroupId group, const LockSpec *spec)
{
	if (row_storage_is_remote(rel) && insert_batch_rows_ahead() > 0)
		pin_searched_values();
	(void) forget_searched(spec);
	if (provisional.searched_count == 0 || !acquire_value(rel, group, spec, LockWaitError))
	{
		if (provisional.searched_count > 0)
			release_values();
		(void) acquire_value(rel, group, spec, LockWaitBlock);
	}
	if (!provisional.is_pinned && provisional.searched_count < SEARCHED_MAX)
		provisional.searched[provisional.searched_count++] = *spec;
	provisional.searches_value = true;
}

/* This precedes the value's lock, which the remover may come to wait for. */
static void await_bulk_removal(const RowCall *call, KeyIndex *index, TupleTableSlot *row)
{
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];

	if (row != NULL && removals_are_announced(call->entry->hash) &&
		keys_index_values(call->rel, index, row, values, nulls) &&
		duplicates_exist(call->rel, index->indexoid, values, nulls))
		removals_await(call->rel);
}

/* PostgreSQL inserts into the indexes in the order of their OIDs. */
static void lock_new_value(const RowCall *call, Oid index, const LockSpec *spec,
						   TupleTableSlot *row)
{
	ListCell *cell;

	if (call->postponed != NULL)
	{
		MemoryContext before = MemoryContextSwitchTo(call->caller);

		*call->postponed =
			lappend(*call->postponed, memcpy(palloc(sizeof(*spec)), spec, sizeof(*spec)));
		MemoryContextSwitchTo(before);
		return;
	}
	if (call->added_to != NIL && acquire_value(call->rel, call->entry->group, spec, LockWaitError))
		return;
	foreach (cell, call->added_to)
		if (lfirst_oid(cell) < index)
			duplicates_check(call->rel, lfirst_oid(cell), row);
	lock_value(call->rel, call->entry->group, spec);
}

/* The lock in group 1 then keeps the writers of one shard apart too. */
static bool is_locked_globally(Relation rel, const KeyIndex *index)
{
	ListCell *cell;

	foreach (cell, global_keys_of_shard(rel))
		if (((ShardKey *) lfirst(cell))->index->indexoid == index->indexoid)
			return !index->deferrable;
	return false;
}

/*
 * A transaction with a duplicate under a deferrable constraint must not keep another one from
 * removing the older row. The checks of release 0.6 do not wait for that key.
 */
static uint64 removal_key(const KeyIndex *index, uint64 value)
{
	return index->deferrable && cluster_runs_0_7() ? ~value : value;
}

static void lock_unique_values(RowCall *call, KeyIndex *index, TupleTableSlot *next)
{
	LockSpec old = {.table = call->entry->hash, .mode = LOCKS_VALUE};
	LockSpec new = old;
	bool had;
	bool has;
	bool keeps;

	if (is_locked_globally(call->rel, index))
		return;
	if (index->evaluated && call->values != NULL && next != NULL &&
		!old_values_differ(call->rel, index->atts, call->values, call->nulls, next->tts_values,
						   next->tts_isnull))
		return;
	had = call->values != NULL && old_values_hash(call->rel, index, call->values, call->nulls,
												  &old.key) == OLD_VALUE_HASHED;
	has =
		next != NULL && keys_unique(call->rel, index, next->tts_values, next->tts_isnull, &new.key);
	keeps = had && has && old.key == new.key;
	/* Another transaction can have a duplicate for now, which the applier would wait for. */
	if (keeps && !index->deferrable)
		return;
	if (had && !keeps)
		old.key = removal_key(index, old.key);
	if (had)
		lock_value(call->rel, call->entry->group, &old);
	if (had && !keeps)
		removals_announce(call->rel);
	if (has && !keeps)
		await_bulk_removal(call, index, next);
	if (has)
		lock_new_value(call, index->indexoid, &new, next);
	if (has && call->duplicate_fails && !index->deferrable)
		call->added_to = lappend_oid(call->added_to, index->indexoid);
}

/* No heap orders the writers of different shards, so the sessions of one node exclude each other. */
static LockSpec global_spec(uint64 table_hash, uint64 value)
{
	return (LockSpec){
		.table = table_hash, .key = value, .mode = LOCKS_VALUE, .flags = LOCKS_REMOTE};
}

static void lock_global_value(Relation shard, uint64 table_hash, uint64 value)
{
	LockSpec spec = global_spec(table_hash, value);

	lock_value(shard, PLACEMENT_DEFAULT, &spec);
	remote_require(PLACEMENT_DEFAULT, lock_acquire_global_index());
}

static bool keeps_global_value(const RowCall *call, const ShardKey *part, TupleTableSlot *next)
{
	return call->values != NULL && next != NULL &&
		   !old_values_differ(call->rel, part->index->atts, call->values, call->nulls,
							  next->tts_values, next->tts_isnull);
}

/*
 * The sessions of one node share a row's cluster lock, but not the lock of a global key's value. A
 * change that waited in heap with that lock would deadlock with a holder of the row that changes the
 * value too. So it gets heap's lock first. Returns false if the version has been replaced.
 */
static bool lock_heap_before_global_values(const RowCall *call, ItemPointer tid, LockTupleMode mode,
										   TupleTableSlot *next)
{
	HeapTupleData version = {.t_self = *tid};
	bool changes_value = false;
	TM_FailureData failure;
	TM_Result result;
	Buffer buffer;
	ListCell *cell;

	foreach (cell, global_keys_of_shard(call->rel))
		changes_value = changes_value || !keeps_global_value(call, lfirst(cell), next);
	if (!changes_value || row_storage_is_remote(call->rel))
		return true;
	result = heap_lock_tuple(call->rel, &version, GetCurrentCommandId(true), mode, LockWaitBlock,
							 false, &buffer, &failure);
	ReleaseBuffer(buffer);
	return result == TM_Ok;
}

static void lock_global_values(const RowCall *call, const ShardKey *part, TupleTableSlot *next)
{
	uint64 value;

	if (keeps_global_value(call, part, next))
		return;
	if (call->values != NULL && old_values_hash(call->rel, part->index, call->values, call->nulls,
												&value) == OLD_VALUE_HASHED)
		lock_global_value(call->rel, part->key->table_hash, removal_key(part->index, value));
	if (call->values != NULL)
		removals_announce(call->rel);
	await_bulk_removal(call, part->index, next);
	if (next != NULL &&
		keys_unique(call->rel, part->index, next->tts_values, next->tts_isnull, &value))
		lock_global_value(call->rel, part->key->table_hash, value);
}

static void lock_ranges(const RowCall *call, const List *ranges)
{
	const ListCell *cell;

	if (ranges != NIL && removals_are_announced(call->entry->hash))
		removals_await(call->rel);
	foreach (cell, ranges)
		lock_value(call->rel, call->entry->group, lfirst(cell));
}

/* `next` is NULL for a deletion. Unless `keys_change`, plain columns keep their values. */
static void lock_values(RowCall *call, TupleTableSlot *next, bool keys_change)
{
	const RelationInfo *info = call->info;
	List *ranges = NIL;
	ListCell *cell;

	changing_level = GetCurrentTransactionNestLevel();
	foreach (cell, global_keys_of_shard(call->rel))
		lock_global_values(call, lfirst(cell), next);
	if (info->identity != NULL && (keys_change || info->identity->deferrable))
		lock_unique_values(call, info->identity, next);
	for (int i = 0; i < info->n_uniques; i++)
		if (keys_change || info->uniques[i]->evaluated || info->uniques[i]->deferrable)
			lock_unique_values(call, info->uniques[i], next);
	if (info->exclusive)
		ranges = exclusion_locks(call->rel, call->entry, info, call->values, call->nulls, next);
	lock_ranges(call, ranges);
	if (ranges != NIL && call->values != NULL)
		removals_announce(call->rel);
}

/*
 * A remote version counts as current without a request. If it has been deleted, a busy value can
 * belong to a new row, whose transaction may need this row's lock. So the replica is asked then.
 */
static void lock_values_of_version(RowCall *call, ItemPointer tid, TupleTableSlot *next,
								   bool keys_change)
{
	ItemPointerData latest = *tid;

	provisional.is_unverified = row_storage_is_remote(call->rel);
	lock_values(call, next, keys_change);
	provisional.is_unverified = false;
	if (!provisional.is_refused)
		return;
	release_values();
	/* A queued version has another ID on the replica. */
	if (row_locks_is_own_version(call->rel, tid) ||
		(remote_row_find_latest(call->rel, &latest) && ItemPointerEquals(&latest, tid)))
		lock_values(call, next, keys_change);
}

void row_locks_before_skipping(Relation rel, Oid index, const Datum *values, const bool *nulls,
							   uint64 value)
{
	const RelationEntry *entry = relation_entry(RelationGetRelid(rel));
	LockWanted wanted = {.group = entry->group,
						 .spec = {.table = entry->hash, .key = value, .mode = LOCKS_VALUE}};

	if (!needs_locks(rel))
		return;
	cancel_prefetch();
	if (removals_are_announced(entry->hash) && duplicates_exist(rel, index, values, nulls))
		removals_await(rel);
	/* In a remote table, the lock is cheaper than the search. */
	if (lock_acquire_skips_values() &&
		(row_storage_is_remote(rel) || duplicates_exist(rel, index, values, nulls)))
		lock_acquire_briefly(&wanted);
}

static void begin_search(const RelationEntry *entry)
{
	if (!provisional.searches_value)
		release_values();
	/* After TM_Updated, ON CONFLICT searches again. Losing the row's lock could starve it. */
	if (provisional.row.table != entry->hash)
		release_row();
}

void row_locks_before_range_search(Relation rel, Relation index, const Datum *values,
								   const bool *nulls)
{
	RowCall call;

	/* The search after a speculative insertion finds that row, which must keep its locks. */
	if (!needs_locks(rel) || changing_level != 0)
		return;
	begin_call(&call, rel);
	cancel_prefetch();
	begin_search(call.entry);
	pin_searched_values();
	lock_ranges(&call, exclusion_search_locks(rel, call.entry->hash, index, values, nulls));
	provisional.searches_value = true;
	end_call(&call);
}

void row_locks_before_value_search(Relation rel, Oid index, const Datum *values, const bool *nulls,
								   uint64 value)
{
	RelationEntry *entry;

	if (!needs_locks(rel))
		return;
	entry = relation_entry(RelationGetRelid(rel));
	begin_search(entry);
	cancel_prefetch();
	/*
	 * The row's lock keeps the value in place. If the row is gone, the transaction that has inserted
	 * the value again may need that lock.
	 */
	if (provisional.row_number != 0 && duplicates_exist(rel, index, values, nulls))
		return;
	release_row();
	lock_searched_value(rel, entry->group,
						&(LockSpec){.table = entry->hash, .key = value, .mode = LOCKS_VALUE});
}

void row_locks_before_global_search(Relation shard, uint64 table_hash, uint64 value)
{
	if (!needs_locks(shard))
		return;
	if (!provisional.searches_value)
		release_values();
	pin_searched_values();
	lock_global_value(shard, table_hash, value);
	if (lock_acquire_skips_values())
		lock_acquire_briefly(
			&(LockWanted){.group = PLACEMENT_DEFAULT, .spec = global_spec(table_hash, value)});
	provisional.searches_value = true;
}

void row_locks_value_found(void)
{
	if (provisional.searches_value)
		release_values();
}

/* ---- checks of deferrable constraints ---- */

static void await_removal(NdGroupId group, LockSpec value)
{
	if (lock_owner_policy() != LOCK_POLICY_WAIT)
		return;
	value.key = ~value.key;
	cancel_prefetch();
	lock_waiting_note_row(&value);
	lock_acquire_briefly(&(LockWanted){.group = group, .spec = value});
}

static void await_removal_of_duplicate(Relation rel, Oid index_oid, TupleTableSlot *row)
{
	KeyIndex *index = relation_find_key_index(rel, index_oid);
	RowCall call;
	uint64 value;

	if (index == NULL)
		return;
	slot_getallattrs(row);
	begin_call(&call, rel);
	await_bulk_removal(&call, index, row);
	if (keys_unique(rel, index, row->tts_values, row->tts_isnull, &value))
		await_removal(call.entry->group,
					  (LockSpec){.table = call.entry->hash, .key = value, .mode = LOCKS_VALUE});
	end_call(&call);
}

Datum row_locks_recheck_unique(PG_FUNCTION_ARGS)
{
	const TriggerData *event = (TriggerData *) fcinfo->context;

	if (CALLED_AS_TRIGGER(fcinfo) && OidIsValid(event->tg_trigger->tgconstrindid) &&
		!apply_active && nodedb_is_distributed(event->tg_relation) &&
		needs_locks(event->tg_relation))
		await_removal_of_duplicate(event->tg_relation, event->tg_trigger->tgconstrindid,
								   TRIGGER_FIRED_BY_UPDATE(event->tg_event) ? event->tg_newslot
																			: event->tg_trigslot);
	return unique_key_recheck(fcinfo);
}

void row_locks_before_global_recheck(uint64 table_hash, uint64 value)
{
	await_removal(PLACEMENT_DEFAULT, global_spec(table_hash, value));
}

/* ---- changes ---- */

void row_locks_before_insert(Relation rel, TupleTableSlot *row, bool duplicate_fails)
{
	RowCall call;

	release_row();
	if (!needs_locks(rel))
		return;
	slot_getallattrs(row);
	begin_call(&call, rel);
	provisional.searches_value = false;
	call.duplicate_fails = duplicate_fails && !IsolationIsSerializable();
	lock_values(&call, row, true);
	if (provisional.is_refused)
	{
		release_values();
		call.added_to = NIL;
		lock_values(&call, row, true);
	}
	end_call(&call);
}

/* As heap_update() decides: by the bytes of all columns that a foreign key could reference. */
static bool changes_key(const RowCall *call, TupleTableSlot *next)
{
	Bitmapset *columns = RelationGetIndexAttrBitmap(call->rel, INDEX_ATTR_BITMAP_KEY);

	for (int bit = -1; (bit = bms_next_member(columns, bit)) >= 0;)
	{
		int i = bit + FirstLowInvalidHeapAttributeNumber - 1;
		Form_pg_attribute column = TupleDescAttr(RelationGetDescr(call->rel), i);

		if (call->nulls[i] != next->tts_isnull[i] ||
			(!call->nulls[i] &&
			 !datumIsEqual(call->values[i], next->tts_values[i], column->attbyval, column->attlen)))
			return true;
	}
	return false;
}

List *row_locks_before_update(Relation rel, ItemPointer tid, TupleTableSlot *row)
{
	RowCall call;
	List *new_values = NIL;
	LockTupleMode mode;
	bool keys_change;

	if (!needs_locks(rel))
	{
		row_locks_settle();
		return NIL;
	}
	slot_getallattrs(row);
	begin_call(&call, rel);
	/* A branch inserts the index entries together with the row. */
	if (!row_storage_is_remote(rel))
		call.postponed = &new_values;
	read_version(&call, tid);
	keys_change = call.values != NULL && changes_key(&call, row);
	mode = keys_change ? LockTupleExclusive : LockTupleNoKeyExclusive;
	if (lock_if_current(&call, tid, mode) && lock_heap_before_global_values(&call, tid, mode, row))
		lock_values_of_version(&call, tid, row, keys_change);
	end_call(&call);
	return new_values;
}

void row_locks_after_update(Relation rel, TM_Result result, List *new_values)
{
	ListCell *cell;

	foreach (cell, result == TM_Ok ? new_values : NIL)
		lock_value(rel, writeset_group(RelationGetRelid(rel)), lfirst(cell));
	list_free_deep(new_values);
	row_locks_after(result);
}

void row_locks_before_delete(Relation rel, ItemPointer tid)
{
	RowCall call;

	if (!needs_locks(rel))
	{
		row_locks_settle();
		return;
	}
	begin_call(&call, rel);
	read_version(&call, tid);
	if (lock_if_current(&call, tid, LockTupleExclusive) &&
		lock_heap_before_global_values(&call, tid, LockTupleExclusive, NULL))
		lock_values_of_version(&call, tid, NULL, true);
	end_call(&call);
}

/* Either no other transaction can see such a row, or this one has locked it to update it. */
static bool is_own_row(const RowCall *call, ItemPointer tid)
{
	return call->current && call->info->identity != NULL && !row_storage_is_remote(call->rel) &&
		   row_locks_is_own_version(call->rel, tid);
}

bool row_locks_before_lock(Relation rel, ItemPointer tid, LockTupleMode mode, LockWaitPolicy policy)
{
	RowCall call;
	bool available = true;

	if (!needs_locks(rel))
	{
		row_locks_settle();
		return true;
	}
	begin_call(&call, rel);
	read_version(&call, tid);
	if (mode == LockTupleKeyShare && is_own_row(&call, tid))
		row_locks_settle();
	/* KEY SHARE succeeds on an outdated version if the updates have kept the key. */
	else if (call.current || (call.values != NULL && mode == LockTupleKeyShare))
		available = lock_row(&call, tid, mode, policy);
	else if (call.values != NULL)
		remember_row(rel, tid, mode);
	end_call(&call);
	return available;
}

/* ---- prefetching ---- */

void row_locks_prefetch(QueryDesc *query)
{
	LockWanted wanted = {0};
	LockTupleMode mode;
	Oid relid = row_locked_table(query->plannedstmt, &mode);
	RelationEntry *entry;

	/* A cursor may not fetch its row for a long time. */
	if (!OidIsValid(relid) || lock_owner_policy() != LOCK_POLICY_WAIT || ActivePortal == NULL ||
		ActivePortal->name[0] != '\0')
		return;
	entry = relation_entry(relid);
	/* A foreign key check takes its lock before it waits (session/read_parent.c). */
	if (mode == LockTupleKeyShare && InNoForceRLSOperation() &&
		!replicas_group_is_remote(entry->group))
		return;
	/*
	 * With a grant there is no round trip to save. If it is for a stronger mode, transactions tend
	 * to have locked the row in that mode already, so the node never gets one for this mode.
	 */
	for (int granted = (int) mode; granted <= KEY_ROW_UPDATE; granted++)
		if (lock_events_has_grant(entry->hash, (uint8) granted))
			return;
	wanted.rel = table_open(relid, NoLock);
	wanted.group = entry->group;
	wanted.spec = (LockSpec){.table = entry->hash, .mode = (uint8) mode};
	if (needs_locks(wanted.rel) && row_key_hash(query, wanted.rel, &wanted.spec.key))
	{
		row_locks_settle();
		provisional.row = wanted.spec;
		provisional.row_number = lock_acquire_begin(&wanted);
		provisional.row_requested = provisional.row_number != 0;
		remote_on_full_node = cancel_prefetch;
	}
	table_close(wanted.rel, NoLock);
}
