/*
 * copies_in.c: the state machine of a node that receives a copy of another node's tables. It
 * chooses the donor, has the logs retained, and restarts the server with the copy.
 *
 *   CHOOSING -> BEGUN       A connected voter is chosen as the donor, and the receiver is started.
 *   BEGUN -> ASKED          This server can accept a copy, and has requested it.
 *   ASKED -> RECEIVING      The donor is sending. Its messages reach the receiver through slots,
 *                           and are answered once the receiver has written them. The copy
 *                           checkpoints come last, and from then on all members retain their logs.
 *   RECEIVING -> RESTARTING The copy is ready and covers its checkpoints, and all members retain
 *                           the entries that it needs. Only then is it sealed. The sessions are
 *                           terminated, and this process exits as if it had crashed.
 *   any -> CHOOSING         The attempt failed. After a delay the node tries another donor, unless
 *                           the same error repeats (copy/failures.c).
 *
 * While it is CHOOSING, the node stops waiting for a copy if the missing entries arrive after all.
 *
 * No state in this file is durable. copy/receiver.c and copy/takeover.c describe crash recovery.
 */
#include "raft_worker/copies_internal.h"
#include "raft_worker/locks.h"
#include "util/latch_sleep.h"
#include "util/malloc_policy.h"

#include <signal.h>
#include <unistd.h>

#include "operate/copy/receiver.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/dsm.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "postmaster/postmaster.h"
#include "storage/proc.h"
#include "state/applier/stuck.h"
#include "state/member/damage.h"
#include "state/member/node_keys.h"
#include "state/worker/workers.h"
#include "utils/backend_status.h"
#include "utils/memutils.h"

#define PAUSE_MIN_MS 2000 /* between two attempts; doubles after each failure */
#define PAUSE_MAX_MS 60000
#define ASK_MS 5000
#define SILENCE_MS 15000 /* without a message, before checking on the sender */
#define CALLER_MS 5000	 /* for the waiting session to get its result */
#define LEADERS_MS 5000	 /* for other nodes to take over leadership */
#define SESSIONS_MS 10000
#define POLL_MS 50

typedef enum Phase
{
	CHOOSING,
	BEGUN,
	ASKED,
	RECEIVING,
	RESTARTING
} Phase;

static Phase phase = CHOOSING;
static TimestampTz next_try = 0;
static int pause_ms = PAUSE_MIN_MS;
static NdNodeId last_asked = 0;
static uint64 last_request_id = COPY_REQUEST_IDS;
static dsm_segment *segment = NULL;
static BackgroundWorkerHandle *receiver = NULL;
static NodeCopyCheckpoint *seeds = NULL;
static uint32 n_seeds = 0;
static TimestampTz contact_at = 0;
static TimestampTz received_at = 0; /* the last message of the copy */
static TimestampTz restarting_since = 0;
static bool sessions_end = false;
static bool leftovers_checked = false;
static bool resumed = false;
static bool has_stopped = false; /* retries stopped after the last attempt */
static bool continuing = false;	 /* requests refer to a copy in progress, not a new one */
static bool is_for_room = false; /* the copy is wanted only because this node lacks disk space */
/* For each data group: the first entry that its leader could not send, or 0. */
static uint64 missing_index[ENTRY_GROUPS_MAX + 1];

