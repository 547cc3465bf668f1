/*
 * scans.c: a branch's table and index scans, which return their rows in batches.
 *
 * Invariants:
 * 1. A scan belongs to the whole transaction, because a cursor can outlive the savepoint in which it
 *    was first read. The coordinator says when it has ended.
 * 2. A scan under a dirty snapshot waits for the writers of the rows that it finds, because their
 *    transaction IDs mean nothing to the coordinator. It returns all rows at once.
 */
#include "request.h"

#include "access/genam.h"
#include "access/relscan.h"
#include "access/table.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "pgtime.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define BATCH_BYTES (256 * 1024)

typedef struct BranchScan
{
	int number;
	MemoryContext context;
	ResourceOwner owner;
	Relation rel;
	Relation index; /* NULL for a table scan */
	Snapshot snapshot;
	TupleTableSlot *slot;
	TableScanDesc table_scan;
	bool has_range;
	bool one_page;
	IndexScanDesc index_scan;
	ScanKey keys;
	int key_count;
	pg_tz *time_zone; /* the coordinator's, if the keys depend on it */
} BranchScan;

static List *scans; /* in TopTransactionContext */
static int last_number;

/* ---- opening and closing ---- */

static Relation open_index(Relation rel, const char *name)
{
	Oid oid = get_relname_relid(name, RelationGetNamespace(rel));
	Relation index = NULL;

	if (list_member_oid(RelationGetIndexList(rel), oid))
		index = index_open(oid, AccessShareLock);
	/* REINDEX CONCURRENTLY may just have given the name to a new index. */
	if (index != NULL && !index->rd_index->indisvalid &&
		get_relname_relid(name, RelationGetNamespace(rel)) != oid)
	{
		index_close(index, AccessShareLock);
		return open_index(rel, name);
	}
	if (index == NULL || !index->rd_index->indisvalid)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to a concurrent schema change"),
				 errdetail("Index \"%s\" is not valid on the node that stores table \"%s\".", name,
						   RelationGetRelationName(rel)),
				 errhint("Retry the transaction. If the error persists, rebuild the index.")));
	return index;
}

static void take_snapshot(BranchScan *scan, StringInfo request)
{
	Snapshot snapshot = storage_get_snapshot(request);

	scan->snapshot = IsMVCCSnapshot(snapshot) ? RegisterSnapshot(snapshot) : snapshot;
}

static pg_tz *get_time_zone(StringInfo request)
{
	const char *name = pq_getmsgrawstring(request);
	pg_tz *zone;

	if (name[0] == '\0')
		return NULL;
	zone = pg_tzset(name);
	if (zone == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("time zone \"%s\" is not known on the node that stores the table", name),
				 errhint("Install the same time zone data on all nodes.")));
	return zone;
}

static void begin_index_scan(BranchScan *scan, StringInfo request)
{
	scan->index = open_index(scan->rel, pq_getmsgrawstring(request));
	scan->time_zone = get_time_zone(request);
	scan->keys = protocol_get_keys(request, &scan->key_count);
	take_snapshot(scan, request);
	scan->index_scan = pg_index_beginscan(scan->rel, scan->index, scan->snapshot, scan->key_count);
	index_rescan(scan->index_scan, scan->keys, scan->key_count, NULL, 0);
}

static void begin_table_scan(BranchScan *scan, StringInfo request)
{
	ItemPointerData first;
	ItemPointerData last;

	scan->has_range = pq_getmsgbyte(request);
	first = protocol_get_tid(request);
	last = protocol_get_tid(request);
	scan->one_page = scan->has_range && ItemPointerGetBlockNumberNoCheck(&first) ==
											ItemPointerGetBlockNumberNoCheck(&last);
	take_snapshot(scan, request);
	scan->table_scan = scan->has_range
						   ? table_beginscan_tidrange(scan->rel, scan->snapshot, &first, &last)
						   : table_beginscan_strat(scan->rel, scan->snapshot, 0, NULL, true, false);
}

