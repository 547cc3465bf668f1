/*
 * server.c: the leader's sessions with the nodes of one group, and recovery after an election.
 *
 * Invariants:
 * 1. Nothing is granted while the lock table may be incomplete: after an election until every
 *    connected node has listed its locks or recovery_ticks have passed, and during a new listing.
 * 2. When locks are dropped without their owner's word, the owner may have committed under them.
 *    Later locks therefore come with an index that covers the whole log.
 * 3. A session that has lost a message keeps its locks until its node lists them again or falls
 *    silent.
 * 4. Every index that is sent is committed. A later leader might discard any other entry, and in
 *    an idle cluster the owner would then wait for that index forever.
 */
#include "locks_internal.h"

#define DISCONNECTED_TICKS 3 /* a connection that is back by then costs no locks */

static NdNodeId node_of(const LockSession *session)
{
	return session->channel.peer;
}

LockSession *locks__session_of(const LockServer *server, NdNodeId node)
{
	LOCKS_EACH (at, &server->sessions)
	{
		LockSession *session = LOCKS_ITEM(at, LockSession, link);

		if (node_of(session) == node)
			return session;
	}
	return NULL;
}

static void cover_whole_log(LockServer *server)
{
	const LockNetwork *network = &server->locks->network;

	server->floor_index = network->log_state(network->ctx, server->group).last;
}

LockServer *locks__server_create(Locks *locks, NdGroupId group, uint64_t term, NdNodeId silent)
{
	LockServer *server = nd_zalloc(sizeof(LockServer));

	if (server == NULL)
		return NULL;
	server->locks = locks;
	server->group = group;
	server->term = term;
	server->silent = silent;
	server->recovering = server->paused = true;
	server->recovery_end_tick = locks->tick + locks->config.recovery_ticks;
	locks__list_init(&server->sessions);
	locks__list_init(&server->table_locks);
	return server;
}

void locks__expedite(LockSession *session, uint64_t index)
{
	LockServer *server = session->server;
	Locks *locks = server->locks;

	if (node_of(session) != locks->config.self && index > session->expedited_index)
	{
		session->expedited_index = index;
		locks->network.expedite(locks->network.ctx, server->group, node_of(session), index);
	}
}

void locks__put_with_index(LockSession *session, const LockRecord *record)
{
	locks__put(session->server->locks, &session->channel, record);
	locks__expedite(session, record->value);
}

/* ---- owners ---- */

static TableOwner *find_owner(LockSession *session, LockOwnerId id, bool create)
{
	LockMapLink *link = locks__map_find(&session->owners, id);
	TableOwner *owner;

	if (link != NULL)
		return LOCKS_ITEM(link, TableOwner, by_id);
	if (!create || (owner = nd_zalloc(sizeof(TableOwner))) == NULL)
		return NULL;
	owner->session = session;
	locks__list_init(&owner->holds);
	owner->cursor = &owner->holds;
	locks__list_append(&session->all_owners, &owner->link);
	locks__map_add(&session->owners, &owner->by_id, id);
	return owner;
}

static void set_committing(TableOwner *owner, uint64_t counter)
{
	if (owner->by_counter.key != 0)
		locks__map_remove(&owner->session->committing, &owner->by_counter);
	if (counter != 0)
		locks__map_add(&owner->session->committing, &owner->by_counter, counter);
}

/* A release may refuse another request of the owner, so only the cursor is a safe position. */
static void release_range(TableOwner *owner, uint32_t first, uint32_t last, uint64_t index)
{
	locks__table_seek(owner, last);
	while (owner->cursor != &owner->holds)
	{
		Hold *hold = LOCKS_ITEM(owner->cursor, Hold, in_owner);

		if (hold->number < first)
			return;
		locks__table_release(hold, index);
	}
}

static void end_owner(TableOwner *owner, uint64_t index)
{
	release_range(owner, 0, UINT32_MAX, index);
	set_committing(owner, 0);
	locks__map_remove(&owner->session->owners, &owner->by_id);
	locks__list_remove(&owner->link);
	nd_free(owner);
}

/* ---- sessions ---- */

/* Pauses the server: the caller resumes it. */
static void free_session(LockSession *session)
{
	LockServer *server = session->server;

	server->paused = true;
	if (!locks__list_empty(&session->all_owners) || session->grant_count > 0)
		cover_whole_log(server);
	locks__list_remove(&session->link);
	LOCKS_EACH (at, &session->all_owners)
		end_owner(LOCKS_ITEM(at, TableOwner, link), server->floor_index);
	locks__visit_forget_reports(session);
	locks__table_forget_uses(session, true);
	locks__map_free(&session->owners);
	locks__map_free(&session->committing);
	nd_buf_free(&session->channel.out);
	nd_free(session);
}

