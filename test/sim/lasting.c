/*
 * lasting.c: partial failures that do not end by themselves: a broken link, a stalled or slow
 * applier, a slow or hung disk, and a load that slows all nodes.
 *
 * While the other faults are active, one link fails again and again. After the cluster has settled,
 * a few *episodes* follow. Each has one fault, which lasts until every healthy node has read and
 * committed in every group. The cluster must settle again before the next episode.
 *
 * Invariants:
 * 1. An episode leaves a healthy, connected majority. Both ends of a broken link are healthy.
 * 2. In an episode, no request of a healthy node takes longer than bound_us(), with its retries.
 * 3. In an episode, a link that falls silent disconnects no node.
 * 4. A node without a fault of its own stays ready (but see may_be_sick()), and no
 *    node leaves service twice in an episode.
 * 5. A node whose fault the manual promises to notice is then sick, and leads no group.
 */
#include "sim.h"

#include <string.h>

#define EPISODES 3
#define EPISODE_TIMEOUTS 12 /* at least; the transport closes a silent link meanwhile */
#define LOAD_TIMEOUTS 20
#define SLOW_DISK_FACTOR 100
#define SLOW_DISK_MS_MIN 100 /* on a server; a faster disk need not be noticed */

static const char *const fault_names[LASTING_KINDS] = {
	[LASTING_SILENT_LINK] = "a silent link",
	[LASTING_ONE_WAY_LINK] = "a one-way link",
	[LASTING_CLOSED_LINK] = "a closed link",
	[LASTING_STALLED_APPLIER] = "a stalled applier",
	[LASTING_SLOW_APPLIER] = "a slow applier",
	[LASTING_SLOW_DISK] = "a slow disk",
	[LASTING_HUNG_DISK] = "a hung disk",
	[LASTING_ALL_APPLIERS_SLOW] = "a load on all appliers",
	[LASTING_ALL_DISKS_SLOW] = "a load on all disks",
};

void lasting_choose(SimOptions *o, uint64_t seed)
{
	o->lasting = seed >= SIM_LASTING_SEED_FIRST && seed <= SIM_LASTING_SEED_LAST;
	if (!o->lasting)
		return;
	o->nodes += o->nodes < 3 ? 2 : 0;
	o->data_groups = o->data_groups > 4 ? 4 : o->data_groups;
	o->founded_groups = o->founded_groups > o->data_groups ? o->data_groups : o->founded_groups;
	o->strange = 0;
	o->past = seed % 2 == 0; /* after the episodes; the detours must let the node find out */
	/* Each of these would cost a retransmission timeout. Real links have neither. */
	o->loss /= 20;
	o->reorder /= 20;
	o->late_every = 0; /* it would look like a frame of an older release */
}

static uint64_t timeout_us(const Sim *s)
{
	return s->o.node.election_ticks * s->o.node.tick_ms * SIM_MS;
}

/* Time to notice the fault and to move leaders, and for the rounds of a few attempts. */
static uint64_t bound_us(const Sim *s)
{
	return 10 * timeout_us(s) + 100 * (s->o.latency_us + s->o.flush_us + s->o.apply_us);
}

static bool is_link_fault(LastingKind kind)
{
	return kind <= LASTING_CLOSED_LINK;
}

static bool is_node_fault(LastingKind kind)
{
	return !is_link_fault(kind) && kind < LASTING_ALL_APPLIERS_SLOW;
}

/* ---- beginning and ending a fault ---- */

static void begin_fault(Sim *s, LastingKind kind)
{
	Lasting *l = &s->lasting;

	l->is_active = true;
	l->is_closed = false;
	l->kind = kind;
	l->began_us = s->now;
	sim_trace(s, T_LASTING, l->node, kind, l->other, 0, 0, 0);
}

