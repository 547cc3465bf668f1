/*
 * spare.c: batches the appends to followers that a commit does not need (RaftConfig.spares).
 *
 * A commit waits only for the fastest quorum, but the other followers would still wake up, flush
 * and respond for each entry. So once per tick the leader sends an entry to all followers (a
 * "race"). Those that have not acknowledged it when it commits are spares until the next tick.
 * Entries for spares wait for raft_feed_spares().
 *
 * While only the leader's own sessions are waiting, a commit also waits for the leader's flush.
 * Those sessions get no verdict before that flush anyway, and an earlier commit would make their
 * strong reads wait for it too.
 *
 * Invariants:
 * 1. Only the timing of APPENDs and acknowledgments changes. To Raft, this is a slow network.
 * 2. The replicas that are not spares formed a quorum in the last race. If one of them stalls, one
 *    commit waits for raft_feed_spares(). The spare has then overtaken it, which starts a new race.
 * 3. A follower whose sessions commit or read is not a spare, because they would wait for its
 *    flush.
 * 4. There are no spares unless commits overlap. Batches would be small, and their flushes would
 *    delay the next commit (by 10% with one client).
 * 5. A commit waits for the leader's disk at most until the next tick.
 */
#include "raft_internal.h"

#define ENTRIES_MAX 64 /* held back per peer, so that catching up is not slowed down */
#define CROWD_TICKS 2  /* how long commits are expected to keep overlapping */
#define WANTS_TICKS 5  /* how long after a request a peer is expected to send more */

static void begin_race(Raft *r)
{
	r->race = r->log.last + 1;
	for (uint32_t i = 0; i < r->n_peers; i++)
	{
		r->send_wanted = r->send_wanted || raft__spare_waits(r, &r->peers[i]);
		r->peers[i].spare = false;
	}
}

void raft__spare_tick(Raft *r)
{
	if (!r->cfg.spares)
		return;
	for (uint32_t i = 0; i < r->n_peers; i++)
		r->peers[i].wants_ticks -= r->peers[i].wants_ticks > 0;
	r->crowd_ticks -= r->crowd_ticks > 0;
	r->awaits_own = false;
	begin_race(r);
}

void raft__spare_wants(Raft *r, RaftPeer *p)
{
	if (!r->cfg.spares)
		return;
	r->send_wanted = r->send_wanted || raft__spare_waits(r, p);
	p->spare = false;
	p->wants_ticks = WANTS_TICKS;
}

bool raft__spare_awaits_own(const Raft *r)
{
	for (uint32_t i = 0; r->awaits_own && i < r->n_peers; i++)
		if (r->peers[i].wants_ticks > 0)
			return false;
	return r->awaits_own;
}

void raft__spare_committed(Raft *r, uint64_t before)
{
	bool overtaken = false;
	bool stepped_in = false;

	if (r->cfg.spares && r->log.last > before + 1)
		r->crowd_ticks = CROWD_TICKS;
	r->awaits_own = r->crowd_ticks > 0;
	if (r->race != 0 && r->commit >= r->race)
	{
		for (uint32_t i = 0; i < r->n_peers; i++)
			r->peers[i].spare =
				r->crowd_ticks > 0 && r->peers[i].match < r->race && r->peers[i].wants_ticks == 0;
		r->race = 0;
		return;
	}
	for (uint32_t i = 0; i < r->n_peers; i++)
	{
		const RaftPeer *p = &r->peers[i];

		overtaken = overtaken || (p->voter && !p->spare && p->match < r->commit);
		stepped_in = stepped_in || (p->voter && p->spare && p->match >= r->commit);
	}
	if (overtaken && stepped_in)
		begin_race(r);
}

bool raft__spare_waits(const Raft *r, const RaftPeer *p)
{
	return p->spare && p->state == PEER_REPLICATE && p->next <= r->log.last &&
		   r->log.last - p->next < ENTRIES_MAX && p->next > r->config->index && r->transferee == 0;
}

bool raft_spares_wait(const Raft *r)
{
	for (uint32_t i = 0; r->state == RAFT_LEADER && r->frozen == NULL && i < r->n_peers; i++)
		if (raft__spare_waits(r, &r->peers[i]) && !raft__inflight_full(r, &r->peers[i]))
			return true;
	return false;
}

void raft_feed_spares(Raft *r)
{
	if (raft_spares_wait(r))
		r->feed_spares = r->send_wanted = true;
}
