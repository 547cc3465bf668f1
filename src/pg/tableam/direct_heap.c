/*
 * direct_heap.c: what C code changes in distributed tables past the access method.
 *
 * Extensions in C use PostgreSQL's functions for catalogs on tables of their own (pg_cron deletes its
 * jobs with simple_heap_delete()), and a subscription's worker truncates without a command. No
 * callback and no hook sees that; the nodes would have different rows for good.
 *
 * Rows: PostgreSQL's statistics count what heap does in a transaction, whoever asks for it. Where
 * they have counted more than came through the access method, the table is read before the commit:
 * the versions that this transaction has made or ended are what it has changed.
 *
 * Files: a table that gets a new file outside of a command of ours was truncated: all its rows are
 * deleted, on the other nodes one by one.
 *
 * Invariants:
 * 1. What came through the access method is counted like the statistics, subtransactions too: the
 *    counts of an aborted one are dropped, those of others are added to the transaction around it.
 * 2. Where both ways have changed one table the changes cannot be told apart: refused.
 * 3. They count in every session of the replicated database, whatever track_counts says (session.c).
 *
 * By the same counts it is known that a table of this node alone was changed, on whatever way: its
 * part of the transaction has to be durable here.
 */
#include "direct_heap.h"
#include "tableam.h"

#include "ddl/ddl.h"
#include "session/session.h"
#include "util/own_table.h"
#include "shmem.h"
#include "util/process_mode.h"
#include "capture/writeset.h"

#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "commands/extension.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/pgstat_internal.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* A larger table is not read for this. 64 MB. */
#define PAGES_MAX 8192

typedef struct CountKey
{
	Oid relid;
	int level; /* of subtransactions */
} CountKey;

typedef struct Count
{
	CountKey key;
	int64 rows;
} Count;

static HTAB *counts = NULL;
static Count *last = NULL; /* rows come in runs */

/* ---- what came through the access method ---- */

static Count *find_count(Oid relid, int level, HASHACTION action)
{
	CountKey key = {relid, level};
	bool found;
	Count *count = hash_search(counts, &key, action, &found);

	if (action == HASH_ENTER && !found)
		count->rows = 0;
	return count;
}

void direct_heap_note(Relation rel, int64 rows)
{
	Oid relid = RelationGetRelid(rel);
	int level = GetCurrentTransactionNestLevel();

	if (apply_active)
		return;
	if (last == NULL || last->key.relid != relid || last->key.level != level)
		last = find_count(relid, level, HASH_ENTER);
	last->rows += rows;
}

static void forget_counts(void)
{
	HASH_SEQ_STATUS scan;
	Count *count;

	last = NULL;
	if (hash_get_num_entries(counts) == 0)
		return;
	hash_seq_init(&scan, counts);
	while ((count = hash_seq_search(&scan)) != NULL)
		(void) hash_search(counts, &count->key, HASH_REMOVE, NULL);
}

/* Entries that are added meanwhile are of the level above: it does not matter whether they are seen. */
static void subxact_callback(SubXactEvent event, SubTransactionId mine, SubTransactionId parent,
							 void *arg)
{
	int level = GetCurrentTransactionNestLevel();
	HASH_SEQ_STATUS scan;
	Count *count;

	if ((event != SUBXACT_EVENT_COMMIT_SUB && event != SUBXACT_EVENT_ABORT_SUB) ||
		hash_get_num_entries(counts) == 0)
		return;
	last = NULL;
	hash_seq_init(&scan, counts);
	while ((count = hash_seq_search(&scan)) != NULL)
	{
		Count ended = *count;

		if (ended.key.level != level)
			continue;
		(void) hash_search(counts, &ended.key, HASH_REMOVE, NULL);
		if (event == SUBXACT_EVENT_COMMIT_SUB)
			find_count(ended.key.relid, level - 1, HASH_ENTER)->rows += ended.rows;
	}
}

/* ---- rows that did not ---- */

static bool is_made_here(HeapTupleHeader tuple)
{
	return TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(tuple));
}

static bool is_ended_here(HeapTupleHeader tuple)
{
	return !(tuple->t_infomask & HEAP_XMAX_INVALID) &&
		   !HEAP_XMAX_IS_LOCKED_ONLY(tuple->t_infomask) &&
		   TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetUpdateXid(tuple));
}

pg_noreturn static void refuse(Relation rel, const char *why)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("C code bypassed the table access method to change replicated table \"%s\"",
					RelationGetRelationName(rel)),
			 errdetail("%s", why),
			 errhint("Make such tables node-local. See \"Extensions that write in C\" in "
					 "docs/migrating.md.")));
}

