/*
 * prepare_origin.c: asks the other nodes to run a schema change of this node, and decides from their
 * answers whether it may be proposed (preparation.h).
 *
 * Invariants:
 * 1. The question is repeated until the decision, so a lost message or a restart only causes a delay.
 * 2. Only a node's latest answer counts. A node whose bulk applier has rolled back is working again.
 * 3. The decision waits for every ready node that answers. It waits for another node only if the
 *    majority needs it.
 * 4. A question about rows waits for every node that makes progress or waits for a bulk applier,
 *    unless the node reports that it applies nothing.
 */
#include "worker.h"

#include "prepare.h"

#include "node/messages.h"
#include "node/placement/replicas.h"
#include "placement.h"
#include "state/commit/preparation.h"
#include "state/member/serving.h"
#include "util/monotonic.h"

#include "lib/ilist.h"
#include "utils/memutils.h"

#define REPEAT_MS 100

typedef struct Peer
{
	NdNodeId node;
	bool answered;
	uint64 heard_ms;
	uint64 advanced_ms;
	PrepareAnswer answer;
} Peer;

/* A copy of a backend's question, which it may withdraw at any time. */
typedef struct Asking
{
	dlist_node node;
	PrepareQuestion question;
	uint64 began_ms;
	uint64 repeat_ms;
	bool changed; /* an answer has arrived since the last attempt to decide */
	Peer peers[RAFT_MEMBERS_MAX];
	uint32 peer_count;
	uint8 bytes[FLEXIBLE_ARRAY_MEMBER];
} Asking;

static dlist_head askings = DLIST_STATIC_INIT(askings); /* in TopMemoryContext until they end */
static NodeMember members[RAFT_MEMBERS_MAX];
static uint32 member_count;

/* A new peer replaces the last one if members have come and gone until the array is full. */
static Peer *get_peer(Asking *a, NdNodeId node)
{
	for (uint32 i = 0; i < a->peer_count; i++)
		if (a->peers[i].node == node)
			return &a->peers[i];
	a->peer_count = Min(a->peer_count + 1, RAFT_MEMBERS_MAX);
	a->peers[a->peer_count - 1] =
		(Peer){.node = node, .heard_ms = a->began_ms, .advanced_ms = a->began_ms};
	return &a->peers[a->peer_count - 1];
}

