/*
 * health.c: measures a host's progress and reports its health, as the raft worker does
 * (src/pg/raft_worker/progress_watch.c and health.c). Only runs with lasting faults do this.
 *
 * This file only collects the inputs. The production code decides whether the host is sick
 * (src/node/progress.h), and the driver acts on the report. The measure's limits are meant for the
 * default election timeout, so its clock runs faster by the factor by which this run's is shorter.
 */
#include "sim.h"

#define SERVER_TIMEOUT_MS 600
#define SAMPLES_PER_TIMEOUT 3
#define SAMPLES_PER_CHECK 5

/* As in src/store/vfs_posix.c, which the virtual disk replaces. */
#define SLOW_US 40000
#define SLOW_BYTES_PER_US 10
#define SLOW_FLUSHES 3
#define SMOOTHING 8

static uint64_t timeout_ms(const Sim *s)
{
	return (uint64_t) s->o.node.election_ticks * s->o.node.tick_ms;
}

static uint64_t server_us(const Sim *s, uint64_t sim_us)
{
	return sim_us * SERVER_TIMEOUT_MS / timeout_ms(s);
}

uint64_t health_sim_us(const Sim *s, uint64_t server_ms)
{
	return server_ms * SIM_MS * timeout_ms(s) / SERVER_TIMEOUT_MS;
}

bool health_is_sick(const Host *h)
{
	return h->health.reason != SERVING_STARTING && !serving_reason_is_healthy(h->health.reason);
}

void health_flush_ended(Host *h)
{
	HostHealth *own = &h->health;

	own->last_flush_us = server_us(h->sim, h->sim->now - own->flush_began_us);
	own->smooth_flush_us += own->last_flush_us - own->smooth_flush_us / SMOOTHING;
	if (own->last_flush_us < SLOW_US + own->flush_bytes / SLOW_BYTES_PER_US)
		own->slow_flushes = 0;
	else
		own->slow_flushes++;
}

/* Returns the number of committed entries that the tables lack. */
static uint64_t measure_backlog(Host *h, uint64_t now_ms)
{
	HostHealth *own = &h->health;
	uint64_t applied = 0;
	uint64_t lag = 0;

	for (uint32_t g = 1; g <= node_data_groups(h->node) && !witness_is(h); g++)
	{
		const HostGroup *group = &h->groups[g];

		applied += group->applied;
		lag += group->commit > group->applied ? group->commit - group->applied : 0;
	}
	flow_backlog_note(&own->backlog, now_ms, applied, lag);
	return lag;
}

static void describe_peers(Host *h, ProgressSample *sample, ProgressPeer *peers)
{
	const RaftConfiguration *members = raft_configuration(host_raft(h, ND_GROUP_META));

	for (const RaftMember *m = members->members; m < members->members + members->n; m++)
	{
		bool is_connected = h->detour->ops->connected(h->detour, m->node);
		MemberHealth health;

		if (m->node == h->id || m->role != RAFT_VOTER)
			continue;
		(void) node_member_health(h->node, m->node, &health);
		peers[sample->peer_count++] = progress_describe_peer(
			&h->health.reports[m->node], m->node, &health, is_connected, true, sample->now_ms);
		sample->other_is_current |= is_connected && health.known &&
									member_health_reason(&health) == SERVING_READY &&
									health.said.catch_up_ms <= HEALTH_CAUGHT_UP_MS;
	}
	sample->peers = peers;
}

static void measure_progress(Host *h, uint64_t now_ms)
{
	HostHealth *own = &h->health;
	ProgressPeer peers[RAFT_MEMBERS_MAX];
	ProgressSample sample;
	StoreStatus log;

	store_status(h->store, &log);
	sample = (ProgressSample){.now_ms = now_ms,
							  .flush_count = log.flushes,
							  .flushing = store_undurable_bytes(h->store) > 0,
							  .slow_flush_us =
								  own->slow_flushes >= SLOW_FLUSHES ? own->last_flush_us : 0,
							  .stored = node_stored_position(h->node),
							  .applied = own->turn,
							  .backlog = h->n_tickets - h->applied_tickets,
							  .applying = h->n_tickets > h->applied_tickets,
							  .catch_up_ms = own->backlog.catch_up_ms,
							  .applier_is_stuck = own->backlog.is_stuck};
	describe_peers(h, &sample, peers);
	progress_step(&own->progress, &sample);
}

static void update_reason(Host *h)
{
	HostHealth *own = &h->health;
	ServingReason reason = progress_serving_reason(&own->progress);
	bool was_sick = health_is_sick(h);

	if (reason == SERVING_READY && witness_is(h))
		reason = SERVING_WITNESS;
	if (reason == own->reason)
		return;
	own->reason = reason;
	sim_trace(h->sim, T_SERVING, h->id, reason, own->progress.trouble, own->backlog.catch_up_ms,
			  own->progress.wait_ms, 0);
	lasting_serving_changed(h, was_sick);
}

void health_tick(Host *h)
{
	const Sim *s = h->sim;
	HostHealth *own = &h->health;
	uint64_t now_ms = 1 + server_us(s, s->now) / SIM_MS;
	WireHealth report = {.sent = s->now};

	if (!s->o.lasting || h->ticks % (s->o.node.election_ticks / SAMPLES_PER_TIMEOUT) != 0)
		return;
	report.lag = measure_backlog(h, now_ms);
	own->caught_up |= report.lag == 0 && host_status(h, 1).raft.leader != 0;
	if (own->caught_up)
	{
		measure_progress(h, now_ms);
		update_reason(h);
	}
	report.ready = own->caught_up;
	report.is_idle = own->progress.is_idle;
	report.serving = own->reason + 1;
	report.disk_us = (uint32_t) (own->smooth_flush_us / SMOOTHING);
	report.catch_up_ms = own->backlog.catch_up_ms > own->progress.wait_ms ? own->backlog.catch_up_ms
																		  : own->progress.wait_ms;
	if (own->samples++ % SAMPLES_PER_CHECK == 0)
		node_tell_health(h->node, &report);
	else
		node_repeat_health(h->node, &report);
}
