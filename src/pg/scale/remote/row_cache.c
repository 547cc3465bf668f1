/*
 * row_cache.c: keeps remote row versions by tuple ID, and drops the oldest first (row_cache.h).
 */
#include "row_cache.h"

#include "batch_size.h"
#include "storage_internal.h"

#include "state/replica/replicas.h"
#include "util/hash_table.h"
#include "util/planted_bugs.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "lib/ilist.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#define NOT_LOCKED (-1)
#define ENTRY_BYTES 128	   /* besides the tuple */
#define BATCHES_KEPT 4	   /* allows for new versions, other scans and the allocator's rounding */
#define RECHECK_ROWS_MIN 3 /* fewer rows are changed as quickly one by one */
#define RECHECK_ROWS_MAX 1024

typedef struct RowKey
{
	Oid relid;
	BlockNumber block;
	uint32 offset;
} RowKey;

typedef struct CachedRow
{
	RowKey key;
	dlist_node link;
	HeapTuple row;
	uint64 index;			 /* at which it was the newest version */
	CommandId first_command; /* that can lock it; InvalidCommandId: it is not the newest */
	CommandId replaced_by;
	int lock_mode; /* in the branch, at the latest after the next request */
	bool is_own;
} CachedRow;

static struct
{
	MemoryContext memory; /* below TopTransactionContext; NULL: the cache is empty */
	MemoryContextCallback on_delete;
	uint64 epoch;
	HTAB *rows;
	dlist_head by_age;
	Size bytes;
	CommandId last_replacing_own; /* no later command has replaced a version of this transaction */
} cache;

static uint64 lock_indexes[ENTRY_GROUPS_MAX + 1];

/* ---- entries ---- */

static Size capacity_bytes(void)
{
	return (Size) work_mem * 1024 / 2;
}

int row_cache_batch_rows(Size row_bytes)
{
	return (int) Min(capacity_bytes() / BATCHES_KEPT / (row_bytes + ENTRY_BYTES) + 1, PG_INT32_MAX);
}

static void note_deletion(void *arg)
{
	cache.memory = NULL;
}

void row_cache_forget(void)
{
	if (cache.memory != NULL)
		MemoryContextDelete(cache.memory);
}

static void create_cache(void)
{
	MemoryContext memory =
		AllocSetContextCreate(TopTransactionContext, "nodedb row cache", ALLOCSET_DEFAULT_SIZES);

	memset(&cache, 0, sizeof(cache));
	cache.rows = hash_table_create("nodedb rows", 16, sizeof(RowKey), sizeof(CachedRow), memory);
	cache.memory = memory;
	cache.epoch = remote_tid_epoch();
	cache.on_delete.func = note_deletion;
	MemoryContextRegisterResetCallback(memory, &cache.on_delete);
	dlist_init(&cache.by_age);
}

static bool has_cache(void)
{
	if (cache.epoch != remote_tid_epoch())
		row_cache_forget();
	return cache.memory != NULL;
}

static RowKey key_of(Oid relid, ItemPointer tid)
{
	return (RowKey){relid, ItemPointerGetBlockNumberNoCheck(tid), tid->ip_posid};
}

static CachedRow *find_entry(Relation rel, ItemPointer tid)
{
	RowKey key = key_of(RelationGetRelid(rel), tid);

	return has_cache() ? hash_search(cache.rows, &key, HASH_FIND, NULL) : NULL;
}

static void drop_tuple(CachedRow *entry)
{
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): the list head is not an entry */
	cache.bytes -= GetMemoryChunkSpace(entry->row) + ENTRY_BYTES;
	dlist_delete(&entry->link);
	heap_freetuple(entry->row);
}

void row_cache_note_read(HeapTuple row, CommandId first_command, uint64 index)
{
	RowKey key = key_of(row->t_tableOid, &row->t_self);
	MemoryContext caller;
	CachedRow *entry;
	bool found;

	if (row->t_len > capacity_bytes() / BATCHES_KEPT)
		return;
	if (!has_cache())
		create_cache();
	caller = MemoryContextSwitchTo(cache.memory);
	row = heap_copytuple(row);
	MemoryContextSwitchTo(caller);
	entry = hash_search(cache.rows, &key, HASH_ENTER, &found);
	if (found)
		drop_tuple(entry);
	else
		*entry = (CachedRow){.key = key, .replaced_by = InvalidCommandId, .lock_mode = NOT_LOCKED};
	entry->row = row;
	/* Later, this transaction may get an ID that equals the replica's ID of another. */
	entry->is_own = TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetRawXmin(row->t_data));
	entry->first_command = first_command;
	entry->index = index;
	dlist_push_tail(&cache.by_age, &entry->link);
	cache.bytes += GetMemoryChunkSpace(row) + ENTRY_BYTES;
	while (cache.bytes > capacity_bytes())
	{
		entry = dlist_head_element(CachedRow, link, &cache.by_age);
		drop_tuple(entry);
		(void) hash_search(cache.rows, &entry->key, HASH_REMOVE, NULL);
	}
}

/* A value that points into a local table could vanish before the entry does. */
void row_cache_note_written(HeapTuple row, CommandId command)
{
	if (!HeapTupleHasExternal(row))
		row_cache_note_read(row, command + 1, 0);
}

