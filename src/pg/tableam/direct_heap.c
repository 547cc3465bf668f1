/*
 * direct_heap.c: captures changes that C code makes to replicated tables without using the table
 * access method.
 *
 * Some extensions use catalog functions on their own tables; pg_cron, for example, deletes jobs
 * with simple_heap_delete(). A subscription worker truncates tables without a command. No callback
 * or hook sees these changes, so the nodes would diverge permanently.
 *
 * Row changes are detected through PostgreSQL's statistics, which count every heap operation of a
 * transaction. If they counted more than the access method did, the table is scanned before the
 * commit for the versions that this transaction created or deleted.
 *
 * A table that gets a new file outside a schema change was truncated (ddl/truncate.c). While a member
 * runs 0.6, that is replicated as a deletion of each row. Any other exchange of its file is refused,
 * like all direct changes of the catalogs (ddl/catalog_guard.c).
 *
 * Invariants:
 * 1. The access method's changes are counted in the same way as the statistics. An aborted
 *    subtransaction's counts are dropped, and a committed one's are added to its parent.
 * 2. A transaction that changes one table in both ways is refused, because the changes cannot be
 *    distinguished.
 * 3. Statistics are collected in every session of the replicated database, regardless of
 *    track_counts (session.c).
 *
 * The same counts reveal changes to node-local tables, which must be durable locally at commit.
 */
#include "direct_heap.h"
#include "tableam.h"

#include "ddl/catalog_guard.h"
#include "ddl/ddl.h"
#include "ddl/truncate.h"
#include "session/local_writers.h"
#include "session/session.h"
#include "session/subscription.h"
#include "scale/keys/keys.h"
#include "transaction_end.h"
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

/* Larger tables are not scanned. This is 64 MB. */
#define PAGES_MAX 8192

typedef struct CountKey
{
	Oid relid;
	int level; /* subtransaction nesting level */
} CountKey;

typedef struct Count
{
	CountKey key;
	int64 rows;
} Count;

static HTAB *counts = NULL;
static Count *last = NULL; /* cached, because changes often hit the same table */

/* ---- changes made through the access method ---- */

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

/* Entries added during the scan belong to the parent level, so the scan may skip them. */
void direct_heap_at_subxact(SubXactEvent event)
{
	int level = GetCurrentTransactionNestLevel();
	HASH_SEQ_STATUS scan;
	Count *count;

	if ((event != SUBXACT_EVENT_COMMIT_SUB && event != SUBXACT_EVENT_ABORT_SUB) || counts == NULL ||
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

/* ---- row changes that bypassed it ---- */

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

pg_noreturn static void raise_bypassed(Relation rel, const char *why)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("C code bypassed the table access method to change replicated table \"%s\"",
					RelationGetRelationName(rel)),
			 errdetail("%s", why),
			 errhint("Make such tables node-local. See "
					 "docs/differences.md, \"Unsupported features\".")));
}

/* Capture deletions first, because a new row may reuse a deleted row's unique value. */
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
		claims_note_change(rel, made ? NULL : tuple, made ? slot : NULL);
	}
	heap_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
}

/* Did this transaction create, truncate or rewrite the table? That command replicates its rows. */
static bool is_new(Oid relid)
{
	HeapTuple tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	bool new = HeapTupleIsValid(tuple) && is_made_here(tuple->t_data);

	if (HeapTupleIsValid(tuple))
		ReleaseSysCache(tuple);
	return new;
}

