/*
 * apply_recheck.c: the second look at deferrable unique and exclusion constraints, at the end of an entry.
 *
 * Such an index lets a duplicate in and only reports that there may be one. The origin's constraint held at its commit, so among committed rows there
 * is none when the whole entry is in; but the other row may be that of a local transaction that is still open. Its own deferred check was not queued,
 * for nothing was in its way when it inserted, and its base will lie at or above this entry: neither check nor certifier would ever see the two
 * together. So the value is a key, and here is the lock that goes with it: the applier waits for that row, like heap does for a row that it changes
 * (docs/internals/rules.md, "Locks and keys"; the guard makes the wait end).
 *
 * Invariants:
 * 1. Nothing is looked at before the end of the entry: on the way it may swap values.
 * 2. It is looked at before the entry's transaction commits, and so before any base that covers the entry is sampled.
 * 3. A duplicate among committed rows stops nothing and leaves the index in use: PostgreSQL itself skips the check under session_replication_role = replica,
 *    and no plan relies on a deferrable constraint. Any other lasting error sets the index aside.
 * 4. A table that a utility command of the same entry rewrote has other tids and a rebuilt index, under a lock that no open transaction outlived.
 */
#include "apply_internal.h"

#include "state/applier/aside_list.h"
#include "state/applier/index_notes.h"
#include "state/replica/held_rows.h"
#include "util/subtransaction.h"

#include "access/table.h"
#include "access/tableam.h"
#include "catalog/index.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

void apply_recheck_add(ApplyRechecks *rechecks, Relation rel, ItemPointer tid, Oid index)
{
	if (rechecks->n == rechecks->cap)
	{
		rechecks->cap = Max(64, rechecks->cap * 2);
		rechecks->items = rechecks->items == NULL ? MemoryContextAllocHuge(rechecks->cx, rechecks->cap * sizeof(ApplyRecheck)) :
			repalloc_huge(rechecks->items, rechecks->cap * sizeof(ApplyRecheck));
	}
	rechecks->items[rechecks->n++] = (ApplyRecheck) {.index = index, .file = rel->rd_locator.relNumber, .tid = *tid};
}

void apply_recheck_forget(ApplyRechecks *rechecks, Oid relid)
{
	FormData_pg_class form;
	int64		kept = 0;

	if (rechecks->n == 0 || !nodedb_pg_class(relid, &form))
		return;
	for (int64 i = 0; i < rechecks->n; i++)
		if (rechecks->items[i].file != form.relfilenode)
			rechecks->items[kept++] = rechecks->items[i];
	rechecks->n = kept;
}

static void recheck_row(Relation rel, Relation index, IndexInfo *info, EState *estate, TupleTableSlot *slot, const ApplyRecheck *item)
{
	IndexFetchTableData *fetch = table_index_fetch_begin(rel);
	ItemPointerData at = item->tid;
	bool		again = false;
	bool		alive = table_index_fetch_tuple(fetch, &at, SnapshotSelf, slot, &again, NULL);

	/* A later record of the entry may have removed or replaced the row: its new version was noted by itself if there was need. */
	if (alive)
	{
		Datum		values[INDEX_MAX_KEYS];
		bool		nulls[INDEX_MAX_KEYS];
		GetPerTupleExprContext(estate)->ecxt_scantuple = slot;
		FormIndexDatum(info, slot, estate, values, nulls);
		/* The index entry names the root of a HOT chain, an exclusion constraint compares with the row itself. */
		if (info->ii_ExclusionOps == NULL)
		{
			ItemPointerData root = item->tid;

			index_insert(index, values, nulls, &root, rel, UNIQUE_CHECK_EXISTING, false, info);
		}
		else
			check_exclusion_constraint(rel, index, info, &at, values, nulls, estate, false);
	}
	table_index_fetch_end(fetch);
	ExecClearTuple(slot);
	ResetPerTupleExprContext(estate);
}

