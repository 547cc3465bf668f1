/*
 * gate.c: delays committers so that their work does not exceed the pace (flow.h).
 *
 * All waiting committers share the pace equally (processor sharing; Parekh and Gallager, 1993). A
 * delay is therefore proportional to the transaction's size, and small transactions do not queue
 * behind a bulk load. A new pace applies at once to committers that are already waiting.
 */
#include "flow.h"

#define CREDIT_MS 50		/* unused pace is saved for this long */
#define SLEEP_MAX_US 100000 /* the pace and the number of waiters change during a sleep */

static void add_credit(FlowGate *g, double work)
{
	g->credit += work;
	if (g->credit > g->pace * CREDIT_MS)
		g->credit = g->pace * CREDIT_MS;
}

static void advance(FlowGate *g, uint64_t now_us)
{
	double allowed;

	if (now_us <= g->updated_us)
		return;
	allowed = g->pace * (double) (now_us - g->updated_us) / 1000;
	g->updated_us = now_us;
	if (g->n_waiting > 0)
		g->served += allowed / g->n_waiting;
	else
		add_credit(g, allowed);
}

void flow_gate_set_pace(FlowGate *g, uint64_t now_us, double pace)
{
	advance(g, now_us);
	g->pace = pace;
	add_credit(g, 0);
}

/* Evenly spread from 0 to 1. If delays did not vary, committers would leave in convoys. */
static double next_spread(FlowGate *g)
{
	return (double) (uint32_t) (g->n_entered++ * 2654435769U) / UINT32_MAX;
}

bool flow_gate_enter(FlowGate *g, uint64_t now_us, uint64_t work, FlowWaiter *w)
{
	double spread = next_spread(g);
	double owed = (double) work * (0.5 + spread);
	double delay_max_us = FLOW_DELAY_MAX_MS * 1000.0 * (1 - spread / 5);

	advance(g, now_us);
	if (g->pace == 0)
		return false;
	if (g->credit >= owed)
	{
		g->credit -= owed;
		return false;
	}
	if (g->n_waiting++ == 0)
		g->served = 0;
	*w = (FlowWaiter){g->served + owed - g->credit, now_us + (uint64_t) delay_max_us};
	g->credit = 0;
	return true;
}

uint64_t flow_gate_sleep_us(FlowGate *g, uint64_t now_us, const FlowWaiter *w)
{
	double sleep_us;

	advance(g, now_us);
	if (g->pace == 0 || g->served >= w->served_goal || now_us >= w->deadline_us)
		return 0;
	sleep_us = 1 + (w->served_goal - g->served) * g->n_waiting / g->pace * 1000;
	if (sleep_us > (double) (w->deadline_us - now_us))
		sleep_us = (double) (w->deadline_us - now_us);
	return sleep_us < SLEEP_MAX_US ? (uint64_t) sleep_us : SLEEP_MAX_US;
}

void flow_gate_leave(FlowGate *g, uint64_t now_us, const FlowWaiter *w)
{
	advance(g, now_us);
	g->n_waiting--;
	/* A committer that has overslept returns its share, or the gate would fall short of the pace. */
	if (g->served > w->served_goal)
		add_credit(g, g->served - w->served_goal);
}
