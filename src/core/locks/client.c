/*
 * client.c: the locks that this node's transactions hold or want in one group, and the session in
 * which the group's leader learns of them.
 *
 * Invariants:
 * 1. The client's lists are the truth. A new leader, a lost message and a lost session all have
 *    the same remedy: a new session, which begins by listing every lock and request.
 * 2. A session begins only when the node has no grant, so its list is complete.
 * 3. A lock that was taken under a grant is unknown to the leader until some grant is returned, or
 *    its owner has to wait.
 */
#include <string.h>

#include "attach.h"
#include "locks_internal.h"

typedef struct ClientLock
{
	LockSpec spec;
	uint32_t number;
	uint32_t cookie;
	bool held;
	bool known;	 /* the leader has been told of it in this session */
	bool queued; /* the host has been told that it waits */
	uint8_t note_len;
	uint8_t *note;
	uint64_t asked_tick;
} ClientLock;

typedef struct ClientOwner
{
	LockMapLink by_id;
	LockMapLink by_counter; /* key 0: it is not committing */
	LockList link;
	bool known;		 /* the leader has been told of one of its locks in this session */
	bool known_late; /* ... after its proposal, which the leader may have delivered already */
	bool passes;
	bool remote;			 /* it has had a lock with LOCKS_REMOTE */
	uint64_t proposed_tick;	 /* valid while it is committing */
	uint64_t abandoned_tick; /* 0: its process still has it */
	uint32_t known_count;	 /* the locks before this position are all known */
	uint32_t count;
	uint32_t capacity;
	ClientLock *locks; /* by ascending number */
} ClientOwner;

void locks__client_init(Locks *locks, LockClient *client, NdGroupId group)
{
	*client = (LockClient){.locks = locks, .group = group};
	nd_buf_init(&client->channel.out);
	locks__list_init(&client->all_owners);
	locks__list_init(&client->grants);
	locks__list_init(&client->visits);
}

void locks__client_put(LockClient *client, const LockRecord *record)
{
	if (client->open)
		locks__put(client->locks, &client->channel, record);
}

/* ---- owners and their locks ---- */

static ClientOwner *find_owner(const LockClient *client, LockOwnerId id)
{
	LockMapLink *link = locks__map_find(&client->owners, id);

	return link != NULL ? LOCKS_ITEM(link, ClientOwner, by_id) : NULL;
}

bool locks__client_is_running(const LockClient *client, LockOwnerId id)
{
	const ClientOwner *owner = find_owner(client, id);

	return owner != NULL && owner->by_counter.key == 0;
}

static ClientOwner *find_owner_in(Locks *locks, NdGroupId group, LockOwnerId id,
								  LockClient **client)
{
	LockGroup *g = locks__group(locks, group);

	*client = g != NULL ? &g->client : NULL;
	return g != NULL ? find_owner(*client, id) : NULL;
}

static void remove_locks(LockClient *client, ClientOwner *owner, uint32_t from, uint32_t end)
{
	if (from == end)
		return;
	for (uint32_t i = from; i < end; i++)
		nd_free(owner->locks[i].note);
	memmove(owner->locks + from, owner->locks + end, (owner->count - end) * sizeof(ClientLock));
	owner->count -= end - from;
	client->locks->lock_count -= end - from;
	if (owner->known_count > from)
		owner->known_count = from;
}

static void free_owner(LockClient *client, ClientOwner *owner)
{
	remove_locks(client, owner, 0, owner->count);
	if (owner->by_counter.key != 0)
		locks__map_remove(&client->committing, &owner->by_counter);
	locks__map_remove(&client->owners, &owner->by_id);
	locks__list_remove(&owner->link);
	nd_free(owner->locks);
	nd_free(owner);
}

void locks__client_free(LockClient *client)
{
	LOCKS_EACH (at, &client->all_owners)
		free_owner(client, LOCKS_ITEM(at, ClientOwner, link));
	locks__grants_free(client);
	locks__visits_free(client);
	locks__map_free(&client->owners);
	locks__map_free(&client->committing);
	nd_buf_free(&client->channel.out);
}

