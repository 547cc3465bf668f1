/*
 * control.c: chooses the pace of this node's commits (flow.h).
 *
 * The pace is the best voter's measured rate, corrected in proportion to the distance between its
 * backlog and TARGET_MS. The backlog therefore converges, and commits never stop and restart.
 *
 * Voters report positions, but entries differ in size. The history of this node's own deliveries
 * translates positions to work. A voter that may hold other groups has no place in that history, so
 * it is compared with its own earlier report, and its entries count as being of average size.
 */
#include "flow.h"

#include "../base/mutant.h"

#define TARGET_MS 350
#define CORRECTION_MS 1000 /* several times the age of a report, or the pace would oscillate */
#define SHARE_MIN 0.5	   /* of the voter's rate, for the commits of all nodes */
#define OWN_SHARE_MIN 0.25 /* of the voter's rate, for the commits of this node */
#define GROWTH_MS 1000	   /* the time constant with which a pace grows if no voter needs it */
#define UNUSED_MS 1000	   /* a pace ends if it delays no committer or no voter needs it so long */
#define KEEPS_UP_MS 100	   /* a voter that is no further behind is not measured */
#define REPORTS_APART_MS 100
#define FOREIGN_RATE_MS 1000
#define USUAL_ENTRY_WORK 256

/* ---- the history ---- */

static uint64_t count_points(const FlowControl *c)
{
	return c->n_points < FLOW_HISTORY ? c->n_points : FLOW_HISTORY;
}

/* Age 0 is the newest point. */
static const FlowPoint *point(const FlowControl *c, uint64_t age)
{
	return &c->points[(c->n_points - 1 - age) % FLOW_HISTORY];
}

/* The state of `ms` ago, or the oldest one that is known. */
static const FlowPoint *point_before(const FlowControl *c, uint64_t now_ms, uint64_t ms)
{
	uint64_t age = 0;

	while (age + 1 < count_points(c) && point(c, age)->ms + ms > now_ms)
		age++;
	return point(c, age);
}

static double work_per_entry(const FlowPoint *from, const FlowPoint *to)
{
	return (double) (to->work - from->work) / (double) (to->position - from->position);
}

/* The work up to a position. It is extrapolated before the history, and may be negative there. */
static double work_at(const FlowControl *c, uint64_t position)
{
	const FlowPoint *newest = point(c, 0);
	const FlowPoint *oldest = point(c, count_points(c) - 1);
	double each = newest->work > oldest->work ? work_per_entry(oldest, newest) : USUAL_ENTRY_WORK;
	uint64_t age = 1;

	if (position >= newest->position)
		return (double) newest->work;
	if (position < oldest->position)
		return (double) oldest->work - each * (double) (oldest->position - position);
	while (point(c, age)->position > position)
		age++;
	return (double) point(c, age)->work + work_per_entry(point(c, age), point(c, age - 1)) *
											  (double) (position - point(c, age)->position);
}

static double average_entry_work(const FlowControl *c, const FlowPoint *now)
{
	const FlowPoint *oldest = point(c, count_points(c) - 1);

	if (now->work == oldest->work || now->entries == oldest->entries)
		return USUAL_ENTRY_WORK;
	return (double) (now->work - oldest->work) / (double) (now->entries - oldest->entries);
}

static double foreign_rate(const FlowControl *c, const FlowPoint *now)
{
	return (double) (now->foreign_work - point_before(c, now->ms, FOREIGN_RATE_MS)->foreign_work) /
		   FOREIGN_RATE_MS;
}

/* ---- the voters ---- */

static void compare_with_history(const FlowControl *c, FlowVoter *v, const FlowReport *r,
								 uint64_t now_ms)
{
	/* The voter learns of a commit late, and its report arrives late. Neither is a backlog. */
	uint64_t transit_ms = MUTANT(FLOW_DISTANCE_IS_BACKLOG) ? 0 : r->round_trip_ms;
	double applied = work_at(c, r->applied);

	v->backlog = (double) point_before(c, now_ms, transit_ms)->work - applied;
	flow_meter_note(&v->meter, now_ms, applied - work_at(c, v->report.applied),
					applied < (double) point_before(c, now_ms, transit_ms + KEEPS_UP_MS)->work);
}

