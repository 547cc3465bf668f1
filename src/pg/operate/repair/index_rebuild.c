/*
 * index_rebuild.c: rebuilds the indexes that are set aside (index_aside.h).
 *
 * REINDEX would block the applier, and REINDEX CONCURRENTLY cannot rebuild an exclusion constraint,
 * and leaves an index behind when it fails. No query reads the index, so the worker "nodedb index
 * rebuilder" rebuilds it in place, with the last phases of CREATE INDEX CONCURRENTLY:
 *
 * 1. With writers locked out for a moment, it gives the index an empty file in the state
 *    INDEX_REBUILDING, so appliers insert again.
 * 2. It adds all rows that are missing.
 * 3. It waits for the snapshots that could see other rows, and returns the index to use.
 *
 * Invariants:
 * 1. The worker holds SHARE UPDATE EXCLUSIVE on the table in steps 1 and 2. An applier needs that lock
 *    to leave a row out of the index, so it first ends the rebuild through the guard. The wait of
 *    step 3 holds no lock, because the owner of a snapshot may be waiting for one, or for a move. The
 *    index is complete afterward if its state is still INDEX_REBUILDING.
 * 2. After an error, a cancellation or a crash the index is still set aside, and the next attempt
 *    starts at step 1.
 * 3. A database's lease worker keeps running while the database has such an index.
 */
#include "index_rebuild.h"

#include "state/applier/aside_list.h"
#include "operate/compare/compare.h"
#include "state/member/databases.h"
#include "state/applier/index_notes.h"
#include "state/worker/background.h"
#include "util/rights.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define INDEX_LOCK_TIMEOUT_MS 100 /* queries on the table queue behind the request */
#define RETRY_FIRST_MS 1000
#define RETRY_DOUBLINGS_MAX 9

static bool is_due(const AsideIndex *listed)
{
	uint32 failures = listed->mark.failed_rebuilds;

	return listed->mark.state != INDEX_IN_USE &&
		   (failures == 0 ||
			TimestampDifferenceExceeds(listed->mark.changed_at, GetCurrentTimestamp(),
									   RETRY_FIRST_MS << Min(failures - 1, RETRY_DOUBLINGS_MAX)));
}

/* ---- the rebuilder ---- */

static bool skip_scan(Relation table, Relation index)
{
	return true;
}

static void replace_file(Relation table, Relation index, IndexMark mark)
{
	ReindexParams params = {0};
	Rights caller = index_notes_become_owner(table, index);
	Oid oid = RelationGetRelid(index);

	index_notes_keep(index);
	index_close(index, NoLock);
	index_aside_skips_build = skip_scan;
	index_aside_builds_serially = true;
	pg_reindex_index(oid, &params);
	index_aside_skips_build = NULL;
	index_aside_builds_serially = false;
	rights_back(&caller);
	index = index_open(oid, NoLock);
	mark.state = INDEX_REBUILDING;
	index_aside_write_mark(index, mark);
	index_close(index, NoLock);
}

/* Unlike a lock request, this wait does not make new transactions queue behind a long one. */
static void wait_for_current_users(Oid relid)
{
	LOCKTAG tag;

	StartTransactionCommand();
	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	WaitForLockers(tag, AccessExclusiveLock, false);
	CommitTransactionCommand();
}

/* Step 1. Returns false if the index needs no rebuild any more. */
static bool begin_rebuild(const AsideIndex *listed, LockRelId *lock)
{
	Relation table;
	AsideIndex now;

	wait_for_current_users(listed->table);
	background_begin();
	LockTimeout = INDEX_LOCK_TIMEOUT_MS;
	table = try_table_open(listed->table, ShareUpdateExclusiveLock);
	if (table != NULL)
	{
		LockRelationOid(listed->table, ShareLock);
		LockRelationOid(listed->index, AccessExclusiveLock);
	}
	LockTimeout = 0;
	if (table == NULL || !aside_list_describe(listed->index, &now))
	{
		AbortCurrentTransaction();
		return false;
	}
	*lock = table->rd_lockInfo.lockRelId;
	LockRelationIdForSession(lock, ShareUpdateExclusiveLock);
	replace_file(table, index_open(listed->index, NoLock), now.mark);
	table_close(table, NoLock);
	background_commit();
	return true;
}

/* Step 2. Returns the oldest transaction whose deleted rows may have been left out. */
static TransactionId add_rows(const AsideIndex *listed)
{
	Relation table;
	Relation index;
	Rights caller;
	TransactionId xmin;

	background_begin();
	table = table_open(listed->table, ShareUpdateExclusiveLock);
	index = index_open(listed->index, AccessShareLock);
	caller = index_notes_become_owner(table, index);
	xmin = GetActiveSnapshot()->xmin;
	validate_index(listed->table, listed->index, GetActiveSnapshot());
	rights_back(&caller);
	index_close(index, NoLock);
	table_close(table, NoLock);
	background_commit();
	return xmin;
}