/*
 * The resources are released as by an abort, which also works for a scan that an error has
 * interrupted. An index scan's end would only mark dead entries.
 */
static void close_scan(BranchScan *scan)
{
	ResourceOwnerRelease(scan->owner, RESOURCE_RELEASE_BEFORE_LOCKS, false, false);
	ResourceOwnerRelease(scan->owner, RESOURCE_RELEASE_LOCKS, false, false);
	ResourceOwnerRelease(scan->owner, RESOURCE_RELEASE_AFTER_LOCKS, false, false);
	ResourceOwnerDelete(scan->owner);
	scans = list_delete_ptr(scans, scan);
	MemoryContextDelete(scan->context);
}

static BranchScan *create_scan(void)
{
	MemoryContext context =
		AllocSetContextCreate(TopTransactionContext, "nodedb scan", ALLOCSET_DEFAULT_SIZES);
	BranchScan *scan = MemoryContextAllocZero(context, sizeof(BranchScan));
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	last_number = last_number == INT_MAX ? 1 : last_number + 1;
	scan->number = last_number;
	scan->context = context;
	scan->owner = ResourceOwnerCreate(TopTransactionResourceOwner, "nodedb scan");
	scans = lappend(scans, scan);
	MemoryContextSwitchTo(caller);
	return scan;
}

static BranchScan *find_scan(int number)
{
	ListCell *cell;

	foreach (cell, scans)
		if (((BranchScan *) lfirst(cell))->number == number)
			return lfirst(cell);
	return NULL;
}

void scans_close(int number)
{
	BranchScan *scan = find_scan(number);

	if (scan != NULL)
		close_scan(scan);
}

static bool is_new_in_level(Relation rel)
{
	SubTransactionId level = GetCurrentSubTransactionId();

	return rel != NULL && (rel->rd_createSubid >= level || rel->rd_newRelfilelocatorSubid >= level);
}

void scans_before_rollback(bool all)
{
	if (all)
		scans = NIL;
	for (int i = list_length(scans) - 1; i >= 0; i--)
	{
		BranchScan *scan = list_nth(scans, i);

		/* The coordinator does not know the scan that an error has interrupted at its start. */
		if (CurrentResourceOwner == scan->owner)
			CurrentResourceOwner = CurTransactionResourceOwner;
		else if (!is_new_in_level(scan->rel) && !is_new_in_level(scan->index))
			continue;
		close_scan(scan);
	}
}

/* ---- rows ---- */

/* The setting itself stays, because the rows are encoded under fixed settings in between. */
static bool next_row_in_time_zone(BranchScan *scan, ScanDirection direction)
{
	pg_tz *own = session_timezone;
	volatile bool found = false;

	session_timezone = scan->time_zone;
	PG_TRY();
	{
		found = index_getnext_slot(scan->index_scan, direction, scan->slot);
	}
	PG_FINALLY();
	{
		session_timezone = own;
	}
	PG_END_TRY();
	return found;
}

static bool next_row(BranchScan *scan, ScanDirection direction)
{
	MemoryContext caller = MemoryContextSwitchTo(scan->context);
	bool found;

	CHECK_FOR_INTERRUPTS();
	if (scan->time_zone != NULL)
		found = next_row_in_time_zone(scan, direction);
	else if (scan->index_scan != NULL)
		found = index_getnext_slot(scan->index_scan, direction, scan->slot);
	else if (scan->has_range)
		found = table_scan_getnextslot_tidrange(scan->table_scan, direction, scan->slot);
	else
		found = table_scan_getnextslot(scan->table_scan, direction, scan->slot);
	MemoryContextSwitchTo(caller);
	return found;
}