static void continue_fault(Sim *s)
{
	Lasting *l = &s->lasting;
	uint64_t silence_us = detours_silence_ticks(s) * s->o.node.tick_ms * SIM_MS;

	if (!is_link_fault(l->kind))
		return;
	s->blocked[l->node][l->other] = true;
	s->blocked[l->other][l->node] |= l->kind != LASTING_ONE_WAY_LINK;
	if (!l->is_closed && (l->kind == LASTING_CLOSED_LINK || s->now - l->began_us >= silence_us))
	{
		l->is_closed = true;
		net_break(s, l->node, l->other);
	}
}

static void end_fault(Sim *s)
{
	Lasting *l = &s->lasting;

	l->is_active = false;
	sim_trace(s, T_LASTING_END, l->node, 0, 0, 0, 0, 0);
	if (is_link_fault(l->kind))
		s->blocked[l->node][l->other] = s->blocked[l->other][l->node] = false;
}

/* ---- what the hosts suffer ---- */

bool lasting_is_sick(const Host *h)
{
	const Lasting *l = &h->sim->lasting;

	return l->is_active && is_node_fault(l->kind) && l->node == h->id;
}

bool lasting_has_load(const Sim *s)
{
	return s->lasting.is_active && s->lasting.kind >= LASTING_ALL_APPLIERS_SLOW;
}

static bool suffers(const Host *h, LastingKind kind)
{
	return h->sim->lasting.kind == kind && (lasting_is_sick(h) || lasting_has_load(h->sim));
}

/* It varies by a quarter in both directions. */
static uint64_t slow_step_us(const Host *h)
{
	uint64_t step_us = h->sim->lasting.step_us;

	return 3 * step_us / 4 + sim_spread(&h->sim->fault_rng, step_us / 4);
}

bool lasting_stalls_applier(const Host *h)
{
	return suffers(h, LASTING_STALLED_APPLIER);
}

uint64_t lasting_apply_us(const Host *h, uint64_t usual_us)
{
	return suffers(h, LASTING_SLOW_APPLIER) || suffers(h, LASTING_ALL_APPLIERS_SLOW)
			   ? slow_step_us(h)
			   : usual_us;
}

uint64_t lasting_flush_us(const Host *h, uint64_t usual_us)
{
	return suffers(h, LASTING_SLOW_DISK) || suffers(h, LASTING_HUNG_DISK) ||
				   suffers(h, LASTING_ALL_DISKS_SLOW)
			   ? slow_step_us(h)
			   : usual_us;
}

static uint64_t choose_step_us(Sim *s, LastingKind kind)
{
	if (kind == LASTING_SLOW_DISK)
		return SLOW_DISK_FACTOR * s->o.flush_us;
	if (kind == LASTING_HUNG_DISK)
		return 3 * bound_us(s); /* longer than any request may take */
	if (kind == LASTING_SLOW_APPLIER)
		return health_sim_us(s, 2000 + nd_random_below(&s->fault_rng, 2000));
	return health_sim_us(s, 50U << nd_random_below(&s->fault_rng, 7));
}

/* ---- together with the other faults ---- */

bool lasting_keeps_locks(const Sim *s)
{
	return s->o.lasting && s->o.row_locks && s->seed % 2 == 1;
}

void lasting_chaos(Sim *s)
{
	Lasting *l = &s->lasting;
	NdRandom *r = &s->fault_rng;

	if (!s->o.lasting)
		return;
	if (l->node == 0)
	{
		l->node = 1 + (NdNodeId) nd_random_below(r, s->o.nodes);
		l->other = 1 + (l->node + (NdNodeId) nd_random_below(r, s->o.nodes - 1)) % s->o.nodes;
	}
	if (l->is_active && (s->now >= l->change_us || s->now >= s->phase_end))
	{
		end_fault(s);
		l->change_us = s->now + sim_spread(r, 4 * timeout_us(s));
	}
	else if (!l->is_active && s->now >= l->change_us && s->now < s->phase_end)
	{
		/* A closed link may mean a crash, so it may cost locks. */
		begin_fault(s, (LastingKind) nd_random_below(r, lasting_keeps_locks(s) ? 2 : 3));
		l->change_us = s->now + sim_spread(r, 4 * timeout_us(s));
	}
	if (l->is_active)
		continue_fault(s);
}