void locks__server_destroy(LockServer *server)
{
	if (server == NULL)
		return;
	LOCKS_EACH (at, &server->sessions)
		free_session(LOCKS_ITEM(at, LockSession, link));
	locks__map_free(&server->tables);
	locks__map_free(&server->entries);
	nd_free(server);
}

static bool awaits_a_node(const LockServer *server)
{
	const Locks *locks = server->locks;
	NdNodeId nodes[LOCKS_NODES_MAX];
	uint32_t count = locks->network.peers(locks->network.ctx, nodes);

	nodes[count++] = locks->config.self;
	for (uint32_t i = 0; i < count; i++)
		if (nodes[i] != server->silent && locks__session_of(server, nodes[i]) == NULL)
			return true;
	return false;
}

static void resume(LockServer *server)
{
	const LockNetwork *network = &server->locks->network;

	if (!server->paused)
		return;
	if (server->recovering && server->locks->tick < server->recovery_end_tick &&
		awaits_a_node(server) && !MUTANT(LOCKS_GRANT_DURING_RECOVERY))
		return;
	/* A node that crashed or fell silent before it listed its locks may have committed under them. */
	if (server->recovering && !MUTANT(LOCKS_NEW_LEADER_NO_INDEX))
		cover_whole_log(server);
	server->recovering = false;
	LOCKS_EACH (at, &server->sessions)
	{
		if (!LOCKS_ITEM(at, LockSession, link)->synced)
			return;
	}
	if (network->log_state(network->ctx, server->group).commit < server->floor_index)
		return;
	server->paused = false;
	locks__table_serve_all(server);
	locks__visit_resume(server);
}

void locks__server_delivered(LockServer *server, uint64_t index, const TxnId *committed)
{
	LockSession *session = committed != NULL ? locks__session_of(server, committed->node) : NULL;
	LockMapLink *link =
		session != NULL && session->channel.header.session >> 32 == committed->incarnation
			? locks__map_find(&session->committing, committed->counter)
			: NULL;

	if (link != NULL)
		end_owner(LOCKS_ITEM(link, TableOwner, by_counter),
				  MUTANT(LOCKS_RELEASE_WITHOUT_INDEX) ? 0 : index);
	if (server->refuse_index != 0 && server->refuse_index <= index)
	{
		server->refuse_index = 0;
		locks__table_serve_all(server);
	}
	resume(server);
}

static void send_reset(LockServer *server, NdNodeId to, uint64_t session)
{
	NdBuf *out = &server->locks->scratch;

	nd_buf_reset(out);
	locks__put_header(out, &(LockBatchHeader){.kind = MESSAGE_RESET,
											  .group = server->group,
											  .term = server->term,
											  .session = session});
	locks__send(server->locks, to, out);
}

void locks__server_invite(LockServer *server, NdNodeId node)
{
	send_reset(server, node, 0);
}

static LockSession *begin_session(LockServer *server, NdNodeId from, LockBatchHeader header)
{
	LockSession *old = locks__session_of(server, from);
	LockSession *session = nd_zalloc(sizeof(LockSession));

	if (session == NULL)
		return NULL;
	if (old != NULL)
		free_session(old);
	/* The node may have committed under locks that it no longer lists, in this term or earlier. */
	if (!MUTANT(LOCKS_NEW_LEADER_NO_INDEX))
		cover_whole_log(server);
	server->paused = true;
	session->server = server;
	header.kind = MESSAGE_TO_CLIENT;
	nd_buf_init(&session->channel.out);
	locks__channel_open(server->locks, &session->channel, from, header);
	locks__list_init(&session->all_owners);
	locks__list_init(&session->uses);
	locks__list_append(&server->sessions, &session->link);
	return session;
}

static void take_release(LockSession *session, const LockRecord *record)
{
	TableOwner *owner = find_owner(session, record->owner, false);

	if (owner != NULL && record->number <= 1 && record->last == UINT32_MAX)
		end_owner(owner, 0);
	else if (owner != NULL)
		release_range(owner, record->number, record->last, 0);
	if (record->value != 0)
		locks__put(session->server->locks, &session->channel,
				   &(LockRecord){.op = OP_RELEASED, .value = record->value});
}

/* The node does not know the commit's index, but this leader has committed it. */
static void take_committed(LockSession *session, const LockRecord *record)
{
	const LockNetwork *network = &session->server->locks->network;
	TableOwner *owner = find_owner(session, record->owner, false);

	if (owner != NULL)
		end_owner(owner, network->log_state(network->ctx, session->server->group).commit);
}

/* Returns false if there is no memory. */
static bool take_owner_record(LockSession *session, const LockRecord *record)
{
	TableOwner *owner = find_owner(session, record->owner, true);

	if (owner == NULL)
		return false;
	if (record->op == OP_COMMITTING)
		set_committing(owner, record->value);
	else if (record->op == OP_PASS)
	{
		owner->passes = true;
		locks__table_serve_all(session->server);
	}
	else
		return locks__table_add(owner, record);
	return true;
}

