/*
 * service.c: the lock service of one node: its groups, and the routing of messages, ticks and
 * delivered entries to their clients and lock tables.
 *
 * Invariant: a node talks to its own lock table by the same messages as other nodes do. They wait
 * in a buffer until locks_flush(), so no handler runs inside another.
 */
#include "locks_internal.h"

#define ASK_LEADER_TICKS 3

bool locks_modes_conflict(uint8_t a, uint8_t b)
{
	if (a == LOCKS_VALUE || a == LOCKS_RANGE || b == LOCKS_VALUE || b == LOCKS_RANGE)
		return a == b;
	return key_modes_conflict(a, b);
}

NdStatus locks_create(const LocksConfig *config, const LockNetwork *network, const LockHost *host,
					  Locks **out)
{
	Locks *locks = nd_zalloc(sizeof(Locks));

	*out = locks;
	if (locks == NULL)
		return ND_NOMEM;
	locks->config = *config;
	locks->network = *network;
	locks->host = *host;
	locks->tick = 1;
	locks->waits.round = (uint64_t) config->incarnation << 32;
	nd_buf_init(&locks->loopback);
	nd_buf_init(&locks->scratch);
	return ND_OK;
}

void locks_destroy(Locks *locks)
{
	if (locks == NULL)
		return;
	for (uint32_t i = 0; i < locks->group_end; i++)
	{
		if (locks->groups[i] == NULL)
			continue;
		locks__server_destroy(locks->groups[i]->server);
		locks__client_free(&locks->groups[i]->client);
		nd_free(locks->groups[i]);
	}
	locks__waits_free(locks);
	nd_buf_free(&locks->loopback);
	nd_buf_free(&locks->scratch);
	nd_free(locks);
}

LockGroup *locks__group(Locks *locks, NdGroupId group)
{
	if (group == 0 || group > ENTRY_GROUPS_MAX)
		return NULL;
	if (locks->groups[group] != NULL)
		return locks->groups[group];
	locks->groups[group] = nd_zalloc(sizeof(LockGroup));
	if (locks->groups[group] == NULL)
		return NULL;
	locks__client_init(locks, &locks->groups[group]->client, group);
	locks->group_end = (uint32_t) locks__max(locks->group_end, group + 1);
	return locks->groups[group];
}

uint64_t locks_count(const Locks *locks)
{
	return locks->lock_count;
}

static bool server_is_empty(const LockServer *server)
{
	LOCKS_EACH (at, &server->sessions)
	{
		if (LOCKS_ITEM(at, LockSession, link)->owners.count > 0)
			return false;
	}
	return server->entries.count == 0 && locks__list_empty(&server->table_locks);
}

bool locks__is_empty(const Locks *locks)
{
	for (uint32_t i = 0; i < locks->group_end; i++)
	{
		const LockGroup *g = locks->groups[i];

		if (g != NULL && (g->client.owners.count > 0 || !locks__list_empty(&g->client.visits) ||
						  (g->server != NULL && !server_is_empty(g->server))))
			return false;
	}
	return locks->lock_count == 0;
}

/* Also retried at every tick, in case there was no memory. */
static void start_server(Locks *locks, LockGroup *g, NdNodeId silent)
{
	if (g->server == NULL && g->client.leader == locks->config.self)
		g->server = locks__server_create(locks, g->client.group, g->client.term, silent);
}

void locks_set_leader(Locks *locks, NdGroupId group, NdNodeId leader, uint64_t term,
					  NdNodeId silent)
{
	LockGroup *g = locks__group(locks, group);

	if (g == NULL || (g->client.leader == leader && g->client.term == term))
		return;
	/* A node without the log knows the leader from an invitation, and its Raft group knows less. */
	if (locks__is_partial(locks) && g->client.leader != locks->config.self &&
		(term < g->client.term || (term == g->client.term && leader == 0)))
		return;
	locks__server_destroy(g->server);
	g->server = NULL;
	locks__client_set_leader(&g->client, leader, term);
	start_server(locks, g, silent);
}

void locks__send(Locks *locks, NdNodeId to, NdBuf *message)
{
	size_t before = locks->loopback.len;

	if (!message->failed && to != locks->config.self)
		locks->network.send(locks->network.ctx, to, message->data, message->len);
	else if (!message->failed)
	{
		nd_buf_u32(&locks->loopback, (uint32_t) message->len);
		nd_buf_bytes(&locks->loopback, message->data, message->len);
		if (locks->loopback.failed)
			locks->loopback.len = before;
		locks->loopback.failed = false;
	}
	nd_buf_reset(message);
	message->failed = false;
}

