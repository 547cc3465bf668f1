/*
 * progress.c: decides whether this node is sick (progress.h).
 */
#include "progress.h"

#include "../core/base/mutant.h"

#define RECENT_MS 700  /* a member reports about every 200 ms */
#define LATELY_MS 3000 /* a lossy link can delay reports for that long */
#define FAR_BEHIND_MS 3000
#define STEP_MS_MAX 400		   /* a longer gap is a pause of this process, and proves nothing */
#define ALLOWANCE_MS_MAX 10000 /* for finishing a long step later than the peers */
#define SLOWER_TIMES 10
#define BACKLOG_TIMES 3 /* a backlog of so many times the applied commits is no progress */
#define FLUSH_RECENT_MS 1000
#define POOR_LINKS_RECENT_MS 3000 /* loss is random, so a poor link may seem good for a while */
#define STRUGGLE_MS 500			  /* a wait of this length postpones the return to service */
#define RELAPSE_MS 60000		  /* a trouble within this time of the last one doubles the hold */

static uint64_t min_ms(uint64_t a, uint64_t b)
{
	return a < b ? a : b;
}

/* The members' clocks may differ, so a report's age counts from when this node first saw it. */
ProgressPeer progress_describe_peer(ProgressReports *reports, NdNodeId node,
									const MemberHealth *health, bool is_connected, bool rates_links,
									uint64_t now_ms)
{
	uint32_t reason = member_health_reason(health);
	bool healthy;

	if (reports->node != node)
		*reports = (ProgressReports){.node = node};
	if (health->said.sent != reports->sent)
		reports->seen_ms = now_ms;
	reports->sent = health->said.sent;
	/* An older version does not report its progress. */
	healthy = is_connected && health->known && health->said.serving != 0 &&
			  now_ms < reports->seen_ms + RECENT_MS && serving_reason_is_healthy(reason);
	if (healthy && rates_links)
	{
		reports->was_healthy_until_ms = now_ms + LATELY_MS;
		reports->flawed_link_count = health->said.flawed_links;
	}
	/* An idle peer's backlog may be a multi-group transaction that this very node holds up. */
	return (ProgressPeer){.healthy = healthy,
						  .ready = reason == SERVING_READY,
						  .catch_up_ms = health->said.is_idle ? 0 : health->said.catch_up_ms,
						  .flush_us = health->said.disk_us,
						  .stored = health->said.reached,
						  .unreached_group_count = health->said.unreached_groups,
						  .link_is_poor = health->link_is_poor,
						  .was_healthy = now_ms < reports->was_healthy_until_ms,
						  .flawed_link_count = reports->flawed_link_count};
}

static bool is_current(const ProgressPeer *peer)
{
	return peer->healthy &&
		   (peer->catch_up_ms < HEALTH_CAUGHT_UP_MS || MUTANT(PROGRESS_IGNORES_PEER_BACKLOG));
}

static uint64_t wait_age_ms(const Progress *p, Trouble trouble)
{
	return p->waits[trouble].since_ms == 0 ? 0 : p->sampled_ms - p->waits[trouble].since_ms;
}

/* Peers with equally slow disks take turns in seeming current, at the start of each flush. */
static bool flushes_faster(const Progress *p, const ProgressPeer *peer)
{
	uint64_t scaled_ms = (uint64_t) peer->flush_us * SLOWER_TIMES / 1000;

	return scaled_ms <= PROGRESS_OUTPACED_MS || scaled_ms <= wait_age_ms(p, TROUBLE_FLUSH);
}

static bool is_ahead(const Progress *p, const ProgressSample *s, const ProgressPeer *peer,
					 Trouble trouble)
{
	switch (trouble)
	{
		case TROUBLE_FLUSH:
			return is_current(peer) && flushes_faster(p, peer);
		case TROUBLE_RECOVERING:
			return peer->healthy;
		case TROUBLE_SLOW_LOG:
			return is_current(peer) && (uint64_t) peer->flush_us * SLOWER_TIMES <= s->slow_flush_us;
		case TROUBLE_LINKS:
			return peer->was_healthy && 2 * peer->flawed_link_count + 1 < s->peer_count;
		case TROUBLE_RECEIVE:
			return is_current(peer) && peer->stored > s->stored;
		case TROUBLE_UNREACHED:
			return is_current(peer) && peer->unreached_group_count < s->unreached_group_count;
		default:
			return is_current(peer);
	}
}

typedef struct Ahead
{
	bool one;  /* a peer that is ready */
	bool most; /* a majority of the peers, of which one is ready */
} Ahead;

