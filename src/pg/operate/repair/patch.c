/*
 * patch.c: deletes the rows that only this node had at a vote, and inserts those that it lacked.
 *
 * Rows are matched by their digests, as a multiset, so the table needs no key. The applier has
 * continued since the vote, so a patch can be out of date. That is safe because the table stays out
 * of service until a later vote agrees.
 */
#include "operate/repair/repair.h"

#include "apply/apply_repair.h"
#include "state/member/damage.h"
#include "state/applier/aside_list.h"

#include "access/genam.h"
#include "access/relation.h"
#include "access/table.h"
#include "access/tableam.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "util/hash_table.h"
#include "util/rights.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"

/* The applier queues behind this request for the table lock, so the wait is short. */
#define LOCK_TIMEOUT "500ms"

/* How many more rows with this digest this node had than the majority. */
typedef struct Surplus
{
	uint64 digest;
	int64 count;
} Surplus;

typedef struct Patch
{
	HTAB *surplus;
	List *wrong_tids;
} Patch;

static TableLayout layout_of(Relation rel)
{
	return (TableLayout){rel->rd_rel->relfilenode, RelationGetNumberOfAttributes(rel)};
}

TableLayout repair__layout(Oid relid)
{
	Relation rel = table_open(relid, AccessShareLock);
	TableLayout layout = layout_of(rel);

	table_close(rel, AccessShareLock);
	return layout;
}

/* ---- the lists of a vote ---- */

static StringInfoData open_list(bytea *list)
{
	StringInfoData in = {.data = VARDATA(list), .len = (int) (VARSIZE(list) - VARHDRSZ)};

	if (pq_getmsgbyte(&in) != VOTE_LIST_FORMAT)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("another node sent its rows in an unknown format")));
	return in;
}

static StringInfoData next_values(StringInfo list)
{
	int length = (int) pq_getmsgint(list, sizeof(uint32));

	return (StringInfoData){.data = unconstify(char *, pq_getmsgbytes(list, length)),
							.len = length};
}

static Surplus *surplus_of(const Patch *patch, uint64 digest)
{
	bool found;
	Surplus *surplus = hash_search(patch->surplus, &digest, HASH_ENTER, &found);

	if (!found)
		surplus->count = 0;
	return surplus;
}

static void count_surplus(Patch *patch, const Vote *vote)
{
	StringInfoData own = open_list(vote->own_digests);
	StringInfoData source = open_list(vote->source_rows);

	patch->surplus = hash_table_create("nodedb repair", 1024, sizeof(uint64), sizeof(Surplus),
									   CurrentMemoryContext);
	while (own.cursor < own.len)
		surplus_of(patch, (uint64) pq_getmsgint64(&own))->count++;
	while (source.cursor < source.len)
	{
		surplus_of(patch, (uint64) pq_getmsgint64(&source))->count--;
		(void) next_values(&source);
	}
}

/* ---- the table ---- */

/* A table that has been sharded since the repair began has no files. */
static Relation open_table(Oid relid)
{
	Relation rel = table_open(relid, AccessShareLock);

	if (!range_is_comparable(relid))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the table's definition changed during the repair")));
	return rel;
}

static bool is_read_by_key(Relation rel)
{
	Oid key = pg_primary_key(rel);

	return OidIsValid(key) && !list_member_oid(index_aside_of_table(RelationGetRelid(rel)), key);
}

/*
 * Ranges are read through the primary key. A row without an index entry looks missing, and
 * inserting it would create a duplicate that no comparison can see.
 */
static void check_primary_key(Relation rel)
{
	Relation index = index_open(pg_primary_key(rel), AccessShareLock);
	Rights caller = rights_of_role(rel->rd_rel->relowner, RIGHTS_OWN_PATH);
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	TableScanDesc all = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
	IndexScanDesc by_key = pg_index_beginscan(rel, index, GetActiveSnapshot(), 0);
	BlockNumber page_count = 0;
	int64 unindexed = 0;
	ItemPointer tid;

	index_rescan(by_key, NULL, 0, NULL, 0);
	for (; table_scan_getnextslot(all, ForwardScanDirection, slot); unindexed++)
		CHECK_FOR_INTERRUPTS();
	while ((tid = index_getnext_tid(by_key, ForwardScanDirection)) != NULL)
	{
		CHECK_FOR_INTERRUPTS();
		if (ItemPointerGetBlockNumber(tid) >= page_count)
			page_count = RelationGetNumberOfBlocks(rel);
		if (ItemPointerGetBlockNumber(tid) >= page_count)
			break;
		unindexed -= index_fetch_heap(by_key, slot);
	}
	if (unindexed != 0 || tid != NULL)
		ereport(ERROR, (errcode(ERRCODE_INDEX_CORRUPTED),
						errmsg("index \"%s\" does not match its table and needs REINDEX",
							   RelationGetRelationName(index))));
	index_endscan(by_key);
	table_endscan(all);
	ExecDropSingleTupleTableSlot(slot);
	rights_back(&caller);
	index_close(index, AccessShareLock);
}