/* Handles a message between nodes that disagree about the leader. Returns false for any other. */
static bool exchange_leader(Locks *locks, NdNodeId from, const LockBatchHeader *header)
{
	LockGroup *g = locks__is_partial(locks) ? locks__group(locks, header->group) : NULL;

	if (g == NULL || from == locks->config.self)
		return false;
	if (header->kind == MESSAGE_RESET &&
		(header->term > g->client.term ||
		 (header->term == g->client.term && g->client.leader == 0)))
		locks_set_leader(locks, header->group, from, header->term, 0);
	else if (header->kind == MESSAGE_TO_LEADER && header->term == 0 && g->server != NULL)
		locks__server_invite(g->server, from);
	else
		return false;
	return true;
}

/* A leader does not invite a restarted node while it still has that node's old session. */
static void ask_for_leader(Locks *locks, NdGroupId group)
{
	NdNodeId nodes[LOCKS_NODES_MAX];
	uint32_t count = locks->network.peers(locks->network.ctx, nodes);

	for (uint32_t i = 0; i < count; i++)
	{
		nd_buf_reset(&locks->scratch);
		locks__put_header(&locks->scratch,
						  &(LockBatchHeader){.kind = MESSAGE_TO_LEADER, .group = group});
		locks__send(locks, nodes[i], &locks->scratch);
	}
}

void locks_receive(Locks *locks, NdNodeId from, const uint8_t *data, size_t len)
{
	NdReader in;
	LockBatchHeader header;
	LockGroup *g;

	nd_reader_init(&in, data, len);
	header.kind = nd_read_u8(&in);
	if (header.kind > MESSAGE_RESET)
	{
		locks__waits_receive(locks, from, header.kind, &in);
		return;
	}
	if (header.kind == 0 || !locks__read_header(&in, &header) ||
		exchange_leader(locks, from, &header))
		return;
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): locks__read_header() checks the group */
	g = locks->groups[header.group];
	if (g == NULL || header.term != g->client.term)
		return;
	if (header.kind != MESSAGE_TO_LEADER)
		locks__client_receive(&g->client, from, &header, &in);
	else if (g->server != NULL)
		locks__server_receive(g->server, from, &header, &in);
}

void locks_delivered(Locks *locks, NdGroupId group, uint64_t index, const TxnId *committed)
{
	LockGroup *g = group <= ENTRY_GROUPS_MAX ? locks->groups[group] : NULL;

	if (g == NULL)
		return;
	if (g->server != NULL)
		locks__server_delivered(g->server, index, committed);
	if (committed != NULL && committed->node == locks->config.self &&
		committed->incarnation == locks->config.incarnation)
		locks__client_committed(&g->client, committed->counter, index);
}

void locks_tick(Locks *locks)
{
	locks->tick++;
	for (uint32_t i = 0; i < locks->group_end; i++)
	{
		LockGroup *g = locks->groups[i];

		if (g == NULL)
			continue;
		start_server(locks, g, 0);
		locks__client_tick(&g->client);
		if (g->client.leader == 0 && g->client.owners.count > 0 &&
			locks->tick % ASK_LEADER_TICKS == 0 && locks__is_partial(locks))
			ask_for_leader(locks, i);
		if (g->server != NULL)
			locks__server_tick(g->server);
	}
	locks__waits_tick(locks);
}

static void send_urgent(Locks *locks)
{
	locks->dirty = false;
	for (uint32_t i = 0; i < locks->group_end; i++)
	{
		LockGroup *g = locks->groups[i];

		if (g != NULL && g->client.channel.urgent)
			locks__channel_send(locks, &g->client.channel);
		if (g != NULL && g->server != NULL)
			locks__server_flush(g->server);
	}
}

static void receive_own_messages(Locks *locks)
{
	NdBuf messages = locks->loopback;
	NdReader in;

	nd_buf_init(&locks->loopback);
	nd_reader_init(&in, messages.data, messages.len);
	while (nd_reader_left(&in) > 0)
	{
		uint32_t len = nd_read_u32(&in);

		locks_receive(locks, locks->config.self, nd_read_bytes(&in, len), len);
	}
	nd_buf_free(&messages);
}

bool locks_flush(Locks *locks)
{
	/* A request to this node's own lock table and its answer take two rounds. */
	for (int round = 0; round < 4 && (locks->dirty || locks->loopback.len > 0); round++)
	{
		if (locks->dirty)
			send_urgent(locks);
		if (locks->loopback.len > 0)
			receive_own_messages(locks);
	}
	return locks->dirty || locks->loopback.len > 0;
}
