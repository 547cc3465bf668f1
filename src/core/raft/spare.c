/*
 * spare.c: with RaftConfig.spares, peers that a commit does not need get their entries in batches.
 *
 * A commit waits for the fastest quorum. The others would wake, flush and answer for each entry all
 * the same. So once a tick an entry goes to all peers at once, and those who have not acknowledged
 * it when it is committed are spares until the next tick. Entries for them wait for
 * raft_feed_spares().
 *
 * While only the leader's own sessions wait, its own flush is never spare. They get no verdict
 * before it. A commit without it would only make their strong reads wait for that flush, too.
 *
 * Invariants:
 * 1. Nothing changes but when an APPEND leaves or an answer counts: to Raft it is a slow network.
 * 2. Those who are no spares were a quorum at the last race. If one of them stalls, a commit waits
 *    for raft_feed_spares() once; then the spare has been faster, and there is a new race.
 * 3. A peer whose sessions wait for commits, or read, is no spare: they would wait for its flush.
 * 4. There are none while entries come one after the other: little would share a batch, and its
 *    flush would be in the way of the next commit (a tenth slower with one client).
 * 5. A commit waits for the leader's disk until the next tick at most.
 */
#include "raft_internal.h"

#define ENTRIES_MAX 64 /* that wait for one peer: who catches up is not slowed down */
#define CROWD_TICKS 2  /* after entries have overlapped more are expected to */
#define WANTS_TICKS 5  /* after its last question a peer is expected to have another */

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
