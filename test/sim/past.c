/*
 * past.c: a server is rolled back to an earlier, consistent state of its log, identity and tables.
 *
 * In some runs one host's disk is copied while faults are active. After the cluster has settled,
 * the host gets that copy back. In half of these runs all other hosts restart just before, so they
 * know only what they have stored.
 *
 * This file checks that the host sends no Raft message and detects the rollback. The other checkers
 * verify that the cluster continues as if the disk had been lost.
 */
#include "sim.h"

#include <string.h>

#define TOLD_TIMEOUTS                                                                              \
	6 /* election timeouts: by then all have told each other, and written it down */
#define FOUND_TIMEOUTS 2 /* election timeouts to detect it; a node waits for only one */
#define KEEP_CHANCE 50	 /* per mille, each time that the phase is looked at */

void past_choose(SimOptions *o, uint64_t seed)
{
	NdRandom r;

	nd_random_seed(&r, seed * UINT64_C(0x94d049bb133111eb) + 1);
	o->past = o->nodes >= 3 && o->strange == 0 && nd_random_below(&r, 3) == 0;
	o->past_forgets = nd_random_below(&r, 2);
	nd_random_seed(&o->past_rng, seed);
}

static uint64_t timeouts(const Sim *s, uint32_t n)
{
	return s->now + n * s->o.node.election_ticks * s->o.node.tick_ms * SIM_MS;
}

void past_keep(Sim *s)
{
	Past *p = &s->past;
	Host *h = &s->hosts[1 + nd_random_below(&s->o.past_rng, s->next_id - 1)];

	if (!s->o.past || p->disk != NULL || !sim_chance(&s->o.past_rng, KEEP_CHANCE) || !h->up ||
		h->n_injuries > 0 || h->paused_until > s->now)
		return;
	p->disk = memvfs_clone_durable(h->disk);
	p->host = h->id;
	p->last = store_last_index(h->store, 1);
	memcpy(p->groups, h->groups, sizeof p->groups);
	raft_configuration_copy(&p->known, raft_configuration(host_raft(h, 0)));
	memvfs_set_manual(p->disk, true);
}

static bool is_voter(const Sim *s, NdNodeId id)
{
	const RaftMember *m = raft_configuration_find(&s->ledgers[0].configuration, id);

	return m != NULL && m->role == RAFT_VOTER && !s->hosts[id].leaving && s->hosts[id].up &&
		   s->hosts[id].n_injuries == 0;
}

/* All has settled. False: this run puts no disk back. */
bool past_begin(Sim *s)
{
	Past *p = &s->past;
	uint32_t others = 0;

	/* who knows none of the others any more asks nobody, and reaches nobody either */
	for (NdNodeId id = 1; id < s->next_id; id++)
		others +=
			id != p->host && is_voter(s, id) && raft_configuration_find(&p->known, id) != NULL;
	if (p->disk == NULL || others < 2 || !is_voter(s, p->host) || s->ledgers[1].n <= p->last)
		return false;
	p->step_at = timeouts(s, TOLD_TIMEOUTS);
	return true;
}

static void crash_others(Sim *s)
{
	for (NdNodeId id = 1; id < s->next_id; id++)
		if (id != s->past.host && s->hosts[id].up)
		{
			host_crash(&s->hosts[id], true);
			sim_post(s, sim_spread(&s->o.past_rng, 5 * SIM_MS), EV_START, id, 0, 0);
		}
}

/* The server as it was, in a life that nobody has seen: its incarnation does not give it away. */
static void put_back(Sim *s)
{
	Past *p = &s->past;
	Host *h = &s->hosts[p->host];
	Vfs *vfs = memvfs_vfs(p->disk);
	StoreIdentity id;
	uint64_t inode;

	host_crash(h, true);
	memvfs_destroy(h->disk);
	h->disk = p->disk;
	p->disk = NULL;
	for (uint32_t g = 0; g < sim_places(s); g++)
	{
		HostGroup *hg = &h->groups[g];

		hg->durable = hg->applied = hg->applied_at_start = p->groups[g].durable;
		memcpy(hg->durable_table, p->groups[g].durable_table, sizeof hg->durable_table);
		memcpy(hg->table, p->groups[g].durable_table, sizeof hg->table);
	}
	if (store_identity_read(vfs, h->dir, &id, &inode) == ND_OK)
	{
		/* With detours it repeats its last incarnation, whose frames the peers have numbered. */
		h->incarnation -= s->o.lasting;
		id.incarnation = h->incarnation;
		(void) store_identity_write(vfs, h->dir, &id);
	}
	h->earlier = true;
	sim_trace(s, T_PUT_BACK, h->id, p->last, 0, 0, 0, 0);
	sim_post(s, 20 * SIM_MS, EV_START, h->id, 0, 0);
}

/* Advance the rollback scenario. Returns true when it has finished. */
bool past_over(Sim *s)
{
	Past *p = &s->past;
	const Host *h = &s->hosts[p->host];

	if (h->earlier && h->dead)
		return true;
	if (s->now < p->step_at)
		return false;
	if (h->earlier)
		sim_fail(s, "earlier disk",
				 "node %u does not find out that its disk was put back to entry %llu of group 1",
				 h->id, (unsigned long long) p->last);
	else
	{
		if (s->o.past_forgets)
			crash_others(s);
		put_back(s);
		p->step_at = timeouts(s, FOUND_TIMEOUTS) + 100 * SIM_MS;
	}
	return s->failed;
}

void past_sent(const Host *h, const RaftMessage *m)
{
	if (h->earlier)
		sim_fail(h->sim, "earlier disk",
				 "node %u takes part though its disk was put back: it sends a message of group %u, "
				 "type %d",
				 h->id, m->group, (int) m->type);
}

/* Its driver has stopped. */
bool past_explains(Host *h)
{
	if (!h->earlier)
		return false;
	if (node_failure(h->node) == NULL)
		sim_fail(h->sim, "earlier disk", "node %u stops without saying why", h->id);
	h->unusable = true;
	h->sim->put_back++;
	return true;
}

void past_dispose(Sim *s)
{
	if (s->past.disk != NULL)
		memvfs_destroy(s->past.disk);
}
