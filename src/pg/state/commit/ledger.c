/*
 * ledger.c: the ledger of applied entries (ledger.h).
 *
 * Insert-only (about 2 us a commit, any number of groups); an update in place would grow without bound under an old snapshot.
 * Invariant: the highest row of a group is never deleted, and a deletion is a later transaction than the insertion of a higher row: whatever prefix of
 * the commits a crash leaves, the highest row left is right.
 */
#include "ledger.h"
#include "voided.h"

#include "state/replica/restored_part.h"
#include "schema_version.h"
#include "shmem.h"
#include "wal_mark.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static Relation open_ledger(LOCKMODE mode)
{
	Oid relid = get_relname_relid("ledger", nodedb_schema_oid());

	if (!OidIsValid(relid))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_TABLE), errmsg("table nodedb.ledger does not exist"),
				 errhint("Is the extension nodedb installed in this database?")));
	return table_open(relid, mode);
}

static void insert(int32 group, uint64 index)
{
	Relation rel = open_ledger(RowExclusiveLock);
	Datum values[2] = {Int32GetDatum(group), Int64GetDatum((int64) index)};
	bool nulls[2] = {false, false};
	HeapTuple tuple = heap_form_tuple(RelationGetDescr(rel), values, nulls);

	simple_heap_insert(rel, tuple);
	heap_freetuple(tuple);
	table_close(rel, NoLock);
}

void ledger_insert(NdGroupId group, uint64 index)
{
	insert((int32) group, index);
	wal_mark(group, index);
	if (group == 1)
		schema_version_note(index);
}

void ledger_insert_passed(uint64 ticket, uint32 honoured)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];
	int32 base = voided_name_ticket(ticket) ? 0 : -LEDGER_FOLLOWED;

	for (uint32 i = 0; i < t->n_parts; i++)
		insert(base - (int32) ticket_part(t, i)->group, ticket_part(t, i)->index);
	insert(LEDGER_HONOURED, honoured);
}

void ledger_insert_passed_part(NdGroupId group, uint64 index, uint32 honoured)
{
	int32 base = voided_cover(group, index, 0, PG_UINT32_MAX) ? 0 : -LEDGER_FOLLOWED;

	insert(base - (int32) group, index);
	insert(LEDGER_HONOURED, honoured);
}

static void load_passed(int32 group, uint64 index)
{
	VoidedShared *s = voided_shared;

	if (group == LEDGER_HONOURED)
		pg_atomic_write_u32(&s->honoured, Max(voided_honoured(), (uint32) index));
	else if (group > -LEDGER_FOLLOWED && s->n_loaded < DISPUTE_STRIKES_MAX)
		s->loaded[s->n_loaded++] = (DisputePart){.group = (NdGroupId) -group, .index = index};
}

bool ledger_has_passed(NdGroupId group, uint64 index)
{
	Relation rel = open_ledger(AccessShareLock);
	TableScanDesc scan;
	HeapTuple tuple;
	bool found = false;

	PushActiveSnapshot(GetLatestSnapshot());
	scan = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
	while (!found && (tuple = heap_getnext(scan, ForwardScanDirection)) != NULL)
	{
		bool isnull;
		int32 row = DatumGetInt32(heap_getattr(tuple, 1, RelationGetDescr(rel), &isnull));

		found =
			(row == -(int32) group || row == -LEDGER_FOLLOWED - (int32) group) &&
			(uint64) DatumGetInt64(heap_getattr(tuple, 2, RelationGetDescr(rel), &isnull)) == index;
	}
	table_endscan(scan);
	PopActiveSnapshot();
	table_close(rel, AccessShareLock);
	return found;
}

bool ledger_is_empty(void)
{
	Relation rel = open_ledger(AccessShareLock);
	TableScanDesc scan;
	bool empty;

	PushActiveSnapshot(GetLatestSnapshot());
	scan = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
	empty = heap_getnext(scan, ForwardScanDirection) == NULL;
	table_endscan(scan);
	PopActiveSnapshot();
	table_close(rel, AccessShareLock);
	return empty;
}

void ledger_insert_tickets(uint64 first, uint32 n)
{
	uint32 n_groups = pg_atomic_read_u32(&nodedb_shared->n_groups);
	uint64 *last = palloc0(sizeof(uint64) * n_groups);

	for (uint64 ticket = first; ticket < first + n; ticket++)
	{
		const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];

		for (uint32 i = 0; i < t->n_parts; i++)
			last[ticket_part(t, i)->group] = ticket_part(t, i)->index;
	}
	for (NdGroupId g = 1; g < n_groups; g++)
		if (last[g] != 0)
			ledger_insert(g, last[g]);
	pfree(last);
}

