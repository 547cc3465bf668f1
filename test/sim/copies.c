/*
 * copies.c: node copies between simulated hosts, when a node needs one or the operator rebuilds it.
 *
 * D is the host that receives the copy, and A is the sender. A's tables are read in one step, after
 * its copy checkpoints ("seeds") were taken. The copy is a prefix of A's commits in ticket order,
 * and includes at least the durable ones. Any host may crash, leave or pause between two steps, and
 * D may crash while it installs ("plants") the checkpoints.
 *
 * Checks:
 * 1. The copied tables cover the checkpoints, and match the log up to their indexes.
 * 2. A host that has promised to retain its log from a checkpoint does so until D has swapped its
 *    tables, unless the retention is limited.
 * 3. After the loss of any minority of the voters, some remaining voter has all entries or can get
 *    them from the remaining logs, so it can supply a copy.
 */
#include "sim.h"

#include <inttypes.h>
#include <string.h>

#define SEED_TRIES 60 /* then the last checkpoint will do */
#define HOLD_TRIES 300
#define STEP_US (5 * SIM_MS)

static void next(Host *h, uint64_t mean_us)
{
	if (h->sim->phase >= PHASE_HEAL && mean_us > STEP_US)
		mean_us = STEP_US;
	sim_post(h->sim, sim_spread(&h->sim->rng, mean_us), EV_COPY, h->id, h->copy.number, 0);
}

static void enter(Host *h, CopyStep step, uint64_t mean_us)
{
	h->copy.step = step;
	h->copy.number++;
	h->copy.tries = 0;
	sim_trace(h->sim, T_COPY, h->id, step, h->copy.from, 0, 0, 0);
	if (step != COPY_NONE)
		next(h, mean_us);
}

static void drop_seeds(HostCopy *c)
{
	for (uint32_t i = 0; i < c->n_seeds; i++)
		nd_buf_free(&c->seeds[i]);
	c->n_seeds = 0;
	c->fresh = 0;
}

void copies_begin(Host *h)
{
	if (h->sim->o.snapshots && h->copy.step == COPY_NONE && !witness_is(h))
		enter(h, COPY_FILES, h->sim->o.copy_us);
}

void copies_forget(Host *h)
{
	drop_seeds(&h->copy);
	h->copy.step = COPY_NONE;
}

/* A copy of the diverged host's tables would create a second diverged host. */
static bool is_strange(const Host *a)
{
	return a->id == a->sim->o.strange && a->sim->strange_began;
}

/* Is A still the one of which the copy was begun? */
static Host *sender(Host *h)
{
	Host *a = &h->sim->hosts[h->copy.from];

	return a->up && a->life == h->copy.from_life && !a->quarantined && !is_strange(a) ? a : NULL;
}

/* ---- step by step ---- */

/* Any member that runs will do; what is wrong with it is found out. */
static void choose_sender(Host *h)
{
	Sim *s = h->sim;
	NdNodeId id = 1 + (NdNodeId) nd_random_below(&s->rng, s->next_id - 1);
	Host *a = &s->hosts[id];

	drop_seeds(&h->copy);
	if (a == h || !a->up || a->quarantined || is_strange(a) || witness_is(a) ||
		node_data_groups(a->node) < node_data_groups(h->node))
	{
		next(h, STEP_US);
		return;
	}
	h->copy.from = id;
	h->copy.from_life = a->life;
	enter(h, COPY_SEEDS, s->o.copy_us);
}

/* What recovery would make of a copy of A's files: all that was durable, and some commits more. */
static void copy_tables(Host *h, Host *a)
{
	HostCopy *c = &h->copy;
	uint32_t more = (uint32_t) nd_random_below(&h->sim->rng, a->applied_tickets + 1);

	host_recovered(a, more, c->shown, c->tables);
	disputes_recovered(a, more, &c->honours, c->passed);
}

static void take_seed(Host *h)
{
	HostCopy *c = &h->copy;
	Host *a = sender(h);
	NdGroupId group = c->n_seeds + 1;
	NdStatus status;

	if (a == NULL || c->n_seeds == SIM_GROUPS_MAX)
	{
		enter(h, COPY_FILES, h->sim->o.copy_us);
		return;
	}
	if (a->paused_until > h->sim->now)
	{
		next(h, STEP_US);
		return;
	}
	if (++c->tries > SEED_TRIES)
		c->fresh = 1;
	nd_buf_init(&c->seeds[c->n_seeds]);
	status = node_copy_checkpoint(a->node, group, &c->fresh, &c->seeds[c->n_seeds]);
	host_kick(a);
	if (status == ND_OK)
	{
		NdBuf *seed = &c->seeds[c->n_seeds];

		status = node_copy_checkpoint_read(seed->data, seed->len, &c->heads[c->n_seeds]);
		if (status != ND_OK || c->heads[c->n_seeds].group != group)
			sim_fail(h->sim, "copy", "a seed of node %u cannot be read: %s", a->id,
					 nd_status_text(status));
		sim_trace(h->sim, T_SEED, h->id, group, c->heads[c->n_seeds].index,
				  c->heads[c->n_seeds].checkpoint, c->heads[c->n_seeds].last_commit, 0);
		c->n_seeds++;
		c->fresh = 0;
		c->tries = 0;
		next(h, 10);
	}
	else if (status == ND_BUSY || status == ND_NOMEM)
		next(h, STEP_US);
	else if (status == ND_NOTFOUND && c->n_seeds > 0)
	{
		/* That was the last group. Some time later the backup ends. */
		copy_tables(h, a);
		enter(h, COPY_HOLD, STEP_US);
	}
	else
		enter(h, COPY_FILES, h->sim->o.copy_us);
}

