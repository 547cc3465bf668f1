/*
 * key_check.c: checks that a table's primary key finds all the rows that this node stores.
 *
 * Ranges are read through that index, so they omit a row that it lacks, such as a deleted row that a
 * lost disk write has brought back. After each range, the reader therefore looks up the rows of some
 * pages. The last range takes the remaining pages, up to a limit. The first page is random, so that
 * a table beyond that limit is covered over several rounds.
 *
 * Invariant: the check only reports. Node copies may have spread a corrupt index to all nodes, so
 * taking the index or the table out of service without a vote could stop the whole cluster.
 */
#include "operate/compare/compare.h"

#include "shmem.h"
#include "state/applier/index_aside.h"
#include "state/replica/replicas.h"
#include "state/worker/background.h"
#include "util/rights.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "common/pg_prng.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#define PAGES_PER_RANGE 128
#define PAGES_AT_END 8192

/* The reader's progress in the current table. */
static struct
{
	Oid relid;
	BlockNumber page_count; /* when the check began */
	BlockNumber last_page;
	BlockNumber pages_left;
} progress;

typedef struct KeyCheck
{
	Relation index;
	IndexScanDesc by_key;
	TupleTableSlot *row;
	TupleTableSlot *found;
	ScanKeyData keys[INDEX_MAX_KEYS];
	int key_count;
} KeyCheck;

static bool finds_row(KeyCheck *check)
{
	for (int i = 0; i < check->key_count; i++)
	{
		bool isnull;

		check->keys[i].sk_argument =
			slot_getattr(check->row, check->index->rd_index->indkey.values[i], &isnull);
		if (isnull)
			return false;
	}
	index_rescan(check->by_key, check->keys, check->key_count, NULL, 0);
	while (index_getnext_slot(check->by_key, ForwardScanDirection, check->found))
		if (ItemPointerEquals(&check->found->tts_tid, &check->row->tts_tid))
			return true;
	return false;
}

static bool finds_rows_of_page(KeyCheck *check, Relation rel, BlockNumber page)
{
	ItemPointerData first;
	ItemPointerData last;
	TableScanDesc scan;
	bool complete = true;

	CHECK_FOR_INTERRUPTS();
	ItemPointerSet(&first, page, FirstOffsetNumber);
	ItemPointerSet(&last, page, MaxOffsetNumber);
	scan = table_beginscan_tidrange(rel, GetActiveSnapshot(), &first, &last);
	while (complete && table_scan_getnextslot_tidrange(scan, ForwardScanDirection, check->row))
		complete = finds_row(check);
	table_endscan(scan);
	return complete;
}

static bool finds_rows_of_next_pages(Relation rel, Relation index, BlockNumber count)
{
	Rights caller = rights_of_role(rel->rd_rel->relowner, RIGHTS_OWN_PATH);
	KeyCheck check = {.index = index,
					  .row = table_slot_create(rel, NULL),
					  .found = table_slot_create(rel, NULL),
					  .key_count = IndexRelationGetNumberOfKeyAttributes(index)};
	bool complete = true;

	for (int i = 0; i < check.key_count; i++)
	{
		Oid type = index->rd_opcintype[i];
		Oid equals = get_opfamily_member(index->rd_opfamily[i], type, type, BTEqualStrategyNumber);

		ScanKeyEntryInitialize(&check.keys[i], 0, (AttrNumber) (i + 1), BTEqualStrategyNumber, type,
							   index->rd_indcollation[i], get_opcode(equals), (Datum) 0);
	}
	/* An index that is newer than the snapshot may lack some of its rows. */
	PushActiveSnapshot(GetLatestSnapshot());
	check.by_key = pg_index_beginscan(rel, index, GetActiveSnapshot(), check.key_count);
	for (; complete && count > 0 && progress.pages_left > 0; count--)
	{
		progress.pages_left--;
		progress.last_page = (progress.last_page + 1) % progress.page_count;
		complete = finds_rows_of_page(&check, rel, progress.last_page);
	}
	index_endscan(check.by_key);
	PopActiveSnapshot();
	ExecDropSingleTupleTableSlot(check.row);
	ExecDropSingleTupleTableSlot(check.found);
	rights_back(&caller);
	return complete;
}

static bool is_complete_so_far(Relation rel, const CompareRange *range)
{
	Oid key = pg_primary_key(rel);
	Relation index;
	bool complete;

	if (!OidIsValid(key) || replicas_table_is_remote(rel))
		return true;
	if (progress.relid != RelationGetRelid(rel) || !range->has_after)
	{
		progress.relid = RelationGetRelid(rel);
		progress.page_count = progress.pages_left = RelationGetNumberOfBlocks(rel);
		progress.last_page = pg_prng_uint32(&pg_global_prng_state);
	}
	index = index_open(key, AccessShareLock);
	complete =
		index_is_set_aside(index) ||
		finds_rows_of_next_pages(rel, index, range->has_up_to ? PAGES_PER_RANGE : PAGES_AT_END);
	index_close(index, NoLock);
	return complete;
}

bool key_check_continue(void *finding)
{
	MemoryContext context = CurrentMemoryContext;
	CompareFinding report = *(CompareFinding *) finding;
	bool complete = true;
	Oid relid;

	background_begin();
	relid = range_try_lock_table(&report.range);
	if (OidIsValid(relid))
	{
		Relation rel = table_open(relid, NoLock);

		complete = is_complete_so_far(rel, &report.range);
		table_close(rel, NoLock);
	}
	background_commit();
	if (complete)
		return true;
	progress.pages_left = 0;
	report.range.has_after = report.range.has_up_to = false;
	report.damage = "its primary key does not find all rows, and needs REINDEX";
	/* Equal digests of several nodes would put the blame on the coordinator. */
	report.content.digest = nodedb_shared->self;
	findings_difference(&report, 0, context);
	return true;
}
