/*
 * worker.c: the background worker "nodedb repair". It takes tables out of service, repairs them and
 * returns them to service. It exits when this node has no suspect table left.
 *
 * Invariants:
 * 1. A table is taken out of service, and a row is changed, only after a vote that a majority of
 *    the voters won against this node.
 * 2. A table returns to service only if a vote agreed on each suspect range after the last patch of
 *    that range. After a mismatch (damage.h), every range is suspect.
 * 3. By then, each secondary index has been rebuilt or is set aside.
 */
#include "operate/repair/repair.h"

#include "state/worker/background.h"
#include "state/member/damage.h"
#include "util/process_mode.h"
#include "shmem.h"
#include "stop_event.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define PATCHES_PER_RANGE 20
#define PASSES_PER_TABLE 10
#define POLL_MS 1000
/* A failed repair is retried after this long, or after ten times as long as it took. */
#define RETRY_MS 10000
#define RETRY_FACTOR 10

typedef struct Failure
{
	Oid relid;
	TimestampTz retry_at;
	char *error; /* to log and record each error once */
} Failure;

/* Failure entries. They are in TopMemoryContext, because they outlive the main loop's lists. */
static List *failures = NIL;

static const char *table_name(const Repair *repair)
{
	return quote_qualified_identifier(repair->whole.schema, repair->whole.table);
}

/* Always returns false, for the caller to return. */
static bool fail(Repair *repair, const char *error)
{
	repair->error = MemoryContextStrdup(repair->context, error);
	return false;
}

/* ---- one range ---- */

typedef struct LocalWork
{
	Repair *repair;
	Vote vote;
	TableLayout layout;
	uint64 mismatches; /* of the table, before it was verified */
	bool is_rebuilding;
} LocalWork;

/*
 * Run a transaction that is not replicated. After an error that may pass, returns false. Any other
 * error also fails the repair.
 */
static bool run_locally(void (*run)(LocalWork *work), LocalWork *work)
{
	MemoryContext context = CurrentMemoryContext;
	volatile bool committed = false;

	apply_active = true;
	PG_TRY();
	{
		background_begin();
		run(work);
		background_commit();
		committed = true;
	}
	PG_CATCH();
	{
		ErrorData *edata;
		int category;

		MemoryContextSwitchTo(context);
		edata = CopyErrorData();
		FlushErrorState();
		AbortCurrentTransaction();
		work->repair->has_corrupt_index |= edata->sqlerrcode == ERRCODE_INDEX_CORRUPTED;
		category = ERRCODE_TO_CATEGORY(edata->sqlerrcode);
		if (category != ERRCODE_TRANSACTION_ROLLBACK && category != ERRCODE_OPERATOR_INTERVENTION &&
			edata->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE)
			(void) fail(work->repair, edata->message);
	}
	PG_END_TRY();
	apply_active = false;
	MemoryContextSwitchTo(context);
	return committed;
}

static void prepare_patch(LocalWork *work)
{
	if (!work->repair->index_checked)
		repair__check_primary_key(work->repair->relid);
	work->repair->index_checked = true;
	work->layout = repair__layout(work->repair->relid);
}

static void patch_rows(LocalWork *work)
{
	repair__patch(work->repair, &work->vote, work->layout);
}

static void check_index(LocalWork *work)
{
	repair__check_primary_key(work->repair->relid);
}

/* Votes have read through the primary key, so the whole table is verified again. */
static void set_all_indexes_aside(LocalWork *work)
{
	(void) damage_note_mismatch(work->repair->relid);
	repair__set_indexes_aside(work->repair->relid, true);
}

static void advance_rebuilds(LocalWork *work)
{
	if (!work->repair->indexes_set_aside)
		repair__set_indexes_aside(work->repair->relid, false);
	work->is_rebuilding = repair__is_rebuilding_indexes(work->repair->relid);
}

static void list_table(LocalWork *work)
{
	damage_add(work->repair->relid, table_name(work->repair),
			   "A majority of the nodes has different rows in this table.");
}

static void return_to_service(LocalWork *work)
{
	(void) damage_remove(work->repair->relid, work->mismatches);
}

/* Returns false if the vote decided nothing. Takes the table out of service if it differs. */
static bool hold_vote(Repair *repair, Vote *vote)
{
	vote->suspects_others = !damage_is_listed(repair->relid);
	vote_hold(vote);
	if (vote->result == VOTE_NO_MAJORITY)
		return fail(repair, VOTE_NO_MAJORITY_ERROR);
	if (vote->result == VOTE_MISSED)
	{
		/* The bounds may not fit the primary key any more, so do without them next time. */
		(void) damage_note_mismatch(repair->relid);
		return fail(repair, "this node could not read the range at the same time as the others");
	}
	repair->is_unverified |= vote->result == VOTE_AGREES && vote->is_alone;
	if (vote->result == VOTE_AGREES || damage_is_listed(repair->relid))
		return true;
	while (!run_locally(list_table, &(LocalWork){.repair = repair}))
		if (repair->error != NULL)
			return false;
	return true;
}

