/*
 * adopt_server.c: refuses joins while a server is being adopted or is leaving, and stops the node
 * for nodedb.leave_cluster() and nodedb.abandon_cluster() (adopt_server.h).
 *
 * Invariants:
 * 1. The node and its applier have stopped before the log is removed.
 * 2. A file in the log directory records an abandonment before the node commits anything alone.
 */
#include "adopt_server.h"
#include "copies.h"
#include "state/member/listen_address.h"

#include "node/recovery/recovery.h"
#include "state/member/adoption_state.h"
#include "state/member/databases.h"
#include "state/member/health.h"
#include "util/latch_sleep.h"

#include <fcntl.h>
#include <signal.h>
#include <unistd.h>

#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/fd.h"
#include "storage/ipc.h"

#define POLL_MS 10
#define IDLE_MS 60000

static bool running_is_deferred = false;

bool adopt_defers_state(MemberState state)
{
	if (nodedb_shared->command.kind != COMMAND_ADOPT || adoption_phase() != ADOPTION_ADOPTING)
		return false;
	running_is_deferred = state == MEMBER_RUNNING;
	return state == MEMBER_STARTING || state == MEMBER_RUNNING;
}

/* Until the first metadata record is committed, the cluster supports only the oldest formats. */
static void publish_running(void)
{
	if (!running_is_deferred || nodedb_shared->command.kind == COMMAND_ADOPT ||
		!databases_are_supported())
		return;
	running_is_deferred = false;
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		status_state(MEMBER_RUNNING, "running");
}

bool adopt_refuse_join(const uint8 *request, size_t len, NdBuf *answer)
{
	WireJoinRequest join;
	WireJoinAnswer *refusal;

	if (adoption_phase() == ADOPTION_NONE || wire_decode_join_request(request, len, &join) != ND_OK)
		return false;
	explicit_bzero(&join, sizeof(join));
	refusal = palloc0(sizeof(*refusal));
	refusal->kind = WIRE_JOIN_REFUSED;
	strlcpy(refusal->text,
			adoption_phase() == ADOPTION_ADOPTING
				? "the adoption of the first node has not finished; join when "
				  "nodedb.init_cluster(scope => 'server') has returned there"
				: "that node is leaving its cluster",
			sizeof(refusal->text));
	if (wire_encode_join_answer(refusal, answer) != ND_OK)
		answer->failed = true;
	pfree(refusal);
	return true;
}

/* ---- abandoning ---- */

/* The name keeps a file that a crash has left behind from affecting a later membership. */
static char *abandonment_path(void)
{
	return psprintf("%s/abandoned-%016llx-%u", rw.dir, (unsigned long long) rw.identity.cluster_id,
					rw.identity.node);
}

static void abandon_node(void)
{
	node_abandon(rw.node);
	pg_atomic_write_u32(&adoption_shared->is_abandoned, 1);
}

void adopt_resume_abandonment(void)
{
	if (access(abandonment_path(), F_OK) == 0)
		abandon_node();
}

static NdStatus record_abandonment(void)
{
	int fd = BasicOpenFile(abandonment_path(), O_CREAT | O_WRONLY | PG_BINARY);

	if (fd < 0)
		return errno == ENOSPC ? ND_FULL : ND_IO;
	close(fd);
	return rw.vfs->ops->sync_dir(rw.vfs, rw.dir);
}

static NdStatus continue_abandonment(void)
{
	NdStatus status = ND_OK;

	if (rw.node == NULL)
		return ND_INVALID;
	if (node_failed(rw.node, &status))
		return status;
	if (!adoption_is_abandoned() && (status = record_abandonment()) != ND_OK)
		return status;
	abandon_node();
	adoption_shared->abandonment = node_abandonment(rw.node);
	return ND_OK;
}

/* ---- leaving ---- */

static void sleep_ms(long ms)
{
	latch_sleep(ms, PG_WAIT_EXTENSION);
	if (ShutdownRequestPending)
		proc_exit(1);
}

static void stop_helper(const volatile int *pid_in_shared_memory)
{
	int pid;

	while ((pid = *pid_in_shared_memory) != 0)
	{
		(void) kill(pid, SIGTERM);
		sleep_ms(POLL_MS);
	}
}

static void stop_node(void)
{
	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE)
		status_state(MEMBER_FAILED, "it is leaving its cluster");
	stop_helper(&nodedb_shared->applier_pid);
	stop_helper(&nodedb_shared->guard_pid);
	copies_forget();
	node_destroy(rw.node);
	rw.node = NULL;
	listen_address_pin(false);
	raft_worker_disconnect();
	store_close(rw.store);
	rw.store = NULL;
	pgstat_report_activity(STATE_IDLE, "this server has left its cluster");
}

static bool forget_cluster(bool is_own)
{
	NdStatus status = rw.vfs != NULL ? adopt_remove_log(is_own) : ND_NOMEM;

	if (status == ND_OK && adoption_is_abandoned())
		(void) unlink(abandonment_path());
	if (status == ND_OK && adoption_phase() != ADOPTION_LEAVING && adoption_is_abandoned())
		status_state(MEMBER_FAILED, "it has abandoned its cluster. Hint: " ABANDONED_HINT);
	else if (status == ND_OK)
	{
		pg_atomic_write_u32(&adoption_shared->is_abandoned, 0);
		LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
		nodedb_shared->n_members = 0;
		nodedb_shared->self = 0;
		LWLockRelease(nodedb_shared->status_lock);
		pg_atomic_write_u32(&nodedb_shared->n_groups, 0);
		pg_atomic_write_u32(&nodedb_health->removed, 0);
		pg_atomic_write_u32(&nodedb_health->drained, 0);
		pg_atomic_write_u32(&nodedb_health->drain_refuses, 0);
		status_state(MEMBER_NONE, "not in a cluster");
	}
	adoption_answer(status);
	return status == ND_OK;
}

static bool serve_request(bool is_own)
{
	AdoptionRequest request = adoption_request();

	if (request == ADOPTION_REQUEST_FORGET)
		return forget_cluster(is_own);
	if (request == ADOPTION_REQUEST_STOP)
		adoption_answer(ND_OK);
	if (request == ADOPTION_REQUEST_ABANDON)
		adoption_answer(continue_abandonment());
	return false;
}

bool adopt_turn(void)
{
	publish_running();
	if (likely(adoption_request() == ADOPTION_REQUEST_NONE))
		return false;
	if (rw.node == NULL || adoption_request() == ADOPTION_REQUEST_ABANDON)
		return serve_request(false);
	stop_node();
	for (;;)
	{
		(void) serve_request(true);
		command_refuse("it has left a cluster since the server started");
		sleep_ms(IDLE_MS);
	}
}
