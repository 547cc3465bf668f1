/*
 * barrier.c: commits stream barriers (barrier.h).
 *
 * A walsender cannot commit a transaction while it decodes, so it asks the worker "nodedb stream
 * barriers". That worker starts on demand, serves one database and exits when it is idle.
 */
#include "barrier.h"

#include "capture/parts.h"
#include "capture/writeset.h"
#include "internal.h"
#include "placement.h"
#include "session/read_internal.h"
#include "state/worker/background.h"
#include "state/member/postmaster_status.h"
#include "shmem.h"
#include "util/commit_action.h"
#include "util/database_state.h"
#include "util/monotonic.h"
#include "state/commit/wal_mark.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define INTERVAL_MS 100 /* the shortest time between two barriers of a worker */
#define RETRY_MS 1000
#define IDLE_MS 10000
#define SNAPSHOT_MS 50 /* how long a barrier holds up this node's commits for a snapshot */
#define SNAPSHOT_POLL_US 200

typedef struct BarrierState
{
	int worker_pid; /* see worker_claim() */
	Latch *worker;
	pg_atomic_uint64 wanted_lsn;	   /* walsenders: a barrier must follow this LSN */
	pg_atomic_uint64 covered_lsn;	   /* worker: a barrier follows this LSN */
	pg_atomic_uint32 snapshot_waiters; /* walsenders in barrier_move_snapshot() */
	pg_atomic_uint64 paused_number;	   /* worker: the barrier that waits for them, or 0 */
} BarrierState;

static void init_state(void *arg)
{
	BarrierState *state = arg;

	pg_atomic_init_u64(&state->wanted_lsn, InvalidXLogRecPtr);
	pg_atomic_init_u64(&state->covered_lsn, InvalidXLogRecPtr);
	pg_atomic_init_u32(&state->snapshot_waiters, 0);
	pg_atomic_init_u64(&state->paused_number, 0);
}

static DatabaseStates states = {sizeof(BarrierState), init_state};

static BarrierState *barrier_state(void)
{
	return database_state(&states);
}

Size barrier_shmem_size(void)
{
	return database_states_size(&states);
}

void barrier_shmem_init(void *at, bool found)
{
	database_states_init(&states, at, found);
}

static Oid barrier_table(void)
{
	return get_relname_relid("stream_barrier", nodedb_schema_oid());
}

bool barrier_is_installed(void)
{
	return OidIsValid(barrier_table());
}

uint64 barrier_count(void)
{
	bool isnull;

	if (!barrier_is_installed())
		return 0;
	internal_run("SELECT count FROM nodedb.stream_barrier", NULL);
	if (SPI_processed == 0)
		return 0;
	return (uint64) DatumGetInt64(internal_value(0, 1, &isnull));
}

uint64 barrier_watermark_sum(void)
{
	uint64 sum = nodedb_watermark(PLACEMENT_DEFAULT);

	for (NdGroupId group = PLACEMENT_DEFAULT + 1; group <= placement_groups(); group++)
		sum += nodedb_watermark(group);
	return sum;
}

/* ---- committing a barrier ---- */

static void pause_for_snapshots(uint64 number)
{
	BarrierState *state = barrier_state();
	uint64 deadline_ms = monotonic_ms() + SNAPSHOT_MS;

	if (state->worker_pid != MyProcPid)
		return;
	pg_atomic_write_u64(&state->paused_number, number);
	while (pg_atomic_read_u32(&state->snapshot_waiters) > 0 && monotonic_ms() < deadline_ms)
		pg_usleep(SNAPSHOT_POLL_US);
	pg_atomic_write_u64(&state->paused_number, 0);
	pg_memory_barrier();
}

/* This node has committed everything before the barrier, and nothing after it. */
static void at_turn(void *arg)
{
	const NodedbTicket *ticket = &nodedb_tickets[nodedb_my_slot()->ticket % TICKETS];
	uint64 *number = arg;

	for (uint32 i = 0; i < ticket->n_parts; i++)
		*number += ticket_part(ticket, i)->index;
	pause_for_snapshots(*number);
}

void barrier_write(void)
{
	internal_run("INSERT INTO nodedb.stream_barrier AS b VALUES (true, 1)"
				 " ON CONFLICT (id) DO UPDATE SET count = b.count + 1",
				 NULL);
	/* Invariant 1. LOCK TABLE would do the same, but it also waits for every node. */
	parts_include_groups(bms_add_range(NULL, PLACEMENT_DEFAULT, (int) parts_groups()));
	parts_add_placement_key(KEY_REL_ACCESS_SHARE);
	wal_mark_as_barrier();
}

static void write_numbered_barrier(void *number)
{
	barrier_write();
	commit_action_set(at_turn, number, false);
}