/* Returns true if it had to wait. The scan has then started again. */
static bool wait_for_writer(BranchScan *scan)
{
	Snapshot dirty = scan->snapshot;
	TransactionId writer = TransactionIdIsValid(dirty->xmin) ? dirty->xmin : dirty->xmax;
	MemoryContext caller;

	if (dirty->snapshot_type != SNAPSHOT_DIRTY || !TransactionIdIsValid(writer))
		return false;
	if (dirty->speculativeToken != 0)
		SpeculativeInsertionWait(dirty->xmin, dirty->speculativeToken);
	else
		XactLockTableWait(writer, scan->rel, &scan->slot->tts_tid, XLTW_InsertIndexUnique);
	caller = MemoryContextSwitchTo(scan->context);
	if (scan->index_scan != NULL)
		index_rescan(scan->index_scan, scan->keys, scan->key_count, NULL, 0);
	else
		table_rescan(scan->table_scan, NULL);
	MemoryContextSwitchTo(caller);
	return true;
}

/* Returns true if the scan has passed its last row. */
static bool put_batch(BranchScan *scan, ScanDirection direction, int limit, StringInfo reply)
{
	bool unlimited = scan->one_page || scan->snapshot->snapshot_type == SNAPSHOT_DIRTY;
	MemoryContext row_context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb row", ALLOCSET_DEFAULT_SIZES);
	RowCodec codec = row_codec_begin(scan->rel);
	MemoryContext caller = MemoryContextSwitchTo(row_context);
	int start = reply->len;
	bool more = true;

	for (int count = 0; unlimited || (count < limit && reply->len < BATCH_BYTES); count++)
	{
		more = next_row(scan, direction);
		if (!more)
			break;
		if (wait_for_writer(scan))
		{
			reply->len = start;
			continue;
		}
		pq_sendbyte(reply, scan->index_scan != NULL && scan->index_scan->xs_recheck
							   ? BATCH_ROW_RECHECK
							   : BATCH_ROW);
		row_codec_put(&codec, reply, scan->slot);
		storage_put_version(reply, scan->slot);
		MemoryContextReset(row_context);
	}
	MemoryContextSwitchTo(caller);
	row_codec_end(&codec);
	pq_sendbyte(reply, more ? BATCH_MORE : BATCH_END);
	return !more;
}

static ScanDirection get_direction(StringInfo request)
{
	return pq_getmsgbyte(request) ? BackwardScanDirection : ForwardScanDirection;
}

void scans_open(StorageOp op, Relation rel, StringInfo request, StringInfo reply)
{
	BranchScan *scan = create_scan();
	ResourceOwner caller_owner = CurrentResourceOwner;
	MemoryContext caller = MemoryContextSwitchTo(scan->context);
	ScanDirection direction;
	int number_at = reply->len;
	bool complete;

	CurrentResourceOwner = scan->owner;
	scan->rel = table_open(RelationGetRelid(rel), AccessShareLock);
	scan->slot = table_slot_create(rel, NULL);
	if (op == STORAGE_INDEX_SCAN)
		begin_index_scan(scan, request);
	else
		begin_table_scan(scan, request);
	MemoryContextSwitchTo(caller);
	direction = get_direction(request);
	pq_sendint32(reply, scan->number);
	complete = put_batch(scan, direction, (int) pq_getmsgint(request, 4), reply);
	CurrentResourceOwner = caller_owner;
	if (!complete)
		return;
	memset(reply->data + number_at, 0, sizeof(uint32));
	close_scan(scan);
}

void scans_continue(StringInfo request, StringInfo reply)
{
	BranchScan *scan = find_scan((int) pq_getmsgint(request, 4));
	uint32 skip = pq_getmsgint(request, 4);
	ScanDirection direction = get_direction(request);
	ResourceOwner caller_owner = CurrentResourceOwner;

	if (scan == NULL)
		ereport(ERROR, (errcode(ERRCODE_INVALID_CURSOR_STATE),
						errmsg("the scan was ended by an earlier error or rollback")));
	CurrentResourceOwner = scan->owner;
	for (; skip > 0; skip--)
		(void) next_row(scan, direction);
	(void) put_batch(scan, direction, (int) pq_getmsgint(request, 4), reply);
	CurrentResourceOwner = caller_owner;
}
