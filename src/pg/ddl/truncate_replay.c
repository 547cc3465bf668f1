/*
 * truncate_replay.c: empties a table or a materialized view for another node (truncate.h).
 *
 * Invariant: this checks no privilege and no foreign key, fires no trigger and evaluates no index
 * expression. Only a lack of resources can make it fail.
 */
#include "truncate.h"

#include "extension_effects.h"

#include "capture/writeset.h"

#include "access/genam.h"
#include "access/heapam_xlog.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "access/xloginsert.h"
#include "catalog/index.h"
#include "catalog/storage.h"
#include "commands/matview.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/predicate.h"
#include "utils/snapmgr.h"

/*
 * Each new file leaves a catalog row version that later lookups must pass, so a loop of truncations
 * would take quadratic time. Truncating in place scans the buffer pool, so it is only worth it then.
 */
static void empty_file(Relation rel, bool is_repeated)
{
	if (is_repeated && rel->rd_newRelfilelocatorSubid == GetCurrentSubTransactionId())
		RelationTruncate(rel, 0);
	else
		RelationSetNewRelfilenumber(rel, rel->rd_rel->relpersistence);
}

/* REINDEX would inline and fold the functions of an index, and fail if one of them does. */
static void empty_files(Oid relid, bool is_repeated)
{
	Relation rel = table_open(relid, AccessExclusiveLock);
	ListCell *cell;

	empty_file(rel, is_repeated);
	foreach (cell, RelationGetIndexList(rel))
	{
		Relation index = index_open(lfirst_oid(cell), AccessExclusiveLock);

		TransferPredicateLocksToHeapRelation(index);
		empty_file(index, is_repeated);
		index_build(rel, index, BuildDummyIndexInfo(index), true, false);
		index_close(index, NoLock);
	}
	if (OidIsValid(rel->rd_rel->reltoastrelid))
		empty_files(rel->rd_rel->reltoastrelid, is_repeated);
	if (rel->rd_rel->relkind != RELKIND_TOASTVALUE)
		pgstat_count_truncate(rel);
	table_close(rel, NoLock);
	CommandCounterIncrement();
}

void truncate_replace_files(Oid relid)
{
	empty_files(relid, false);
}

void truncate_delete_rows(Oid relid)
{
	Relation rel = table_open(relid, ExclusiveLock);
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	TableScanDesc scan = table_beginscan_strat(rel, snapshot, 0, NULL, true, false);
	TupleTableSlot *slot = table_slot_create(rel, NULL);

	while (table_scan_getnextslot(scan, ForwardScanDirection, slot))
	{
		CHECK_FOR_INTERRUPTS();
		simple_table_tuple_delete(rel, &slot->tts_tid, snapshot);
	}
	ExecDropSingleTupleTableSlot(slot);
	table_endscan(scan);
	UnregisterSnapshot(snapshot);
	table_close(rel, NoLock);
	CommandCounterIncrement();
}

void truncate_replay(Oid relid, uint8 flags, bool is_repeated)
{
	bool is_populated = (flags & EMPTY_NO_DATA) == 0;
	Relation rel;

	if (!(flags & EMPTY_CONCURRENTLY))
		empty_files(relid, is_repeated);
	else if (!extension_effects_was_compared(relid))
		truncate_delete_rows(relid);
	rel = table_open(relid, NoLock);
	if (rel->rd_rel->relkind == RELKIND_MATVIEW && RelationIsPopulated(rel) != is_populated)
		SetMatViewPopulatedState(rel, is_populated);
	table_close(rel, NoLock);
}

void truncate_log(const List *relids, uint8 flags)
{
	xl_heap_truncate record = {.dbId = MyDatabaseId, .nrelids = list_length(relids)};
	Oid *oids;

	if (!XLogLogicalInfoActive())
		return;
	record.flags = (flags & EMPTY_CASCADE ? XLH_TRUNCATE_CASCADE : 0) |
				   (flags & EMPTY_RESTART_IDENTITY ? XLH_TRUNCATE_RESTART_SEQS : 0);
	oids = palloc(record.nrelids * sizeof(Oid));
	for (uint32 i = 0; i < record.nrelids; i++)
		oids[i] = list_nth_oid(relids, (int) i);
	XLogBeginInsert();
	XLogRegisterData((char *) &record, SizeOfHeapTruncate);
	XLogRegisterData((char *) oids, record.nrelids * sizeof(Oid));
	XLogSetRecordFlags(XLOG_INCLUDE_ORIGIN);
	(void) XLogInsert(RM_HEAP_ID, XLOG_HEAP_TRUNCATE);
	pfree(oids);
}