uint64 barrier_commit(void)
{
	uint64 number = 0;

	background_begin();
	session_internal(write_numbered_barrier, &number);
	background_commit();
	/* Walsenders read only flushed WAL. */
	XLogFlush(XactLastCommitEnd);
	return number;
}

/* ---- walsenders ---- */

static bool is_wanted(BarrierState *state)
{
	return pg_atomic_read_u64(&state->wanted_lsn) > pg_atomic_read_u64(&state->covered_lsn);
}

static void start_worker(void)
{
	static uint64 next_start_ms = 0;

	if (monotonic_ms() < next_start_ms)
		return;
	next_start_ms = monotonic_ms() + RETRY_MS;
	/* A shutdown waits for the walsender, which would wait for the barrier forever. */
	if (postmaster_status_read() == POSTMASTER_STOPPING)
		ereport(FATAL, (errcode(ERRCODE_ADMIN_SHUTDOWN),
						errmsg("terminating connection because the server is shutting down"),
						errhint("Connect to another node to receive the remaining changes.")));
	(void) worker_start(WORKER_BARRIERS, MyDatabaseId, NULL);
}

void barrier_request(XLogRecPtr lsn)
{
	BarrierState *state = barrier_state();
	bool was_wanted = is_wanted(state);
	uint64 wanted = pg_atomic_read_u64(&state->wanted_lsn);

	while (wanted < lsn && !pg_atomic_compare_exchange_u64(&state->wanted_lsn, &wanted, lsn))
		continue;
	if (!is_wanted(state))
		return;
	if (state->worker == NULL)
		start_worker();
	else if (!was_wanted)
		nodedb_wake(&state->worker);
}

static void stop_waiting(int code, Datum arg)
{
	pg_atomic_fetch_sub_u32(&barrier_state()->snapshot_waiters, 1);
}

static uint64 await_snapshot(void)
{
	BarrierState *state = barrier_state();
	uint64 deadline_ms = monotonic_ms() + nodedb_commit_timeout;

	while (monotonic_ms() < deadline_ms)
	{
		uint64 number = pg_atomic_read_u64(&state->paused_number);

		if (number != 0)
		{
			Snapshot snapshot = read_snapshot_copy(GetLatestSnapshot(), TopTransactionContext);

			pg_memory_barrier();
			if (pg_atomic_read_u64(&state->paused_number) == number)
			{
				read_snapshot_install(NULL, snapshot, 0);
				return number;
			}
		}
		barrier_request(GetXLogInsertRecPtr());
		CHECK_FOR_INTERRUPTS();
		pg_usleep(5L * SNAPSHOT_POLL_US);
	}
	ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
					errmsg("could not get a snapshot of all data groups for the replication slot"),
					errdetail("A data group has no majority, or no background worker was free."),
					errhint("Check nodedb.status(), and try again.")));
}

uint64 barrier_move_snapshot(void)
{
	volatile uint64 number = 0;

	pg_atomic_fetch_add_u32(&barrier_state()->snapshot_waiters, 1);
	PG_ENSURE_ERROR_CLEANUP(stop_waiting, (Datum) 0);
	number = await_snapshot();
	PG_END_ENSURE_ERROR_CLEANUP(stop_waiting, (Datum) 0);
	stop_waiting(0, (Datum) 0);
	return number;
}

/* ---- the worker ---- */

static bool serve_request(void *arg)
{
	XLogRecPtr lsn = GetXLogInsertRecPtr();

	(void) barrier_commit();
	pg_atomic_write_u64(&barrier_state()->covered_lsn, lsn);
	return true;
}

static void sleep_until(uint64 end_ms)
{
	for (uint64 now_ms = monotonic_ms(); now_ms < end_ms; now_ms = monotonic_ms())
		background_sleep((long) (end_ms - now_ms));
}

static void at_exit(int code, Datum arg)
{
	if (barrier_state()->worker_pid != MyProcPid)
		return;
	barrier_state()->worker = NULL;
	worker_leave(&barrier_state()->worker_pid);
}

void nodedb_barriers_main(Oid database, MemoryContext context)
{
	uint64 served_ms = monotonic_ms();
	BarrierState *state = barrier_state();

	worker_claim_or_exit(&state->worker_pid);
	before_shmem_exit(at_exit, (Datum) 0);
	state->worker = MyLatch;
	while (monotonic_ms() < served_ms + IDLE_MS)
	{
		uint64 started_ms;
		uint64 pause_ms;

		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		if (!is_wanted(state))
		{
			background_sleep(RETRY_MS);
			continue;
		}
		started_ms = monotonic_ms();
		pause_ms = background_try(serve_request, NULL, context) ? INTERVAL_MS : RETRY_MS;
		sleep_until(started_ms + pause_ms);
		served_ms = monotonic_ms();
	}
	/* A walsender that has just made a request may have counted on this worker. */
	at_exit(0, (Datum) 0);
	pg_memory_barrier();
	if (is_wanted(state))
		start_worker();
}