static uint64_t first_of(const Host *h, NdGroupId group)
{
	return store_first_index(h->store, group);
}

/* Record which hosts retain their log for this copy, or check that they still do. */
static void look_at_holders(Host *h, bool begun)
{
	Sim *s = h->sim;
	HostCopy *c = &h->copy;

	for (NdNodeId id = 1; id < s->next_id; id++)
	{
		Host *m = &s->hosts[id];
		bool holds = m->up && id != h->id;

		for (uint32_t i = 0; holds && i < c->n_seeds; i++)
			holds = first_of(m, c->heads[i].group) <= c->heads[i].index + 1;
		/* node_hold() does not wait for a disconnected member, which has promised nothing. */
		if (begun && holds)
			holds = h->transport.base.ops->connected(&h->transport.base, id);
		if (begun)
			c->holds[id] = holds ? 1 + m->exchanges : 0;
		else if (c->holds[id] == 1 + m->exchanges && m->up && !holds && s->o.node.hold_bytes == 0 &&
				 s->full == 0 && !h->leaving && !m->leaving)
			sim_fail(s, "hold", "node %u has cut its log above what node %u waits for", id, h->id);
	}
}

/* ---- can they be copied? ---- */

/* How far the log of a group goes for each of them, when they send each other what they have. */
static void spread(const Sim *s, const NdNodeId *ids, uint32_t n, uint32_t g, uint64_t *reach)
{
	bool more = true;

	for (uint32_t i = 0; i < n; i++)
		reach[i] = s->hosts[ids[i]].groups[g].log_stored;
	while (more)
	{
		more = false;
		for (uint32_t i = 0; i < n; i++)
			for (uint32_t k = 0; k < n; k++)
				if (reach[k] > reach[i] && s->hosts[ids[k]].groups[g].log_first <= reach[i] + 1)
				{
					reach[i] = reach[k];
					more = true;
				}
	}
}

static bool one_has_all(const Sim *s, const NdNodeId *ids, uint32_t n)
{
	uint64_t reach[SIM_NODES_MAX];
	bool lacks[SIM_NODES_MAX] = {false};
	uint64_t last;

	for (uint32_t g = 1; g <= s->o.data_groups; g++)
	{
		if (!sim_made(s, g))
			continue;
		spread(s, ids, n, g, reach);
		last = 0;
		for (uint32_t i = 0; i < n; i++)
			last = reach[i] > last ? reach[i] : last;
		for (uint32_t i = 0; i < n; i++)
			lacks[i] |= reach[i] < last;
	}
	for (uint32_t i = 0; i < n; i++)
		if (!lacks[i])
			return true;
	return false;
}

/* All smallest majorities of the voters, without those that are lost already. */
static void look_at_majorities(Host *h)
{
	Sim *s = h->sim;
	const RaftConfiguration *c = &s->ledgers[0].configuration;

	for (uint32_t set = 1; set < 1u << c->n; set++)
	{
		NdNodeId ids[SIM_NODES_MAX] = {0};
		uint32_t n = 0;
		bool lost = false;

		if ((uint32_t) __builtin_popcount(set) != c->n / 2 + 1)
			continue;
		for (uint32_t i = 0; i < c->n; i++)
			if (set >> i & 1)
			{
				ids[n++] = c->members[i].node;
				lost |= s->hosts[c->members[i].node].dead;
			}
		if (!lost && !one_has_all(s, ids, n))
			sim_fail(s, "copies",
					 "node %u has cut its log, and of nodes %u, %u ... nobody has everything",
					 h->id, ids[0], ids[1]);
	}
}

