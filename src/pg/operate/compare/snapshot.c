/*
 * snapshot.c: gives every node's reader a snapshot at the same log position. This file also holds
 * the settings and shared memory for comparisons.
 *
 * Each update of the row in nodedb.comparison is a turn. On the coordinator's node, the coordinator
 * handles the turn when it commits (util/commit_action.h). On other nodes the applier does, in a
 * batch of one entry. Both wake the reader and wait up to SNAPSHOT_MS for its snapshot. If the
 * reader is too slow, it misses the range and commits continue.
 *
 * Later turns do not wait until that reader is back. On a node that is catching up, it may be in a
 * commit of its own, which follows all those turns in the log.
 */
#include "operate/compare/compare.h"

#include "operate/compare/vote.h"
#include "util/commit_action.h"
#include "util/process_mode.h"
#include "state/member/databases.h"
#include "state/worker/database_workers.h"
#include "util/database_state.h"
#include "shmem.h"

#include "utils/timestamp.h"

#define SNAPSHOT_MS 50

CompareShared *compare_shared = NULL;

static void init_state(void *arg)
{
	CompareState *state = arg;

	SpinLockInit(&state->lock);
	pg_atomic_init_u64(&state->turn, 0);
	pg_atomic_init_u64(&state->taken, 0);
	pg_atomic_init_u64(&state->asked_at, 0);
	pg_atomic_init_u64(&state->difference_at, 0);
	pg_atomic_init_u32(&state->reader_wanted, 0);
	pg_atomic_init_u32(&state->reader_is_busy, 0);
	pg_atomic_init_u64(&state->missed_turn, 0);
}

static DatabaseStates states = {sizeof(CompareState), init_state};

CompareState *compare_state(void)
{
	return database_state(&states);
}

Size compare_shmem_size(void)
{
	return MAXALIGN(sizeof(CompareShared)) + database_states_size(&states);
}

void compare_shmem_init(void *at, bool found)
{
	compare_shared = at;
	database_states_init(&states, (char *) at + MAXALIGN(sizeof(CompareShared)), found);
	if (found)
		return;
	pg_atomic_init_u64(&compare_shared->ranges, 0);
	pg_atomic_init_u64(&compare_shared->missed, 0);
	pg_atomic_init_u64(&compare_shared->differences, 0);
}

static void wake_lease_worker(void)
{
	database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
}

void compare_wake(void *arg)
{
	pg_atomic_write_u64(&compare_state()->asked_at, (uint64) GetCurrentTimestamp());
	wake_lease_worker();
}

void compare_note_difference(void)
{
	pg_atomic_write_u64(&compare_state()->difference_at, (uint64) GetCurrentTimestamp());
	wake_lease_worker();
}

void compare_want_reader(void)
{
	if (compare_state()->reader != NULL)
		return;
	pg_atomic_write_u32(&compare_state()->reader_wanted, 1);
	wake_lease_worker();
}

bool compare_wait_for_snapshot(uint64 turn)
{
	CompareState *s = compare_state();
	const Latch *reader = s->reader;
	TimestampTz until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), SNAPSHOT_MS);

	if (reader == NULL || pg_atomic_read_u32(&s->reader_is_busy))
	{
		nodedb_wake(&s->reader);
		return false;
	}
	pg_atomic_write_u64(&s->turn, turn);
	nodedb_wake(&s->reader);
	while (pg_atomic_read_u64(&s->taken) != turn && s->reader != NULL &&
		   GetCurrentTimestamp() < until)
		pg_usleep(50);
	/* A reader that arrives after this sees that the turn is over. */
	pg_atomic_write_u64(&s->turn, 0);
	if (pg_atomic_read_u64(&s->taken) == turn)
		return true;
	elog(DEBUG1, "nodedb: commits have waited in vain for the comparison's reader %d",
		 reader->owner_pid);
	pg_atomic_write_u32(&s->reader_is_busy, 1);
	nodedb_wake(&s->reader);
	return false;
}

void compare_turn(uint64 number, const CompareTold *told)
{
	CompareState *s = compare_state();

	SpinLockAcquire(&s->lock);
	s->told = *told;
	SpinLockRelease(&s->lock);
	if (compare_wait_for_snapshot(number))
		return;
	pg_atomic_write_u64(&s->missed_turn, number);
	/* launcher.c starts the reader, which will be in time only for a later turn. */
	if (s->reader == NULL)
		wake_lease_worker();
}

static void step_row_applied(TupleTableSlot *slot)
{
	CompareTold told = {0};
	bool isnull;
	uint64 number;
	Datum schema;

	number = DatumGetInt64(slot_getattr(slot, COLUMN_NUMBER, &isnull));
	schema = slot_getattr(slot, COLUMN_SCHEMA, &isnull);
	/* An empty name hands the round over, perhaps to this node. */
	if (isnull || VARSIZE_ANY_EXHDR(DatumGetTextPP(schema)) == 0)
		compare_wake(NULL);
	if (number == 0)
		return;
	if (!apply_alone)
		apply_ask_alone();
	told.content.number = DatumGetInt64(slot_getattr(slot, COLUMN_TOLD, &isnull));
	told.content.rows = DatumGetInt64(slot_getattr(slot, COLUMN_TOLD + 1, &isnull));
	told.content.digest = DatumGetInt64(slot_getattr(slot, COLUMN_TOLD + 2, &isnull));
	if (step_kind(slot) == STEP_ROLL_CALL)
		told.roll_call = number;
	compare_turn(number, &told);
}

static bool is_own_table(Relation rel, const char *name)
{
	return strcmp(RelationGetRelationName(rel), name) == 0 &&
		   RelationGetNamespace(rel) == nodedb_schema_oid();
}

void compare_row_applied(Relation rel, TupleTableSlot *slot)
{
	if (is_own_table(rel, "comparison"))
		step_row_applied(slot);
	else if (is_own_table(rel, "votes"))
		vote_row_applied(slot);
	else if (is_own_table(rel, "differences"))
		compare_note_difference();
}
