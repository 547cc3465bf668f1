/*
 * copies_queue.c: voters get copies one after the other, for each of them is away for some seconds
 * when its copy takes over.
 *
 * The leader of group 0 says whose turn it is. A turn ends TURN_MS after it was asked for last: the
 * member asks again and again, until it has caught up behind the exchange. A new leader knows of no
 * turn: it gives none for as long, but to a member that says it has it.
 *
 * Invariant: a server begins anew with a copy only in its turn, as its own clock has it.
 */
#include "raft_worker/copies_internal.h"

#include <unistd.h>

#include "copy/receiver.h"

#define TURN_MS 30000
#define ASK_AGAIN_MS 2000
#define ANSWER_MS 2000
#define LINE_IDS (COPY_REQUEST_IDS + COPY_REQUEST_IDS / 2) /* of our questions, in copies_in.c's */

/* ---- the leader of group 0 ---- */

static NdNodeId whose = 0;
static TimestampTz until = 0; /* whose turn it is, or nobody's */

static bool leads_members(void)
{
	return nodedb_groups[0].status.raft.leader == nodedb_shared->self;
}

/* Called at every turn of the loop. */
static void watch_leadership(void)
{
	static bool led = false;
	bool leads = leads_members();

	/* Nobody has given turns before the founder. */
	if (leads && !led && nodedb_groups[0].status.raft.term > 1)
	{
		whose = 0;
		until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), TURN_MS);
	}
	led = leads;
}

/* 0: it is the node's turn. Else the one that has it; the node itself: nobody knows yet. */
static NdNodeId judge(NdNodeId node, bool has_it)
{
	TimestampTz now = GetCurrentTimestamp();

	if (whose != node && now < until && !(whose == 0 && has_it))
		return whose != 0 ? whose : node;
	whose = node;
	until = TimestampTzPlusMilliseconds(now, TURN_MS);
	return 0;
}

static void end_turn(NdNodeId node)
{
	if (whose == node)
		until = 0;
}

void copy_queue_asked(uint64 request_id, const WireCopyMessage *m)
{
	char why[WIRE_COPY_TEXT_MAX] = "";
	NdNodeId other;

	if (m->verdict == WIRE_COPY_OVER)
	{
		end_turn(m->node);
		copy_answer(request_id, m, WIRE_COPY_LATER, "");
		return;
	}
	other = leads_members() ? judge(m->node, m->total > 0) : m->node;

	if (other == m->node)
		strlcpy(why, "the leader of group 0 is new, and another node may be ahead in the queue",
				sizeof(why));
	else if (other != 0)
		snprintf(why, sizeof(why), "node %u gets a copy first", other);
	copy_answer(request_id, m, other == 0 ? WIRE_COPY_OK : WIRE_COPY_LATER, why);
}

/* ---- the node that wants a copy ---- */

static uint64 question = LINE_IDS;
static TimestampTz asked_at = 0;
static TimestampTz mine_until = 0;

/* For a turn, or for more of it; over: it has ended. */
static void ask(TimestampTz now, bool over)
{
	NdNodeId leader = nodedb_groups[0].status.raft.leader;
	WireCopyMessage m = {.kind = WIRE_COPY_TURN,
						 .node = nodedb_shared->self,
						 .total = now < mine_until,
						 .verdict = over ? WIRE_COPY_OVER : WIRE_COPY_OK};
	NdBuf bytes;

	asked_at = now;
	if (over)
		mine_until = 0;
	if (leader == nodedb_shared->self)
	{
		if (over)
			end_turn(leader);
		else if (judge(leader, now < mine_until) == 0)
			mine_until = TimestampTzPlusMilliseconds(now, TURN_MS);
		return;
	}
	nd_buf_init(&bytes);
	wire_copy_put(&bytes, &m);
	for (uint32 i = 0; i < nodedb_shared->n_members && !bytes.failed; i++)
		if (nodedb_shared->members[i].node == leader)
			(void) rw.transport->ops->request(rw.transport, nodedb_shared->members[i].address,
											  ++question, bytes.data, bytes.len, ANSWER_MS);
	nd_buf_free(&bytes);
}

bool copy_queue_answer(uint64 request_id, bool ok, const uint8 *data, size_t len)
{
	WireCopyMessage m;
	NdReader rest;

	if (request_id <= LINE_IDS || request_id >= 2 * COPY_REQUEST_IDS)
		return false;
	if (!ok || request_id != question)
		return true;
	/* A leader of an older version knows of no turns. */
	if (wire_copy_get(data, len, &m, &rest) != ND_OK || m.verdict == WIRE_COPY_OK)
		mine_until = TimestampTzPlusMilliseconds(asked_at, TURN_MS);
	else if (m.text[0] != '\0' && GetCurrentTimestamp() >= mine_until)
		copy_trouble(&copy_shared->in, "%s", m.text);
	return true;
}

static bool votes(void)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == nodedb_shared->self)
			return nodedb_shared->members[i].role == RAFT_VOTER;
	return false;
}

bool copy_queue_is_mine(void)
{
	return !votes() || GetCurrentTimestamp() < mine_until;
}

void copy_queue_turn(void)
{
	/* It was this node's turn when the server began anew, and is until it has caught up. */
	static int had_it = -1;
	TimestampTz now = GetCurrentTimestamp();

	watch_leadership();
	if (had_it < 0)
		had_it = access(COPY_REPLACED, F_OK) == 0;
	if (!TimestampDifferenceExceeds(asked_at, now, ASK_AGAIN_MS) || !votes() ||
		nodedb_groups[0].status.raft.leader == 0)
		return;
	if (pg_atomic_read_u32(&copy_shared->wanted))
		ask(now, false);
	else if (had_it && !pg_atomic_read_u32(&nodedb_shared->caught_up))
	{
		mine_until = Max(mine_until, now + 1);
		ask(now, false);
	}
	else if (had_it || now < mine_until)
	{
		had_it = 0;
		ask(now, true);
	}
}