void copies_wanted(void *ctx, NdGroupId group)
{
	CopyFailure stopped = copy_stopped(NULL, NULL);

	missing_index[group] = store_last_index(rw.store, group) + 1;
	copy_shared->log_needs_copy = true;
	locks_log_has_gap(group);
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

	contact_at = received_at = GetCurrentTimestamp();
	/* This server has just started, and may still resume an earlier copy. */
	if (!leftovers_checked || (!resumed && pg_atomic_read_u32(&copy_shared->wanted)))
	{
		copy_answer(request_id, m, WIRE_COPY_LATER, "");
		return;
	}
	if (!ours || phase == CHOOSING || len > sizeof(slots()->data))
	{
		copy_answer(request_id, m, WIRE_COPY_OVER,
					"it did not request this copy, or has canceled it");
		return;
	}
	/* The last answer was lost. */
	if (phase == RESTARTING || pg_atomic_read_u32(&copy_shared->in_state) >= COPY_IN_ALL)
	{
		copy_answer(request_id, m, WIRE_COPY_OK, "");
		return;
	}
	for (int i = 0; (phase == RECEIVING || phase == ASKED) && i < COPY_SLOTS; i++)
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

/* ---- requesting a copy ---- */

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
	phase = CHOOSING;
	copy_shared->discards_tables = false;
	malloc_keep_memory(false);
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

/* End the attempt because of a transient failure. */
static void fail_attempt(const char *fmt, ...) pg_attribute_printf(1, 2);
static void fail_attempt(const char *fmt, ...)
{
	char why[WIRE_COPY_TEXT_MAX];
	va_list args;

	va_start(args, fmt);
	vsnprintf(why, sizeof(why), fmt, args);
	va_end(args);
	end_attempt(COPY_FAILURE_NONE, why);
}

static uint32 groups_led_by(NdNodeId node)
{
	uint32 n = 0;

	for (NdGroupId g = 0; g < raft_worker_groups(); g++)
		n += nodedb_groups[g].status.raft.leader == node;
	return n;
}

/* Return the counter of requests to a node. The oldest counter is reused for a new node. */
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
 * Choose the connected voter that was asked least often, so that every voter is tried. Among those,
 * prefer the one that leads the fewest groups. `leaving` selects the members that are leaving the
 * cluster: one of them may be the last eligible donor, and then it stays until the copy is done
 * (node/donors.c). A copy needs a direct link.
 */
static const NodeMember *choose_donor(bool leaving)
{
	const NodeMember *best = NULL;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *m = &nodedb_shared->members[i];

		if (m->node == nodedb_shared->self || m->role != RAFT_VOTER || m->leaving != leaving ||
			m->witness || !nodedb_shared->member_connected[i] || node_keys->links[i].via != 0)
			continue;
		if (best == NULL || *times_asked(m->node) < *times_asked(best->node) ||
			(*times_asked(m->node) == *times_asked(best->node) &&
			 groups_led_by(m->node) < groups_led_by(best->node)))
			best = m;
	}
	return best;
}

static void begin_attempt(NdNodeId from, CopyStep step)
{
	last_asked = from;
	copy_shared->failure = COPY_FAILURE_NONE;
	copy_shared->has_new_request = false;
	/* A crash may have interrupted the discarding. */
	copy_shared->discards_tables =
		damage_tables_are_discarded() || (copy_queue_is_mine() && copy_room_may_discard());
	copy_begin(&copy_shared->in, from, step);
	pg_atomic_write_u32(&copy_shared->in_state, COPY_IN_BEGUN);
	malloc_keep_memory(true);
	if (make_slots() && worker_start(WORKER_COPY_RECEIVER, InvalidOid, &receiver))
		phase = BEGUN;
	else
		fail_attempt("no background worker is available (max_worker_processes)");
}

/*
 * Resume a copy that was in progress before the server restarted. Returns false if there is none.
 */
static bool resume_attempt(void)
{
	NdNodeId peer;
	CopyRest rest = receiver_rest(copy_shared->in_key, &peer);

	continuing = rest == COPY_REST_SOME;
	if (rest != COPY_REST_SOME && rest != COPY_REST_ALL)
		return false;
	begin_attempt(peer, COPY_ASKING);
	return true;
}

static void try_next_donor(void)
{
	const NodeMember *from;

	/* A user has requested a copy again. */
	if (has_stopped && copy_stopped(NULL, NULL) == COPY_FAILURE_NONE)
	{
		has_stopped = false;
		next_try = 0;
		pause_ms = PAUSE_MIN_MS;
	}
	if (GetCurrentTimestamp() < next_try)
		return;
	if (worker_is_running(&receiver))
		return;
	if (!resumed)
	{
		resumed = true;
		if (resume_attempt())
			return;
	}
	if (!copy_queue_is_mine())
	{
		if (copy_shared->in.step != COPY_ASKING)
			copy_begin(&copy_shared->in, 0, COPY_ASKING);
		return;
	}
	continuing = false;
	from = choose_donor(false);
	if (from == NULL || *times_asked(from->node) > 0)
	{
		const NodeMember *leaves = choose_donor(true);

		if (leaves != NULL &&
			(from == NULL || *times_asked(leaves->node) < *times_asked(from->node)))
			from = leaves;
	}
	if (from == NULL)
	{
		pause_ms = PAUSE_MIN_MS;
		fail_attempt("no other voter of the cluster is connected");
		return;
	}
	++*times_asked(from->node);
	if (!pg_strong_random(copy_shared->in_key, sizeof(copy_shared->in_key)))
		elog(ERROR, "nodedb: could not generate random bytes");
	begin_attempt(from->node, COPY_ASKING);
}

