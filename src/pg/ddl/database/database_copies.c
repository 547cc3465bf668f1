/*
 * database_copies.c: has every node's builder copy the template (database_copies.h).
 *
 * Invariants:
 * 1. A node is asked to start only when the builders of all nodes with lower IDs have their worker
 *    slots and locks. So two commands cannot wait for each other.
 * 2. The origin's own node is never left out of a copy.
 */
#include "database_copies.h"

#include "state/member/mailbox.h"
#include "state/member/serving.h"
#include "state/worker/database_builders.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "utils/memutils.h"

#define POLL_FIRST_MS 2
#define POLL_LAST_MS 100
#define POLL_FRACTION 20 /* of the time that has passed */

typedef struct Peer
{
	NdNodeId node;
	char name[ND_NAME_MAX];
	BuilderState state; /* QUEUED before the first request; NOT_SERVING if it is left out */
	uint64 lacks_worker_since_ms;
	BuilderError error;
} Peer;

struct Copies
{
	Oid database;
	const char *command;
	uint32 peer_count;
	Peer peers[RAFT_MEMBERS_MAX];
};

static int compare_peers(const void *a, const void *b)
{
	NdNodeId first = ((const Peer *) a)->node;
	NdNodeId second = ((const Peer *) b)->node;

	return (first > second) - (first < second);
}

static bool is_hold(const Copies *copies)
{
	return strcmp(copies->command, BUILDER_HOLD) == 0;
}

Copies *database_copies_plan(Oid database, const char *command)
{
	Copies *copies = palloc0(sizeof(Copies));

	if (strlen(command) >= BUILDER_COMMAND_BYTES)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("options of CREATE DATABASE are too long"),
				 errdetail("The command must be shorter than %d bytes.", BUILDER_COMMAND_BYTES)));
	copies->database = database;
	copies->command = command;
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *member = &nodedb_shared->members[i];
		Peer *peer = &copies->peers[copies->peer_count];

		if (member->witness || (is_hold(copies) && member->node == nodedb_shared->self))
			continue;
		*peer = (Peer){.node = member->node, .state = BUILDER_QUEUED};
		strlcpy(peer->name, member->name, sizeof(peer->name));
		copies->peer_count++;
	}
	LWLockRelease(nodedb_shared->status_lock);
	qsort(copies->peers, copies->peer_count, sizeof(Peer), compare_peers);
	return copies;
}

Copies *database_copies_plan_hold(Oid database)
{
	/* A move commits in the middle of its statement. */
	MemoryContext caller =
		MemoryContextSwitchTo(PortalContext != NULL ? PortalContext : CurrentMemoryContext);
	Copies *holds = database_copies_plan(database, BUILDER_HOLD);

	MemoryContextSwitchTo(caller);
	return holds;
}

/* ---- one node ---- */

static void set_error(Peer *peer, int sqlerrcode, const char *message, const char *detail)
{
	peer->state = BUILDER_FAILED;
	peer->error = (BuilderError){.sqlerrcode = sqlerrcode};
	strlcpy(peer->error.message, message, sizeof(peer->error.message));
	strlcpy(peer->error.detail, detail, sizeof(peer->error.detail));
}

static void read_reply(Peer *peer, NdReader *reply)
{
	peer->state = nd_read_u8(reply);
	if (peer->state == BUILDER_FAILED)
	{
		peer->error.sqlerrcode = (int) nd_read_u32(reply);
		(void) nd_read_text(reply, peer->error.message, sizeof(peer->error.message));
		(void) nd_read_text(reply, peer->error.detail, sizeof(peer->error.detail));
		(void) nd_read_text(reply, peer->error.hint, sizeof(peer->error.hint));
	}
	if (reply->failed || peer->state > BUILDER_NOT_SERVING)
		set_error(peer, ERRCODE_PROTOCOL_VIOLATION, "the node sent an invalid reply", "");
}