/* Patch the rows that `probe` found to differ. The next probe shows whether that succeeded. */
static bool patch_range(Repair *repair, const Vote *probe)
{
	LocalWork work = {repair, {.range = probe->range, .source = probe->majority_node}};

	if (range_is_of_large_objects(&probe->range))
		return fail(repair, "large objects cannot be repaired in place");
	if (probe->stopped)
	{
		work.vote.range.has_up_to = true;
		work.vote.range.up_to = probe->stopped_at;
	}
	STOP_EVENT("repair-begin");
	if (!run_locally(prepare_patch, &work) || !hold_vote(repair, &work.vote) ||
		work.vote.result == VOTE_AGREES)
		return repair->error == NULL;
	if (work.vote.own_digests == NULL)
		return fail(repair, work.vote.read_error != NULL ? work.vote.read_error
														 : "this node could not scan the range");
	STOP_EVENT("repair-patch");
	if (work.vote.source_rows != NULL)
		(void) run_locally(patch_rows, &work);
	return repair->error == NULL;
}

/* Make the first part of `rest` agree. On success, `probe` says where that part ends. */
static bool settle_part(Repair *repair, const CompareRange *rest, Vote *probe)
{
	for (int patches = 0;; patches++)
	{
		*probe = (Vote){.range = *rest};
		if (!hold_vote(repair, probe))
			return false;
		if (probe->result == VOTE_AGREES)
			return true;
		if (patches == PATCHES_PER_RANGE)
			return fail(repair, psprintf("a range still differs after %d attempts", patches));
		if (!patch_range(repair, probe))
			return false;
	}
}

static bool settle_range(Repair *repair, const CompareRange *range)
{
	MemoryContext caller = CurrentMemoryContext;
	MemoryContext part = AllocSetContextCreate(caller, "nodedb repair", ALLOCSET_DEFAULT_SIZES);
	CompareRange rest = *range;
	ArrayType *after = NULL;
	bool settled;

	for (;;)
	{
		Vote probe;

		MemoryContextSwitchTo(part);
		settled = settle_part(repair, &rest, &probe);
		MemoryContextSwitchTo(caller);
		if (after != NULL)
			pfree(after);
		if (!settled || !probe.stopped)
			break;
		after = DatumGetArrayTypePCopy(probe.stopped_at);
		rest.has_after = true;
		rest.after = PointerGetDatum(after);
		MemoryContextReset(part);
	}
	MemoryContextDelete(part);
	return settled;
}

/* ---- one table ---- */

static void examine_suspects(List *repairs);

/*
 * The node would refuse writes to a table whose unique index is set aside, so this waits. That can
 * take as long as the oldest snapshot, so new findings are examined meanwhile.
 */