void row_cache_note_locked(Relation rel, ItemPointer tid, LockTupleMode mode)
{
	CachedRow *entry = find_entry(rel, tid);

	if (entry != NULL)
		entry->lock_mode = Max(entry->lock_mode, (int) mode);
}

/* A version with a provisional ID can be here under its real ID too, and the two are not linked. */
void row_cache_note_replaced(Relation rel, ItemPointer tid, CommandId command)
{
	CachedRow *entry;

	if (protocol_tid_is_provisional(tid))
		row_cache_forget();
	entry = find_entry(rel, tid);
	if (entry == NULL || entry->is_own)
		cache.last_replacing_own = Max(cache.last_replacing_own, command);
	if (entry == NULL || remote_bug == REMOTE_BUG_REPLACED_ROW_LIVE)
		return;
	HeapTupleHeaderSetXmax(entry->row->t_data, GetCurrentTransactionId());
	entry->first_command = InvalidCommandId;
	entry->replaced_by = command;
}

/* ---- questions ---- */

HeapTuple row_cache_find(Relation rel, ItemPointer tid)
{
	const CachedRow *entry = find_entry(rel, tid);

	return entry != NULL ? entry->row : NULL;
}

HeapTuple row_cache_renew(Relation rel, ItemPointer tid)
{
	CachedRow *entry = find_entry(rel, tid);

	if (entry == NULL)
		return NULL;
	dlist_move_tail(&cache.by_age, &entry->link);
	return entry->row;
}

bool row_cache_is_own_and_live(Relation rel, ItemPointer tid)
{
	const CachedRow *entry = find_entry(rel, tid);

	return entry != NULL && entry->first_command != InvalidCommandId && entry->is_own &&
		   (!protocol_tid_is_provisional(tid) || cache.last_replacing_own < entry->first_command);
}

CommandId row_cache_replaced_by(Relation rel, ItemPointer tid)
{
	const CachedRow *entry = find_entry(rel, tid);

	return entry != NULL ? entry->replaced_by : InvalidCommandId;
}

static bool was_newest(const CachedRow *entry, CommandId command)
{
	return entry != NULL && entry->first_command <= command &&
		   !protocol_tid_is_provisional(&entry->row->t_self);
}

bool row_cache_is_locked(Relation rel, ItemPointer tid, LockTupleMode mode, CommandId command)
{
	const CachedRow *entry = find_entry(rel, tid);

	return was_newest(entry, command) && entry->lock_mode >= (int) mode;
}

/* ---- settled versions ---- */

void row_cache_note_lock_index(NdGroupId group, uint64 index)
{
	if (remote_bug != REMOTE_BUG_LOCK_INDEX_IGNORED)
		lock_indexes[group] = Max(lock_indexes[group], index);
}

uint64 row_cache_lock_index(NdGroupId group)
{
	return lock_indexes[group];
}

static bool may_be_outdated(const CachedRow *entry, uint64 lock_index)
{
	return entry->index < lock_index && entry->lock_mode < (int) LockTupleShare && !entry->is_own;
}

/* The statement is likely to continue with the rows that arrived after this one. */
static int list_doubtful_rows(CachedRow *first, CommandId command, uint64 lock_index,
							  ItemPointerData *tids)
{
	dlist_node *node = &first->link;
	int count = 0;

	for (int i = 0; i < RECHECK_ROWS_MAX && node != &cache.by_age.head; i++, node = node->next)
	{
		const CachedRow *entry = dlist_container(CachedRow, link, node);

		/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): the list head is not an entry */
		if (entry->key.relid == first->key.relid && was_newest(entry, command) &&
			may_be_outdated(entry, lock_index))
			tids[count++] = entry->row->t_self;
	}
	return count;
}

static void recheck_rows(Relation rel, ItemPointerData *tids, int count)
{
	Request request;
	StringInfo reply;

	request_begin(&request, STORAGE_RECHECK, rel);
	for (int i = 0; i < count; i++)
		protocol_put_tid(&request.bytes, &tids[i]);
	reply = request_send(&request, true);
	request.is_unrecorded = false;
	for (int i = 0; i < count && reply->cursor < reply->len; i++)
	{
		CachedRow *entry = find_entry(rel, &tids[i]);

		if (entry == NULL)
			break;
		entry->first_command = pq_getmsgint(reply, 4);
		entry->index = pq_getmsgint64(reply);
	}
	request_end(&request);
}

bool row_cache_is_settled(Relation rel, ItemPointer tid, CommandId command)
{
	uint64 lock_index = lock_indexes[replicas_table_group(rel)];
	CachedRow *entry = find_entry(rel, tid);

	if (was_newest(entry, command) && may_be_outdated(entry, lock_index))
	{
		ItemPointerData tids[RECHECK_ROWS_MAX];
		int count = list_doubtful_rows(entry, command, lock_index, tids);

		if (count >= remote_batch_rows(RECHECK_ROWS_MIN))
			recheck_rows(rel, tids, remote_batch_rows(count));
		entry = find_entry(rel, tid);
	}
	return was_newest(entry, command) && !may_be_outdated(entry, lock_index);
}
