/*
 * copies_in.c: this node gets a copy of another one's tables: who is asked, what is held
 * meanwhile, and when the server begins anew with them.
 *
 *   LOOKING -> BEGUN    a voter that is connected is chosen, who leads least first; the receiver
 *                       is started
 *   BEGUN   -> ASKED    this server can take a copy
 *   ASKED   -> TAKING   the other node sends. Its messages go to the receiver by slots, and are
 *                       answered when that has written them. The seeds come last: from then on all
 *                       members keep their logs
 *   TAKING  -> LEAVING  the copy is ready, shows what the seeds ask for, and all members hold what it
 *                       needs: only then it is sealed. This node's sessions end, and then this
 *                       process, as after an error
 *   any     -> LOOKING  it did not work: after a while, with another node, unless the same error
 *                       repeats (copy/failures.c)
 *
 * What a crash leaves is in receiver.c and takeover.c; here nothing is durable.
 */
#include "raft_worker/copies_internal.h"

#include <signal.h>
#include <unistd.h>

#include "copy/receiver.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/dsm.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "postmaster/postmaster.h"
#include "storage/proc.h"
#include "utils/backend_status.h"
#include "utils/memutils.h"

#define PAUSE_MIN_MS 2000 /* between two attempts; then longer and longer */
#define PAUSE_MAX_MS 60000
#define ASK_MS 5000
#define SILENCE_MS 15000 /* without a message: is the sender still there? */
#define TELL_MS 5000	 /* the session that waits for the copy hears its end */
#define LEADERS_MS 5000	 /* other nodes take over what this one leads */
#define SESSIONS_MS 10000
#define LOOK_MS 50

typedef enum Phase
{
	LOOKING,
	BEGUN,
	ASKED,
	TAKING,
	LEAVING
} Phase;

static Phase phase = LOOKING;
static TimestampTz next_try = 0;
static int pause_ms = PAUSE_MIN_MS;
static NdNodeId last_asked = 0;
static uint64 question = COPY_REQUEST_IDS;
static dsm_segment *segment = NULL;
static BackgroundWorkerHandle *receiver = NULL;
static NodeSeed *seeds = NULL;
static uint32 n_seeds = 0;
static TimestampTz heard_at = 0;
static TimestampTz came_at = 0; /* the last message of the copy */
static TimestampTz leaving_since = 0;
static bool sessions_end = false;
static bool looked = false;
static bool resumed = false;
static bool has_stopped = false; /* the last attempt was not to be followed by another */
static bool goes_on = false;	 /* the copy was under way in the last life of this server */

void copies_wanted(void *ctx, NdGroupId group)
{
	CopyFailure stopped = copy_stopped(NULL, NULL);

	copy_shared->log_needs_copy = true;
	/* A refusal costs no transfer, so it is checked again until the user has removed its cause. */
	if (stopped != COPY_FAILURE_NONE && stopped != COPY_FAILURE_REFUSED)
		return;
	if (pg_atomic_exchange_u32(&copy_shared->wanted, 1) == 0 && stopped == COPY_FAILURE_NONE)
		ereport(LOG, (errmsg("nodedb: this node needs a copy of another node's tables: the "
							 "entries of group %u that it lacks are no longer in any log",
							 group)));
}

/* ---- the slots ---- */

static CopySlot *slots(void)
{
	return dsm_segment_address(segment);
}

static bool make_slots(void)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);

	if (segment == NULL)
		segment = dsm_create(sizeof(CopySlot) * COPY_SLOTS, DSM_CREATE_NULL_IF_MAXSEGMENTS);
	MemoryContextSwitchTo(old);
	if (segment == NULL)
		return false;
	dsm_pin_mapping(segment);
	for (int i = 0; i < COPY_SLOTS; i++)
		pg_atomic_init_u32(&slots()[i].state, COPY_SLOT_FREE);
	copy_shared->in_slots = dsm_segment_handle(segment);
	return true;
}

static void wake_receiver(void)
{
	int procno = copy_shared->receiver_pgprocno;

	if (procno >= 0)
		SetLatch(&ProcGlobal->allProcs[procno].procLatch);
}