static void send_request(const Copies *copies, Peer *peer, BuilderRequest kind)
{
	NodeCall call = {.command = CALL_DATABASE_BUILDER,
					 .node = peer->node,
					 .timeout_ms = (uint32) serving_patience_ms(),
					 .needs_connection = true};
	NdBuf *request = mailbox_begin();
	const char *failure;
	NdReader reply;

	nd_buf_u8(request, kind);
	nd_buf_u32(request, copies->database);
	nd_buf_u32(request, (uint32) MyProcPid);
	if (kind == BUILDER_START)
	{
		nd_buf_text(request, copies->command);
		peer->state = BUILDER_STARTING; /* in case the call is canceled */
	}
	failure = mailbox_call(call, request->len > MAILBOX_SMALL_BYTES, &reply);
	if (failure != NULL)
		set_error(peer, ERRCODE_CANNOT_CONNECT_NOW, "could not reach the node", failure);
	else
		read_reply(peer, &reply);
}

static bool is_waiting(const Peer *peer)
{
	return peer->state == BUILDER_QUEUED || peer->state == BUILDER_NO_WORKER;
}

static void limit_wait_for_worker(Peer *peer)
{
	if (peer->state != BUILDER_NO_WORKER)
		peer->lacks_worker_since_ms = 0;
	else if (peer->lacks_worker_since_ms == 0)
		peer->lacks_worker_since_ms = monotonic_ms();
	else if (monotonic_ms() - peer->lacks_worker_since_ms > (uint64) nodedb_commit_timeout)
		set_error(peer, ERRCODE_CONFIGURATION_LIMIT_EXCEEDED, "no background worker slot is free",
				  "All of the node's max_worker_processes slots are in use.");
}

static void update_peer(const Copies *copies, Peer *peer)
{
	const BuilderError *error = &peer->error;

	if (peer->state == BUILDER_NOT_SERVING)
		return;
	send_request(copies, peer, is_waiting(peer) ? BUILDER_START : BUILDER_POLL);
	limit_wait_for_worker(peer);
	if (peer->state != BUILDER_FAILED)
		return;
	/* The node is down or has not caught up. The commit checks that a majority remains. */
	if (error->sqlerrcode == ERRCODE_CANNOT_CONNECT_NOW && peer->node != nodedb_shared->self)
	{
		peer->state = BUILDER_NOT_SERVING;
		return;
	}
	ereport(ERROR,
			(errcode(error->sqlerrcode),
			 errmsg(is_hold(copies) ? "could not lock the database on node \"%s\": %s"
									: "could not create the database on node \"%s\": %s",
					peer->name, error->message),
			 errdetail("%s%sNothing has been changed on any node.", error->detail,
					   error->detail[0] != '\0' ? "\n" : ""),
			 errhint("%s", error->hint[0] != '\0' ? error->hint
												  : "Fix the cause on that node, or drain or stop "
													"the node, and then retry the command.")));
}

/* ---- all nodes ---- */

/* Returns READY if all copies are, NONE if one is lost, and otherwise COPYING. */
static BuilderState update_peers(Copies *copies)
{
	BuilderState result = BUILDER_READY;
	bool includes_self = is_hold(copies);

	for (Peer *peer = copies->peers; peer < copies->peers + copies->peer_count; peer++)
	{
		update_peer(copies, peer);
		if (peer->state == BUILDER_NONE)
			return BUILDER_NONE;
		if (is_waiting(peer) || peer->state == BUILDER_STARTING)
			return BUILDER_COPYING;
		if (peer->state == BUILDER_COPYING)
			result = BUILDER_COPYING;
		includes_self |= peer->node == nodedb_shared->self;
	}
	return includes_self ? result : BUILDER_NONE;
}

bool database_copies_make(Copies *copies)
{
	uint64 began_ms = monotonic_ms();
	BuilderState state;

	while ((state = update_peers(copies)) == BUILDER_COPYING)
		latch_sleep(
			(long) Min(POLL_FIRST_MS + (monotonic_ms() - began_ms) / POLL_FRACTION, POLL_LAST_MS),
			PG_WAIT_EXTENSION);
	return state == BUILDER_READY;
}

bool database_copies_confirm(Copies *copies)
{
	return update_peers(copies) == BUILDER_READY;
}

void database_copies_abandon(Copies *copies)
{
	HOLD_INTERRUPTS();
	for (Peer *peer = copies->peers; peer < copies->peers + copies->peer_count; peer++)
	{
		if (peer->state != BUILDER_NOT_SERVING && !is_waiting(peer))
			send_request(copies, peer, BUILDER_STOP);
		peer->state = BUILDER_QUEUED;
	}
	RESUME_INTERRUPTS();
}
