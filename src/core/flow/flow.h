/*
 * flow.h: flow control, which bounds the backlog that a failover would find (README.md).
 *
 * A FlowMeter estimates how fast one node applies. A FlowControl compares the other data voters
 * with this node and chooses a pace. A FlowGate delays this node's committers to keep that pace.
 *
 * A position is the sum of a node's indexes in all data groups. Work is measured in bytes of log
 * entries, and a rate or a pace in work per millisecond. All times come from a monotonic clock.
 *
 * Invariants:
 * 1. No pace begins while any other data voter keeps up, or might as far as this node knows.
 * 2. A voter that has applied nothing for FLOW_STUCK_MS is ignored, because waiting would not help
 *    it. Only measured progress starts a pace, so a voter that stops abruptly never causes one.
 * 3. The pace is at least a quarter of the rate at which the best voter applies.
 * 4. No committer is delayed for longer than FLOW_DELAY_MAX_MS.
 * 5. Nothing here decides an outcome. A wrong or late input only changes a delay.
 * 6. The positions of two nodes are compared only if both hold all groups.
 */
#ifndef ND_FLOW_H
#define ND_FLOW_H

#include "../raft/raft.h"

#define FLOW_BACKLOG_MS 500 /* a pace begins when the best voter needs longer to catch up */
#define FLOW_STUCK_MS 2000
#define FLOW_DELAY_MAX_MS 1000
#define FLOW_ENTRY_WORK 64 /* the work of an entry in addition to its bytes */

#define FLOW_SAMPLES 6
#define FLOW_HISTORY 1024

/* ---- meter.c ---- */

typedef struct FlowSample
{
	double work;
	uint64_t ms;
} FlowSample;

/* Zero-initialized at first. */
typedef struct FlowMeter
{
	bool behind;
	uint64_t progress_ms; /* when the node last made progress, or fell behind */
	uint64_t n_samples;	  /* since it fell behind; the newest ones are in the ring */
	FlowSample samples[FLOW_SAMPLES];
} FlowMeter;

/*
 * Record that the node has applied `work` since the last call. `behind` says that it has more to
 * do. Only the time during which a node is behind shows how fast it can apply.
 */
void flow_meter_note(FlowMeter *m, uint64_t now_ms, double work, bool behind);
/* The rate at which the node applies, or 0 if that is unknown. */
double flow_meter_rate(const FlowMeter *m);
/* For how long the node has been behind without making progress. */
uint64_t flow_meter_stalled_ms(const FlowMeter *m, uint64_t now_ms);

/* This node's own backlog. Zero-initialized at first. */
typedef struct FlowBacklog
{
	uint32_t catch_up_ms; /* the result: the time that the node needs to apply its backlog */
	bool is_stuck;		  /* the result: it has applied nothing for FLOW_STUCK_MS */

	FlowMeter meter; /* its unit of work is one entry */
	uint64_t measured_ms;
	uint64_t applied;
	uint64_t committed;
} FlowBacklog;

/* `applied` is the node's position, and `lag` counts the committed entries after it. */
void flow_backlog_note(FlowBacklog *b, uint64_t now_ms, uint64_t applied, uint64_t lag);

/* ---- control.c ---- */

/* What this node has delivered up to some moment. A move makes the position jump. */
typedef struct FlowPoint
{
	uint64_t ms;
	uint64_t position;
	uint64_t work;
	uint64_t foreign_work; /* the part of `work` that came from other nodes */
	uint64_t entries;	   /* the log entries that account for `work` */
} FlowPoint;

/* The last report of a member. */
typedef struct FlowReport
{
	NdNodeId node;	  /* 0 unless it is another data voter and connected */
	uint64_t id;	  /* differs from that of its previous report */
	uint64_t applied; /* its position; 0 if it does not report one, as in version 0.5 */
	uint32_t round_trip_ms;
	bool partial; /* the member and this node may hold different groups */
	uint64_t lag; /* the committed entries of its own groups that it has not applied */
} FlowReport;

typedef struct FlowVoter
{
	FlowReport report;
	uint64_t reported_ms;
	/* Both count work, or entries if report.partial is set. */
	double backlog; /* without what is merely in transit */
	FlowMeter meter;
} FlowVoter;

/* Zero-initialized at first. */
typedef struct FlowControl
{
	/* The result. If `pace` is 0, commits are not throttled, and the others are 0 too. */
	double pace;
	NdNodeId waits_for;
	uint32_t catch_up_ms;

	uint64_t delayed_ms;  /* when the pace began or last delayed a committer */
	uint64_t followed_ms; /* when the pace was last derived from a voter's rate */
	uint64_t stepped_ms;
	uint64_t n_points;
	FlowPoint points[FLOW_HISTORY]; /* a ring */
	FlowVoter voters[RAFT_MEMBERS_MAX];
} FlowControl;

/*
 * Update the result. Call this at every tick. A member should keep its place in `reports`, because
 * its measurement restarts otherwise. `delayed` says that a committer has waited since the last
 * call.
 */
void flow_control_step(FlowControl *c, FlowPoint now, const FlowReport *reports, uint32_t n_reports,
					   bool delayed);

/* ---- gate.c ---- */

/* Zero-initialized at first. The caller serializes all calls. */
typedef struct FlowGate
{
	double pace;   /* 0: the gate is open */
	double served; /* work that a committer has been allowed if it has waited all along */
	double credit; /* allowed work that no committer has used */
	uint64_t updated_us;
	uint64_t n_entered;
	uint32_t n_waiting;
} FlowGate;

typedef struct FlowWaiter
{
	double served_goal;
	uint64_t deadline_us;
} FlowWaiter;

void flow_gate_set_pace(FlowGate *g, uint64_t now_us, double pace);
/* Account for a commit. If the result is true, the committer must wait, and then leave. */
bool flow_gate_enter(FlowGate *g, uint64_t now_us, uint64_t work, FlowWaiter *w);
/* How long to sleep before asking again; 0 if the wait is over. */
uint64_t flow_gate_sleep_us(FlowGate *g, uint64_t now_us, const FlowWaiter *w);
/* A committer may also leave early. */
void flow_gate_leave(FlowGate *g, uint64_t now_us, const FlowWaiter *w);

#endif