void copy_in_message(uint64 request_id, const WireCopyMessage *m, const uint8 *data, size_t len)
{
	bool ours = memcmp(m->key, copy_shared->in_key, sizeof(m->key)) == 0;

	heard_at = came_at = GetCurrentTimestamp();
	/* This server has just started: it may go on with a copy. */
	if (!looked || (!resumed && pg_atomic_read_u32(&copy_shared->wanted)))
	{
		copy_answer(request_id, m, WIRE_COPY_LATER, "");
		return;
	}
	if (!ours || phase == LOOKING || len > sizeof(slots()->data))
	{
		copy_answer(request_id, m, WIRE_COPY_OVER,
					"it did not request this copy, or has canceled it");
		return;
	}
	/* The last answer was lost. */
	if (phase == LEAVING || pg_atomic_read_u32(&copy_shared->in_state) >= COPY_IN_ALL)
	{
		copy_answer(request_id, m, WIRE_COPY_OK, "");
		return;
	}
	for (int i = 0; (phase == TAKING || phase == ASKED) && i < COPY_SLOTS; i++)
	{
		CopySlot *slot = &slots()[i];

		if (pg_atomic_read_u32(&slot->state) != COPY_SLOT_FREE)
			continue;
		slot->request_id = request_id;
		slot->len = (uint32) len;
		memcpy(slot->data, data, len);
		pg_write_barrier();
		pg_atomic_write_u32(&slot->state, COPY_SLOT_TAKEN);
		wake_receiver();
		return;
	}
	copy_answer(request_id, m, WIRE_COPY_LATER, "");
}

static void answer_slots(void)
{
	WireCopyMessage m;

	memcpy(m.key, copy_shared->in_key, sizeof(m.key));
	for (int i = 0; i < COPY_SLOTS; i++)
	{
		CopySlot *slot = &slots()[i];

		if (pg_atomic_read_u32(&slot->state) != COPY_SLOT_DONE)
			continue;
		pg_read_barrier();
		copy_answer(slot->request_id, &m, slot->verdict, slot->text);
		pg_atomic_write_u32(&slot->state, COPY_SLOT_FREE);
	}
}

/* ---- asking ---- */

static void end_attempt(CopyFailure failure, const char *why)
{
	copy_trouble(&copy_shared->in, "%s", why);
	if (copy_shared->in.ended == 0)
		copy_end(&copy_shared->in, COPY_FAILED);
	if (receiver != NULL)
		TerminateBackgroundWorker(receiver);
	if (n_seeds > 0)
		(void) node_hold(rw.node, NULL, 0);
	n_seeds = 0;
	phase = LOOKING;
	copy_keep_memory(false);
	has_stopped = copy_failure_count(failure, why);
	if (has_stopped)
		ereport(WARNING, (errmsg("nodedb has stopped trying to get a copy: %s", why),
						  errhint("Correct the cause, then call nodedb.rebuild().")));
	else
		ereport(LOG, (errmsg("nodedb: could not get a copy yet: %s", why),
					  errdetail("The node will retry.")));
	next_try = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), pause_ms);
	pause_ms = Min(2 * pause_ms, PAUSE_MAX_MS);
}

/* For reasons that pass by themselves. */
static void give_up(const char *fmt, ...) pg_attribute_printf(1, 2);
static void give_up(const char *fmt, ...)
{
	char why[WIRE_COPY_TEXT_MAX];
	va_list args;

	va_start(args, fmt);
	vsnprintf(why, sizeof(why), fmt, args);
	va_end(args);
	end_attempt(COPY_FAILURE_NONE, why);
}

static uint32 leads(NdNodeId node)
{
	uint32 n = 0;

	for (NdGroupId g = 0; g < raft_worker_groups(); g++)
		n += nodedb_groups[g].status.raft.leader == node;
	return n;
}

/* How often a node was asked; room is made by who was asked longest ago. */
static uint32 *times_asked(NdNodeId node)
{
	static struct
	{
		NdNodeId node;
		uint32 times;
	} asked[2 * RAFT_MEMBERS_MAX];
	static uint32 next = 0;

	for (int i = 0; i < lengthof(asked); i++)
		if (asked[i].node == node)
			return &asked[i].times;
	next = (next + 1) % lengthof(asked);
	asked[next].node = node;
	asked[next].times = 0;
	return &asked[next].times;
}

/*
 * Who was asked least often, so that each of them has his turn; of these who leads least. Who is about
 * to leave the cluster may be the last one that has everything: he stays for this (node/donors.c).
 */
static const NodeMember *choose(bool leaving)
{
	const NodeMember *best = NULL;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *m = &nodedb_shared->members[i];

		if (m->node == nodedb_shared->self || m->role != RAFT_VOTER || m->leaving != leaving ||
			!nodedb_shared->member_connected[i])
			continue;
		if (best == NULL || *times_asked(m->node) < *times_asked(best->node) ||
			(*times_asked(m->node) == *times_asked(best->node) &&
			 leads(m->node) < leads(best->node)))
			best = m;
	}
	return best;
}