static bool receiver_failed(void)
{
	CopyInState state = (CopyInState) pg_atomic_read_u32(&copy_shared->in_state);

	if (state != COPY_IN_FAILED && (state == COPY_IN_SEALED || worker_is_running(&receiver)))
		return false;
	pg_read_barrier();
	if (copy_shared->failure != COPY_FAILURE_NONE)
		end_attempt(copy_shared->failure, copy_shared->attempt_error.message);
	else
		fail_attempt("the copy receiver exited");
	return true;
}

/* Request a copy. If `continuing` is set, request only the copy that is already in progress. */
static bool send_request(void)
{
	WireCopyMessage m = {.kind = WIRE_COPY_ASK, .node = nodedb_shared->self, .total = continuing};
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
		put = rw.transport->ops->request(rw.transport, from->address, ++last_request_id, bytes.data,
										 bytes.len, ASK_MS) == ND_OK;
	nd_buf_free(&bytes);
	return put;
}

static void request_when_ready(void)
{
	CopyInState state = (CopyInState) pg_atomic_read_u32(&copy_shared->in_state);

	if (receiver_failed() || state == COPY_IN_BEGUN)
		return;
	copy_forget_refusal();
	/* All files had already been received. */
	if (state >= COPY_IN_ALL)
		phase = RECEIVING;
	else if (send_request())
		phase = ASKED;
	else
		fail_attempt("could not send a request to node %u", last_asked);
}

bool copies_answer(uint64 request_id, bool ok, const uint8 *data, size_t len)
{
	WireCopyMessage m;
	NdReader rest;

	if (copy_queue_answer(request_id, ok, data, len))
		return true;
	if (request_id <= COPY_REQUEST_IDS || request_id >= 2 * COPY_REQUEST_IDS)
		return false;
	if (request_id != last_request_id || (phase != ASKED && phase != RECEIVING))
		return true;
	if (phase == RECEIVING)
	{
		if (!ok || wire_copy_get(data, len, &m, &rest) != ND_OK)
			return true;
		if (m.verdict == WIRE_COPY_OVER &&
			pg_atomic_read_u32(&copy_shared->in_state) == COPY_IN_FILES)
			fail_attempt("node %u has stopped sending: %s", last_asked, m.text);
		else if (m.verdict == WIRE_COPY_OK)
			received_at = GetCurrentTimestamp(); /* its checkpoint may take long */
		return true;
	}
	if (!ok)
		fail_attempt("node %u does not answer", last_asked);
	else if (wire_copy_get(data, len, &m, &rest) != ND_OK)
		fail_attempt("node %u runs a version of nodedb that does not support copies", last_asked);
	else if (m.verdict != WIRE_COPY_OK)
		fail_attempt("node %u refused to send a copy: %s", last_asked, m.text);
	else
	{
		phase = RECEIVING;
		contact_at = received_at = GetCurrentTimestamp();
	}
	return true;
}

/* ---- matching the copy with the logs ---- */

static void read_seeds(void)
{
	uint32 n = raft_worker_groups();

	if (seeds != NULL)
		pfree(seeds);
	seeds = MemoryContextAllocZero(TopMemoryContext, sizeof(NodeCopyCheckpoint) * n);
	n_seeds = 0;
	for (NdGroupId g = 1; g < n; g++)
	{
		size_t len;
		char *data = copy_seed_read(COPY_INCOMING, g, &len);

		/* The group was created after the copy, so its log is complete. */
		if (data == NULL)
			continue;
		if (node_copy_checkpoint_read(data, len, &seeds[n_seeds++]) != ND_OK)
			ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
							errmsg("could not read the log state of group %u", g)));
		pfree(data);
	}
}

/* Only the recovered copy shows which groups the donor was loading when its backup ended. */
static void mark_unready_groups(void)
{
	FILE *file = AllocateFile(COPY_UNREADY_FILE, "r");
	unsigned group;

	if (file == NULL)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not open file \"%s\": %m", COPY_UNREADY_FILE)));
	while (fscanf(file, "%u", &group) == 1)
		for (uint32 i = 0; i < n_seeds; i++)
			seeds[i].lacks_rows |= seeds[i].group == group;
	FreeFile(file);
}

