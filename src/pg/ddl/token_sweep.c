/*
 * token_sweep.c: the worker that removes the tokens which no row of this node uses.
 *
 * Each DROP adds a token if the database has a reg* column, although few dropped objects are ever
 * referred to. The worker scans the tables that have such a column, and removes the other tokens.
 * It involves no other node. If a removed token arrives later, it gets a stand-in.
 *
 * Invariants:
 * 1. A token is removed only if its partition was locked during the whole scan, so that no
 *    transaction has stored its OID meanwhile. The scan includes rows that only old snapshots see.
 * 2. The worker waits for no table or partition. It releases a partition that another process wants,
 *    and ends if a table is unavailable. A crash or an error likewise leaves the tokens to the next
 *    sweep.
 * 3. The cost of a sweep is proportional to the number of drops since the previous one.
 */
#include "token_sweep.h"

#include "named_objects.h"

#include "capture/value_tokens.h"
#include "capture/writeset_internal.h"
#include "state/member/databases.h"
#include "state/replica/held_rows.h"
#include "state/worker/background.h"
#include "state/worker/worker_slots.h"
#include "transaction_end.h"
#include "util/hash_table.h"

#include "access/heapam.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define TOKENS_PER_START 256
#define PAGES_PER_TOKEN 16 /* a sweep may scan this much for each token that it could remove */
#define ROWS_PER_LOCK_CHECK 256
/* As for ANALYZE. PostgreSQL cannot report the waiters for a weaker lock. */
#define TABLE_LOCK ShareUpdateExclusiveLock

typedef struct Sweep
{
	bool is_locked[VALUE_TOKENS_PARTITIONS];
	HTAB *unused; /* the OIDs of the tokens that no scanned row holds */
	MemoryContext row_context;
} Sweep;

static bool is_wanted = false; /* when this transaction commits */
static Oid wanted_database;

/* ---- the worker ---- */