static void begin(NdNodeId from, CopyStep step)
{
	last_asked = from;
	copy_shared->failure = COPY_FAILURE_NONE;
	copy_begin(&copy_shared->in, from, step);
	pg_atomic_write_u32(&copy_shared->in_state, COPY_IN_BEGUN);
	copy_keep_memory(true);
	if (make_slots() &&
		raft_worker_start_helper("copy receiver", "nodedb_copy_receiver_main", true, 0, &receiver))
		phase = BEGUN;
	else
		give_up("no background worker is available (max_worker_processes)");
}

/* What the last life of this server has left: true, it goes on. */
static bool resume(void)
{
	NdNodeId peer;
	CopyRest rest = receiver_rest(copy_shared->in_key, &peer);

	goes_on = rest == COPY_REST_SOME;
	if (rest != COPY_REST_SOME && rest != COPY_REST_ALL)
		return false;
	begin(peer, COPY_ASKING);
	return true;
}

static void look(void)
{
	const NodeMember *from;
	pid_t pid;

	/* A user has asked again. */
	if (has_stopped && copy_stopped(NULL, NULL) == COPY_FAILURE_NONE)
	{
		has_stopped = false;
		next_try = 0;
		pause_ms = PAUSE_MIN_MS;
	}
	if (GetCurrentTimestamp() < next_try)
		return;
	if (receiver != NULL && GetBackgroundWorkerPid(receiver, &pid) != BGWH_STOPPED)
		return;
	receiver = NULL;
	if (!resumed)
	{
		resumed = true;
		if (resume())
			return;
	}
	if (!copy_queue_is_mine())
	{
		if (copy_shared->in.step != COPY_ASKING)
			copy_begin(&copy_shared->in, 0, COPY_ASKING);
		return;
	}
	goes_on = false;
	from = choose(false);
	if (from == NULL || *times_asked(from->node) > 0)
	{
		const NodeMember *leaves = choose(true);

		if (leaves != NULL &&
			(from == NULL || *times_asked(leaves->node) < *times_asked(from->node)))
			from = leaves;
	}
	if (from == NULL)
	{
		pause_ms = PAUSE_MIN_MS;
		give_up("no other voter of the cluster is connected");
		return;
	}
	++*times_asked(from->node);
	if (!pg_strong_random(copy_shared->in_key, sizeof(copy_shared->in_key)))
		elog(ERROR, "nodedb: could not generate random bytes");
	begin(from->node, COPY_ASKING);
}

static bool receiver_failed(void)
{
	CopyInState state = (CopyInState) pg_atomic_read_u32(&copy_shared->in_state);
	pid_t pid;

	if (state != COPY_IN_FAILED &&
		(state == COPY_IN_SEALED || GetBackgroundWorkerPid(receiver, &pid) != BGWH_STOPPED))
		return false;
	pg_read_barrier();
	if (copy_shared->failure != COPY_FAILURE_NONE)
		end_attempt(copy_shared->failure, copy_shared->attempt_error.message);
	else
		give_up("the copy receiver exited");
	return true;
}

/* For a copy; goes_on: for the one that is under way, and no other. */
static bool put_question(void)
{
	WireCopyMessage m = {.kind = WIRE_COPY_ASK, .node = nodedb_shared->self, .total = goes_on};
	const NodeMember *from = NULL;
	bool put = false;
	NdBuf bytes;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == last_asked)
			from = &nodedb_shared->members[i];
	memcpy(m.key, copy_shared->in_key, sizeof(m.key));
	nd_buf_init(&bytes);
	wire_copy_put(&bytes, &m);
	if (from != NULL && !bytes.failed)
		put = rw.transport->ops->request(rw.transport, from->address, ++question, bytes.data,
										 bytes.len, ASK_MS) == ND_OK;
	nd_buf_free(&bytes);
	return put;
}

static void ask(void)
{
	CopyInState state = (CopyInState) pg_atomic_read_u32(&copy_shared->in_state);

	if (receiver_failed() || state == COPY_IN_BEGUN)
		return;
	copy_forget_refusal();
	/* Every file was here already. */
	if (state >= COPY_IN_ALL)
		phase = TAKING;
	else if (put_question())
		phase = ASKED;
	else
		give_up("could not send a request to node %u", last_asked);
}

