/*
 * prepare_origin.c: asks the other nodes to run a schema change of this node, and decides from their
 * answers whether it may be proposed (preparation.h).
 *
 * Invariants:
 * 1. The question is repeated until the decision, so a lost message or a restart only causes a delay.
 * 2. Only a node's latest answer counts. A node whose bulk applier has rolled back is working again.
 * 3. The decision waits for every ready node that answers. It waits for another node only if the
 *    majority needs it.
 */
#include "worker.h"

#include "prepare.h"

#include "node/messages.h"
#include "node/placement/replicas.h"
#include "placement.h"
#include "state/commit/preparation.h"
#include "state/member/serving.h"
#include "util/monotonic.h"

#define REPEAT_MS 100

typedef struct Peer
{
	NdNodeId node;
	bool answered;
	uint64 heard_ms;
	PrepareAnswer answer;
} Peer;

/* A copy of the backend's question, which it may withdraw at any time. */
static struct
{
	TxnId txn; /* counter 0: there is none */
	bool has_chunks;
	Latch *latch;
	uint64 digest;
	int patience_ms;
	uint32 len;
	uint8 bytes[PREPARE_QUESTION_BYTES_MAX];
	uint64 began_ms;
	uint64 repeat_ms;
	bool changed; /* an answer has arrived since the last attempt to decide */
} question;

static Peer peers[RAFT_MEMBERS_MAX];
static uint32 peer_count;
static NodeMember members[RAFT_MEMBERS_MAX];
static uint32 member_count;

/* A new peer replaces the last one if members have come and gone until the array is full. */
static Peer *get_peer(NdNodeId node)
{
	for (uint32 i = 0; i < peer_count; i++)
		if (peers[i].node == node)
			return &peers[i];
	peer_count = Min(peer_count + 1, RAFT_MEMBERS_MAX);
	peers[peer_count - 1] = (Peer){.node = node, .heard_ms = question.began_ms};
	return &peers[peer_count - 1];
}

void prepare_origin_take_answer(NdNodeId from, uint64 counter, NdReader *message)
{
	PrepareAnswer answer;
	Peer *peer;

	if (counter == 0 || counter != question.txn.counter ||
		!preparation_read_answer(message, &answer))
		return;
	peer = get_peer(from);
	peer->answered = true;
	peer->heard_ms = monotonic_ms();
	peer->answer = answer;
	question.changed = true;
}

bool prepare_is_open(TxnId txn, bool has_chunks)
{
	CertifierReservation reservation;

	if (has_chunks)
		return node_chunks_open(rw.node, PLACEMENT_DEFAULT, txn);
	for (uint64 i = 0; node_reservation(rw.node, PLACEMENT_DEFAULT, i, &reservation); i++)
		if (txnid_compare(reservation.txn, txn) == 0)
			return true;
	return false;
}

/* ---- one member ---- */

static bool is_asked(const NodeMember *member)
{
	return member->node != nodedb_shared->self && !member->witness;
}

static bool agrees(const NodeMember *member)
{
	const PrepareAnswer *answer;

	if (!is_asked(member))
		return true;
	answer = &get_peer(member->node)->answer;
	return answer->result == PREPARE_AT_TURN ||
		   (answer->result == PREPARE_YES && answer->digest == question.digest);
}

static bool refuses(const NodeMember *member)
{
	uint8 result = get_peer(member->node)->answer.result;

	return !agrees(member) && (result == PREPARE_NO || result == PREPARE_YES);
}

static bool is_working(const NodeMember *member, uint64 now_ms)
{
	const Peer *peer = get_peer(member->node);
	MemberHealth health;

	return is_asked(member) && peer->answer.result == PREPARE_WORKING &&
		   now_ms < peer->heard_ms + serving_patience_ms() &&
		   rw.transport->ops->connected(rw.transport, member->node) &&
		   node_member_health(rw.node, member->node, &health) && !health.silent;
}

/* A node's answer is more recent than its health report. */
static bool is_ready(const NodeMember *member)
{
	const Peer *peer = get_peer(member->node);
	MemberHealth health;

	if (peer->answered)
		return peer->answer.ready;
	return node_member_health(rw.node, member->node, &health) &&
		   member_health_reason(&health) == SERVING_READY;
}

/* ---- majorities ---- */

static bool has_replica(const NodeGroupReplicas *replicas, NdNodeId node)
{
	for (uint32 i = 0; i < replicas->count; i++)
		if (replicas->replicas[i].node == node)
			return replicas->replicas[i].state == REPLICA_READY;
	return false;
}