void ledger_load(void)
{
	/* A cluster that adopts these tables restarts its count of void decisions. */
	bool adopting = restored_part_is_adopting();
	Relation rel = open_ledger(RowExclusiveLock);
	TableScanDesc scan;
	HeapTuple tuple;

	/* It waits for what is loaded here before anything of it is durable. */
	if (adopting)
		ForceSyncCommit();

	PushActiveSnapshot(GetLatestSnapshot());
	scan = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
	while ((tuple = heap_getnext(scan, ForwardScanDirection)) != NULL)
	{
		bool isnull;
		uint32 group =
			(uint32) DatumGetInt32(heap_getattr(tuple, 1, RelationGetDescr(rel), &isnull));
		uint64 index =
			(uint64) DatumGetInt64(heap_getattr(tuple, 2, RelationGetDescr(rel), &isnull));

		if ((int32) group < 0 && adopting)
			simple_heap_delete(rel, &tuple->t_self);
		else if ((int32) group < 0)
			load_passed((int32) group, index);
		else if (group < nodedb_shared->max_groups && index > nodedb_watermark(group))
			pg_atomic_write_u64(&nodedb_groups[group].watermark, index);
	}
	table_endscan(scan);
	PopActiveSnapshot();
	table_close(rel, RowExclusiveLock);
}

/*
 * Rows that were deleted after the oldest snapshot began stay in their pages, and a one-hour dump
 * can leave millions of them. Pruning therefore works in slices, between the caller's other tasks,
 * and no commit waits for it.
 */
#define PRUNE_PAGES 256
#define PRUNE_ROWS 10000

static void find_highest(Relation rel, BlockNumber first, BlockNumber n, uint64 *highest)
{
	TableScanDesc scan = table_beginscan_strat(rel, GetActiveSnapshot(), 0, NULL, true, false);
	HeapTuple tuple;

	heap_setscanlimits(scan, first, n);
	while ((tuple = heap_getnext(scan, ForwardScanDirection)) != NULL)
	{
		bool isnull;
		uint32 group =
			(uint32) DatumGetInt32(heap_getattr(tuple, 1, RelationGetDescr(rel), &isnull));

		if (group < nodedb_shared->max_groups)
			highest[group] =
				Max(highest[group],
					(uint64) DatumGetInt64(heap_getattr(tuple, 2, RelationGetDescr(rel), &isnull)));
	}
	table_endscan(scan);
}

/* False: there were too many. */
static bool delete_lower(Relation rel, BlockNumber first, BlockNumber n, const uint64 *highest)
{
	TableScanDesc scan = table_beginscan_strat(rel, GetActiveSnapshot(), 0, NULL, true, false);
	HeapTuple tuple;
	int deleted = 0;

	heap_setscanlimits(scan, first, n);
	while (deleted < PRUNE_ROWS && (tuple = heap_getnext(scan, ForwardScanDirection)) != NULL)
	{
		bool isnull;
		uint32 group =
			(uint32) DatumGetInt32(heap_getattr(tuple, 1, RelationGetDescr(rel), &isnull));

		if (group >= nodedb_shared->max_groups ||
			(uint64) DatumGetInt64(heap_getattr(tuple, 2, RelationGetDescr(rel), &isnull)) >=
				highest[group])
			continue;
		simple_heap_delete(rel, &tuple->t_self);
		deleted++;
	}
	table_endscan(scan);
	return deleted < PRUNE_ROWS;
}

bool ledger_prune(void)
{
	static BlockNumber next = 0;
	static uint64 *highest =
		NULL; /* that were seen; nobody else deletes rows, so there is always one as high */
	Relation rel = open_ledger(RowExclusiveLock);
	BlockNumber end = RelationGetNumberOfBlocks(rel);
	BlockNumber n;

	if (highest == NULL)
		highest =
			MemoryContextAllocZero(TopMemoryContext, sizeof(uint64) * nodedb_shared->max_groups);
	n = next < end ? Min(PRUNE_PAGES, end - next) : 0;
	if (n > 0)
	{
		PushActiveSnapshot(GetLatestSnapshot());
		find_highest(rel, next, n, highest);
		if (delete_lower(rel, next, n, highest))
			next += n;
		PopActiveSnapshot();
	}
	table_close(rel, RowExclusiveLock);
	if (next < end)
		return false;
	next = 0;
	return true;
}
