/*
 * worker.c: the background worker "nodedb sessions", which runs the commands that the raft worker
 * cannot run (commands.h).
 *
 * It connects to no database, and so reads only the shared catalogs. The raft worker starts it
 * whenever a job is posted and it is not running, so it can exit at any time. An error ends it, and
 * the raft worker then fails the job.
 */
#include "commands.h"

#include "state/worker/background.h"
#include "util/monotonic.h"

#include "miscadmin.h"

#define IDLE_MS 1000

/* Returns false if there is no job. The box does not change while it is TAKEN. */
static bool run_job(Box *job)
{
	static NdBuf reply;
	CallRequest request = {0};
	CallStatus status;
	bool is_posted;

	LWLockAcquire(&job->lock, LW_EXCLUSIVE);
	job->latch = MyLatch;
	is_posted = job->state == BOX_POSTED;
	if (is_posted)
		job->state = BOX_TAKEN;
	LWLockRelease(&job->lock);
	if (!is_posted)
		return false;

	request.from = job->call.node;
	request.command = job->call.command;
	nd_reader_init(&request.body, job->bytes, job->len);
	nd_buf_reset(&reply);
	background_begin();
	status = call_commands[request.command].handler(&request, &reply);
	background_commit();
	(void) mailbox_finish(job, reply.failed ? CALL_FAILED : status, reply.data, reply.len);
	nodedb_wake(&nodedb_shared->raft_latch);
	return true;
}

void nodedb_sessions_main(Oid database, MemoryContext context)
{
	for (uint64 busy_ms = monotonic_ms(); monotonic_ms() < busy_ms + IDLE_MS;)
	{
		if (run_job(mailbox_box(mailbox_slot_count())))
			busy_ms = monotonic_ms();
		else
			background_sleep(IDLE_MS);
	}
}