/* Consecutive rechecks in one index. */
typedef struct RecheckRun
{
	Relation	rel;
	Relation	index;
	const ApplyRecheck *items;
	int64		count;
	int			sqlerrcode;
	char	   *message;
} RecheckRun;

static void recheck_rows(void *arg)
{
	const RecheckRun *run = arg;
	Rights		as = OidIsValid(held_rows_loading) ? index_notes_become_owner(run->rel, run->index) : apply_as_writer(run->rel);
	IndexInfo  *info = BuildIndexInfo(run->index);
	EState	   *estate = CreateExecutorState();
	TupleTableSlot *slot = table_slot_create(run->rel, NULL);

	for (int64 i = 0; i < run->count; i++)
		if (run->items[i].file == run->rel->rd_locator.relNumber)
			recheck_row(run->rel, run->index, info, estate, slot, &run->items[i]);
	apply_as_end(&as);
	ExecDropSingleTupleTableSlot(slot);
	FreeExecutorState(estate);
}

static bool is_violation(int sqlerrcode)
{
	return sqlerrcode == ERRCODE_UNIQUE_VIOLATION || sqlerrcode == ERRCODE_EXCLUSION_VIOLATION;
}

static bool note_error(void *arg, const ErrorData *error)
{
	RecheckRun *run = arg;

	run->sqlerrcode = error->sqlerrcode;
	run->message = pstrdup(error->message);
	apply_writer_was_caught();
	/* Before its commit, any other error refuses a schema change. */
	return apply_prepares ? is_violation(error->sqlerrcode) : apply_index_error_lasts(error->sqlerrcode);
}

static void recheck_carefully(RecheckRun *run)
{
	if (subtransaction_try(recheck_rows, note_error, run))
		return;
	if (!is_violation(run->sqlerrcode))
	{
		index_set_aside(run->index, run->message);
		return;
	}
	/* The checks have ended early, so wait for every local transaction that could have such a key. */
	aside_list_lock_table(RelationGetRelid(run->rel), ShareLock);
	aside_list_request_comparison();
	ereport(WARNING,
			(errmsg("nodedb: committed rows violate deferrable constraint %s",
					quote_qualified_identifier(get_namespace_name(RelationGetNamespace(run->index)), RelationGetRelationName(run->index))),
			 errdetail("The rows are stored, and the nodes will compare their tables."),
			 errhint("If nodedb.differences stays empty, the writer has skipped the check, as session_replication_role = replica does.")));
}

/* The run of items from `from` on that are of one index; returns its end. */
static int64 recheck_run(ApplyRechecks *rechecks, int64 from)
{
	Oid			oid = rechecks->items[from].index;
	Oid			relid = IndexGetRelation(oid, true);
	RecheckRun	run = {.items = &rechecks->items[from]};

	while (from + run.count < rechecks->n && run.items[run.count].index == oid)
		run.count++;
	if (!OidIsValid(relid))
		return from + run.count;	/* dropped by the entry itself */
	run.rel = table_open(relid, RowExclusiveLock);
	run.index = index_open(oid, RowExclusiveLock);
	/* An index that is being rebuilt is checked, because the sessions may resume their writes at any moment. */
	if (!index_is_set_aside(run.index) || index_aside_read_mark(run.index).state != INDEX_SET_ASIDE)
	{
		apply_index_use(INDEX_USE_INSERT, NULL, NULL);
		if (apply_index_is_careful(NULL) || apply_prepares)
			recheck_carefully(&run);
		else
			recheck_rows(&run);
		apply_index_use(INDEX_USE_NONE, NULL, NULL);
	}
	index_close(run.index, RowExclusiveLock);
	table_close(run.rel, NoLock);
	return from + run.count;
}

void apply_recheck(ApplyRechecks *rechecks)
{
	MemoryContext work = AllocSetContextCreate(CurrentMemoryContext, "nodedb apply recheck", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(work);

	for (int64 i = 0; i < rechecks->n;)
	{
		i = recheck_run(rechecks, i);
		MemoryContextReset(work);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(work);
}