/* A new replica makes the voter's position jump. It then seems fast for FLOW_SAMPLES reports. */
static void compare_with_last_report(FlowVoter *v, const FlowReport *r, uint64_t now_ms)
{
	uint64_t progress = r->applied - v->report.applied;

	v->backlog = (double) r->lag;
	flow_meter_note(&v->meter, now_ms, (double) progress, r->lag > 0 && progress < v->report.lag);
}

static void observe_voter(const FlowControl *c, FlowVoter *v, const FlowReport *r, uint64_t now_ms)
{
	if (r->node != v->report.node || r->partial != v->report.partial || v->report.applied == 0 ||
		r->applied < v->report.applied)
	{
		*v = (FlowVoter){.report = *r, .reported_ms = now_ms};
		return;
	}
	if (r->id == v->report.id || now_ms < v->reported_ms + REPORTS_APART_MS)
		return;
	if (r->partial)
		compare_with_last_report(v, r, now_ms);
	else
		compare_with_history(c, v, r, now_ms);
	v->report = *r;
	v->reported_ms = now_ms;
}

static bool is_stuck(const FlowVoter *v, uint64_t now_ms)
{
	if (v->report.applied == 0 || MUTANT(FLOW_WAITS_FOR_STUCK))
		return false;
	return now_ms >= v->reported_ms + FLOW_STUCK_MS ||
		   flow_meter_stalled_ms(&v->meter, now_ms) >= FLOW_STUCK_MS;
}

/* 0 if the voter keeps up or has not been measured. */
static double time_to_catch_up(const FlowVoter *v)
{
	double rate = flow_meter_rate(&v->meter);

	return rate > 0 ? v->backlog / rate : 0;
}

static const FlowVoter *find_best_voter(const FlowControl *c, uint32_t n, uint64_t now_ms)
{
	const FlowVoter *best = NULL;

	for (const FlowVoter *v = c->voters; v < c->voters + n; v++)
		if (v->report.node != 0 && !is_stuck(v, now_ms) &&
			(best == NULL ||
			 (time_to_catch_up(v) < time_to_catch_up(best)) != MUTANT(FLOW_WAITS_FOR_SLOWEST)))
			best = v;
	return best;
}

/* ---- the pace ---- */

static void follow_voter(FlowControl *c, const FlowVoter *v, const FlowPoint *now)
{
	double rate = flow_meter_rate(&v->meter) * (v->report.partial ? average_entry_work(c, now) : 1);
	double catch_up_ms = time_to_catch_up(v);
	double share = 1 + (TARGET_MS - catch_up_ms) / CORRECTION_MS;

	if (MUTANT(FLOW_KEEPS_BACKLOG))
		share = 1;
	c->pace = rate * (share > SHARE_MIN ? share : SHARE_MIN) - foreign_rate(c, now);
	if (c->pace < rate * OWN_SHARE_MIN)
		c->pace = rate * OWN_SHARE_MIN;
	c->followed_ms = now->ms;
	c->waits_for = v->report.node;
	c->catch_up_ms = catch_up_ms < UINT32_MAX ? (uint32_t) catch_up_ms : UINT32_MAX;
}

static void end_pace(FlowControl *c)
{
	c->pace = 0;
	c->waits_for = 0;
	c->catch_up_ms = 0;
}

void flow_control_step(FlowControl *c, FlowPoint now, const FlowReport *reports, uint32_t n_reports,
					   bool delayed)
{
	uint64_t elapsed_ms = now.ms - c->stepped_ms;
	const FlowVoter *best;

	c->stepped_ms = now.ms;
	if (c->n_points == 0 || now.position > point(c, 0)->position)
		c->points[c->n_points++ % FLOW_HISTORY] = now;
	for (uint32_t i = 0; i < n_reports; i++)
		observe_voter(c, &c->voters[i], &reports[i], now.ms);
	best = find_best_voter(c, n_reports, now.ms);
	if (delayed || c->pace == 0)
		c->delayed_ms = now.ms;
	if (best == NULL)
		end_pace(c);
	else if (time_to_catch_up(best) > FLOW_BACKLOG_MS)
		follow_voter(c, best, &now);
	else if (c->pace == 0 || now.ms >= c->delayed_ms + UNUSED_MS ||
			 now.ms >= c->followed_ms + UNUSED_MS)
		end_pace(c);
	else if (time_to_catch_up(best) > 0)
		follow_voter(c, best, &now);
	else
	{
		/* Ending the pace at once would let the backlog jump if the voter has only just caught up. */
		c->pace *= 1 + (double) elapsed_ms / GROWTH_MS;
		c->catch_up_ms = 0;
	}
}