/* Whether the copied tables contain this entry. Index 0 stands for no entry. */
static bool has_entry(NdGroupId wanted_group, uint64 wanted_index)
{
	FILE *file = AllocateFile(COPY_VECTOR_FILE, "r");
	bool found = wanted_index == 0;
	unsigned group;
	unsigned long long index;

	while (file != NULL && fscanf(file, "%u %llu", &group, &index) == 2)
		found |= group == wanted_group && index >= wanted_index;
	if (file != NULL)
		FreeFile(file);
	return found;
}

/*
 * Check the invariant of copy_checkpoint.h: the copied tables contain everything up to the
 * checkpoint from which the log will continue.
 */
static bool covers_checkpoints(void)
{
	for (uint32 i = 0; i < n_seeds; i++)
		if (!has_entry(seeds[i].group, seeds[i].last_commit))
			return false;
	return true;
}

/*
 * A silent sender may or may not return. Wait for it as long as the copy has taken so far, because
 * starting over with another donor would cost no more than that.
 */
static bool sender_is_lost(TimestampTz now)
{
	int64 taken_ms = TimestampDifferenceMilliseconds(copy_shared->in.began, received_at);

	return TimestampDifferenceExceeds(received_at, now,
									  (int) Min(Max(taken_ms, 2 * SILENCE_MS), COPY_PATIENCE_MS));
}

/*
 * While the cluster cannot commit without this node, a sender whose link is down is replaced before
 * sender_is_lost() holds, if another donor is connected.
 */
static bool sender_is_replaceable(TimestampTz now)
{
	static TimestampTz needed_at = 0; /* when this was last not the case */
	int64 taken_ms = TimestampDifferenceMilliseconds(copy_shared->in.began, received_at);

	if (!copy_is_urgent() || rw.transport->ops->connected(rw.transport, last_asked) ||
		choose_donor(false) == NULL)
		needed_at = now;
	return TimestampDifferenceExceeds(Max(needed_at, received_at), now, PAUSE_MIN_MS) &&
		   TimestampDifferenceMilliseconds(received_at, now) >= taken_ms;
}

static bool has_missing_entries(void)
{
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
		if (nodedb_watermark(g) < missing_index[g])
			return true;
	return false;
}

static void track_transfer(void)
{
	static TimestampTz held_at = 0;
	CopyInState state = (CopyInState) pg_atomic_read_u32(&copy_shared->in_state);
	TimestampTz now = GetCurrentTimestamp();
	StuckSubject stuck;
	NdStatus held;

	answer_slots();
	if (receiver_failed())
		return;
	if (state < COPY_IN_ALL)
	{
		if (sender_is_replaceable(now))
		{
			pause_ms = PAUSE_MIN_MS;
			fail_attempt("node %u is no longer connected", last_asked);
			return;
		}
		/* Check whether the sender is still there. Its network may just be slow. */
		if (TimestampDifferenceExceeds(contact_at, now, SILENCE_MS))
		{
			contact_at = now;
			continuing = true;
			if (sender_is_lost(now))
				fail_attempt("node %u has sent nothing for %d s", last_asked,
							 (int) (TimestampDifferenceMilliseconds(received_at, now) / 1000));
			else
				(void) send_request();
		}
		return;
	}
	pg_read_barrier();
	if (n_seeds == 0)
		read_seeds();
	if (!TimestampDifferenceExceeds(held_at, now, TICK_MS))
		return;
	if (state == COPY_IN_READY)
		mark_unready_groups();
	held = node_hold(rw.node, seeds, n_seeds);
	held_at = now;
	if (held == ND_COMPACTED)
	{
		end_attempt(COPY_FAILURE_ERROR,
					"the other nodes truncated their logs while the copy was being prepared");
		return;
	}
	if (state == COPY_IN_READY && copy_last_replica() != 0 && copy_shared->log_needs_copy &&
		!has_missing_entries())
	{
		fail_attempt("this node is catching up from the log");
		return;
	}
	if (state == COPY_IN_READY && held == ND_OK)
	{
		if (!covers_checkpoints())
		{
			end_attempt(COPY_FAILURE_ERROR,
						"the copy's tables are older than the state of its logs");
			return;
		}
		/* The node would restart, fail at the same entry and request the next copy. */
		if (stuck_needs_copy() && stuck_get_subject(&stuck) &&
			!has_entry(stuck.entry.part.group, stuck.entry.part.index))
		{
			end_attempt(COPY_FAILURE_ERROR,
						"the copy lacks the transaction that this node cannot apply");
			return;
		}
		pg_atomic_write_u32(&copy_shared->in_state, COPY_IN_APPROVED);
		wake_receiver();
	}
	if (state == COPY_IN_SEALED)
	{
		phase = RESTARTING;
		restarting_since = now;
		sessions_end = false;
		node_set_idle(rw.node, true);
	}
}