/* ---- episodes ---- */

/* Leaders are likely victims, because their failures matter most. */
static NdNodeId choose_node(Sim *s, const NdNodeId *running, uint32_t count, NdNodeId except)
{
	uint32_t place = (uint32_t) nd_random_below(&s->fault_rng, sim_places(s) + 1);
	uint32_t at = (uint32_t) nd_random_below(&s->fault_rng, count);

	for (uint32_t i = 0; place < sim_places(s) && i < count; i++)
		if (host_leads(&s->hosts[running[i]], place))
			at = i;
	return running[at] != except ? running[at] : running[at + 1 < count ? at + 1 : 0];
}

static uint32_t count_probes(const Sim *s)
{
	uint32_t count = 0;

	for (uint32_t place = 0; place < sim_places(s); place++)
		count += (uint32_t) __builtin_popcount(s->probed[place]);
	return count;
}

static void note_progress(Sim *s)
{
	s->lasting.probes = count_probes(s);
	s->lasting.reads = s->reads;
	s->lasting.progress_us = s->now;
}

bool lasting_begin(Sim *s)
{
	const RaftConfiguration *members = &s->ledgers[0].configuration;
	Lasting *l = &s->lasting;
	NdNodeId running[SIM_NODES_MAX];
	uint32_t count = 0;
	uint32_t data_nodes = 0;
	bool can_spare_node;

	for (uint32_t i = 0; i < members->n; i++)
		if (s->hosts[members->members[i].node].up)
		{
			running[count++] = members->members[i].node;
			data_nodes += !witness_is(&s->hosts[members->members[i].node]);
		}
	if (!s->o.lasting || count < 3)
		return false;
	/* Wait until all nodes and streams have recovered, or this would be a second failure. */
	for (uint32_t i = 0; i < count; i++)
		if (!serving_reason_is_healthy(s->hosts[running[i]].health.reason))
			return true;
	for (uint32_t i = 0; i < count * count; i++)
	{
		Transport *t = s->hosts[running[i / count]].detour;
		NdNodeId peer = running[i % count];

		if (i / count != i % count && (!t->ops->connected(t, peer) || t->ops->via(t, peer) != 0))
			return true;
	}
	if (l->episodes == EPISODES)
		return false;
	can_spare_node = 2 * (count - 1) > members->n && data_nodes > 1;
	l->episodes++;
	l->crashes = s->crashes;
	l->node = choose_node(s, running, count, 0);
	l->other = choose_node(s, running, count, l->node);
	begin_fault(s, (LastingKind) nd_random_below(
					   &s->fault_rng, can_spare_node ? LASTING_KINDS : LASTING_CLOSED_LINK + 1));
	l->step_us = choose_step_us(s, l->kind);
	memset(l->departures, 0, sizeof l->departures);
	continue_fault(s);
	if (lasting_has_load(s))
		clients_resume(s);
	s->o.think_us = 10 * SIM_MS;
	s->o.apply_queue = s->o.apply_queue > 4 ? 4 : s->o.apply_queue; /* so that the probes fill it */
	memset(s->probed, 0, sizeof s->probed);
	note_progress(s);
	return true;
}

bool lasting_wants_read(const Sim *s)
{
	return s->lasting.is_active && s->reads == s->lasting.reads;
}

void lasting_peer_down(Host *h, NdNodeId peer)
{
	const Lasting *l = &h->sim->lasting;

	if (h->sim->phase == PHASE_HEAL && l->is_active && l->kind < LASTING_CLOSED_LINK &&
		h->sim->crashes == l->crashes && !h->sim->hosts[peer].leaving && !h->leaving)
		sim_fail(h->sim, "detour", "node %u loses node %u during %s between nodes %u and %u", h->id,
				 peer, fault_names[l->kind], l->node, l->other);
}

