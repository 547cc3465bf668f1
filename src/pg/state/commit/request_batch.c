/*
 * request_batch.c: implements request_batch.h.
 */
#include "request_batch.h"

#include "shmem.h"
#include "util/idle_cores.h"

#include "port/pg_bitutils.h"

#include <unistd.h>

#define SESSIONS_PER_REQUEST 3
#define REQUESTS_MIN 3 /* a smaller batch saves too little */
#define JUDGED_BATCHES 16
#define JUDGED_REQUESTS_MIN 40 /* one transaction at a time gives a batch a read and a commit */
#define PAUSE_TICKS 25

/* Sessions and the worker write both fields. */
typedef struct SharedBatch
{
	pg_atomic_uint32 missing;  /* requests until the open batch is full; 0: none is open */
	pg_atomic_uint64 sessions; /* that have made a request in this tick, hashed to one bit each */
} SharedBatch;

static SharedBatch *shared;

/* Private to the raft worker. */
static struct
{
	int next_size;
	int open_size;
	uint64 due_ms;
	int queued_processes; /* smoothed */
	int pause_ticks;
	int batch_count; /* batches with requests since the last judgment */
	int request_count;
} batch;

Size request_batch_shmem_size(void)
{
	return sizeof(SharedBatch);
}

void request_batch_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	pg_atomic_init_u32(&shared->missing, 0);
	pg_atomic_init_u64(&shared->sessions, 0);
}

/* ---- sessions ---- */

static bool fill_places(uint32 count)
{
	uint32 missing;

	pg_memory_barrier();
	missing = pg_atomic_read_u32(&shared->missing);
	do
	{
		if (missing == 0)
			return false;
	} while (
		!pg_atomic_compare_exchange_u32(&shared->missing, &missing, missing - Min(missing, count)));
	if (missing <= count)
		nodedb_wake(&nodedb_shared->raft_latch);
	return true;
}

bool request_batch_join(void)
{
	uint64 bit = UINT64CONST(1) << (pg_procno(MyProc) % 64);

	if ((pg_atomic_read_u64(&shared->sessions) & bit) == 0)
		(void) pg_atomic_fetch_or_u64(&shared->sessions, bit);
	return fill_places(1);
}

bool request_batch_hurry(void)
{
	return fill_places(PG_UINT32_MAX);
}

/* ---- raft worker ---- */

/* The kernel counts the whole machine's processes, so compare them with all of its cores. */
static int count_queued_processes(void)
{
	static int machine_cores = 0;

	if (machine_cores == 0)
		machine_cores = Max((int) sysconf(_SC_NPROCESSORS_ONLN), idle_cores_usable());
	return Max(0, idle_cores_usable() - idle_cores_count() - machine_cores);
}

void request_batch_tick(void)
{
	int size = pg_popcount64(pg_atomic_exchange_u64(&shared->sessions, 0)) / SESSIONS_PER_REQUEST;

	batch.next_size = 0;
	if (batch.pause_ticks > 0)
		batch.pause_ticks--;
	else if (size >= REQUESTS_MIN)
	{
		batch.queued_processes = (batch.queued_processes + count_queued_processes()) / 2;
		batch.next_size = Min(size, batch.queued_processes);
	}
}

static void judge_batch(int request_count)
{
	batch.request_count += request_count;
	if (request_count == 0 || ++batch.batch_count < JUDGED_BATCHES)
		return;
	if (batch.request_count < JUDGED_REQUESTS_MIN)
	{
		batch.pause_ticks = PAUSE_TICKS;
		batch.next_size = 0;
	}
	batch.batch_count = batch.request_count = 0;
}

void request_batch_check(uint64 now_ms)
{
	if (batch.due_ms == 0 || (now_ms < batch.due_ms && pg_atomic_read_u32(&shared->missing) > 0))
		return;
	batch.due_ms = 0;
	judge_batch(batch.open_size - (int) pg_atomic_exchange_u32(&shared->missing, 0));
}

void request_batch_open(uint64 now_ms)
{
	if (batch.due_ms != 0 || batch.next_size < REQUESTS_MIN)
		return;
	batch.open_size = batch.next_size;
	batch.due_ms = now_ms + Min(1 + batch.open_size / 2, REQUEST_BATCH_MS);
	pg_atomic_write_u32(&shared->missing, (uint32) batch.open_size);
}

uint64 request_batch_due_ms(void)
{
	return batch.due_ms;
}