/* Returns false if the session cannot continue. */
static bool take_record(LockSession *session, const LockRecord *record)
{
	TableOwner *owner;

	switch (record->op)
	{
		case OP_PING:
			locks__put(session->server->locks, &session->channel, &(LockRecord){.op = OP_PONG});
			return true;
		case OP_PONG:
			return true;
		case OP_SYNCED:
			session->synced = true;
			resume(session->server);
			return true;
		case OP_ASK:
		case OP_HELD:
		case OP_COMMITTING:
		case OP_PASS:
			return take_owner_record(session, record);
		case OP_RELEASE:
			take_release(session, record);
			return true;
		case OP_END:
			owner = find_owner(session, record->owner, false);
			if (owner != NULL)
				end_owner(owner, record->value);
			return true;
		case OP_COMMITTED:
			take_committed(session, record);
			return true;
		case OP_RETURN:
			locks__grant_returned(session, record);
			return true;
		case OP_MARK:
			session->marked_round = record->value;
			return true;
		case OP_VISITED:
			locks__visit_reported(session, record);
			return true;
		default:
			return false;
	}
}

void locks__server_receive(LockServer *server, NdNodeId from, const LockBatchHeader *header,
						   NdReader *in)
{
	LockSession *session = locks__session_of(server, from);
	uint64_t current = session != NULL ? session->channel.header.session : 0;
	LockRecord record;

	if (header->session < current)
		return;
	/* A node that is trying to begin a new session is not silent. */
	if (header->session > current && session != NULL)
		session->channel.heard_tick = server->locks->tick;
	if (header->session > current || session == NULL)
		session = header->sequence == 0 ? begin_session(server, from, *header) : NULL;
	if (session == NULL)
	{
		send_reset(server, from, header->session);
		return;
	}
	if (header->sequence < session->channel.expected)
		return;
	session->broken |=
		header->sequence > session->channel.expected && !MUTANT(LOCKS_LEADER_IGNORES_GAP);
	session->channel.expected = header->sequence + 1;
	session->channel.heard_tick = server->locks->tick;
	while (!session->broken && locks__read_record(in, &record))
		session->broken = !take_record(session, &record);
	session->broken |= in->failed;
	if (session->broken)
		send_reset(server, from, header->session);
}

static bool is_among(NdNodeId node, const NdNodeId *nodes, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++)
		if (nodes[i] == node)
			return true;
	return false;
}

/* Returns true if the session's node is gone. */
static bool tick_session(LockSession *session, bool connected)
{
	LockServer *server = session->server;
	Locks *locks = server->locks;
	bool watched = !session->synced || session->broken || session->grant_count > 0 ||
				   !locks__list_empty(&session->all_owners) ||
				   !locks__list_empty(&server->table_locks);
	uint64_t silence = locks__channel_tick(locks, &session->channel, watched);

	locks__table_forget_uses(session, false);
	session->disconnected_ticks = connected ? 0 : session->disconnected_ticks + 1;
	return (silence >= locks->config.silence_ticks ||
			session->disconnected_ticks >= DISCONNECTED_TICKS) &&
		   !MUTANT(LOCKS_SILENT_NODE_KEEPS_LOCKS);
}

/*
 * An idle node would not notice that it has no session, and table locks would pass it by. A node
 * without the log would not even notice an election, and the recovery would wait for it.
 */
static bool invitations_are_due(const LockServer *server)
{
	bool periodic = server->locks->tick % server->locks->config.ping_ticks == 0;

	if (periodic && server->group == LOCKS_TABLE_GROUP)
		return true;
	return (periodic || server->recovering) && locks__is_partial(server->locks);
}

void locks__server_tick(LockServer *server)
{
	Locks *locks = server->locks;
	NdNodeId nodes[LOCKS_NODES_MAX];
	uint32_t count = locks->network.peers(locks->network.ctx, nodes);

	nodes[count++] = locks->config.self;
	LOCKS_EACH (at, &server->sessions)
	{
		LockSession *session = LOCKS_ITEM(at, LockSession, link);

		if (tick_session(session, is_among(node_of(session), nodes, count)))
			free_session(session);
	}
	resume(server);
	if (!invitations_are_due(server))
		return;
	for (uint32_t i = 0; i < count; i++)
		if (locks__session_of(server, nodes[i]) == NULL)
			locks__server_invite(server, nodes[i]);
}

void locks__server_flush(LockServer *server)
{
	locks__visit_complete(server);
	LOCKS_EACH (at, &server->sessions)
	{
		LockChannel *channel = &LOCKS_ITEM(at, LockSession, link)->channel;

		if (channel->urgent)
			locks__channel_send(server->locks, channel);
	}
}