static ClientOwner *owner_with_room(LockClient *client, LockOwnerId id)
{
	ClientOwner *owner = find_owner(client, id);
	uint32_t capacity;
	ClientLock *grown;

	if (owner == NULL)
	{
		owner = nd_zalloc(sizeof(ClientOwner));
		if (owner == NULL)
			return NULL;
		locks__map_add(&client->owners, &owner->by_id, id);
		locks__list_append(&client->all_owners, &owner->link);
	}
	if (owner->count < owner->capacity)
		return owner;
	capacity = owner->capacity > 0 ? 2 * owner->capacity : 8;
	grown = nd_realloc(owner->locks, capacity * sizeof(ClientLock));
	if (grown == NULL)
		return NULL;
	owner->locks = grown;
	owner->capacity = capacity;
	return owner;
}

static void tell_lock(LockClient *client, ClientOwner *owner, ClientLock *lock)
{
	LockOwnerId id = owner->by_id.key;

	if (!client->open)
		return;
	if (!owner->known && owner->passes)
		locks__client_put(client, &(LockRecord){.op = OP_PASS, .owner = id});
	/* The leader may have delivered the commit and forgotten the owner, so it is told again. */
	if ((!owner->known || !owner->known_late) && owner->by_counter.key != 0)
		locks__client_put(
			client,
			&(LockRecord){.op = OP_COMMITTING, .owner = id, .value = owner->by_counter.key});
	owner->known = lock->known = true;
	owner->known_late = owner->by_counter.key != 0;
	locks__client_put(client, &(LockRecord){.op = lock->held ? OP_HELD : OP_ASK,
											.owner = id,
											.number = lock->number,
											.value = client->locks->tick - lock->asked_tick,
											.spec = lock->spec,
											.bytes = lock->note,
											.len = lock->note_len});
}

static void report_owner(LockClient *client, ClientOwner *owner)
{
	client->locks->step_count += owner->count - owner->known_count;
	for (; owner->known_count < owner->count; owner->known_count++)
		if (!owner->locks[owner->known_count].known)
			tell_lock(client, owner, &owner->locks[owner->known_count]);
}