void prepare_origin_take_answer(NdNodeId from, uint64 counter, NdReader *message)
{
	PrepareAnswer answer;
	dlist_iter iter;

	if (!preparation_read_answer(message, &answer))
		return;
	dlist_foreach (iter, &askings)
	{
		Asking *a = dlist_container(Asking, node, iter.cur);
		Peer *peer;

		if (a->question.txn.counter != counter)
			continue;
		peer = get_peer(a, from);
		peer->answered = true;
		peer->heard_ms = monotonic_ms();
		if (answer.result != peer->answer.result || answer.item != peer->answer.item ||
			answer.wait == PREPARE_WAITS_FOR_APPLIER)
			peer->advanced_ms = peer->heard_ms;
		peer->answer = answer;
		a->changed = true;
	}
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

static bool agrees(Asking *a, const NodeMember *member)
{
	const PrepareAnswer *answer;

	if (!is_asked(member))
		return true;
	answer = &get_peer(a, member->node)->answer;
	return answer->result == PREPARE_AT_TURN ||
		   (answer->result == PREPARE_YES && answer->digest == a->question.digest);
}

static bool refuses(Asking *a, const NodeMember *member)
{
	uint8 result = get_peer(a, member->node)->answer.result;

	return !agrees(a, member) && (result == PREPARE_NO || result == PREPARE_YES);
}

static bool is_working(Asking *a, const NodeMember *member, uint64 now_ms)
{
	const Peer *peer = get_peer(a, member->node);
	MemberHealth health;

	return is_asked(member) && peer->answer.result == PREPARE_WORKING &&
		   now_ms < peer->heard_ms + serving_patience_ms() &&
		   rw.transport->ops->connected(rw.transport, member->node) &&
		   node_member_health(rw.node, member->node, &health) && !health.silent;
}

/* A node's answer is more recent than its health report. */
static bool is_ready(Asking *a, const NodeMember *member)
{
	const Peer *peer = get_peer(a, member->node);
	MemberHealth health;

	if (peer->answered)
		return peer->answer.ready;
	return node_member_health(rw.node, member->node, &health) &&
		   member_health_reason(&health) == SERVING_READY;
}

static bool is_applying_voter(const NodeMember *member)
{
	MemberHealth health;

	return member->role == RAFT_VOTER && node_member_health(rw.node, member->node, &health) &&
		   member_health_reason(&health) != SERVING_NOT_APPLYING;
}

static bool is_replaying_rows(Asking *a, const NodeMember *member, uint64 now_ms)
{
	return is_working(a, member, now_ms) && (is_applying_voter(member) || is_ready(a, member)) &&
		   now_ms < get_peer(a, member->node)->advanced_ms + a->question.patience_ms;
}

/* ---- majorities ---- */

static const NodeReplica *find_counted_replica(const NodeGroupReplicas *replicas, NdNodeId node)
{
	for (const NodeReplica *r = replicas->replicas; r < replicas->replicas + replicas->count; r++)
		if (r->node == node && node_replica_counts_toward_majority(r))
			return r;
	return NULL;
}

/*
 * Returns a member that keeps the group from having a majority, or NULL if it has one. A replica that
 * votes early may treat a table as empty and load it again, so a ready one must agree too.
 */
static const NodeMember *find_missing_member(Asking *a, NdGroupId group)
{
	bool on_some_nodes = group != PLACEMENT_DEFAULT && node_is_partial(rw.node);
	const NodeMember *missing = NULL;
	NodeGroupReplicas replicas = {0};
	uint32 agreeing = 0;
	uint32 agreeing_early = 0;
	uint32 all = 0;

	if (on_some_nodes)
		node_group_replicas(rw.node, group, &replicas);
	for (const NodeMember *member = members; member < members + member_count; member++)
	{
		const NodeReplica *replica = find_counted_replica(&replicas, member->node);

		if (on_some_nodes && !member->witness ? replica == NULL : member->role != RAFT_VOTER)
			continue;
		all++;
		if (agrees(a, member))
		{
			agreeing++;
			agreeing_early += replica != NULL && replica->votes_early;
		}
		else if (missing == NULL || refuses(a, member))
			missing = member;
	}
	return 2 * agreeing > all && agreeing > agreeing_early ? NULL : missing;
}

/* ---- the decision ---- */

static Preparation *backend_of(const Asking *a)
{
	return &preparations->slots[a->question.slot];
}

static void decide(Asking *a, PrepareOutcome outcome, const NodeMember *member, NdGroupId group)
{
	Preparation *preparation = backend_of(a);

	preparation->outcome = outcome;
	preparation->group = group;
	if (member != NULL)
	{
		strlcpy(preparation->node, member->name, sizeof(preparation->node));
		preparation->answer = get_peer(a, member->node)->answer;
	}
	pg_write_barrier();
	pg_atomic_write_u64(&preparation->decided, a->question.number);
	SetLatch(a->question.latch);
}

static void try_to_decide(Asking *a, uint64 now_ms)
{
	bool ready_works = false;
	bool any_works = false;

	if (!prepare_is_open(a->question.txn, a->question.has_chunks))
	{
		decide(a, PREPARE_CANCELED, NULL, 0);
		return;
	}
	for (const NodeMember *member = members; member < members + member_count; member++)
	{
		if (refuses(a, member) && is_ready(a, member))
		{
			decide(a, PREPARE_REFUSED, member, 0);
			return;
		}
		any_works |= is_working(a, member, now_ms);
		ready_works |= is_working(a, member, now_ms) && is_ready(a, member);
	}
	if (ready_works)
		return;
	for (NdGroupId group = 1; group < raft_worker_groups(); group++)
	{
		const NodeMember *missing = find_missing_member(a, group);

		if (missing == NULL)
			continue;
		if (!any_works && refuses(a, missing))
			decide(a, PREPARE_REFUSED, missing, 0);
		else if (!any_works && now_ms >= a->began_ms + a->question.patience_ms)
			decide(a, PREPARE_NO_MAJORITY, missing, group);
		return;
	}
	decide(a, PREPARE_AGREED, NULL, 0);
}

/* Invariant 4. */
static void try_to_decide_on_rows(Asking *a, uint64 now_ms)
{
	for (const NodeMember *member = members; member < members + member_count; member++)
		if (is_replaying_rows(a, member, now_ms))
			return;
	decide(a, PREPARE_AGREED, NULL, 0);
}

/* ---- asking ---- */

/* Without memory, the question stays in the inbox until the next iteration. */
static void empty_inbox(uint64 now_ms)
{
	Asking *a;

	if (pg_atomic_read_u32(&preparations->inbox_state) != PREPARE_INBOX_FULL)
		return;
	pg_read_barrier();
	a = MemoryContextAllocExtended(TopMemoryContext, sizeof(Asking) + preparations->question.len,
								   MCXT_ALLOC_NO_OOM);
	if (a == NULL)
		return;
	a->question = preparations->question;
	a->began_ms = a->repeat_ms = now_ms;
	a->changed = false;
	a->peer_count = 0;
	memcpy(a->bytes, preparations->bytes, a->question.len);
	dlist_push_tail(&askings, &a->node);
	(void) pg_atomic_exchange_u32(&preparations->inbox_state, PREPARE_INBOX_EMPTY);
}

static void send_question(const Asking *a)
{
	/* The other nodes can start only when they know that the chunks and bases are committed. */
	node_feed_spares(rw.node);
	node_tell_commit(rw.node);
	for (const NodeMember *member = members; member < members + member_count; member++)
		if (is_asked(member))
			(void) node_message_send(rw.node, member->node, WIRE_SERVICE_BULK, a->bytes,
									 a->question.len);
}

static uint8 find_wait(Asking *a, uint64 now_ms)
{
	uint8 wait = PREPARE_WAITS_FOR_NOTHING;

	for (const NodeMember *member = members; member < members + member_count; member++)
		if (is_working(a, member, now_ms))
			wait = Max(wait, get_peer(a, member->node)->answer.wait);
	return wait;
}

static bool is_awaited(const Asking *a)
{
	return pg_atomic_read_u64(&backend_of(a)->asked) == a->question.number &&
		   pg_atomic_read_u64(&backend_of(a)->decided) != a->question.number;
}

static void serve_asking(Asking *a, uint64 now_ms)
{
	uint8 wait;

	a->changed = false;
	member_count = Min(node_members(rw.node, members, RAFT_MEMBERS_MAX), RAFT_MEMBERS_MAX);
	wait = find_wait(a, now_ms);
	/* An outdated wait could cost the transaction a bulk applier that has finished. */
	if (now_ms >= a->repeat_ms || wait < a->bytes[PREPARE_WAIT_OFFSET])
	{
		a->repeat_ms = now_ms + REPEAT_MS;
		a->bytes[PREPARE_WAIT_OFFSET] = wait;
		send_question(a);
	}
	if (a->question.kind == PREPARE_ROWS_QUESTION)
		try_to_decide_on_rows(a, now_ms);
	else
		try_to_decide(a, now_ms);
}

void prepare_origin_turn(uint64 now_ms)
{
	dlist_mutable_iter iter;

	empty_inbox(now_ms);
	dlist_foreach_modify (iter, &askings)
	{
		Asking *a = dlist_container(Asking, node, iter.cur);

		if (is_awaited(a) && rw.transport != NULL && (now_ms >= a->repeat_ms || a->changed))
			serve_asking(a, now_ms);
		if (!is_awaited(a))
		{
			dlist_delete(&a->node);
			pfree(a);
		}
	}
}
