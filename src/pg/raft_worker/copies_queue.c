/*
 * copies_queue.c: makes voters receive copies one at a time, because each is down for a few seconds
 * while it installs its copy.
 *
 * The leader of group 0 grants a permit to one voter. The permit expires PERMIT_MS after it was
 * last requested, so the holder keeps renewing it until it has caught up after the restart. A new
 * leader does not know the holder. For PERMIT_MS it therefore grants the permit only to a member
 * that claims to hold it already.
 *
 * Invariant: a voter restarts with a copy only while it holds the permit, by its own clock, or if
 * the cluster cannot commit until that voter has its copy.
 */
#include "raft_worker/copies_internal.h"

#include <unistd.h>

#include "operate/copy/receiver.h"

#define PERMIT_MS 30000
#define RENEW_MS 2000
#define ANSWER_MS 2000
#define QUEUE_REQUEST_IDS (COPY_REQUEST_IDS + COPY_REQUEST_IDS / 2) /* first queue request ID */

/* ---- the leader of group 0 ---- */

static NdNodeId holder = 0;
static TimestampTz expires_at = 0; /* when the permit expires */

static bool leads_metadata_group(void)
{
	return nodedb_groups[0].status.raft.leader == nodedb_shared->self;
}

/* Called whenever the published status may have changed. */
static void watch_leadership(void)
{
	static bool led = false;
	bool leads = leads_metadata_group();

	/* No permit can have been granted before the first term. */
	if (leads && !led && nodedb_groups[0].status.raft.term > 1)
	{
		holder = 0;
		expires_at = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), PERMIT_MS);
	}
	led = leads;
}

/*
 * Try to grant the permit to `node`, and return 0 on success. Otherwise return the holder, or
 * `node` itself if the holder is not known yet.
 */
static NdNodeId grant_permit(NdNodeId node, bool claims_permit)
{
	TimestampTz now = GetCurrentTimestamp();

	if (holder != node && now < expires_at && !(holder == 0 && claims_permit))
		return holder != 0 ? holder : node;
	holder = node;
	expires_at = TimestampTzPlusMilliseconds(now, PERMIT_MS);
	return 0;
}

static void release_permit(NdNodeId node)
{
	if (holder == node)
		expires_at = 0;
}

void copy_queue_asked(uint64 request_id, const WireCopyMessage *m)
{
	char why[WIRE_COPY_TEXT_MAX] = "";
	NdNodeId other;

	if (m->verdict == WIRE_COPY_OVER)
	{
		release_permit(m->node);
		copy_answer(request_id, m, WIRE_COPY_LATER, "");
		return;
	}
	other = leads_metadata_group() ? grant_permit(m->node, m->total > 0) : m->node;

	if (other == m->node)
		strlcpy(why, "the leader of group 0 is new, and another node may be ahead in the queue",
				sizeof(why));
	else if (other != 0)
		snprintf(why, sizeof(why), "node %u gets a copy first", other);
	copy_answer(request_id, m, other == 0 ? WIRE_COPY_OK : WIRE_COPY_LATER, why);
}

/* ---- the node that wants a copy ---- */

static uint64 last_request_id = QUEUE_REQUEST_IDS;
static TimestampTz asked_at = 0;
static TimestampTz permit_until = 0;

/* Request or renew the permit, or release it if `over` is set. */
static void request_permit(TimestampTz now, bool over)
{
	NdNodeId leader = nodedb_groups[0].status.raft.leader;
	WireCopyMessage m = {.kind = WIRE_COPY_TURN,
						 .node = nodedb_shared->self,
						 .total = now < permit_until,
						 .verdict = over ? WIRE_COPY_OVER : WIRE_COPY_OK};
	NdBuf bytes;

	asked_at = now;
	if (over)
		permit_until = 0;
	if (leader == nodedb_shared->self)
	{
		if (over)
			release_permit(leader);
		else if (grant_permit(leader, now < permit_until) == 0)
			permit_until = TimestampTzPlusMilliseconds(now, PERMIT_MS);
		return;
	}
	nd_buf_init(&bytes);
	wire_copy_put(&bytes, &m);
	for (uint32 i = 0; i < nodedb_shared->n_members && !bytes.failed; i++)
		if (nodedb_shared->members[i].node == leader)
			(void) rw.transport->ops->request(rw.transport, nodedb_shared->members[i].address,
											  ++last_request_id, bytes.data, bytes.len, ANSWER_MS);
	nd_buf_free(&bytes);
}

bool copy_queue_answer(uint64 request_id, bool ok, const uint8 *data, size_t len)
{
	WireCopyMessage m;
	NdReader rest;

	if (request_id <= QUEUE_REQUEST_IDS || request_id >= 2 * COPY_REQUEST_IDS)
		return false;
	if (!ok || request_id != last_request_id)
		return true;
	/* A leader of an older version has no queue. */
	if (wire_copy_get(data, len, &m, &rest) != ND_OK || m.verdict == WIRE_COPY_OK)
		permit_until = TimestampTzPlusMilliseconds(asked_at, PERMIT_MS);
	else if (m.text[0] != '\0' && GetCurrentTimestamp() >= permit_until)
		copy_trouble(&copy_shared->in, "%s", m.text);
	return true;
}

static bool is_voter(void)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == nodedb_shared->self)
			return nodedb_shared->members[i].role == RAFT_VOTER;
	return false;
}

bool copy_queue_is_mine(void)
{
	return !is_voter() || GetCurrentTimestamp() < permit_until || copy_is_urgent();
}

void copy_queue_turn(void)
{
	/* After a restart with a copy, this node keeps the permit until it has caught up. */
	static int held_before_restart = -1;
	TimestampTz now = GetCurrentTimestamp();

	watch_leadership();
	if (held_before_restart < 0)
		held_before_restart = access(COPY_REPLACED, F_OK) == 0;
	if (!TimestampDifferenceExceeds(asked_at, now, RENEW_MS) || !is_voter() ||
		nodedb_groups[0].status.raft.leader == 0)
		return;
	if (pg_atomic_read_u32(&copy_shared->wanted))
		request_permit(now, false);
	else if (held_before_restart && !pg_atomic_read_u32(&nodedb_shared->caught_up))
	{
		permit_until = Max(permit_until, now + 1);
		request_permit(now, false);
	}
	else if (held_before_restart || now < permit_until)
	{
		held_before_restart = 0;
		request_permit(now, true);
	}
}