/* ---- restarting with the copy ---- */

typedef struct Sessions
{
	int n;			   /* client sessions */
	bool caller_waits; /* the caller of join_cluster() or rebuild() is still waiting */
} Sessions;

static Sessions scan_sessions(bool end)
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

/*
 * A restart must not cost the cluster its majority. But waiting is worse if this node cannot store
 * new entries without the copy, or if it is the only data node that is left to serve clients.
 */
static bool may_restart(void)
{
	uint32 others;
	uint32 voters;

	return copy_others_suffice(&others, &voters) || copy_shared->log_needs_copy ||
		   (choose_donor(false) == NULL && choose_donor(true) == NULL);
}

static void restart_when_safe(void)
{
	static TimestampTz polled_at = 0;
	TimestampTz now = GetCurrentTimestamp();

	if (!TimestampDifferenceExceeds(polled_at, now, POLL_MS))
		return;
	polled_at = now;
	if (!sessions_end)
	{
		/* Another node may be down by now, perhaps because it is installing a copy too. */
		if (!may_restart() || !copy_queue_is_mine())
			return;
		if ((scan_sessions(false).caller_waits &&
			 !TimestampDifferenceExceeds(restarting_since, now, CALLER_MS)) ||
			(groups_led_by(nodedb_shared->self) > 0 &&
			 !TimestampDifferenceExceeds(restarting_since, now, LEADERS_MS)))
			return;
		sessions_end = true;
		restarting_since = now;
	}
	/* New sessions may have started since the last check. */
	if (scan_sessions(true).n > 0 &&
		!TimestampDifferenceExceeds(restarting_since, now, SESSIONS_MS))
		return;
	ereport(LOG, (errmsg("nodedb: restarting the server with the tables of node %u",
						 copy_shared->in.peer),
				  restart_after_crash ? 0
									  : errhint("Start the server manually, because "
												"restart_after_crash is off.")));
	/*
	 * The postmaster now terminates all other processes and restarts. copy/takeover.c swaps the
	 * files in between.
	 */
	proc_exit(2);
}

/*
 * Implement nodedb.auto_rebuild, and invariant 5 of stuck.h. The log shows that this node is outside
 * a majority: either an entry that it has applied was voided, or half of the voters have applied the
 * entry at which it is stuck. The conditions of nodedb.rebuild() apply too. Try once for each entry,
 * because a refusal would only repeat, and not at all after copies have failed.
 */
static void rebuild_if_diverged(void)
{
	static uint64 tried_turn = PG_UINT64_MAX;
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);
	CopyFailure stopped;
	uint32 others;
	uint32 voters;

	if (turn == tried_turn || copy_is_wanted() ||
		!(nodedb_auto_rebuild ? stuck_or_quarantined_as_diverged() : stuck_needs_copy()))
		return;
	stopped = copy_stopped(NULL, NULL);
	if ((stopped != COPY_FAILURE_NONE && stopped != COPY_FAILURE_REFUSED) ||
		!copy_others_suffice(&others, &voters) || copy_last_replica() != 0)
		return;
	tried_turn = turn;
	copy_request(false, stuck_in_code());
	ereport(LOG, (errmsg("nodedb: this node %s and will receive a copy of another node's tables",
						 stuck_needs_copy() ? "cannot replay a schema change" : "has diverged"),
				  errhint("See nodedb.copies for the progress.")));
}

/* An attempt that waits for space keeps its size, even if tables have been dropped since. */
static bool new_attempt_would_fit(void)
{
	CopyRoom room;

	if (phase != RECEIVING || !copy_shared->waits_for_room)
		return false;
	room = copy_room_get();
	return copy_room_may_discard() ||
		   (room.fit == COPY_FIT_BESIDE && room.copy_bytes < copy_shared->in.total / 10 * 9);
}