static bool is_undisturbed(const Sim *s)
{
	return s->phase == PHASE_HEAL && s->lasting.episodes > 0 && s->crashes == s->lasting.crashes;
}

/* With long batches, one node can really be alone with its work: the last to finish, or a client's. */
static bool may_be_sick(const Host *h)
{
	const Sim *s = h->sim;
	const Lasting *l = &s->lasting;
	uint32_t running = 0;
	uint32_t sick = 0;

	if (l->kind < LASTING_ALL_APPLIERS_SLOW)
		return is_node_fault(l->kind) && l->node == h->id;
	for (const Host *other = s->hosts; other < s->hosts + s->next_id; other++)
	{
		running += other->up;
		sick += other->up && health_is_sick(other);
	}
	return l->step_us > health_sim_us(s, PROGRESS_OUTPACED_MS / 2) && 2 * sick < running &&
		   (!l->is_active || s->o.clients < 2 * running);
}

/* The recovery after an episode counts as a part of it. */
void lasting_serving_changed(Host *h, bool was_sick)
{
	Sim *s = h->sim;
	Lasting *l = &s->lasting;

	if (!is_undisturbed(s) || was_sick || !health_is_sick(h))
		return;
	if (!may_be_sick(h))
		sim_fail(s, "stays ready", "node %u is sick (trouble %d) after %s at node %u (and %u)",
				 h->id, (int) h->health.progress.trouble, fault_names[l->kind], l->node, l->other);
	if (++l->departures[h->id] > 1)
		sim_fail(s, "flapping", "node %u leaves service again after %s", h->id,
				 fault_names[l->kind]);
}

static bool must_be_noticed(const Sim *s)
{
	const Lasting *l = &s->lasting;

	if (l->kind == LASTING_SLOW_DISK)
		return l->step_us >= health_sim_us(s, SLOW_DISK_MS_MIN);
	return l->kind == LASTING_HUNG_DISK ||
		   (is_node_fault(l->kind) && !witness_is(&s->hosts[l->node]));
}

static void check_sick_node(Sim *s)
{
	const Lasting *l = &s->lasting;
	const Host *h = &s->hosts[l->node];

	if (!must_be_noticed(s))
		return;
	if (!health_is_sick(h))
		sim_fail(s, "sick node", "node %u is ready despite %s", h->id, fault_names[l->kind]);
	for (uint32_t place = 0; place < sim_places(s); place++)
		if (host_leads(h, place))
			sim_fail(s, "sick node", "node %u leads group %u despite %s", h->id, place,
					 fault_names[l->kind]);
}

void lasting_watch(Sim *s)
{
	Lasting *l = &s->lasting;
	char why[256];

	/* An earlier disk fault or a node copy can still stop a host. The majority may be gone then. */
	if (s->crashes != l->crashes)
	{
		end_fault(s);
		return;
	}
	continue_fault(s);
	s->operations = 0; /* the client must not slow down */
	if (lasting_has_load(s))
	{
		if (s->now - l->began_us >= LOAD_TIMEOUTS * timeout_us(s))
			end_fault(s);
		return;
	}
	if (count_probes(s) != l->probes)
		note_progress(s);
	if (!clients_settled(s, why, sizeof why))
	{
		if (s->now - l->progress_us > bound_us(s))
			sim_fail(s, "bounded time",
					 "%s at node %u (and %u) has blocked a request for %.0f ms: %s",
					 fault_names[l->kind], l->node, l->other,
					 (double) (s->now - l->progress_us) / SIM_MS, why);
		return;
	}
	/* The next round also proves that a sick node has recovered. */
	memset(s->probed, 0, sizeof s->probed);
	note_progress(s);
	if (s->now - l->began_us < EPISODE_TIMEOUTS * timeout_us(s))
		return;
	check_sick_node(s);
	end_fault(s);
}