/* Step 3. */
static void end_rebuild(const AsideIndex *listed, TransactionId xmin)
{
	Relation index;
	AsideIndex now;

	StartTransactionCommand();
	WaitForOlderSnapshots(xmin, false);
	LockRelationOid(listed->table, ShareUpdateExclusiveLock);
	LockRelationOid(listed->index, AccessShareLock);
	if (!aside_list_describe(listed->index, &now) || now.mark.state != INDEX_REBUILDING)
	{
		AbortCurrentTransaction();
		return;
	}
	index = index_open(listed->index, AccessShareLock);
	index_aside_write_mark(index, (IndexMark){.state = INDEX_IN_USE});
	ereport(LOG, (errmsg("nodedb: index %s has been rebuilt and is in use again",
						 quote_qualified_identifier(get_namespace_name(RelationGetNamespace(index)),
													RelationGetRelationName(index)))));
	index_close(index, NoLock);
	CommitTransactionCommand();
}

static void rebuild(const AsideIndex *listed)
{
	LockRelId lock;
	TransactionId xmin;

	if (!begin_rebuild(listed, &lock))
		return;
	xmin = add_rows(listed);
	UnlockRelationIdForSession(&lock, ShareUpdateExclusiveLock);
	end_rebuild(listed, xmin);
}

static void record_failure(const AsideIndex *listed, const ErrorData *error)
{
	AsideIndex now;

	background_begin();
	LockRelationOid(listed->table, ShareUpdateExclusiveLock);
	if (aside_list_describe(listed->index, &now) && now.mark.state != INDEX_IN_USE)
	{
		Relation index = index_open(listed->index, AccessShareLock);

		index_set_aside(index, error->message);
		index_close(index, NoLock);
	}
	background_commit();
}

static void try_rebuild(const AsideIndex *listed, MemoryContext context)
{
	ErrorData *volatile error = NULL;

	PG_TRY();
	{
		rebuild(listed);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		AbortCurrentTransaction(); /* also releases the session's lock */
		index_aside_skips_build = NULL;
		index_aside_builds_serially = false;
		LockTimeout = 0;
	}
	PG_END_TRY();
	/* A busy table is no failure, and the lease worker starts the next attempt in a second. */
	if (error != NULL && error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE)
		record_failure(listed, error);
}

void nodedb_index_rebuilder_main(Oid database, MemoryContext context)
{
	List *due = NIL;
	ListCell *cell;

	background_begin();
	MemoryContextSwitchTo(context);
	foreach (cell, aside_list_indexes())
	{
		AsideIndex *listed = palloc(sizeof(AsideIndex));

		if (aside_list_describe(lfirst_oid(cell), listed) && is_due(listed))
			due = lappend(due, listed);
	}
	background_commit();
	pgstat_report_activity(STATE_RUNNING, "rebuilding indexes");
	foreach (cell, due)
		try_rebuild(lfirst(cell), context);
}

/* ---- the lease worker ---- */

bool index_rebuild_start_if_needed(void)
{
	static List *known = NIL; /* in TopMemoryContext, because it lasts between calls */
	static bool is_outdated = true;
	static TimestampTz started_at = 0;
	AsideState *state = aside_list_state();
	bool has_work = false;
	ListCell *cell;

	is_outdated |= pg_atomic_exchange_u32(&state->has_changed, 0) != 0;
	if (is_outdated)
	{
		List *found = aside_list_indexes();
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		found = list_copy(found);
		MemoryContextSwitchTo(caller);
		list_free(known);
		known = found;
		is_outdated = false;
		pg_atomic_write_u32(&state->index_count, list_length(known));
	}
	foreach (cell, known)
	{
		AsideIndex listed;

		/* ALTER TABLE may have given the file to a new index. */
		if (!aside_list_describe(lfirst_oid(cell), &listed))
			is_outdated = true;
		else
			has_work |= is_due(&listed);
	}
	if (has_work && TimestampDifferenceExceeds(started_at, GetCurrentTimestamp(), RETRY_FIRST_MS) &&
		!worker_is_connected(WORKER_INDEX_REBUILDER) &&
		worker_start(WORKER_INDEX_REBUILDER, databases_current_id(), NULL))
		started_at = GetCurrentTimestamp();
	if (pg_atomic_read_u32(&state->wants_comparison) != 0 && nodedb_compare_rate != 0)
	{
		/* A round that is running may have passed the table. */
		if (compare_is_pending())
			return false;
		compare_request();
		pg_atomic_write_u32(&state->wants_comparison, 0);
	}
	return known == NIL;
}