void repair__check_primary_key(Oid relid)
{
	Relation rel = open_table(relid);

	if (is_read_by_key(rel))
		check_primary_key(rel);
	table_close(rel, AccessShareLock);
}

static void lock_briefly(Oid relid, LOCKMODE mode)
{
	(void) set_config_option("lock_timeout", LOCK_TIMEOUT, PGC_SUSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, 0, false);
	LockRelationOid(relid, mode);
}

void repair__set_indexes_aside(Oid relid, bool with_primary_key)
{
	Relation rel = open_table(relid);
	List *indexes = list_delete_oid(RelationGetIndexList(rel),
									with_primary_key ? InvalidOid : pg_primary_key(rel));
	ListCell *cell;

	table_close(rel, NoLock);
	if (indexes != NIL)
		lock_briefly(relid, AccessExclusiveLock);
	foreach (cell, indexes)
	{
		Relation index = try_relation_open(lfirst_oid(cell), AccessShareLock);

		if (index == NULL)
			continue;
		if (index->rd_index->indisvalid && !index_is_set_aside(index))
			index_set_aside(index, "its table was damaged");
		relation_close(index, NoLock);
	}
}

bool repair__is_rebuilding_indexes(Oid relid)
{
	Relation rel = open_table(relid);
	bool is_rebuilding = false;
	AsideIndex index;
	ListCell *cell;

	foreach (cell, RelationGetIndexList(rel))
		is_rebuilding |=
			aside_list_describe(lfirst_oid(cell), &index) && index.mark.failed_rebuilds == 0;
	table_close(rel, AccessShareLock);
	return is_rebuilding;
}

static void note_if_wrong(const RangeRow *row, void *arg)
{
	Patch *patch = arg;
	Surplus *surplus = hash_search(patch->surplus, &row->digest, HASH_FIND, NULL);
	ItemPointer tid;

	if (surplus == NULL || surplus->count <= 0)
		return;
	surplus->count--;
	tid = palloc(sizeof(ItemPointerData));
	*tid = row->slot->tts_tid;
	patch->wrong_tids = lappend(patch->wrong_tids, tid);
}

static uint64 change_rows(Relation rel, const Patch *patch, const Vote *vote)
{
	Rights caller = rights_of_role(rel->rd_rel->relowner, RIGHTS_OWN_PATH);
	struct ApplyTable *table = apply_repair_begin(rel);
	StringInfoData source = open_list(vote->source_rows);
	uint64 changed = 0;
	ListCell *cell;

	foreach (cell, patch->wrong_tids)
	{
		CHECK_FOR_INTERRUPTS();
		changed += apply_repair_delete(table, lfirst(cell));
	}
	while (source.cursor < source.len)
	{
		Surplus *surplus = surplus_of(patch, (uint64) pq_getmsgint64(&source));
		StringInfoData values = next_values(&source);

		CHECK_FOR_INTERRUPTS();
		if (surplus->count >= 0)
			continue;
		surplus->count++;
		apply_repair_insert(table, &values);
		changed++;
	}
	apply_repair_end(table);
	rights_back(&caller);
	return changed;
}

void repair__patch(Repair *repair, const Vote *vote, TableLayout layout)
{
	Relation rel = table_open(repair->relid, AccessShareLock);
	Patch patch = {0};
	Datum unused;
	uint64 changed;

	if (layout_of(rel).file != layout.file || layout_of(rel).column_count != layout.column_count ||
		range_table(&vote->range) != repair->relid)
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("the table's definition changed during the repair")));
	count_surplus(&patch, vote);
	/* The snapshot keeps these row versions in place, so the scan need not block the applier. */
	(void) range_visit(rel, &vote->range, PG_UINT64_MAX, note_if_wrong, &patch, &unused);
	lock_briefly(repair->relid, ExclusiveLock);
	changed = change_rows(rel, &patch, vote);
	table_close(rel, NoLock);
	repair->rows_changed += changed;
	pg_atomic_fetch_add_u64(&damage_shared->repaired_rows, (int64) changed);
}