static Ahead find_peers_ahead(const Progress *p, const ProgressSample *s, Trouble trouble)
{
	Ahead ahead = {0};
	uint32_t count = 0;

	for (const ProgressPeer *peer = s->peers; peer < s->peers + s->peer_count; peer++)
	{
		count += is_ahead(p, s, peer, trouble);
		ahead.one |= is_ahead(p, s, peer, trouble) && peer->ready;
	}
	ahead.most = ahead.one && 2 * count > s->peer_count;
	return ahead;
}

static bool lacks_entries(const ProgressSample *s)
{
	for (const ProgressPeer *peer = s->peers; peer < s->peers + s->peer_count; peer++)
		if (peer->healthy && peer->stored > s->stored)
			return true;
	return false;
}

static bool most_links_are_poor(const ProgressSample *s)
{
	uint32_t count = 0;

	for (const ProgressPeer *peer = s->peers; peer < s->peers + s->peer_count; peer++)
		count += peer->link_is_poor;
	return 2 * count > s->peer_count;
}

static bool any_peer_is_ready(const ProgressSample *s)
{
	for (const ProgressPeer *peer = s->peers; peer < s->peers + s->peer_count; peer++)
		if (peer->healthy && peer->ready)
			return true;
	return false;
}

/*
 * Peers that wait for the same step report that only after a second. The time that they seemed to
 * be ahead therefore runs down again while they are not.
 */
static void measure_lead(ProgressLead *lead, bool ahead, uint64_t step_ms)
{
	if (ahead)
		lead->ahead_ms += step_ms;
	else
	{
		lead->ahead_ms -= min_ms(lead->ahead_ms, step_ms);
		lead->shared_ms += step_ms;
	}
}

static bool exceeds(const ProgressLead *lead, uint64_t limit_ms)
{
	return lead->ahead_ms >= limit_ms + min_ms(lead->shared_ms / 2, ALLOWANCE_MS_MAX);
}

static void measure_wait(Progress *p, const ProgressSample *s, Trouble trouble, bool waits,
						 uint64_t position)
{
	ProgressWait *wait = &p->waits[trouble];
	uint64_t step_ms = min_ms(s->now_ms - p->sampled_ms, STEP_MS_MAX);
	Ahead ahead;

	if (!waits || wait->since_ms == 0 || wait->position != position)
	{
		*wait = (ProgressWait){.since_ms = waits ? s->now_ms : 0, .position = position};
		return;
	}
	ahead = find_peers_ahead(p, s, trouble);
	measure_lead(&wait->most, ahead.most, step_ms);
	measure_lead(&wait->one, ahead.one, step_ms);
}

/* The position moves only when the node has applied a good part of the commits that came after it. */
static uint64_t slow_apply_position(const Progress *p, const ProgressSample *s)
{
	const ProgressWait *wait = &p->waits[TROUBLE_SLOW_APPLY];

	if (wait->since_ms != 0 && s->backlog > BACKLOG_TIMES * (s->applied - wait->position))
		return wait->position;
	return s->applied;
}

static void measure_waits(Progress *p, const ProgressSample *s)
{
	static const Trouble stalls[] = {TROUBLE_FLUSH, TROUBLE_RECEIVE, TROUBLE_APPLY};

	if (s->flushing || s->flush_count != p->flush_count)
		p->flushed_ms = s->now_ms;
	p->flush_count = s->flush_count;
	if (most_links_are_poor(s))
		p->poor_links_ms = s->now_ms;
	measure_wait(p, s, TROUBLE_FLUSH, s->flushing, s->flush_count);
	measure_wait(p, s, TROUBLE_SLOW_LOG,
				 s->slow_flush_us > 0 && s->now_ms < p->flushed_ms + FLUSH_RECENT_MS, 0);
	measure_wait(p, s, TROUBLE_LINKS,
				 most_links_are_poor(s) || (p->trouble == TROUBLE_LINKS &&
											s->now_ms < p->poor_links_ms + POOR_LINKS_RECENT_MS),
				 0);
	measure_wait(p, s, TROUBLE_RECEIVE, lacks_entries(s), s->stored);
	measure_wait(p, s, TROUBLE_APPLY, s->applying, s->applied);
	measure_wait(p, s, TROUBLE_SLOW_APPLY, s->applying, slow_apply_position(p, s));
	measure_wait(p, s, TROUBLE_UNREACHED, s->unreached_group_count > 0, 0);
	p->sampled_ms = s->now_ms;
	p->wait_ms = 0;
	for (uint32_t i = 0; i < sizeof(stalls) / sizeof(stalls[0]); i++)
		if (wait_age_ms(p, stalls[i]) > p->wait_ms)
			p->wait_ms = (uint32_t) min_ms(wait_age_ms(p, stalls[i]), UINT32_MAX);
}