void copies_look(Host *h)
{
	Sim *s = h->sim;
	bool cut = false;

	for (uint32_t g = 1; g <= s->o.data_groups; g++)
	{
		HostGroup *hg = &h->groups[g];
		uint64_t stored = hg->commit < hg->durable_log ? hg->commit : hg->durable_log;
		uint64_t first = first_of(h, g);

		cut |= hg->log_first > 0 && first > hg->log_first;
		hg->log_first = first;
		if (stored > hg->log_stored)
			hg->log_stored = stored;
	}
	if (cut && s->o.snapshots && s->o.data_groups > 1 && s->o.strange == 0 && !s->failed &&
		s->o.witness == 0 && faults_stable(s))
		look_at_majorities(h);
}

static bool comes_to_grief(Host *h)
{
	Sim *s = h->sim;

	/* Founding has a deadline, which a node misses if each of its copies crashes (seed 1000106). */
	if (s->phase == PHASE_FOUND && !s->o.faults_from_start && s->now > s->phase_end / 2)
		return false;
	return s->phase < PHASE_HEAL && sim_chance(&s->fault_rng, s->o.copy_crash);
}

static void hold(Host *h)
{
	HostCopy *c = &h->copy;
	bool ready = c->step == COPY_READY && h->sim->now >= c->ready_at;
	NdStatus status;

	/* The seeds are there, the old tables too. */
	if (comes_to_grief(h) && nd_random_below(&h->sim->fault_rng, 4) == 0)
	{
		host_crash(h, true);
		sim_post(h->sim, sim_spread(&h->sim->fault_rng, 30 * SIM_MS), EV_START, h->id, 0, 0);
		return;
	}
	status = node_hold(h->node, c->heads, c->n_seeds);
	host_kick(h);
	if (c->step == COPY_READY)
		look_at_holders(h, false);
	if (status == ND_COMPACTED || ++c->tries > HOLD_TRIES)
	{
		drop_seeds(c);
		(void) node_hold(h->node, NULL, 0);
		enter(h, nd_random_below(&h->sim->rng, 2) ? COPY_SEEDS : COPY_FILES, STEP_US);
	}
	else if (status == ND_OK && ready)
		host_exchange(h);
	else if (status == ND_OK && c->step == COPY_HOLD)
	{
		look_at_holders(h, true);
		c->ready_at =
			h->sim->now +
			sim_spread(&h->sim->rng, h->sim->phase >= PHASE_HEAL ? STEP_US : h->sim->o.copy_us);
		enter(h, COPY_READY, STEP_US);
	}
	else
		next(h, STEP_US);
}

void copies_event(Host *h, uint64_t number)
{
	if (number != h->copy.number)
		return;
	switch (h->copy.step)
	{
		case COPY_FILES:
			choose_sender(h);
			break;
		case COPY_SEEDS:
			take_seed(h);
			break;
		case COPY_HOLD:
		case COPY_READY:
			hold(h);
			break;
		case COPY_NONE:
		case COPY_EXCHANGED:
			break;
	}
}

/* ---- D's next life ---- */

/* The server dies in the middle. */
static bool dies(Host *h)
{
	if (!comes_to_grief(h))
		return false;
	store_close(h->store);
	h->store = NULL;
	memvfs_crash(h->disk, nd_random_next(&h->sim->fault_rng));
	return true;
}

static NdStatus plant(Host *h, uint32_t i)
{
	HostCopy *c = &h->copy;
	NdStatus status = node_plant(h->store, c->seeds[i].data, c->seeds[i].len,
								 h->groups[c->heads[i].group].applied);

	for (int tries = 0; status == ND_OK && tries < 100; tries++)
	{
		status = node_planted(h->store);
		if (status != ND_BUSY)
			break;
		memvfs_complete(h->disk);
		status = ND_OK;
	}
	return status;
}

/*
 * Every start installs the copy checkpoints that it finds. If the tables were not swapped, a
 * checkpoint is refused unless the old tables cover it.
 */
bool copies_plant(Host *h)
{
	HostCopy *c = &h->copy;
	bool exchanged = c->step == COPY_EXCHANGED;

	for (uint32_t i = 0; i < c->n_seeds; i++)
	{
		NdStatus status;

		if (dies(h))
			return false;
		status = plant(h, i);
		sim_trace(h->sim, T_PLANT, h->id, c->heads[i].group, status, exchanged, 0, 0);
		if (status == ND_OK)
			continue;
		/* The extension stops at a refusal too, so the groups' IDs never have a gap. */
		if (status == ND_INVALID && !exchanged)
			break;
		if (!disks_explain(h, status) && status != ND_BUSY && status != ND_FULL)
			sim_fail(h->sim, "copy",
					 "node %u group %u: the tables show entry %" PRIu64 ", the seed covers %" PRIu64
					 ": %s",
					 h->id, c->heads[i].group, h->groups[c->heads[i].group].applied,
					 c->heads[i].last_commit, nd_status_text(status));
		return false;
	}
	drop_seeds(c);
	/* An incomplete copy starts over when the node requests it again. */
	c->step = COPY_NONE;
	c->number++;
	return true;
}