static void capture_table(Oid relid, bool also_through_am)
{
	FormData_pg_class form;
	Relation rel;

	if (!nodedb_pg_class(relid, &form))
		return; /* dropped meanwhile */
	if (!nodedb_relid_is_distributed(relid))
	{
		if (form.relpersistence == RELPERSISTENCE_PERMANENT)
			session_note_local_write();
		if (form.relpersistence == RELPERSISTENCE_PERMANENT && form.relkind == RELKIND_RELATION)
			subscription_note_local_change(relid);
		if (form.relpersistence != RELPERSISTENCE_TEMP && form.relkind != RELKIND_TOASTVALUE)
			local_writers_note_change();
		return;
	}
	if (is_new(relid))
		return;
	rel = table_open(relid, RowExclusiveLock);
	if (tableam_captures(rel))
	{
		if (row_storage_is_remote(rel))
			raise_bypassed(rel, "The table is stored on other nodes.");
		if (also_through_am)
			raise_bypassed(rel, "An SQL statement changed the table in the same transaction.");
		if (RelationGetNumberOfBlocks(rel) > PAGES_MAX)
			raise_bypassed(rel, "The table is too large to be scanned for the changes.");
		capture_rows(rel, false);
		capture_rows(rel, true);
	}
	table_close(rel, NoLock);
}

static int64 heap_change_count(const PgStat_TableXactStatus *t)
{
	return t->tuples_inserted + t->tuples_updated + t->tuples_deleted + t->inserted_pre_truncdrop +
		   t->updated_pre_truncdrop + t->deleted_pre_truncdrop;
}

static void capture_direct_changes(void)
{
	List *relids = NIL;
	ListCell *lc;

	for (PgStat_TableXactStatus *t = pgstat_get_xact_stack_level(1)->first; t != NULL; t = t->next)
	{
		Oid relid = pg_stat_relid(t->parent);
		Count *through_am;

		if (relid < FirstNormalObjectId || pg_stat_shared(t->parent))
			continue;
		through_am = find_count(relid, 1, HASH_FIND);
		if (heap_change_count(t) > (through_am == NULL ? 0 : through_am->rows))
			relids = lappend_oid(relids, relid);
	}
	foreach (lc, relids)
		capture_table(lfirst_oid(lc), find_count(lfirst_oid(lc), 1, HASH_FIND) != NULL);
	list_free(relids);
}

void direct_heap_at_xact(XactEvent event)
{
	if (counts == NULL)
		return; /* this process has never opened a replicated table */
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
		forget_counts();
	if (event != XACT_EVENT_PRE_COMMIT || nodedb_shared == NULL || apply_active ||
		!TransactionIdIsValid(GetTopTransactionIdIfAny()) || !session_in_replicated_database() ||
		pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return;
	capture_direct_changes();
}

/* ---- files ---- */

/* Is an existing replicated table losing its rows outside a schema change? */
static bool is_truncated_directly(Relation rel)
{
	return nodedb_shared != NULL && !apply_active && !creating_extension &&
		   rel->rd_rel->relkind == RELKIND_RELATION &&
		   rel->rd_rel->relpersistence == RELPERSISTENCE_PERMANENT && !is_transient_table(rel) &&
		   IsTransactionState() && session_in_replicated_database() &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   !ddl_is_running() && nodedb_relid_is_distributed(RelationGetRelid(rel));
}

static void capture_deletions(Relation rel)
{
	TupleTableSlot *slot;
	TableScanDesc scan;
	Snapshot snapshot;

	if (row_storage_is_remote(rel))
		raise_bypassed(rel, "The table is stored on other nodes.");
	/* This key conflicts with concurrent changes on other nodes that the scan cannot see. */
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

void direct_heap_truncate(Relation rel, bool gets_new_file)
{
	if (!is_truncated_directly(rel))
		return;
	if (!truncate_capture(rel) && tableam_captures(rel))
		capture_deletions(rel);
	/* The caller stores the new file's number next. */
	if (gets_new_file)
		catalog_guard_accept(RelationRelationId, RelationGetRelid(rel), GetCurrentCommandId(false));
}

void direct_heap_init(void)
{
	HASHCTL ctl = {
		.keysize = sizeof(CountKey), .entrysize = sizeof(Count), .hcxt = TopMemoryContext};

	counts =
		hash_create("nodedb changes by table", 32, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}
