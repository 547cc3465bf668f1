/*
 * redo.c: records a transaction's changes of remote rows, and builds the requests that repeat them
 * (redo.h).
 */
#include "redo.h"

#include "storage_internal.h"
#include "write_queue.h"

#include "capture/writeset_internal.h"
#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "shmem.h"
#include "transaction_end.h"

#include "access/table.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#define REDO_BYTES_MAX (1 << 20) /* of a transaction */

#define KEYS_PER_CHECK 400 /* at 9 bytes each, they fit into one record of a link */

typedef struct Change
{
	NdGroupId group;
	Oid relid;
	RedoRequest request; /* as it was sent to the storage service */
	ItemPointerData tid;
	List *rows; /* the version that `tid` names, if it was at hand; without `tid`, those of a run */
	int version_count;
	ItemPointerData versions[FLEXIBLE_ARRAY_MEMBER];
} Change;

/* All of it is in TopTransactionContext. */
static struct
{
	List *changes; /* their levels never decrease */
	Size bytes;
	Bitmapset *incomplete;	   /* groups */
	Bitmapset *needs_old_base; /* groups with a new row whose constraints a failover cannot check */
} recorded;

/* ---- recording ---- */

void redo_give_up(NdGroupId group)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	recorded.incomplete = bms_add_member(recorded.incomplete, (int) group);
	MemoryContextSwitchTo(caller);
}

/* At the higher levels, the new branch would have to find the rows under the old snapshot. */
bool redo_is_possible(NdGroupId group)
{
	return !IsolationUsesXactSnapshot() && !bms_is_member((int) group, recorded.incomplete);
}

/* A branch that repeats a change finds only the violations of immediate unique constraints. */
static bool has_unrepeated_checks(Relation rel)
{
	const RelationInfo *info = relation_entry_full(rel)->info;

	for (int i = 0; i < info->n_uniques; i++)
		if (info->uniques[i]->deferrable)
			return true;
	return info->exclusive || (info->identity != NULL && info->identity->deferrable);
}

/* Returns NULL if the change cannot be kept. */
static Change *keep_change(NdGroupId group, Oid relid, const RedoRequest *request, const List *rows,
						   const ItemPointerData *versions, int count)
{
	Size size = offsetof(Change, versions) + count * sizeof(ItemPointerData);
	Size bytes = size + request->bytes.len;
	MemoryContext caller;
	Change *change;
	ListCell *cell;

	foreach (cell, rows)
		bytes += ((HeapTuple) lfirst(cell))->t_len;
	if (!redo_is_possible(group) || recorded.bytes + bytes > REDO_BYTES_MAX)
		return NULL;
	caller = MemoryContextSwitchTo(TopTransactionContext);
	change = palloc0(size);
	change->group = group;
	change->relid = relid;
	change->request = *request;
	change->request.bytes = (StringInfoData){palloc(request->bytes.len), request->bytes.len};
	memcpy(change->request.bytes.data, request->bytes.data, request->bytes.len);
	foreach (cell, rows)
		change->rows = lappend(change->rows, heap_copytuple(lfirst(cell)));
	for (; change->version_count < count; change->version_count++)
		change->versions[change->version_count] = versions[change->version_count];
	recorded.changes = lappend(recorded.changes, change);
	recorded.bytes += bytes;
	MemoryContextSwitchTo(caller);
	return change;
}

void redo_record(Request *request, TM_Result result, ItemPointer tid,
				 const ItemPointerData *versions, int count)
{
	RedoRequest sent = {.level = GetCurrentTransactionNestLevel(),
						.command = GetCurrentCommandId(false),
						.role = GetUserId(),
						.bytes = request->bytes};
	HeapTuple row;
	Change *change;

	request->is_unrecorded = false;
	if (result != TM_Ok)
		return;
	if (count > 0 && has_unrepeated_checks(request->rel))
	{
		MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

		recorded.needs_old_base = bms_add_member(recorded.needs_old_base, (int) request->group);
		MemoryContextSwitchTo(caller);
	}
	row = tid != NULL && !protocol_tid_is_provisional(tid) ? fetch_find_recent(request->rel, tid)
														   : NULL;
	change = keep_change(request->group, RelationGetRelid(request->rel), &sent,
						 row != NULL ? list_make1(row) : NIL, versions, count);
	if (change == NULL)
		request->is_unrecorded = true;
	else if (tid != NULL)
		change->tid = *tid;
}

/* A table with unrepeated checks gets no queued versions. */
void redo_record_run(NdGroupId group, Oid relid, const RedoRequest *request, const List *rows,
					 const ItemPointerData *versions, int count)
{
	if (keep_change(group, relid, request, rows, versions, count) == NULL)
		redo_give_up(group);
}

uint32 redo_first_level(NdGroupId group)
{
	ListCell *cell;

	foreach (cell, recorded.changes)
	{
		const Change *change = lfirst(cell);

		if (change->group == group)
			return change->request.level;
	}
	return 0;
}

/* ---- repeating ---- */

static RedoRequest *add_request(List **requests, RedoOp op)
{
	RedoRequest *request = palloc(sizeof(RedoRequest));

	*request = (RedoRequest){.level = 1, .role = GetUserId()};
	initStringInfo(&request->bytes);
	pq_sendbyte(&request->bytes, op);
	*requests = lappend(*requests, request);
	return request;
}

