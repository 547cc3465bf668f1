/*
 * meter.c: estimates the rate at which a node applies (flow.h).
 *
 * An applier commits in batches, so a sample reaches from one observed progress to the next.
 */
#include "flow.h"

#define MEASURE_EVERY_MS 100

void flow_meter_note(FlowMeter *m, uint64_t now_ms, double work, bool behind)
{
	if (!m->behind || !behind || (work > 0 && flow_meter_stalled_ms(m, now_ms) >= FLOW_STUCK_MS))
	{
		*m = (FlowMeter){.behind = behind, .progress_ms = now_ms};
		return;
	}
	if (work <= 0 || now_ms <= m->progress_ms)
		return;
	m->samples[m->n_samples++ % FLOW_SAMPLES] = (FlowSample){work, now_ms - m->progress_ms};
	m->progress_ms = now_ms;
}

static double rate_of(FlowSample s)
{
	return s.work / (double) s.ms;
}

/* The slowest sample is left out, because one pause says nothing about the work that follows. */
double flow_meter_rate(const FlowMeter *m)
{
	uint64_t n = m->n_samples < FLOW_SAMPLES ? m->n_samples : FLOW_SAMPLES;
	uint64_t slowest = 0;
	FlowSample sum = {0, 0};

	if (n < 2)
		return 0;
	for (uint64_t i = 1; i < n; i++)
		if (rate_of(m->samples[i]) < rate_of(m->samples[slowest]))
			slowest = i;
	for (uint64_t i = 0; i < n; i++)
		if (i != slowest)
		{
			sum.work += m->samples[i].work;
			sum.ms += m->samples[i].ms;
		}
	return rate_of(sum);
}

uint64_t flow_meter_stalled_ms(const FlowMeter *m, uint64_t now_ms)
{
	return m->behind && now_ms > m->progress_ms ? now_ms - m->progress_ms : 0;
}

void flow_backlog_note(FlowBacklog *b, uint64_t now_ms, uint64_t applied, uint64_t lag)
{
	uint64_t stalled_ms;
	double rate;
	double catch_up_ms;

	if (now_ms < b->measured_ms + MEASURE_EVERY_MS)
		return;
	flow_meter_note(&b->meter, now_ms, (double) (applied - b->applied),
					lag > 0 && applied < b->committed);
	b->measured_ms = now_ms;
	b->applied = applied;
	b->committed = applied + lag;
	stalled_ms = flow_meter_stalled_ms(&b->meter, now_ms);
	rate = flow_meter_rate(&b->meter);
	catch_up_ms = rate > 0 ? (double) lag / rate : 0;
	if (catch_up_ms < (double) stalled_ms)
		catch_up_ms = (double) stalled_ms;
	b->catch_up_ms = catch_up_ms < UINT32_MAX ? (uint32_t) catch_up_ms : UINT32_MAX;
	b->is_stuck = stalled_ms >= FLOW_STUCK_MS;
}
