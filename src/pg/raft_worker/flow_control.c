/*
 * flow_control.c: reports this node's progress to the other members, and passes their reports to
 * the controller that sets the pace of this node's commits (core/flow/README.md).
 */
#include "flow_control.h"
#include "worker.h"

#include "state/replica/replicas.h"
#include "state/member/serving.h"
#include "state/commit/throttle.h"

static FlowControl control;
static FlowPoint delivered;

static struct
{
	FlowBacklog backlog;
	uint64 turn;
	uint64 applied;
} applier;

/* ---- this node as an origin ---- */

void flow_control_delivered(const NodeDelivery *d)
{
	EntryKind kind = d->header.kind;
	uint64 work = d->position.len + FLOW_ENTRY_WORK;

	delivered.entries += Max(d->n_parts, 1);
	if (kind != ENTRY_CHUNK && !(kind == ENTRY_TXN && d->verdict.kind == VERDICT_COMMIT) &&
		!(kind == ENTRY_MARKER && d->verdict.kind == VERDICT_PREPARED))
		return;
	delivered.work += work;
	delivered.foreign_work += d->local ? 0 : work;
}

static FlowReport report_of_member(uint32 index)
{
	const NodeMember *m = &nodedb_shared->members[index];
	MemberHealth health;

	if (m->node == nodedb_shared->self || m->role != RAFT_VOTER || m->witness || m->leaving ||
		!nodedb_shared->member_connected[index] || !node_member_health(rw.node, m->node, &health))
		return (FlowReport){0};
	return (FlowReport){.node = m->node,
						.id = health.said.sent,
						.applied = health.known ? health.said.applied : 0,
						.round_trip_ms = health.latency_us / 1000,
						.partial = replicas_are_partial(),
						.lag = health.said.lag};
}

void flow_control_tick(void)
{
	static bool delayed = false;
	FlowReport reports[RAFT_MEMBERS_MAX];
	uint32 n_groups = raft_worker_groups();

	delivered.ms = serving_clock_ms();
	delivered.position = 0;
	for (NdGroupId g = 1; g < n_groups; g++)
		delivered.position += pg_atomic_read_u64(&nodedb_groups[g].delivered);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		reports[i] = report_of_member(i);
	flow_control_step(&control, delivered, reports, nodedb_shared->n_members, delayed);
	delayed = throttle_publish(&control, applier.backlog.catch_up_ms);
}

/* ---- this node as an applier ---- */

/* Entries without effects move some watermarks while the applier is stuck. That is no progress. */
static void update_applied(void)
{
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);
	uint32 n_groups = raft_worker_groups();

	if (turn == applier.turn && turn < pg_atomic_read_u64(&nodedb_shared->tickets_end))
		return;
	applier.turn = turn;
	applier.applied = 0;
	for (NdGroupId g = 1; g < n_groups; g++)
		applier.applied += nodedb_watermark(g);
}

void flow_control_fill_report(WireHealth *own)
{
	update_applied();
	flow_backlog_note(&applier.backlog, serving_clock_ms(), applier.applied, own->lag);
	own->applied = applier.applied;
	own->catch_up_ms = applier.backlog.catch_up_ms;
}

uint32 flow_control_catch_up_ms(void)
{
	return applier.backlog.catch_up_ms;
}

bool flow_control_applier_is_stuck(void)
{
	return applier.backlog.is_stuck;
}