bool copies_answer(uint64 request_id, bool ok, const uint8 *data, size_t len)
{
	WireCopyMessage m;
	NdReader rest;

	if (copy_queue_answer(request_id, ok, data, len))
		return true;
	if (request_id <= COPY_REQUEST_IDS || request_id >= 2 * COPY_REQUEST_IDS)
		return false;
	if (request_id != question || (phase != ASKED && phase != TAKING))
		return true;
	if (phase == TAKING)
	{
		if (!ok || wire_copy_get(data, len, &m, &rest) != ND_OK)
			return true;
		if (m.verdict == WIRE_COPY_OVER &&
			pg_atomic_read_u32(&copy_shared->in_state) == COPY_IN_FILES)
			give_up("node %u has stopped sending: %s", last_asked, m.text);
		else if (m.verdict == WIRE_COPY_OK)
			came_at = GetCurrentTimestamp(); /* its checkpoint may take long */
		return true;
	}
	if (!ok)
		give_up("node %u does not answer", last_asked);
	else if (wire_copy_get(data, len, &m, &rest) != ND_OK)
		give_up("node %u runs a version of nodedb that does not support copies", last_asked);
	else if (m.verdict != WIRE_COPY_OK)
		give_up("node %u refused to send a copy: %s", last_asked, m.text);
	else
	{
		phase = TAKING;
		heard_at = came_at = GetCurrentTimestamp();
	}
	return true;
}

/* ---- does it fit the logs? ---- */

static void read_seeds(void)
{
	uint32 n = raft_worker_groups();

	if (seeds != NULL)
		pfree(seeds);
	seeds = MemoryContextAllocZero(TopMemoryContext, sizeof(NodeSeed) * n);
	n_seeds = 0;
	for (NdGroupId g = 1; g < n; g++)
	{
		size_t len;
		char *data = copy_seed_read(COPY_INCOMING, g, &len);

		/* The group is younger than the copy: its log is whole. */
		if (data == NULL)
			continue;
		if (node_seed_read(data, len, &seeds[n_seeds++]) != ND_OK)
			ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
							errmsg("could not read the log state of group %u", g)));
		pfree(data);
	}
}

/*
 * Invariant of copy_checkpoint.h: what the tables show is not below the checkpoint that they are to be
 * continued from.
 */
static bool shows_enough(void)
{
	FILE *file = AllocateFile(COPY_VECTOR_FILE, "r");
	uint32 found = 0;
	unsigned group;
	unsigned long long index;

	while (file != NULL && fscanf(file, "%u %llu", &group, &index) == 2)
		for (uint32 i = 0; i < n_seeds; i++)
			found += seeds[i].group == group && index >= seeds[i].last_commit;
	if (file != NULL)
		FreeFile(file);
	for (uint32 i = 0; i < n_seeds; i++)
		found += seeds[i].last_commit == 0;
	return found >= n_seeds;
}

/*
 * Nobody knows whether it comes back. It is waited for as long as the copy has taken so far: to begin
 * anew with another node costs no more.
 */
static bool sender_is_lost(TimestampTz now)
{
	int64 taken_ms = TimestampDifferenceMilliseconds(copy_shared->in.began, came_at);

	return TimestampDifferenceExceeds(came_at, now,
									  (int) Min(Max(taken_ms, 2 * SILENCE_MS), COPY_PATIENCE_MS));
}

static void follow(void)
{
	static TimestampTz held_at = 0;
	static NdStatus held = ND_BUSY;
	CopyInState state = (CopyInState) pg_atomic_read_u32(&copy_shared->in_state);
	TimestampTz now = GetCurrentTimestamp();

	answer_slots();
	if (receiver_failed())
		return;
	if (state < COPY_IN_ALL)
	{
		/* Is the sender still there? Its network may only be slow. */
		if (TimestampDifferenceExceeds(heard_at, now, SILENCE_MS))
		{
			heard_at = now;
			goes_on = true;
			if (sender_is_lost(now))
				give_up("node %u has sent nothing for %d s", last_asked,
						(int) (TimestampDifferenceMilliseconds(came_at, now) / 1000));
			else
				(void) put_question();
		}
		return;
	}
	pg_read_barrier();
	if (n_seeds == 0)
	{
		read_seeds();
		held = ND_BUSY;
		held_at = 0;
	}
	if (TimestampDifferenceExceeds(held_at, now, TICK_MS))
	{
		held = node_hold(rw.node, seeds, n_seeds);
		held_at = now;
	}
	if (held == ND_COMPACTED)
	{
		end_attempt(COPY_FAILURE_ERROR,
					"the other nodes truncated their logs while the copy was being prepared");
		return;
	}
	if (state == COPY_IN_READY && held == ND_OK)
	{
		if (!shows_enough())
		{
			end_attempt(COPY_FAILURE_ERROR,
						"the copy's tables are older than the state of its logs");
			return;
		}
		pg_atomic_write_u32(&copy_shared->in_state, COPY_IN_APPROVED);
		wake_receiver();
	}
	if (state == COPY_IN_SEALED)
	{
		phase = LEAVING;
		leaving_since = now;
		sessions_end = false;
		node_set_idle(rw.node, true);
	}
}

