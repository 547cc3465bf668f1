/*
 * witness.c: runs in which one of the first hosts is a witness (src/node/witness.h).
 *
 * The witness has no tables and no clients. The data nodes truncate their logs as the seed says,
 * but the witness always has the default hold_bytes, which no run reaches.
 *
 * Checks:
 * 1. The witness gets every entry of a data group as replayed, in order, and never wants a copy.
 * 2. Once the witness's log reaches back to a data node's, it keeps doing so, unless a disk was
 *    full or the members changed. So that node can catch up if the other data nodes are lost.
 * 3. In the end the witness leads no group (checks.c).
 */
#include "sim.h"

#include <inttypes.h>

void witness_choose(SimOptions *o, uint64_t seed)
{
	NdRandom r;

	nd_random_seed(&r, seed * UINT64_C(0x94d049bb133111eb) + 1);
	if (seed < SIM_WITNESS_SEED_FIRST ||
		(seed >= SIM_LOCK_SEED_FIRST &&
		 (seed < 2 * SIM_LOCK_SEED_FIRST || nd_random_below(&r, 4) > 0)))
		return;
	if (o->nodes < 3 || nd_random_below(&r, 2))
		o->nodes = 3;
	o->witness = 2 + (NdNodeId) nd_random_below(&r, o->nodes - 1);
	/* Every version that supports witnesses supports node copies. */
	o->snapshots = true;
	/* Two data nodes cannot outvote a diverged one. test_node_witness.c covers that tie. */
	o->strange = 0;
}

bool witness_is(const Host *h)
{
	return h->id == h->sim->o.witness;
}

static bool is_member(const Sim *s)
{
	return raft_configuration_find(&s->ledgers[0].configuration, s->o.witness) != NULL;
}

/* After the limits of check 2 were reached, the loss of a data node would be a second failure. */
bool witness_allows_loss(const Host *h, uint32_t lost_members)
{
	const Sim *s = h->sim;

	return !is_member(s) || (lost_members == 0 && (witness_is(h) || s->o.full_every == 0));
}

void witness_check_delivery(Host *h, const NodeDelivery *d)
{
	uint64_t checkpoint = host_status(h, d->group).applied_start;
	uint64_t delivered = h->groups[d->group].delivered;

	if (d->index != (delivered > checkpoint ? delivered : checkpoint) + 1 || !d->replayed ||
		d->local || d->n_parts > 0)
		sim_fail(h->sim, "witness",
				 "node %u group %u delivers %" PRIu64 " after %" PRIu64 " (checkpoint: %" PRIu64
				 ", replayed: %d)",
				 h->id, d->group, d->index, delivered, checkpoint, d->replayed);
}

void witness_look(Host *h)
{
	Sim *s = h->sim;
	const Host *w = &s->hosts[s->o.witness];

	if (s->o.witness == 0 || s->o.nodes > 3 || s->o.membership_every > 0 || s->full > 0 ||
		!s->founded || s->phase == PHASE_PAST)
		return;
	for (uint32_t g = 1; g <= s->o.data_groups; g++)
	{
		HostGroup *own = &h->groups[g];

		if (own->durable_log > own->log_reached)
			own->log_reached = own->durable_log;
		if (h != w && w->groups[g].log_first > 0 && w->groups[g].log_first <= own->log_stored + 1)
			own->witness_covers = true;
		for (NdNodeId id = 1; h == w && id < s->next_id; id++)
		{
			const HostGroup *other = &s->hosts[id].groups[g];

			if (other->witness_covers && own->log_first > other->log_reached + 1)
				sim_fail(s, "witness",
						 "group %u: the witness's log starts at %" PRIu64
						 ", but the log of node %u ends at %" PRIu64,
						 g, own->log_first, id, other->log_reached);
		}
	}
}