/* Returns a member that keeps the group from having a majority, or NULL if it has one. */
static const NodeMember *find_missing_member(NdGroupId group)
{
	bool on_some_nodes = group != PLACEMENT_DEFAULT && node_is_partial(rw.node);
	const NodeMember *missing = NULL;
	NodeGroupReplicas replicas = {0};
	uint32 agreeing = 0;
	uint32 all = 0;

	if (on_some_nodes)
		node_group_replicas(rw.node, group, &replicas);
	for (const NodeMember *member = members; member < members + member_count; member++)
	{
		if (on_some_nodes && !member->witness ? !has_replica(&replicas, member->node)
											  : member->role != RAFT_VOTER)
			continue;
		all++;
		if (agrees(member))
			agreeing++;
		else if (missing == NULL || refuses(member))
			missing = member;
	}
	return 2 * agreeing > all ? NULL : missing;
}

/* ---- the decision ---- */

static void decide(PrepareOutcome outcome, const NodeMember *member, NdGroupId group)
{
	preparation->outcome = outcome;
	preparation->group = group;
	if (member != NULL)
	{
		strlcpy(preparation->node, member->name, sizeof(preparation->node));
		preparation->answer = get_peer(member->node)->answer;
	}
	pg_write_barrier();
	pg_atomic_write_u64(&preparation->decided, question.txn.counter);
	SetLatch(question.latch);
	question.txn.counter = 0;
}

static void try_to_decide(uint64 now_ms)
{
	bool ready_works = false;
	bool any_works = false;

	if (!prepare_is_open(question.txn, question.has_chunks))
	{
		decide(PREPARE_CANCELED, NULL, 0);
		return;
	}
	for (const NodeMember *member = members; member < members + member_count; member++)
	{
		if (refuses(member) && is_ready(member))
		{
			decide(PREPARE_REFUSED, member, 0);
			return;
		}
		any_works |= is_working(member, now_ms);
		ready_works |= is_working(member, now_ms) && is_ready(member);
	}
	if (ready_works)
		return;
	for (NdGroupId group = 1; group < raft_worker_groups(); group++)
	{
		const NodeMember *missing = find_missing_member(group);

		if (missing == NULL)
			continue;
		if (!any_works && refuses(missing))
			decide(PREPARE_REFUSED, missing, 0);
		else if (!any_works && now_ms >= question.began_ms + question.patience_ms)
			decide(PREPARE_NO_MAJORITY, missing, group);
		return;
	}
	decide(PREPARE_AGREED, NULL, 0);
}

/* ---- asking ---- */

/* Returns false if the backend has withdrawn the question meanwhile. */
static bool copy_question(uint64 counter, uint64 now_ms)
{
	pg_read_barrier();
	question.txn = preparation->txn;
	question.has_chunks = preparation->has_chunks;
	question.latch = preparation->latch;
	question.digest = preparation->digest;
	question.patience_ms = preparation->patience_ms;
	question.len = Min(preparation->question_len, PREPARE_QUESTION_BYTES_MAX);
	memcpy(question.bytes, preparation->question, question.len);
	question.began_ms = question.repeat_ms = now_ms;
	peer_count = 0;
	pg_read_barrier();
	return pg_atomic_read_u64(&preparation->asked) == counter;
}

static void send_question(void)
{
	/* The other nodes can start only when they know that the chunks and bases are committed. */
	node_feed_spares(rw.node);
	node_tell_commit(rw.node);
	for (const NodeMember *member = members; member < members + member_count; member++)
		if (is_asked(member))
			(void) node_message_send(rw.node, member->node, WIRE_SERVICE_BULK, question.bytes,
									 question.len);
}

void prepare_origin_turn(uint64 now_ms)
{
	uint64 counter = pg_atomic_read_u64(&preparation->asked);

	if (counter == 0 || counter == pg_atomic_read_u64(&preparation->decided) ||
		(counter != question.txn.counter && !copy_question(counter, now_ms)))
	{
		question.txn.counter = 0;
		return;
	}
	if (rw.transport == NULL || (now_ms < question.repeat_ms && !question.changed))
		return;
	question.changed = false;
	member_count = Min(node_members(rw.node, members, RAFT_MEMBERS_MAX), RAFT_MEMBERS_MAX);
	if (now_ms >= question.repeat_ms)
	{
		question.repeat_ms = now_ms + REPEAT_MS;
		send_question();
	}
	try_to_decide(now_ms);
}