static bool is_outpaced(const Progress *p, const ProgressSample *s, Trouble trouble)
{
	return exceeds(&p->waits[trouble].most, PROGRESS_OUTPACED_MS) &&
		   find_peers_ahead(p, s, trouble).most;
}

/* Such a node cannot serve, so one peer that can is reason enough to send the clients there. */
static bool is_stalled(const Progress *p, const ProgressSample *s, Trouble trouble)
{
	if (trouble == TROUBLE_SLOW_LOG || trouble == TROUBLE_LINKS || trouble == TROUBLE_SLOW_APPLY ||
		trouble == TROUBLE_UNREACHED || !any_peer_is_ready(s))
		return false;
	return exceeds(&p->waits[trouble].one, PROGRESS_STALLED_MS) ||
		   (p->trouble == trouble && wait_age_ms(p, trouble) >= PROGRESS_OUTPACED_MS);
}

static Trouble find_trouble(const Progress *p, const ProgressSample *s)
{
	for (Trouble trouble = TROUBLE_FLUSH; trouble < TROUBLE_RECOVERING; trouble++)
		if (is_outpaced(p, s, trouble) || is_stalled(p, s, trouble))
			return trouble;
	return TROUBLE_NONE;
}

static bool still_struggles(const Progress *p, const ProgressSample *s)
{
	return p->wait_ms >= STRUGGLE_MS || s->catch_up_ms >= HEALTH_CAUGHT_UP_MS ||
		   p->waits[TROUBLE_SLOW_LOG].since_ms != 0;
}

/*
 * The node returns to service only when it has nearly caught up, so that it does not flap. A peer with
 * the same backlog can seem current just after a batch, so the time counts as in invariant 1.
 */
static void measure_backlog(Progress *p, const ProgressSample *s)
{
	if (s->catch_up_ms <= FAR_BEHIND_MS || s->applier_is_stuck || !s->other_is_current)
		p->backlog_since_ms = 0;
	else if (p->backlog_since_ms == 0)
		p->backlog_since_ms = s->now_ms;
	p->far_behind |= p->backlog_since_ms != 0 && s->now_ms - p->backlog_since_ms >= FAR_BEHIND_MS;
	/* A node that was sick may have a backlog when its trouble ends. */
	p->far_behind |= p->trouble != TROUBLE_NONE;
	p->far_behind &= s->catch_up_ms >= HEALTH_CAUGHT_UP_MS && s->other_is_current;
}

/* A peer's brief backlog is no reason to return early, only to leave again. */
static bool peers_can_stand_in(const Progress *p, const ProgressSample *s)
{
	return s->now_ms < p->peers_current_ms + PROGRESS_HOLD_MS &&
		   find_peers_ahead(p, s, TROUBLE_RECOVERING).most;
}

void progress_step(Progress *p, const ProgressSample *s)
{
	bool was_sick = p->trouble != TROUBLE_NONE;
	Trouble trouble;

	measure_waits(p, s);
	trouble = find_trouble(p, s);
	p->peers_are_current = find_peers_ahead(p, s, TROUBLE_NONE).most;
	if (p->peers_are_current)
		p->peers_current_ms = s->now_ms;
	p->is_idle = s->backlog == 0 && p->wait_ms < HEALTH_CAUGHT_UP_MS;
	p->outpaced = trouble != TROUBLE_NONE && is_outpaced(p, s, trouble);
	if (trouble != TROUBLE_NONE && !was_sick)
		p->hold_ms = p->troubled_ms != 0 && s->now_ms < p->troubled_ms + RELAPSE_MS
						 ? min_ms(2 * p->hold_ms, PROGRESS_HOLD_MS_MAX)
						 : PROGRESS_HOLD_MS;
	if (trouble != TROUBLE_NONE || (was_sick && still_struggles(p, s)))
		p->troubled_ms = s->now_ms;
	if (trouble == TROUBLE_NONE && was_sick && s->now_ms < p->troubled_ms + p->hold_ms &&
		peers_can_stand_in(p, s) && !MUTANT(PROGRESS_RETURNS_AT_ONCE))
		trouble = TROUBLE_RECOVERING;
	p->trouble = trouble;
	measure_backlog(p, s);
}

ServingReason progress_serving_reason(const Progress *p)
{
	if (p->trouble == TROUBLE_FLUSH)
		return SERVING_NOT_APPLYING;
	if (p->trouble == TROUBLE_UNREACHED)
		return SERVING_NO_LEADER;
	return p->far_behind || p->trouble != TROUBLE_NONE ? SERVING_BEHIND : SERVING_READY;
}