/* Deleted ones first: a new one may have the value of a unique index that an old one had. */
static void capture_rows(Relation rel, bool made)
{
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	TableScanDesc scan = heap_beginscan(rel, SnapshotAny, 0, NULL, NULL, SO_TYPE_SEQSCAN);

	while (heap_getnextslot(scan, ForwardScanDirection, slot))
	{
		HeapTuple tuple = ExecFetchSlotHeapTuple(slot, false, NULL);

		if (is_made_here(tuple->t_data) != made || is_ended_here(tuple->t_data) == made)
			continue;
		if (made)
			writeset_insert(rel, slot);
		else
			writeset_delete(rel, tuple);
	}
	heap_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
}

/* Made, truncated or rewritten by a command of this transaction: that is the command's affair. */
static bool is_new(Oid relid)
{
	HeapTuple tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	bool new = HeapTupleIsValid(tuple) && is_made_here(tuple->t_data);

	if (HeapTupleIsValid(tuple))
		ReleaseSysCache(tuple);
	return new;
}

static void capture_table(Oid relid, bool also_above)
{
	FormData_pg_class form;
	Relation rel;

	if (!nodedb_pg_class(relid, &form))
		return; /* dropped meanwhile */
	if (!nodedb_relid_is_distributed(relid))
	{
		if (form.relpersistence == RELPERSISTENCE_PERMANENT)
			session_note_local_write();
		return;
	}
	if (is_new(relid))
		return;
	rel = table_open(relid, RowExclusiveLock);
	if (tableam_captures(rel))
	{
		if (also_above)
			refuse(rel, "An SQL statement changed the table in the same transaction.");
		if (RelationGetNumberOfBlocks(rel) > PAGES_MAX)
			refuse(rel, "The table is too large to be scanned for the changes.");
		capture_rows(rel, false);
		capture_rows(rel, true);
	}
	table_close(rel, NoLock);
}

static int64 counted(const PgStat_TableXactStatus *t)
{
	return t->tuples_inserted + t->tuples_updated + t->tuples_deleted + t->inserted_pre_truncdrop +
		   t->updated_pre_truncdrop + t->deleted_pre_truncdrop;
}

static void capture_below(void)
{
	List *relids = NIL;
	ListCell *lc;

	for (PgStat_TableXactStatus *t = pgstat_get_xact_stack_level(1)->first; t != NULL; t = t->next)
	{
		Oid relid = pg_stat_relid(t->parent);
		Count *above;

		if (relid < FirstNormalObjectId || pg_stat_shared(t->parent))
			continue;
		above = find_count(relid, 1, HASH_FIND);
		if (counted(t) > (above == NULL ? 0 : above->rows))
			relids = lappend_oid(relids, relid);
	}
	foreach (lc, relids)
		capture_table(lfirst_oid(lc), find_count(lfirst_oid(lc), 1, HASH_FIND) != NULL);
	list_free(relids);
}

/* Registered behind that of session.c, so it runs before it: the write set is not read yet. */
static void xact_callback(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
		forget_counts();
	if (event != XACT_EVENT_PRE_COMMIT || nodedb_shared == NULL || apply_active ||
		!TransactionIdIsValid(GetTopTransactionIdIfAny()) || !session_in_replicated_database() ||
		pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return;
	capture_below();
}

/* ---- files ---- */

/* Is it there already, and is nobody of ours at work on it? */
static bool is_truncated_below(Relation rel)
{
	return nodedb_shared != NULL && !apply_active && !creating_extension &&
		   rel->rd_rel->relkind == RELKIND_RELATION &&
		   rel->rd_rel->relpersistence == RELPERSISTENCE_PERMANENT && !is_transient_table(rel) &&
		   IsTransactionState() && session_in_replicated_database() &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   !ddl_is_running() && nodedb_relid_is_distributed(RelationGetRelid(rel));
}

void direct_heap_new_file(Relation rel)
{
	TupleTableSlot *slot;
	TableScanDesc scan;
	Snapshot snapshot;

	if (!is_truncated_below(rel) || !tableam_captures(rel))
		return;
	/* Whoever has changed it elsewhere since then, and is not seen here, loses or makes us lose. */
	writeset_relation_lock(RelationGetRelid(rel), AccessExclusiveLock);
	slot = table_slot_create(rel, NULL);
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	scan = heap_beginscan(rel, snapshot, 0, NULL, NULL, SO_TYPE_SEQSCAN | SO_ALLOW_PAGEMODE);
	while (heap_getnextslot(scan, ForwardScanDirection, slot))
		writeset_delete(rel, ExecFetchSlotHeapTuple(slot, false, NULL));
	heap_endscan(scan);
	UnregisterSnapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
}

void direct_heap_init(void)
{
	HASHCTL ctl = {
		.keysize = sizeof(CountKey), .entrysize = sizeof(Count), .hcxt = TopMemoryContext};

	counts =
		hash_create("nodedb changes by table", 32, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	RegisterXactCallback(xact_callback, NULL);
	RegisterSubXactCallback(subxact_callback, NULL);
}