static bool rebuild_indexes(Repair *repair)
{
	MemoryContext caller = CurrentMemoryContext;
	MemoryContext round = AllocSetContextCreate(caller, "nodedb suspects", ALLOCSET_DEFAULT_SIZES);
	LocalWork work = {.repair = repair, .is_rebuilding = true};

	for (;;)
	{
		List *suspects;

		MemoryContextSwitchTo(round);
		MemoryContextReset(round);
		repair->indexes_set_aside |= run_locally(advance_rebuilds, &work);
		if (repair__list(&suspects))
			examine_suspects(suspects);
		if (!work.is_rebuilding || repair->error != NULL)
			break;
		background_sleep(POLL_MS);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(round);
	return repair->error == NULL;
}

/* That is how a node reports rows that its primary key lacks (compare/key_check.c). */
static bool has_unbounded_range(const Repair *repair)
{
	ListCell *cell;

	foreach (cell, repair->ranges)
		if (!((CompareRange *) lfirst(cell))->has_after &&
			!((CompareRange *) lfirst(cell))->has_up_to)
			return true;
	return false;
}

static void report_return_to_service(const Repair *repair)
{
	if (repair->is_unverified)
		ereport(WARNING,
				(errmsg("nodedb: damaged table %s is back in service, although no other node could "
						"verify it",
						table_name(repair)),
				 errdetail("This node has the only remaining copy, which may have wrong rows."),
				 errhint("Compare the table with a backup.")));
	else
		ereport(LOG,
				(errmsg("nodedb: table %s is repaired and back in service", table_name(repair)),
				 errdetail("Rows removed or inserted: " UINT64_FORMAT ".", repair->rows_changed)));
}

static bool repair_table(Repair *repair)
{
	if (!OidIsValid(repair->relid))
		return true;
	for (int pass = 0; pass < PASSES_PER_TABLE; pass++)
	{
		uint64 mismatches = damage_mismatch_count(repair->relid);
		List *ranges =
			mismatches > 0 || repair->ranges == NIL ? list_make1(&repair->whole) : repair->ranges;
		LocalWork work = {.repair = repair, .mismatches = mismatches};
		ListCell *cell;

		foreach (cell, ranges)
			if (!settle_range(repair, lfirst(cell)))
				return false;
		if (!damage_is_listed(repair->relid))
		{
			if (repair->index_checked || !has_unbounded_range(repair))
				return true;
			/* The votes count only if the primary key was complete before them. */
			repair->index_checked = run_locally(check_index, &work);
			if (repair->error != NULL)
				return false;
			continue;
		}
		/* The applier may have supplied a row of which only the index entry was missing. */
		if (mismatches > 0 && !run_locally(check_index, &work) && repair->error == NULL)
			continue;
		if (repair->error != NULL || !rebuild_indexes(repair))
			return false;
		if (run_locally(return_to_service, &work) && !damage_is_listed(repair->relid))
		{
			report_return_to_service(repair);
			return true;
		}
	}
	return fail(repair, "replicated changes keep encountering damaged rows");
}

static bool repair_with_new_indexes(Repair *repair)
{
	if (!repair->has_corrupt_index || !damage_is_listed(repair->relid) ||
		!run_locally(set_all_indexes_aside, &(LocalWork){.repair = repair}))
		return false;
	repair->error = NULL;
	repair->indexes_set_aside = true;
	return rebuild_indexes(repair) && repair_table(repair);
}

static Failure *find_failure(Oid relid)
{
	ListCell *cell;

	foreach (cell, failures)
		if (((Failure *) lfirst(cell))->relid == relid)
			return lfirst(cell);
	return NULL;
}

static void note_failure(Repair *repair, long took_ms)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	Failure *failure = find_failure(repair->relid);
	bool is_new = failure == NULL || strcmp(failure->error, repair->error) != 0;

	if (failure == NULL)
	{
		failure = palloc0(sizeof(Failure));
		failure->relid = repair->relid;
		failures = lappend(failures, failure);
	}
	else
		pfree(failure->error);
	failure->error = pstrdup(repair->error);
	failure->retry_at =
		TimestampTzPlusMilliseconds(GetCurrentTimestamp(), Max(RETRY_MS, took_ms * RETRY_FACTOR));
	MemoryContextSwitchTo(old);
	if (damage_is_listed(repair->relid))
		pg_atomic_write_u32(&damage_repair_state()->repair_failed, 1);
	if (!is_new)
		return;
	ereport(LOG,
			(errmsg("nodedb: could not repair table %s: %s", table_name(repair), repair->error),
			 errhint("See nodedb.status().")));
	repair__record(repair);
}

static void forget_failure(Oid relid)
{
	Failure *failure = find_failure(relid);

	if (failure == NULL)
		return;
	failures = list_delete_ptr(failures, failure);
	pfree(failure->error);
	pfree(failure);
	if (failures == NIL)
		pg_atomic_write_u32(&damage_repair_state()->repair_failed, 0);
}

static bool is_due(const Repair *repair)
{
	const Failure *failure = find_failure(repair->relid);

	return !repair->is_copying && (failure == NULL || failure->retry_at <= GetCurrentTimestamp());
}

/* A repair can take long, so first take all tables out of service that are known to differ. */
static void examine_suspects(List *repairs)
{
	ListCell *cell;

	foreach (cell, repairs)
	{
		Repair *repair = lfirst(cell);

		if (OidIsValid(repair->relid) && repair->ranges != NIL &&
			!damage_is_listed(repair->relid) && is_due(repair))
			(void) hold_vote(repair, &(Vote){.range = *(CompareRange *) llast(repair->ranges)});
	}
}

static void repair_suspects(List *repairs)
{
	ListCell *cell;

	foreach (cell, repairs)
	{
		Repair *repair = lfirst(cell);
		TimestampTz start = GetCurrentTimestamp();

		if (!is_due(repair))
			continue;
		pgstat_report_activity(STATE_RUNNING, psprintf("repairing %s", table_name(repair)));
		if (repair->error == NULL && (repair_table(repair) || repair_with_new_indexes(repair)))
		{
			forget_failure(repair->relid);
			repair__record(repair);
		}
		else
			note_failure(repair, TimestampDifferenceMilliseconds(start, GetCurrentTimestamp()));
	}
}

/* ---- the process ---- */

static void at_exit(int code, Datum arg)
{
	pg_atomic_write_u32(&damage_repair_state()->repair_failed, 0);
	worker_leave(&damage_repair_state()->repair_pid);
	/* If this is an error exit, the lease worker should start a successor. */
	if (code != 0)
		compare_note_difference();
}

void nodedb_repair_main(Oid database, MemoryContext context)
{
	worker_claim_or_exit(&damage_repair_state()->repair_pid);
	before_shmem_exit(at_exit, (Datum) 0);
	while (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING)
	{
		List *repairs;

		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		if (repair__list(&repairs))
		{
			if (repairs == NIL)
				break;
			examine_suspects(repairs);
			repair_suspects(repairs);
		}
		pgstat_report_activity(STATE_IDLE, NULL);
		background_sleep(POLL_MS);
	}
}
