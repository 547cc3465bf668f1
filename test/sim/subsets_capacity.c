/*
 * subsets_capacity.c: counts the frames that each node handles for a transaction in one group, with
 * clients on all nodes that use all groups in turn (subsets.h).
 *
 * A read is one strong read. A write adds a commit, and a serial write also a call to the leader of
 * group 1, as nextval() makes. No ticks pass, so there are no heartbeats among the frames.
 */
#include "subsets.h"

#include <stdio.h>
#include <stdlib.h>

#include "../../src/node/calls.h"

#define CLIENTS_MAX 32		/* on one node */
#define TRANSACTIONS 150	/* of one node in one measurement */
#define STEPS_MAX 100000	/* of one measurement */
#define BUSIEST_PERCENT 125 /* of the average, where the work should be even */

static_assert(CLIENTS_MAX * SUBSETS_NODES_MAX <= SUBSETS_READS_MAX, "each client has a read");
static_assert(4 * TRANSACTIONS * SUBSETS_NODES_MAX <= SUBSETS_TXNS_MAX, "all writes fit");

typedef enum Stage
{
	STAGE_IDLE,
	STAGE_READ,
	STAGE_NEXTVAL,
	STAGE_COMMIT
} Stage;

typedef struct Load
{
	const char *name;
	Stage after_read;
} Load;

typedef struct Client
{
	Stage stage;
	NdGroupId group;
	bool has_value;
	uint64_t txn;
} Client;

typedef struct ClientNode
{
	Server *server;
	NodeCalls *calls;
	uint32_t begun;
	uint32_t next_group;
	Client clients[CLIENTS_MAX];
} ClientNode;

static CallStatus serve_call(void *ctx, CallRequest *request, NdBuf *reply)
{
	(void) ctx;
	(void) request;
	nd_buf_u64(reply, 1);
	return CALL_OK;
}

static void finish_call(void *ctx, uint32_t slot, CallStatus status, const uint8_t *reply,
						size_t len)
{
	(void) reply;
	(void) len;
	((ClientNode *) ctx)->clients[slot].has_value = status == CALL_OK;
}

static uint32_t read_token(const ClientNode *at, uint32_t slot)
{
	return (at->server->id - 1) * CLIENTS_MAX + slot;
}

static void begin_stage(ClientNode *at, uint32_t slot, Stage stage)
{
	World *w = at->server->world;
	Client *c = &at->clients[slot];
	NodeCall nextval = {.command = CALL_SEQUENCE, .group = 1, .timeout_ms = 1000};

	c->stage = stage;
	if (stage == STAGE_READ)
	{
		at->begun++;
		c->group = 2 + at->next_group++ % (w->groups - 1);
		c->has_value = false;
		w->reads[read_token(at, slot)] = (WorldRead){.group = c->group};
		(void) node_read(at->server->node, c->group, read_token(at, slot), SUBSETS_PATIENCE);
	}
	else if (stage == STAGE_NEXTVAL)
		(void) node_call(at->calls, slot, nextval, "s", 1);
	else if (stage == STAGE_COMMIT)
	{
		server_propose(at->server, c->group, 0);
		c->txn = w->txn_count;
	}
}

/* Returns false if the client has finished. */
static bool advance_client(ClientNode *at, uint32_t slot, const Load *load)
{
	World *w = at->server->world;
	Client *c = &at->clients[slot];

	/* Clients that ran in lockstep would share more frames than real ones. */
	if (world_chance(w, 500))
		return c->stage != STAGE_IDLE || at->begun < TRANSACTIONS;
	if (c->stage == STAGE_READ && w->reads[read_token(at, slot)].index != 0)
		begin_stage(at, slot, load->after_read);
	else if (c->stage == STAGE_NEXTVAL && c->has_value)
		begin_stage(at, slot, STAGE_COMMIT);
	else if (c->stage == STAGE_COMMIT && w->txns[c->txn].acknowledged)
		c->stage = STAGE_IDLE;
	if (c->stage == STAGE_IDLE && at->begun < TRANSACTIONS)
		begin_stage(at, slot, STAGE_READ);
	return c->stage != STAGE_IDLE;
}

static void run_load(World *w, ClientNode *nodes, const Load *load, uint32_t clients)
{
	bool is_running = true;

	w->frames = 0;
	for (ClientNode *at = nodes; at < nodes + w->last_id; at++)
		at->server->frames = at->begun = 0;
	for (uint32_t step = 0; is_running && !w->failed; step++)
	{
		is_running = false;
		for (ClientNode *at = nodes; at < nodes + w->last_id; at++)
		{
			Server *s = at->server;

			for (uint32_t slot = 0; slot < clients; slot++)
				is_running |= advance_client(at, slot, load);
			s->transport->ops->poll(s->transport);
			(void) node_calls_work(at->calls);
			server_work(s);
			if (s->tickets_issued - s->tickets_applied > SUBSETS_TICKETS_MAX / 2)
				server_apply(s);
		}
		if (step == STEPS_MAX)
			world_fail(w, "liveness", "the load \"%s\" does not finish", load->name);
	}
}

static void report_load(World *w, const Load *load, uint32_t clients)
{
	double transactions = (double) TRANSACTIONS * w->last_id;
	double average = 2 * (double) w->frames / w->last_id;
	double busiest = 0;

	for (NdNodeId id = 1; id <= w->last_id; id++)
		if ((double) w->servers[id].frames > busiest)
			busiest = (double) w->servers[id].frames;
	printf("{\"nodes\": %u, \"load\": \"%s\", \"clients_per_node\": %u, \"busiest\": %.4f, "
		   "\"average\": %.4f}\n",
		   w->last_id, load->name, clients, busiest / transactions, average / transactions);
	if (load->after_read != STAGE_NEXTVAL && 100 * busiest > BUSIEST_PERCENT * average)
		world_fail(w, "spread", "one node handles %.2f times the average", busiest / average);
}

void world_measure_capacity(World *w)
{
	static const Load loads[] = {
		{"read", STAGE_IDLE}, {"write", STAGE_COMMIT}, {"serial_write", STAGE_NEXTVAL}};
	static ClientNode nodes[SUBSETS_NODES_MAX];

	for (NdNodeId id = 1; id <= w->last_id; id++)
	{
		ClientNode *at = &nodes[id - 1];

		*at = (ClientNode){.server = &w->servers[id], .next_group = 2 * id};
		at->calls = node_calls_create(at->server->node,
									  &(CallHost){serve_call, finish_call, at, CLIENTS_MAX});
		if (at->calls == NULL)
			abort();
	}
	for (size_t i = 0; i < sizeof(loads) / sizeof(loads[0]); i++)
		for (uint32_t clients = 1; clients <= CLIENTS_MAX && !w->failed; clients *= CLIENTS_MAX)
		{
			run_load(w, nodes, &loads[i], clients);
			report_load(w, &loads[i], clients);
		}
	for (ClientNode *at = nodes; at < nodes + w->last_id; at++)
		node_calls_destroy(at->calls);
}