/* ---- beginning anew ---- */

typedef struct Sessions
{
	int n;			   /* of clients */
	bool caller_waits; /* the one that called join_cluster() or rebuild() has no answer yet */
} Sessions;

static Sessions sessions(bool end)
{
	Sessions s = {0};

	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *b = pg_backend_status(i);

		if (b->st_backendType != B_BACKEND)
			continue;
		s.n++;
		s.caller_waits |= b->st_procpid == copy_shared->caller_pid && b->st_state != STATE_IDLE;
		if (end)
			(void) kill(b->st_procpid, SIGTERM);
	}
	return s;
}

static void leave(void)
{
	static TimestampTz looked_at = 0;
	TimestampTz now = GetCurrentTimestamp();
	uint32 others;
	uint32 voters;

	if (!TimestampDifferenceExceeds(looked_at, now, LOOK_MS))
		return;
	looked_at = now;
	if (!sessions_end)
	{
		/* Another node may be away by now, perhaps for the same reason. */
		if (!copy_others_suffice(&others, &voters) || !copy_queue_is_mine())
			return;
		if ((sessions(false).caller_waits &&
			 !TimestampDifferenceExceeds(leaving_since, now, TELL_MS)) ||
			(leads(nodedb_shared->self) > 0 &&
			 !TimestampDifferenceExceeds(leaving_since, now, LEADERS_MS)))
			return;
		sessions_end = true;
		leaving_since = now;
	}
	/* New ones may have come since the last time. */
	if (sessions(true).n > 0 && !TimestampDifferenceExceeds(leaving_since, now, SESSIONS_MS))
		return;
	ereport(LOG, (errmsg("nodedb: restarting the server with the tables of node %u",
						 copy_shared->in.peer),
				  restart_after_crash ? 0
									  : errhint("Start the server manually, because "
												"restart_after_crash is off.")));
	/*
	 * The postmaster ends all others and starts again; takeover.c exchanges the files in between.
	 */
	proc_exit(2);
}

/* nodedb.auto_rebuild: once in this life, for a refusal stays one. */
static void mend_quarantined(void)
{
	static bool done = false;
	uint32 others;
	uint32 voters;

	if (done || !nodedb_auto_rebuild || copy_stopped(NULL, NULL) != COPY_FAILURE_NONE ||
		pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_QUARANTINED ||
		!copy_others_suffice(&others, &voters))
		return;
	done = true;
	copy_request(false);
	ereport(LOG, (errmsg("nodedb: this node is quarantined and will receive a copy of another "
						 "node's tables"),
				  errhint("See nodedb.copies for the progress.")));
}

/* What the last life of this server has left. */
static void look_around(void)
{
	static bool cleaned = false;
	BackgroundWorkerHandle *cleaner;

	if (!looked && access(COPY_INCOMING, F_OK) == 0)
	{
		const char *abandoned = takeover_abandoned();

		/* Another attempt would restart the server again. */
		if (abandoned != NULL)
			end_attempt(COPY_FAILURE_FINAL, abandoned);
		else
			pg_atomic_write_u32(&copy_shared->wanted, 1);
	}
	looked = true;
	if (cleaned || !pg_atomic_read_u32(&nodedb_shared->caught_up))
		return;
	cleaned = true;
	if (access(COPY_REPLACED, F_OK) == 0)
		(void) raft_worker_start_helper("copy cleaner", "nodedb_copy_cleaner_main", false, 0,
										&cleaner);
}

void copy_in_turn(void)
{
	look_around();
	mend_quarantined();
	if (!pg_atomic_read_u32(&copy_shared->wanted))
		return;
	switch (phase)
	{
		case LOOKING:
			look();
			break;
		case BEGUN:
			ask();
			break;
		case ASKED:
			break;
		case TAKING:
			follow();
			break;
		case LEAVING:
			leave();
			break;
	}
}
