/*
 * link_offer.c: finds a lane for a link, and connects another if all are in use (link_internal.h).
 *
 * The session claims an unused lane, and opens a relayed link that asks for a branch. It sends the
 * ChannelSecret. The branch answers with one byte when it is ready to connect, and with another when
 * it has connected. A zero byte reports a failure.
 *
 * Invariants:
 * 1. A session's first nodedb_channel_threshold requests use the relay, so that a short session does
 *    not pay for loading OpenSSL.
 * 2. A failed attempt raises no error. It delays one statement by about ANSWER_MS + CONNECT_MS at
 *    most, and keeps the node's other sessions from trying for a while.
 * 3. A session queues for a lane only if the other node has refused to add one.
 */
#include "link_internal.h"

#include "lane_sockets.h"
#include "remote.h"
#include "state/member/channel_threshold.h"
#include "state/replica/replicas.h"
#include "util/monotonic.h"

#include "miscadmin.h"

#define BRANCH_WAIT_MS 100
#define ANSWER_MS 500
#define CONNECT_MS 1000
#define REFUSED_PAUSE_MS 200
#define SLOW_PAUSE_MS 1000
#define FAILED_PAUSE_MS 10000
#define STALLED_MS 10000 /* how long a stalled queue is remembered */

static int64 relayed_count = 0;

static bool connect_channel(Link *link, Channel *channel)
{
	uint64 deadline_ms = monotonic_ms() + CONNECT_MS;

	while (channels_is_open(channel) && !link_was_lost(link) && monotonic_ms() < deadline_ms)
	{
		if (channels_connect(link__wait_event))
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
		channel = channels_prepare(link->peer, (ChannelSecret *) offer.data);
	pfree(offer.data);
	(void) send_answer(link, channel != NULL);
	if (channel != NULL && !send_answer(link, connect_channel(link, channel)))
		channels_close(channel);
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
	if (result == LINK_WAS_REFUSED)
		return REFUSED_PAUSE_MS;
	return is_good ? 0 : SLOW_PAUSE_MS;
}

/* The result is that of receive_answer(). */
static int make_offer(Link *link, Lane *lane)
{
	ChannelSecret secret;
	Channel *channel;
	int pause_ms;

	if (!pg_strong_random(&secret, sizeof(secret)) ||
		(channel = channels_prepare(link->peer, &secret)) == NULL)
		return SLOW_PAUSE_MS;
	link->open.purpose = LINK_OFFERS_CHANNEL;
	link->open.lane = lane->id = link->id;
	link_send(link, (const char *) &secret, sizeof(secret));
	pause_ms = receive_answer(link);
	if (pause_ms == 0)
		pause_ms = connect_channel(link, channel) ? receive_answer(link) : FAILED_PAUSE_MS;
	return pause_ms == 0 && !channels_share(lane, link->open.database) ? SLOW_PAUSE_MS : pause_ms;
}

static int connect_lane(NdNodeId node, Lane *lane)
{
	Link *offer = link_open(node, BRANCH_WAIT_MS, false);
	volatile int pause_ms = 0;

	PG_TRY();
	{
		pause_ms = make_offer(offer, lane);
	}
	PG_FINALLY();
	{
		channels_close_own();
		link_close(offer);
	}
	PG_END_TRY();
	return pause_ms;
}

void link__release_lane(Link *link)
{
	if (link->direct.lane != NULL)
		lanes_release(link->direct.lane);
	link->direct.lane = NULL;
}

/* Try to give the link a new lane. Returns false if the other node has no room for one. */
static bool add_lane(Link *link, LanePeer *peer)
{
	pg_atomic_uint64 *full = &peer->full_until_ms[link->open.database % LANE_DATABASE_BUCKETS];
	uint64 until_ms = pg_atomic_read_u64(full);
	uint64 now_ms = monotonic_ms();
	int pause_ms;

	if (now_ms < pg_atomic_read_u64(&peer->retry_ms))
		return until_ms == 0;
	/* After a refusal, only one session asks again. */
	if (now_ms < until_ms || (until_ms != 0 && !pg_atomic_compare_exchange_u64(
												   full, &until_ms, now_ms + REFUSED_PAUSE_MS)))
		return false;
	/* If this node has no room, the relay can still reach the other's free branches. */
	link->direct.lane = lanes_claim_unused();
	pause_ms = link->direct.lane != NULL ? connect_lane(link->peer, link->direct.lane) : 0;
	if (pause_ms == 0)
	{
		pg_atomic_write_u64(full, 0);
		return true;
	}
	link__release_lane(link);
	pg_atomic_write_u64(pause_ms == REFUSED_PAUSE_MS ? full : &peer->retry_ms,
						monotonic_ms() + pause_ms);
	return pause_ms != REFUSED_PAUSE_MS;
}

static void find_lane(Link *link, LanePeer *peer, LaneTarget target)
{
	uint64 began_ms;

	if ((link->direct.lane = lanes_claim(target, lane_sockets_has)) != NULL ||
		(link->direct.lane = lanes_claim(target, NULL)) != NULL || link->is_urgent ||
		add_lane(link, peer))
		return;
	began_ms = monotonic_ms();
	/* The lanes' holders may wait for a prefetched lock, but asking for it again costs messages. */
	if (remote_on_full_node != NULL && began_ms < pg_atomic_read_u64(&peer->stalled_until_ms))
		remote_on_full_node();
	link->direct.lane = lanes_await(target, link__has_others(), link__wait_event);
	if (monotonic_ms() < began_ms + link->open.timeout_ms)
		return;
	if (link->direct.lane == NULL)
		pg_atomic_write_u64(&peer->stalled_until_ms, began_ms + STALLED_MS);
	replicas_note_busy(link->peer); /* as after a refusal in the relay */
}

void link__choose_channel(Link *link)
{
	DirectLink *direct = &link->direct;
	uint32 epoch;

	link__release_lane(link); /* an error may have interrupted an earlier call */
	if (nodedb_channel_threshold < 0 || relayed_count < nodedb_channel_threshold ||
		MyBackendType != B_BACKEND || (direct->peer = lanes_find_peer(link->peer)) == NULL)
		return;
	epoch = pg_atomic_read_u32(&direct->peer->channel_epoch);
	direct->stream_epoch = pg_atomic_read_u32(&direct->peer->stream_epoch);
	pg_read_barrier();
	if (epoch == 0 || pg_atomic_read_u32(&direct->peer->node) != link->peer)
		return;
	find_lane(link, direct->peer, lanes_make_target(epoch, link->open.database));
	if (direct->lane == NULL ||
		(direct->channel = channels_hold(direct->peer, direct->lane)) == NULL)
	{
		link__release_lane(link);
		return;
	}
	link->id = link_new_id();
	link->open.lane = direct->lane->id;
	pg_atomic_write_u64(&direct->lane->link, link->id);
}

void link__count_relayed(void)
{
	relayed_count++;
}