static void put_row(StringInfo out, Relation rel, HeapTuple row)
{
	TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(rel), &TTSOpsHeapTuple);
	RowCodec codec = row_codec_begin(rel);

	row_codec_put(&codec, out, ExecStoreHeapTuple(row, slot, false));
	row_codec_end(&codec);
	ExecDropSingleTupleTableSlot(slot);
}

static void add_change(List **requests, const Change *change)
{
	Relation rel = table_open(change->relid, AccessShareLock);
	RedoRequest *request = add_request(requests, REDO_CHANGE);
	StringInfo out = &request->bytes;
	bool has_row = ItemPointerIsValid(&change->tid) && change->rows != NIL;

	request->level = change->request.level;
	request->command = change->request.command;
	request->role = change->request.role;
	protocol_put_table(out, rel);
	protocol_put_tid(out, &change->tid);
	pq_sendbyte(out, has_row);
	if (has_row)
		put_row(out, rel, linitial(change->rows));
	pq_sendint32(out, change->version_count);
	for (int i = 0; i < change->version_count; i++)
		protocol_put_tid(out, &change->versions[i]);
	appendBinaryStringInfo(out, change->request.bytes.data, change->request.bytes.len);
	table_close(rel, AccessShareLock);
}

static void add_row(List **requests, NdGroupId group, HeapTuple row)
{
	Relation rel = try_table_open(row->t_tableOid, AccessShareLock);

	/* The transaction may have dropped a table of another group. */
	if (rel == NULL)
		return;
	if (replicas_table_group(rel) == group && !protocol_tid_is_provisional(&row->t_self))
	{
		StringInfo out = &add_request(requests, REDO_ROW)->bytes;

		protocol_put_table(out, rel);
		protocol_put_tid(out, &row->t_self);
		put_row(out, rel, row);
	}
	table_close(rel, AccessShareLock);
}

static void add_rows(List **requests, NdGroupId group, const List *rows)
{
	ListCell *cell;

	foreach (cell, rows)
		add_row(requests, group, lfirst(cell));
}

List *redo_requests(NdGroupId group, int generation)
{
	List *requests = NIL;
	ListCell *cell;

	pq_sendbyte(&add_request(&requests, REDO_BEGIN)->bytes, generation);
	foreach (cell, recorded.changes)
	{
		const Change *change = lfirst(cell);

		if (change->group != group)
			continue;
		if (!ItemPointerIsValid(&change->tid))
			add_rows(&requests, group, change->rows);
		add_change(&requests, change);
	}
	add_rows(&requests, group, write_queue_rows(group));
	/* The running statement may be about to change these. */
	add_rows(&requests, group, list_concat(fetch_recent_rows(), cursor_rows_for_change(group)));
	return requests;
}

/* ---- conflicts between two branches ---- */

static bool check_keys(NdGroupId group, uint64 base, Link *link, EntryKey *keys, uint32 count)
{
	TxnId txn = {nodedb_shared->self, nodedb_shared->incarnation, 1}; /* any valid ID */
	StringInfoData bytes;
	NdBuf entry = {0};
	bool is_encoded =
		entry_encode_header(&entry, ENTRY_TXN, 0, txn, base, keys, count, NULL, 0) == ND_OK;

	/* An error while it waits would leak the buffer. */
	initStringInfo(&bytes);
	if (is_encoded)
		appendBinaryStringInfo(&bytes, (const char *) entry.data, (int) entry.len);
	nd_buf_free(&entry);
	return is_encoded && link_excludes_conflicts(link, group, bytes.data, bytes.len);
}

/* The keys of other groups' tables in the group's part do not depend on the branch's locks. */
bool redo_excludes_conflicts(NdGroupId group, uint64 base, Link *link)
{
	uint32 taken_count;
	const WriteKey *taken = writeset_taken(&taken_count);
	EntryKey keys[KEYS_PER_CHECK];
	uint32 count = 0;

	if (!cluster_runs_0_7() || bms_is_member((int) group, recorded.needs_old_base))
		return false;
	for (uint32 i = 0; i < taken_count; i++)
	{
		if (taken[i].group != group || !writeset_key_counts(&taken[i]))
			continue;
		keys[count++] = (EntryKey){.hash = taken[i].hash, .mode = taken[i].mode};
		if (count < KEYS_PER_CHECK)
			continue;
		if (!check_keys(group, base, link, keys, count))
			return false;
		count = 0;
	}
	return check_keys(group, base, link, keys, count);
}

/* ---- transaction callbacks ---- */

void redo_at_xact(XactEvent event)
{
	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PARALLEL_PRE_COMMIT &&
		event != XACT_EVENT_PRE_PREPARE)
		memset(&recorded, 0, sizeof(recorded));
}

void redo_at_subxact(SubXactEvent event)
{
	uint32 level = GetCurrentTransactionNestLevel();
	int kept = list_length(recorded.changes);

	if (event != SUBXACT_EVENT_ABORT_SUB && event != SUBXACT_EVENT_COMMIT_SUB)
		return;
	for (; kept > 0; kept--)
	{
		Change *change = list_nth(recorded.changes, kept - 1);

		if (change->request.level < level)
			break;
		change->request.level = level - 1;
	}
	if (event == SUBXACT_EVENT_ABORT_SUB)
		recorded.changes = list_truncate(recorded.changes, kept);
}