static void lock_partitions(Sweep *sweep)
{
	for (int i = 0; i < VALUE_TOKENS_PARTITIONS; i++)
	{
		LOCKTAG tag = value_tokens_lock_tag(i);

		sweep->is_locked[i] =
			LockAcquire(&tag, AccessExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
	}
}

static void release_wanted_partitions(Sweep *sweep)
{
	for (int i = 0; i < VALUE_TOKENS_PARTITIONS; i++)
	{
		LOCKTAG tag = value_tokens_lock_tag(i);

		if (sweep->is_locked[i] && LockHasWaiters(&tag, AccessExclusiveLock, false))
			sweep->is_locked[i] = !LockRelease(&tag, AccessExclusiveLock, false);
	}
}

/* Returns NULL if the table is locked or gone. Its rows may then be moving to another table. */
static Relation try_open(Oid relid)
{
	return ConditionalLockRelationOid(relid, TABLE_LOCK) ? try_relation_open(relid, NoLock) : NULL;
}

static void scan_row(Sweep *sweep, TupleTableSlot *slot, const List *columns)
{
	MemoryContext caller = MemoryContextSwitchTo(sweep->row_context);
	const ListCell *cell;
	ListCell *number;

	foreach (cell, columns)
	{
		Form_pg_attribute column = TupleDescAttr(slot->tts_tupleDescriptor, lfirst_int(cell));
		bool is_null;
		Datum value = slot_getattr(slot, column->attnum, &is_null);
		List *numbers =
			is_null ? NIL
					: value_codec_encode(column->atttypid, value, VALUE_FOR_PEER).dangling_oids;

		foreach (number, numbers)
			(void) hash_search(sweep->unused, &lfirst_oid(number), HASH_REMOVE, NULL);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextReset(sweep->row_context);
}

/* Returns false if another process wants the table. */
static bool scan_table(Sweep *sweep, Relation rel)
{
	TupleDesc desc = RelationGetDescr(rel);
	TupleTableSlot *slot = MakeSingleTupleTableSlot(desc, &TTSOpsBufferHeapTuple);
	SnapshotData undead;
	TableScanDesc scan;
	List *columns = NIL;
	bool is_complete = true;

	for (int i = 0; i < desc->natts; i++)
		if (!TupleDescAttr(desc, i)->attisdropped &&
			value_holds_oid_aliases(TupleDescAttr(desc, i)->atttypid))
			columns = lappend_int(columns, i);
	InitNonVacuumableSnapshot(undead, GlobalVisTestFor(rel));
	scan = heap_beginscan(rel, &undead, 0, NULL, NULL, SO_TYPE_SEQSCAN | SO_ALLOW_STRAT);
	for (uint64 count = 0; is_complete && heap_getnextslot(scan, ForwardScanDirection, slot);
		 count++)
	{
		CHECK_FOR_INTERRUPTS();
		scan_row(sweep, slot, columns);
		if (count % ROWS_PER_LOCK_CHECK != 0)
			continue;
		release_wanted_partitions(sweep);
		is_complete = !LockHasWaitersRelation(rel, TABLE_LOCK);
	}
	ExecDropSingleTupleTableSlot(slot);
	heap_endscan(scan);
	return is_complete;
}

/* Without a sweep, this only adds up the pages. Returns false if a table was unavailable. */
static bool visit_tables(Sweep *sweep, uint64 *pages)
{
	List *tables = named_objects_reference_tables(false);
	bool is_complete = true;

	for (int i = 0; is_complete && i < list_length(tables); i++)
	{
		Relation rel = try_open(list_nth_oid(tables, i));

		if (rel == NULL)
			return false;
		if (RELKIND_HAS_TABLE_AM(rel->rd_rel->relkind) && held_rows_exist(rel))
		{
			*pages += RelationGetNumberOfBlocks(rel);
			is_complete = sweep == NULL || scan_table(sweep, rel);
		}
		relation_close(rel, TABLE_LOCK);
	}
	return is_complete;
}

/* Invariant 3. */
static bool is_due(void)
{
	uint64 count = list_length(value_tokens_list());
	uint64 used = value_tokens_used_count();
	uint64 pages = 0;

	return count >= 2 * used + TOKENS_PER_START && visit_tables(NULL, &pages) &&
		   (count - used) * PAGES_PER_TOKEN >= pages;
}

/* The caller commits, which releases the partitions. */
static void sweep_tokens(void)
{
	Sweep sweep = {.unused = hash_table_create("nodedb unused tokens", TOKENS_PER_START,
											   sizeof(Oid), sizeof(Oid), CurrentMemoryContext),
				   .row_context = AllocSetContextCreate(CurrentMemoryContext, "nodedb swept row",
														ALLOCSET_DEFAULT_SIZES)};
	uint64 pages = 0;
	uint64 used = 0;
	List *tokens;
	ListCell *cell;

	lock_partitions(&sweep);
	InvalidateCatalogSnapshot();
	tokens = value_tokens_list();
	foreach (cell, tokens)
		(void) hash_search(sweep.unused, &((RecordedToken *) lfirst(cell))->object, HASH_ENTER,
						   NULL);
	/* The scan must find the objects of these tokens missing. */
	InvalidateSystemCaches();
	if (!visit_tables(&sweep, &pages))
		return;
	foreach (cell, tokens)
	{
		const RecordedToken *recorded = lfirst(cell);

		if (hash_search(sweep.unused, &recorded->object, HASH_FIND, NULL) == NULL)
			used++;
		else if (sweep.is_locked[value_tokens_partition(recorded->object)])
			value_tokens_remove(recorded);
	}
	value_tokens_set_used_count(used);
}

static bool run_sweep(void *unused)
{
	LOCKTAG only_worker = value_tokens_lock_tag(VALUE_TOKENS_PARTITIONS);

	background_begin();
	if (LockAcquire(&only_worker, ExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL && is_due())
		sweep_tokens();
	background_commit();
	return true;
}

void nodedb_token_sweep_main(Oid database, MemoryContext context)
{
	pgstat_report_activity(STATE_RUNNING, "removing the records of dropped objects");
	(void) background_try(run_sweep, NULL, context);
}

/* ---- starting it ---- */

void token_sweep_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_COMMIT && is_wanted && worker_slots_for_optional() > 0)
		(void) worker_start(WORKER_TOKEN_SWEEP, wanted_database, NULL);
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		is_wanted = false;
}

/* Tokens are hashes, so this counts drops without any shared state. */
void token_sweep_note_token(uint64 token)
{
	if (token % TOKENS_PER_START != 0)
		return;
	wanted_database = databases_current_id();
	is_wanted = true;
}
