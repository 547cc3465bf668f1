/*
 * calls.c: makes the calls in the mailbox, and has other nodes' requests served.
 *
 * The worker (call/worker.c) has one job at a time. Other requests wait in the driver.
 *
 * Invariants:
 * 1. Nothing here waits, reads a catalog or raises an error once the node runs.
 * 2. A request becomes a job at most once. If its job's result is gone, the request fails.
 */
#include "worker.h"

#include "lock_host.h"

#include "call/commands.h"
#include "node/placement/healing.h"
#include "state/worker/database_builders.h"
#include "state/worker/workers.h"

#include "miscadmin.h"

#define START_INTERVAL_MS 100 /* between attempts to start the worker */
#define START_ATTEMPTS 20	  /* a job fails after so many have found no free worker slot */

static NodeCalls *calls;

static Box *job;
static uint64 job_number;  /* CallRequest.progress of the latest job's request */
static BoxState job_state; /* as of the start of this iteration, or since then set here */

static BackgroundWorkerHandle *worker;
static uint64 start_ms; /* of the next attempt */
static int failed_starts;

/* ---- this node's calls ---- */

static void finish_call(void *ctx, uint32_t slot, CallStatus status, const uint8_t *reply,
						size_t len)
{
	Box *box = mailbox_box(slot);

	if (mailbox_finish(box, status, reply, len))
		SetLatch(box->latch);
}

static void collect_call(uint32 slot)
{
	Box *box = mailbox_box(slot);
	CallStatus status = CALL_LATER;

	LWLockAcquire(&box->lock, LW_EXCLUSIVE);
	if (box->state == BOX_FREE)
		node_call_cancel(calls, slot);
	else if (box->state == BOX_POSTED)
	{
		box->state = BOX_TAKEN;
		status = node_call(calls, slot, box->call, box->bytes, box->len);
	}
	LWLockRelease(&box->lock);
	if (status != CALL_LATER)
		finish_call(NULL, slot, status, NULL, 0);
}

/* ---- jobs ---- */

static void set_job_state(BoxState state)
{
	LWLockAcquire(&job->lock, LW_EXCLUSIVE);
	job->state = job_state = state;
	LWLockRelease(&job->lock);
}

/* The worker reads and writes the job's contents only while the job is TAKEN. */
static CallStatus serve_by_worker(CallRequest *request, NdBuf *reply)
{
	if (request->progress == 0 && nd_reader_left(&request->body) > job->capacity)
		return CALL_UNSUPPORTED;
	if (request->progress == 0 && job_state == BOX_FREE)
	{
		request->progress = ++job_number;
		job->call = (NodeCall){.command = request->command, .node = request->from};
		job->len = nd_reader_left(&request->body);
		if (job->len > 0)
			memcpy(job->bytes, request->body.p, job->len);
		set_job_state(BOX_POSTED);
		nodedb_wake(&job->latch);
	}
	if (request->progress != 0 && (request->progress != job_number || job_state == BOX_FREE))
		return CALL_FAILED;
	if (request->progress == 0 || job_state != BOX_DONE)
		return CALL_LATER;
	nd_buf_bytes(reply, job->bytes, job->len);
	return job->status;
}

static CallStatus serve_request(void *ctx, CallRequest *request, NdBuf *reply)
{
	if (request->command >= CALL_COMMANDS)
		return CALL_UNSUPPORTED;
	if (request->command == CALL_GROUP_SIZES)
		return node_serve_group_sizes(rw.node, request, reply);
	if (call_commands[request->command].server == SERVED_BY_WORKER)
		return serve_by_worker(request, reply);
	return call_commands[request->command].handler(request, reply);
}

/* Returns false if no worker slot has been free for too long. */
static bool start_worker(uint64 now_ms)
{
	if (now_ms >= start_ms)
	{
		if (now_ms > start_ms + (uint64) START_ATTEMPTS * START_INTERVAL_MS)
			failed_starts = 0;
		start_ms = now_ms + START_INTERVAL_MS;
		if (worker_start(WORKER_SESSIONS, InvalidOid, &worker))
			failed_starts = 0;
		else
			failed_starts++;
	}
	return failed_starts < START_ATTEMPTS;
}

/* Update job_state, and see to it that the job has a worker or fails. */
static void follow_job(uint64 now_ms)
{
	bool has_worker =
		worker_is_running(&worker); /* first, because it may finish the job and exit */

	LWLockAcquire(&job->lock, LW_SHARED);
	job_state = job->state;
	LWLockRelease(&job->lock);
	if (has_worker || job_state == BOX_DONE || (job_state == BOX_POSTED && start_worker(now_ms)))
		return;
	job->status = job_state == BOX_POSTED ? CALL_NO_WORKER : CALL_FAILED;
	job->len = 0;
	set_job_state(BOX_DONE);
}

/* ---- the loop ---- */

void calls_start(void)
{
	CallHost host = {serve_request, finish_call, NULL, mailbox_slot_count()};

	job = mailbox_box(mailbox_slot_count());
	calls = node_calls_create(rw.node, &host);
	if (calls == NULL)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
}

bool calls_turn(uint64 now_ms)
{
	bool had_job = job_state != BOX_FREE;
	bool is_behind;

	mailbox_collect(collect_call);
	lock_host_take_events(); /* a call must not overtake its anchor (locks/drawn.c) */
	if (had_job)
		follow_job(now_ms);
	is_behind = node_calls_work(calls);
	database_builders_watch();
	/* A result has been sent by now, unless its caller has given up. */
	if (job_state == BOX_DONE)
		set_job_state(BOX_FREE);
	/* Come back at once, to start the worker or to post the next job. */
	if (had_job != (job_state != BOX_FREE))
		SetLatch(MyLatch);
	return is_behind;
}