/* See copies_room.c. */
static void rebuild_if_starved(void)
{
	const NodeMember *donor = choose_donor(false);
	CopyFailure stopped;

	copy_room_turn(donor != NULL ? donor->node : 0);
	if (new_attempt_would_fit())
	{
		pause_ms = PAUSE_MIN_MS;
		fail_attempt("the copy of node %u did not fit on the disk", last_asked);
	}
	if (phase != CHOOSING)
		return;
	if (damage_tables_are_discarded())
	{
		copy_shared->keeps_objects = false; /* the copy lacks at least what was dropped */
		stopped = copy_stopped(NULL, NULL);
		if (stopped == COPY_FAILURE_NONE || stopped == COPY_FAILURE_REFUSED)
			pg_atomic_write_u32(&copy_shared->wanted, 1);
	}
	else if (copy_room_may_discard())
	{
		if (copy_is_wanted())
			return;
		is_for_room = true;
		copy_request(false, false);
	}
	else if (is_for_room)
	{
		is_for_room = false;
		if (!copy_shared->log_needs_copy && copy_shared->caller_pid == 0)
			pg_atomic_write_u32(&copy_shared->wanted, 0);
	}
}

/* Deal with the files of a copy from before the last restart. */
static void check_leftovers(void)
{
	static bool cleaned = false;

	if (!leftovers_checked && access(COPY_INCOMING, F_OK) == 0)
	{
		const char *abandoned = takeover_abandoned();

		/* Another attempt would restart the server again. */
		if (abandoned != NULL)
			end_attempt(COPY_FAILURE_FINAL, abandoned);
		else
		{
			if (!copy_is_wanted())
				copy_shared->keeps_objects = access(COPY_MAY_DISCARD, F_OK) != 0;
			pg_atomic_write_u32(&copy_shared->wanted, 1);
		}
	}
	leftovers_checked = true;
	if (cleaned || !pg_atomic_read_u32(&nodedb_shared->caught_up))
		return;
	cleaned = true;
	if (access(COPY_REPLACED, F_OK) == 0)
		(void) worker_start(WORKER_COPY_CLEANER, InvalidOid, NULL);
}

void copies_forget(void)
{
	while (worker_is_running(&receiver))
	{
		TerminateBackgroundWorker(receiver);
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
	takeover_remove(COPY_INCOMING);
	copy_shared->log_needs_copy = false;
	pg_atomic_write_u32(&copy_shared->wanted, 0);
}

/*
 * A new leader may have retained the entries that the old one had truncated. A witness usually has.
 * This node may then be the only one with tables, so it must stop waiting and supply copies itself.
 */
static void stop_waiting_if_caught_up(void)
{
	if (!copy_shared->log_needs_copy || phase != CHOOSING || has_missing_entries() ||
		worker_is_running(&receiver))
		return;
	copy_shared->log_needs_copy = false;
	if (copy_shared->caller_pid != 0 || stuck_or_quarantined_as_diverged())
		return;
	pg_atomic_write_u32(&copy_shared->wanted, 0);
	SpinLockAcquire(&copy_shared->lock);
	copy_shared->stopped = COPY_FAILURE_NONE;
	SpinLockRelease(&copy_shared->lock);
	if (copy_shared->in.began != 0 && copy_shared->in.ended == 0)
		copy_end(&copy_shared->in, COPY_FAILED);
	ereport(LOG, (errmsg("nodedb: this node is catching up from the log, and no longer needs a "
						 "copy of another node's tables")));
	/* A partial copy would be resumed at the next start. A later attempt waits for the cleaner. */
	if (access(COPY_INCOMING, F_OK) == 0)
		(void) worker_start_with(WORKER_COPY_CLEANER, InvalidOid, &(bool){true}, 1, &receiver);
}

void copy_in_turn(void)
{
	check_leftovers();
	stop_waiting_if_caught_up();
	rebuild_if_diverged();
	rebuild_if_starved();
	if (!pg_atomic_read_u32(&copy_shared->wanted))
		return;
	switch (phase)
	{
		case CHOOSING:
			try_next_donor();
			break;
		case BEGUN:
			request_when_ready();
			break;
		case ASKED:
			break;
		case RECEIVING:
			track_transfer();
			break;
		case RESTARTING:
			restart_when_safe();
			break;
	}
}
