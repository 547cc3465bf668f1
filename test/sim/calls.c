/*
 * calls.c: callers on every host, and the checkers of their calls (src/node/calls.h).
 *
 * A request is the index of its record. The reply adds the number of the run that produced it.
 * Handlers answer at once or later. Callers sometimes cancel a call or replace it with another.
 */
#include "sim.h"

#include <stdio.h>
#include <stdlib.h>

#include "../../src/node/calls.h"

#define SLOTS 3
#define RECORDS_MAX 16384
#define OTHER_COMMAND CALL_COMMANDS /* CALL_SEQUENCE has a message of its own */
#define SUCCESSES_WANTED 2			/* after the faults: one call to a node, and one to a leader */

typedef struct CallRecord
{
	NodeCall call;
	NdNodeId from;
	uint32_t slot;
	uint64_t deadline_tick;
	bool after_faults;
	uint32_t run_count;
	uint32_t ran_in[SIM_NODES_MAX]; /* by node: the incarnation that ran it last */
} CallRecord;

typedef struct Caller
{
	NodeCalls *calls;
	uint64_t last_tick;
	uint32_t open[SLOTS];				   /* the record; 0: none */
	uint32_t served[SIM_NODES_MAX][SLOTS]; /* the newest record that this incarnation has seen */
} Caller;

typedef struct SimCalls
{
	NdRandom random;
	Caller callers[SIM_NODES_MAX];
	bool succeeded[SUCCESSES_WANTED];
	uint32_t record_count;
	CallRecord records[RECORDS_MAX + 1];
} SimCalls;

static uint32_t pick(Sim *s, uint32_t count)
{
	return (uint32_t) nd_random_below(&s->calls->random, count);
}

static CallStatus serve(void *ctx, CallRequest *request, NdBuf *reply)
{
	Host *h = ctx;
	Sim *s = h->sim;
	uint32_t index = nd_read_u32(&request->body);
	CallRecord *r = &s->calls->records[index];
	uint32_t *newest = &s->calls->callers[h->id].served[r->from][r->slot];

	if (request->from != r->from || request->command != r->call.command ||
		(r->call.node != 0 && r->call.node != h->id))
		sim_fail(s, "call reply", "node %u gets call %u, which is not meant for it", h->id, index);
	if (index < *newest)
		sim_fail(s, "call order", "node %u serves call %u after call %u", h->id, index, *newest);
	*newest = index;
	if (r->call.node == 0 && !host_leads(h, r->call.group))
		return CALL_ELSEWHERE;
	if (request->progress++ < index % 4 * 5)
		return CALL_LATER;
	if (r->ran_in[h->id] == h->incarnation || (r->call.node != 0 && r->run_count > 0))
		sim_fail(s, "call twice", "node %u runs call %u of node %u again", h->id, index, r->from);
	r->ran_in[h->id] = h->incarnation;
	nd_buf_u32(reply, index);
	nd_buf_u32(reply, ++r->run_count);
	return CALL_OK;
}

static void done(void *ctx, uint32_t slot, CallStatus status, const uint8_t *reply, size_t len)
{
	Host *h = ctx;
	Sim *s = h->sim;
	uint32_t index = s->calls->callers[h->id].open[slot];
	const CallRecord *r = &s->calls->records[index];
	NdReader body;

	s->calls->callers[h->id].open[slot] = 0;
	nd_reader_init(&body, reply, len);
	if (index == 0)
		sim_fail(s, "call reply", "slot %u of node %u has no call to end", slot, h->id);
	else if (status == CALL_OK &&
			 (nd_read_u32(&body) != index || nd_read_u32(&body) > r->run_count))
		sim_fail(s, "call reply", "call %u gets the reply to another one", index);
	else if (status == CALL_TIMED_OUT && h->ticks < r->deadline_tick)
		sim_fail(s, "call deadline", "call %u ends before its deadline", index);
	else if (status == CALL_OK && r->after_faults)
		s->calls->succeeded[r->call.node == 0] = true;
}

static void begin_call(Host *h, uint32_t slot)
{
	Sim *s = h->sim;
	Caller *caller = &s->calls->callers[h->id];
	uint32_t index = ++s->calls->record_count;
	CallRecord *r = &s->calls->records[index];
	NdBuf body;

	*r = (CallRecord){.from = h->id, .slot = slot, .after_faults = s->phase == PHASE_HEAL};
	r->call.command = pick(s, 2) == 0 ? CALL_SEQUENCE : OTHER_COMMAND;
	r->call.node = pick(s, 2) == 0 ? 0 : 1 + pick(s, s->next_id - 1);
	r->call.group = pick(s, 2);
	r->call.timeout_ms = pick(s, 3000);
	r->call.needs_connection = pick(s, 4) == 0;
	r->deadline_tick = h->ticks + r->call.timeout_ms / s->o.node.tick_ms + 1;
	nd_buf_init(&body);
	nd_buf_u32(&body, index);
	caller->open[slot] =
		node_call(caller->calls, slot, r->call, body.data, body.len) == CALL_LATER ? index : 0;
	nd_buf_free(&body);
}

void calls_work(Host *h)
{
	Sim *s = h->sim;
	Caller *caller = s->calls != NULL ? &s->calls->callers[h->id] : NULL;
	uint32_t records_max = s->phase == PHASE_HEAL ? RECORDS_MAX : RECORDS_MAX / 2;

	if (caller == NULL)
		return;
	(void) node_calls_work(caller->calls);
	for (uint32_t slot = 0; slot < SLOTS && caller->last_tick != h->ticks; slot++)
	{
		uint32_t index = caller->open[slot];

		if (index != 0 && h->ticks >= s->calls->records[index].deadline_tick)
			sim_fail(s, "call deadline", "call %u has outlived its deadline", index);
		if (index != 0 && pick(s, 200) == 0)
		{
			node_call_cancel(caller->calls, slot);
			caller->open[slot] = 0;
		}
		else if (pick(s, index != 0 ? 200 : 3) == 0 && s->calls->record_count < records_max)
			begin_call(h, slot);
	}
	caller->last_tick = h->ticks;
}

void calls_host_started(Host *h)
{
	Sim *s = h->sim;

	if (s->seed < SIM_CALL_SEED_FIRST)
		return;
	if (s->calls == NULL)
	{
		if ((s->calls = calloc(1, sizeof(SimCalls))) == NULL)
			abort();
		nd_random_seed(&s->calls->random, s->seed);
	}
	s->calls->callers[h->id] =
		(Caller){.calls = node_calls_create(h->node, &(CallHost){serve, done, h, SLOTS})};
}

void calls_host_stopped(Host *h)
{
	if (h->sim->calls != NULL)
		node_calls_destroy(h->sim->calls->callers[h->id].calls);
}

bool calls_settled(const Sim *s, char *why, size_t why_len)
{
	if (s->calls == NULL || (s->calls->succeeded[0] && s->calls->succeeded[1]))
		return true;
	snprintf(why, why_len, "no call to a %s has succeeded",
			 s->calls->succeeded[0] ? "leader" : "node");
	return false;
}