/* The position after the last lock whose number is at most `number`. */
static uint32_t position_after(const ClientOwner *owner, uint32_t number)
{
	uint32_t low = 0;
	uint32_t high = owner->count;

	if (high == 0 || owner->locks[high - 1].number <= number)
		return high;
	while (low < high)
	{
		uint32_t middle = low + (high - low) / 2;

		if (owner->locks[middle].number <= number)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

static NdStatus add_lock(Locks *locks, const LockRequest *request, bool held, bool tells)
{
	LockGroup *g = locks__group(locks, request->group);
	ClientLock lock = {.spec = request->spec,
					   .number = request->number,
					   .cookie = request->cookie,
					   .held = held,
					   .note_len = (uint8_t) request->note_len,
					   .asked_tick = locks->tick};
	ClientOwner *owner;
	uint32_t at;

	if (!locks__spec_valid(&request->spec) || request->note_len > LOCKS_NOTE_BYTES_MAX ||
		(locks_is_table_mode(request->spec.mode) && request->group != LOCKS_TABLE_GROUP))
		return ND_INVALID;
	owner = g != NULL ? owner_with_room(&g->client, request->owner) : NULL;
	if (owner == NULL || (lock.note_len > 0 && (lock.note = nd_alloc(lock.note_len)) == NULL))
		return ND_NOMEM;
	if (lock.note_len > 0)
		memcpy(lock.note, request->note, lock.note_len);
	/* The host may note a lock after it has asked for a later one. */
	at = position_after(owner, lock.number);
	memmove(owner->locks + at + 1, owner->locks + at, (owner->count++ - at) * sizeof(ClientLock));
	owner->locks[at] = lock;
	owner->remote |= (lock.spec.flags & LOCKS_REMOTE) != 0;
	if (owner->known_count > at)
		owner->known_count = at;
	locks->lock_count++;
	if (!tells)
		locks__grants_used(&g->client, lock.spec.table, lock.spec.mode);
	else
		tell_lock(&g->client, owner, &owner->locks[at]);
	return ND_OK;
}

NdStatus locks_ask(Locks *locks, const LockRequest *request)
{
	return add_lock(locks, request, false, true);
}

NdStatus locks_note(Locks *locks, const LockRequest *request)
{
	return add_lock(locks, request, true, false);
}

NdStatus locks_note_attached(Locks *locks, const LockRequest *request)
{
	return add_lock(locks, request, true, true);
}

void locks_release(Locks *locks, NdGroupId group, LockOwnerId id, uint32_t first, uint32_t last,
				   uint64_t token)
{
	LockClient *client;
	ClientOwner *owner = find_owner_in(locks, group, id, &client);
	bool known = false;

	if (owner != NULL)
	{
		uint32_t end = position_after(owner, last);
		uint32_t from = end;

		while (from > 0 && owner->locks[from - 1].number >= first)
			known |= owner->locks[--from].known;
		remove_locks(client, owner, from, end);
		/* The leader forgets an owner when everything is released, and so does the client. */
		if (first <= 1 && last == UINT32_MAX)
		{
			known = owner->known;
			if (owner->remote)
				locks__grants_revoke_of(client, id);
			free_owner(client, owner);
		}
	}
	if (known && client->open)
		locks__client_put(
			client,
			&(LockRecord){
				.op = OP_RELEASE, .owner = id, .number = first, .last = last, .value = token});
	else if (token != 0)
		locks->host.released(locks->host.ctx, token);
}

void locks_committing(Locks *locks, NdGroupId group, LockOwnerId id, uint64_t counter)
{
	LockClient *client;
	ClientOwner *owner = find_owner_in(locks, group, id, &client);

	if (owner == NULL)
		return;
	/* This node may never learn the commit's index, so a returned grant could not cover it. */
	if (owner->remote && client->open)
		report_owner(client, owner);
	if (owner->remote)
		locks__grants_revoke_of(client, id);
	if (owner->by_counter.key != 0)
		locks__map_remove(&client->committing, &owner->by_counter);
	if (counter != 0)
		locks__map_add(&client->committing, &owner->by_counter, counter);
	owner->proposed_tick = locks->tick;
	if (owner->known)
		locks__client_put(client,
						  &(LockRecord){.op = OP_COMMITTING, .owner = id, .value = counter});
}

void locks_committed(Locks *locks, NdGroupId group, LockOwnerId id, bool urgent)
{
	LockClient *client;
	ClientOwner *owner = find_owner_in(locks, group, id, &client);

	if (owner == NULL)
		return;
	if (owner->known && client->open)
		(urgent || owner->known_late ? locks__put : locks__put_later)(
			locks, &client->channel, &(LockRecord){.op = OP_COMMITTED, .owner = id});
	free_owner(client, owner);
}

void locks_abandon(Locks *locks, NdGroupId group, LockOwnerId id)
{
	LockClient *client;
	ClientOwner *owner = find_owner_in(locks, group, id, &client);

	if (owner != NULL)
		owner->abandoned_tick = locks->tick;
}

static bool may_surrender(const Locks *locks, const ClientOwner *owner, bool aborted)
{
	if (owner->by_counter.key == 0)
		return aborted;
	return locks->tick - owner->proposed_tick >= locks->config.recovery_ticks;
}

/* This node's log may be far behind, so only the leader knows an index that covers a commit. */
bool locks_surrender(Locks *locks, uint32_t pid, bool aborted)
{
	bool ended = false;

	for (uint32_t group = 0; group < locks->group_end; group++)
	{
		if (locks->groups[group] == NULL)
			continue;
		LOCKS_EACH (at, &locks->groups[group]->client.all_owners)
		{
			ClientOwner *owner = LOCKS_ITEM(at, ClientOwner, link);

			if (locks_owner_pid(owner->by_id.key) != pid || !may_surrender(locks, owner, aborted))
				continue;
			locks_committed(locks, group, owner->by_id.key, true);
			ended = true;
		}
	}
	return ended;
}

void locks_pass(Locks *locks, NdGroupId group, LockOwnerId id)
{
	LockClient *client;
	ClientOwner *owner = find_owner_in(locks, group, id, &client);

	if (owner == NULL)
		return;
	owner->passes = true;
	if (owner->known)
		locks__client_put(client, &(LockRecord){.op = OP_PASS, .owner = id});
}

static void end_owner(LockClient *client, ClientOwner *owner, uint64_t index, bool urgent)
{
	LockRecord end = {.op = OP_END, .owner = owner->by_id.key, .value = index};

	if (owner->known && client->open)
		(urgent ? locks__put : locks__put_later)(client->locks, &client->channel, &end);
	free_owner(client, owner);
}

/* The leader normally releases the locks when it delivers the same entry: this only makes sure. */
void locks__client_committed(LockClient *client, uint64_t counter, uint64_t index)
{
	LockMapLink *link = locks__map_find(&client->committing, counter);
	ClientOwner *owner = link != NULL ? LOCKS_ITEM(link, ClientOwner, by_counter) : NULL;

	client->committed_index = index;
	if (owner != NULL)
		end_owner(client, owner, index, owner->known_late);
}

/* ---- the session ---- */

void locks__client_report(LockClient *client)
{
	if (!client->open)
		return;
	LOCKS_EACH (at, &client->all_owners)
		report_owner(client, LOCKS_ITEM(at, ClientOwner, link));
}

void locks__client_mark(LockClient *client, uint64_t round)
{
	if (!client->open || locks__list_empty(&client->all_owners))
		return;
	LOCKS_EACH (at, &client->all_owners)
	{
		ClientOwner *owner = LOCKS_ITEM(at, ClientOwner, link);

		/* The leader's LOCKS_QUEUED, which has the same effect, may be late. */
		if (owner->count > 0 && !owner->locks[owner->count - 1].held)
			report_owner(client, owner);
	}
	locks__client_put(client, &(LockRecord){.op = OP_MARK, .value = round});
	locks__channel_send(client->locks, &client->channel);
}

void locks__client_open(LockClient *client)
{
	Locks *locks = client->locks;
	uint64_t heard_tick = client->channel.heard_tick;

	if (client->open || client->leader == 0 || !locks__list_empty(&client->grants))
		return;
	locks__channel_open(locks, &client->channel, client->leader,
						(LockBatchHeader){.kind = MESSAGE_TO_LEADER,
										  .group = client->group,
										  .term = client->term,
										  .session = (uint64_t) locks->config.incarnation << 32 |
													 ++locks->session_count});
	client->channel.heard_tick = heard_tick;
	client->open = true;
	locks__client_report(client);
	locks__client_put(client, &(LockRecord){.op = OP_SYNCED});
}

static void answer_host(const LockClient *client, const ClientOwner *owner, LockAnswer *answer)
{
	answer->owner = owner->by_id.key;
	client->locks->host.answer(client->locks->host.ctx, answer);
}

void locks__client_restart(LockClient *client)
{
	client->open = client->welcomed = client->channel.urgent = false;
	LOCKS_EACH (at, &client->all_owners)
	{
		ClientOwner *owner = LOCKS_ITEM(at, ClientOwner, link);

		owner->known = false;
		owner->known_count = 0;
		for (uint32_t i = 0; i < owner->count; i++)
		{
			ClientLock *lock = &owner->locks[i];

			if (lock->queued)
				answer_host(client, owner,
							&(LockAnswer){.cookie = lock->cookie,
										  .number = lock->number,
										  .result = LOCKS_ASKING});
			lock->known = lock->queued = false;
		}
	}
	locks__visits_doubt(client);
	locks__grants_revoke(client, 0);
	locks__client_open(client);
}

void locks__client_set_leader(LockClient *client, NdNodeId leader, uint64_t term)
{
	client->leader = leader;
	client->term = term;
	locks__client_restart(client);
}

/* Returns false if the record is malformed. */
static bool take_answer(LockClient *client, const LockRecord *record)
{
	ClientOwner *owner = find_owner(client, record->owner);
	uint32_t end = owner != NULL ? position_after(owner, record->number) : 0;
	ClientLock *lock = end > 0 ? &owner->locks[end - 1] : NULL;
	uint64_t busy_keys[LOCKS_BUSY_KEYS_MAX];
	LockAnswer answer = {.number = record->number,
						 .result = (LockResult) record->result,
						 .index = record->value,
						 .busy_keys = busy_keys};
	NdReader in;

	/* The request may have been released since. */
	if (lock == NULL || lock->number != record->number || lock->held)
		return true;
	if (answer.result == LOCKS_GRANTED && (lock->spec.flags & LOCKS_ALL_ROWS))
	{
		if (!locks__filter_decode(record->bytes, record->len, &client->locks->filter))
			return false;
		answer.filter = &client->locks->filter;
	}
	answer.cookie = lock->cookie;
	lock->held = answer.result == LOCKS_GRANTED;
	lock->queued = answer.result == LOCKS_QUEUED;
	/* The owner may hold this key under a grant, and then it need not wait for its own node. */
	if (lock->queued)
	{
		report_owner(client, owner);
		answer.blocker = record->value;
		answer.index = 0;
	}
	if (answer.result == LOCKS_REFUSED)
	{
		nd_reader_init(&in, record->bytes, record->len);
		while (nd_reader_left(&in) >= 8 && answer.busy_key_count < LOCKS_BUSY_KEYS_MAX)
			busy_keys[answer.busy_key_count++] = nd_read_u64(&in);
		remove_locks(client, owner, end - 1, end);
	}
	answer_host(client, owner, &answer);
	return true;
}

/* Returns false if the session cannot continue. */
static bool take_record(LockClient *client, const LockRecord *record)
{
	const LockHost *host = &client->locks->host;

	switch (record->op)
	{
		case OP_PING:
			locks__client_put(client, &(LockRecord){.op = OP_PONG});
			return true;
		case OP_PONG:
			return true;
		case OP_LIST:
			locks__visits_doubt(client);
			return true;
		case OP_WELCOME:
			client->welcomed = true;
			locks__visits_drop_doubted(client, record->value);
			return true;
		case OP_ANSWER:
			return take_answer(client, record);
		case OP_RELEASED:
			host->released(host->ctx, record->value);
			return true;
		case OP_GRANT:
		case OP_GRANT_REMOTE:
		case OP_RECALL:
			locks__grants_receive(client, record);
			return true;
		case OP_VISIT:
		case OP_LEAVE:
			return locks__visits_receive(client, record);
		default:
			return false;
	}
}

void locks__client_receive(LockClient *client, NdNodeId from, const LockBatchHeader *header,
						   NdReader *in)
{
	LockChannel *channel = &client->channel;
	uint64_t session = channel->header.session;
	LockRecord record;
	bool good;

	if (!client->open || from != client->leader)
		return;
	if (header->kind == MESSAGE_RESET)
	{
		/* An invitation may have crossed the beginning of this session. */
		if (header->session == session || (header->session == 0 && client->welcomed))
			locks__client_restart(client);
		return;
	}
	if (header->session != session || header->sequence < channel->expected)
		return;
	good = header->sequence == channel->expected || MUTANT(LOCKS_CLIENT_IGNORES_GAP);
	channel->expected = header->sequence + 1;
	channel->heard_tick = client->locks->tick;
	while (good && locks__read_record(in, &record))
		good = take_record(client, &record);
	if (!good || in->failed)
		locks__client_restart(client);
}

void locks__client_tick(LockClient *client)
{
	Locks *locks = client->locks;
	bool watched = !client->welcomed || !locks__list_empty(&client->all_owners) ||
				   !locks__list_empty(&client->grants) || !locks__list_empty(&client->visits);
	uint64_t silence = client->open ? locks__channel_tick(locks, &client->channel, watched)
									: locks->tick - client->channel.heard_tick;

	/* A new leader does not wait long for the list of locks, so its loss must show at once. */
	if (client->channel.expected == 0 && client->channel.out.len == 0 &&
		client->channel.header.sequence < locks->config.recovery_ticks)
		locks__client_put(client, &(LockRecord){.op = OP_PING});
	LOCKS_EACH (at, &client->all_owners)
	{
		ClientOwner *owner = LOCKS_ITEM(at, ClientOwner, link);

		if (owner->abandoned_tick != 0 &&
			locks->tick - owner->abandoned_tick >= locks->config.silence_ticks)
			end_owner(client, owner,
					  locks->network.log_state(locks->network.ctx, client->group).delivered, true);
	}
	locks__grants_revoke(client, locks->config.unused_ticks);
	/* A node that is cut off must not keep its tables locked for owners that it cannot hear. */
	if (silence >= 2 * (uint64_t) locks->config.silence_ticks &&
		!locks__list_empty(&client->visits))
	{
		locks__client_restart(client);
		locks__visits_drop_doubted(client, 0);
	}
}
