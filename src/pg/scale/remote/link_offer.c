/*
 * link_offer.c: decides when a session gets another channel, and connects it (link_internal.h).
 *
 * The session claims a free lane, and opens a relayed link to the lane's branch. It sends the
 * ChannelSecret. The branch answers with one byte when it is ready to connect, and with another when
 * it has connected. A zero byte reports a failure.
 *
 * Invariants:
 * 1. A session makes one attempt at most for every nodedb_channel_threshold requests that it has
 *    sent to the node through the relay, so handshakes never dominate.
 * 2. A failed attempt raises no error. It delays one statement by about ANSWER_MS + CONNECT_MS at
 *    most, and keeps the node's other sessions from trying for a while.
 */
#include "link_internal.h"

#include "shmem.h"
#include "state/member/channel_threshold.h"
#include "util/monotonic.h"

#include "miscadmin.h"

#define BRANCH_WAIT_MS 20 /* for the lane's branch to finish its last link */
#define ANSWER_MS 500
#define CONNECT_MS 1000
#define REFUSED_PAUSE_MS 200
#define FAILED_PAUSE_MS 10000

static int64
	relayed_counts[RAFT_MEMBERS_MAX]; /* since the last attempt; numbered like lane_peers */

static bool connect_channel(Link *link, Channel *channel)
{
	uint64 deadline_ms = monotonic_ms() + CONNECT_MS;

	while (channels_is_open(channel) && !link_was_lost(link) && monotonic_ms() < deadline_ms)
	{
		if (channels_connect(channel, link__wait_event))
			return true;
		CHECK_FOR_INTERRUPTS();
	}
	return false;
}

/* ---- the branch ---- */

static bool send_answer(Link *link, bool is_good)
{
	char byte = (char) is_good;

	link_send(link, &byte, 1);
	return is_good;
}

void link__answer_offer(Link *link)
{
	StringInfoData offer;
	Channel *channel = NULL;

	HOLD_CANCEL_INTERRUPTS();
	initStringInfo(&offer);
	while (link_receive(link, &offer, CONNECT_MS) == LINK_TIMED_OUT)
		continue;
	if (offer.len == sizeof(ChannelSecret))
		channel = channels_prepare(link->peer, 0, (ChannelSecret *) offer.data);
	pfree(offer.data);
	(void) send_answer(link, channel != NULL);
	if (channel != NULL)
	{
		if (!send_answer(link, connect_channel(link, channel)))
			channels_close(channel);
		channels_release(channel);
	}
	RESUME_CANCEL_INTERRUPTS();
}

/* ---- the coordinator ---- */

/* Returns 0 if the branch has succeeded, and otherwise how long no session should try again. */
static int receive_answer(Link *link)
{
	StringInfoData answer;
	LinkResult result;
	bool is_good;

	initStringInfo(&answer);
	result = link_receive(link, &answer, ANSWER_MS);
	is_good = answer.data[0] != 0;
	pfree(answer.data);
	if (result == LINK_TIMED_OUT)
		return FAILED_PAUSE_MS;
	return is_good ? 0 : REFUSED_PAUSE_MS;
}

static bool make_offer(Link *link, Channel *channel, const ChannelSecret *secret)
{
	int pause_ms;

	link_send(link, (const char *) secret, sizeof(*secret));
	pause_ms = receive_answer(link);
	if (pause_ms == 0)
		pause_ms = connect_channel(link, channel) ? receive_answer(link) : FAILED_PAUSE_MS;
	if (pause_ms != 0)
		pg_atomic_write_u64(&channel->peer->retry_ms, monotonic_ms() + pause_ms);
	return pause_ms == 0;
}

static void hold_lane(Link *link, LanePeer *peer, int lane, uint64 id)
{
	link->id = id;
	link->open.lane = (uint16) lane;
	link->direct.peer = peer;
}

static bool claim_free_lane(Link *link, LanePeer *peer)
{
	for (int lane = 1; lane <= LANES_MAX; lane++)
	{
		uint64 id = lanes_claim(peer, lane);

		if (id == 0)
			continue;
		hold_lane(link, peer, lane, id);
		return true;
	}
	return false;
}

static void add_channel(NdNodeId node, LanePeer *peer)
{
	Link *link = link_open(node, BRANCH_WAIT_MS, false);
	Channel *volatile channel = NULL;
	volatile bool is_connected = false;
	ChannelSecret secret;

	link->open.purpose = LINK_OFFERS_CHANNEL;
	PG_TRY();
	{
		if (claim_free_lane(link, peer) && pg_strong_random(&secret, sizeof(secret)))
			channel = channels_prepare(node, link->open.lane, &secret);
		is_connected = channel != NULL && make_offer(link, channel, &secret);
	}
	PG_FINALLY();
	{
		if (channel != NULL && !is_connected)
			channels_close(channel);
		if (channel != NULL)
			channels_release(channel);
		link_close(link);
	}
	PG_END_TRY();
}

void link__choose_channel(Link *link)
{
	LanePeer *peer = lanes_find_peer(link->peer);
	Channel *channel;

	if (peer == NULL || nodedb_channel_threshold < 0 || MyBackendType != B_BACKEND)
		return;
	channel = channels_claim(peer);
	if (channel == NULL && relayed_counts[peer - lane_peers] >= nodedb_channel_threshold &&
		pg_atomic_read_u32(&peer->channel_epoch) != 0 &&
		monotonic_ms() >= pg_atomic_read_u64(&peer->retry_ms))
	{
		relayed_counts[peer - lane_peers] = 0;
		add_channel(link->peer, peer);
		channel = channels_claim(peer);
	}
	if (channel == NULL)
		return;
	hold_lane(link, peer, channel->lane, channel->last_link);
	link->direct.channel = channel;
	link->direct.stream_epoch = pg_atomic_read_u32(&peer->stream_epoch);
}

void link__count_relayed(const Link *link)
{
	const LanePeer *peer = lanes_find_peer(link->peer);

	if (peer != NULL)
		relayed_counts[peer - lane_peers]++;
}
