/*
 * locks_kit.c: the fake network, log and host of the lock service's tests (locks_kit.h).
 */
#include "locks_kit.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

Kit kit;

/* ---- the network and the log ---- */

void kit_post(KitMessage message)
{
	uint8_t *copy = malloc(message.len + 1);

	if (kit.queue_count == kit.queue_capacity)
	{
		kit.queue_capacity = 2 * kit.queue_capacity + 16;
		/* NOLINTNEXTLINE(bugprone-suspicious-realloc-usage): a failure aborts */
		kit.queue = realloc(kit.queue, kit.queue_capacity * sizeof(KitMessage));
	}
	if (copy == NULL || kit.queue == NULL)
		abort();
	message.data = memcpy(copy, message.data, message.len);
	kit.queue[kit.queue_count++] = message;
}

static void send_message(void *ctx, NdNodeId to, const uint8_t *data, size_t len)
{
	const KitNode *from = ctx;
	KitMessage message = {from->id, to, kit.now_ms, (uint8_t *) data, len};

	kit.sent_count++;
	kit.sent_bytes += len;
	if (to > kit.node_count || from->silent || kit.nodes[to].silent || kit.nodes[to].locks == NULL)
		return;
	if (kit.lose[from->id][to] > 0)
		kit.lose[from->id][to]--;
	else
		(kit.route != NULL ? kit.route : kit_post)(message);
}

static uint32_t connected_peers(void *ctx, NdNodeId *out)
{
	const KitNode *self = ctx;
	uint32_t count = 0;

	for (NdNodeId id = 1; id <= kit.node_count; id++)
		if (id != self->id && kit.nodes[id].locks != NULL)
			out[count++] = id;
	return count;
}

static LockLogState log_state(void *ctx, NdGroupId group)
{
	const KitNode *self = ctx;

	return (LockLogState){kit.last[group], kit.commit[group], self->delivered[group],
						  kit.commit_bound[group]};
}

static void expedite_log(void *ctx, NdGroupId group, NdNodeId peer, uint64_t index)
{
	(void) ctx, (void) group, (void) peer;
	kit.expedited_index = index;
}

/* ---- the default host ---- */

__attribute__((format(printf, 1, 2))) static void add_text(const char *format, ...)
{
	size_t len = strlen(kit.events);
	va_list args;

	if (kit.quiet)
		return;
	va_start(args, format);
	(void) vsnprintf(kit.events + len, sizeof(kit.events) - len, format, args);
	va_end(args);
}

static void begin_event(void)
{
	kit.event_count++;
	if (kit.events[0] != '\0')
		add_text("; ");
}

static void add_index(uint64_t index)
{
	if (index != 0)
		add_text(" @%" PRIu64, index);
}

static void on_answer(void *ctx, const LockAnswer *answer)
{
	static const char *const results[] = {"granted", "refused", "queued", "asking"};
	KitNode *node = ctx;

	assert_int_equal(answer->cookie, answer->number + 1000);
	begin_event();
	add_text("%s %" PRIu64 ".%u", results[answer->result], answer->owner, answer->number);
	add_index(answer->index);
	if (answer->blocker != 0)
		add_text(" behind %" PRIu64, answer->blocker);
	for (uint32_t i = 0; i < answer->busy_key_count; i++)
		add_text(" busy %" PRIu64, answer->busy_keys[i]);
	if (answer->filter != NULL)
		node->filter = *answer->filter;
}

static void on_released(void *ctx, uint64_t token)
{
	(void) ctx;
	begin_event();
	add_text("released %" PRIu64, token);
}

static bool on_grant(void *ctx, NdGroupId group, uint64_t table, uint8_t mode, uint64_t index,
					 const LockFilter *filter)
{
	KitNode *node = ctx;

	(void) group;
	if (node->refuses_grants)
		return false;
	node->granted_table = table;
	node->granted_mode = mode;
	node->filter = *filter;
	begin_event();
	add_text("n%u grant %u", node->id, mode);
	add_index(index);
	return true;
}

static bool on_remote_grant(void *ctx, NdGroupId group, uint64_t table, uint8_t mode,
							uint64_t index, const LockFilter *filter, LockOwnerId grantee)
{
	if (!on_grant(ctx, group, table, mode, index, filter))
		return false;
	if (grantee == LOCKS_ANY_REMOTE_OWNER)
		add_text(" for any");
	else
		add_text(" for %" PRIu64, grantee);
	return true;
}

static void on_revoke(void *ctx, NdGroupId group, uint64_t table, uint8_t mode)
{
	const KitNode *node = ctx;

	(void) group, (void) table;
	begin_event();
	add_text("n%u revoke %u", node->id, mode);
}

static void on_visit(void *ctx, const LockVisit *visit)
{
	KitNode *node = ctx;

	node->visit = *visit;
	begin_event();
	add_text("n%u %s %" PRIu64, node->id, visit->active ? "visit" : "pending", visit->id.owner);
}

static void on_leave(void *ctx, LockVisitId id, uint64_t index)
{
	const KitNode *node = ctx;

	begin_event();
	add_text("n%u leave %" PRIu64, node->id, id.owner);
	add_index(index);
}

static void on_collect(void *ctx)
{
	KitNode *node = ctx;

	node->must_collect = true;
}

static void on_verdict(void *ctx, uint32_t pid, uint64_t wait_id, LockVerdict verdict)
{
	static const char *const verdicts[] = {"victim", "pass", "restart", "reservation"};

	(void) ctx, (void) wait_id;
	begin_event();
	add_text("%s %u", verdicts[verdict], pid);
}

static void on_show(void *ctx, const LockGraph *graph)
{
	(void) ctx;
	begin_event();
	add_text("%u waits", graph->wait_count);
	for (uint32_t i = 0; i < graph->edge_count; i++)
		add_text(" %u>%u", graph->edges[i].waiter_pid, graph->edges[i].blocker_pid);
}

/* ---- nodes ---- */

static bool is_partial(void *ctx)
{
	(void) ctx;
	return kit.partial;
}

bool kit_start(NdNodeId id)
{
	KitNode *node = &kit.nodes[id];
	LocksConfig config = {.self = id,
						  .incarnation = ++node->incarnation,
						  .ping_ticks = KIT_PING_TICKS,
						  .silence_ticks = KIT_SILENCE_TICKS,
						  .recovery_ticks = KIT_RECOVERY_TICKS,
						  .quiet_ticks = KIT_QUIET_TICKS,
						  .unused_ticks = KIT_UNUSED_TICKS};
	LockNetwork network = {send_message, connected_peers, log_state, expedite_log,
						   node,		 is_partial};
	LockHost host = {on_answer,	 on_released, on_grant, on_revoke, on_visit,	   on_leave,
					 on_collect, on_verdict,  on_show,	node,	   on_remote_grant};

	node->id = id;
	if (kit.host != NULL)
		host = kit.host(id);
	return locks_create(&config, &network, &host, &node->locks) == ND_OK;
}

void kit_crash(NdNodeId node)
{
	locks_destroy(kit.nodes[node].locks);
	kit.nodes[node].locks = NULL;
	kit.nodes[node].must_collect = false;
	for (size_t i = 0; i < kit.queue_count; i++)
		if (kit.queue[i].from == node || kit.queue[i].to == node)
			kit.queue[i].to = 0;
}

void kit_elect(NdGroupId group, NdNodeId leader)
{
	kit.term++;
	for (NdNodeId id = 1; id <= kit.node_count; id++)
		if (kit.nodes[id].locks != NULL && !kit.nodes[id].silent)
			locks_set_leader(kit.nodes[id].locks, group, leader, kit.term, 0);
}

void kit_begin(uint32_t node_count)
{
	kit.node_count = node_count;
	for (NdNodeId id = 1; id <= node_count; id++)
		(void) kit_start(id);
	for (NdGroupId group = 1; group <= KIT_GROUPS; group++)
		kit_elect(group, 1);
	kit_run();
}

void kit_end(void)
{
	for (NdNodeId id = 1; id <= kit.node_count; id++)
		locks_destroy(kit.nodes[id].locks);
	for (size_t i = 0; i < kit.queue_count; i++)
		free(kit.queue[i].data);
	free(kit.queue);
	memset(&kit, 0, sizeof(kit));
}

int kit_setup(void **state)
{
	(void) state;
	kit_begin(3);
	return 0;
}

int kit_teardown(void **state)
{
	(void) state;
	kit_end();
	return 0;
}

static bool flush_nodes(void)
{
	bool more = false;

	for (NdNodeId id = 1; id <= kit.node_count; id++)
	{
		KitNode *node = &kit.nodes[id];

		if (node->locks == NULL)
			continue;
		if (node->must_collect)
		{
			node->must_collect = false;
			locks_collected(node->locks, &(LockGraph){node->waits, node->edges, node->wait_count,
													  node->edge_count});
		}
		more |= locks_flush(node->locks);
		more |= node->must_collect;
	}
	return more;
}

static bool deliver_messages(void)
{
	size_t kept = 0;
	bool any = false;

	/* The queue may grow and move meanwhile. */
	for (size_t i = 0; i < kit.queue_count; i++)
	{
		KitMessage message = kit.queue[i];

		if (message.due_ms > kit.now_ms)
		{
			kit.queue[kept++] = message;
			continue;
		}
		if (kit.nodes[message.to].locks != NULL)
			locks_receive(kit.nodes[message.to].locks, message.from, message.data, message.len);
		free(message.data);
		any = true;
	}
	kit.queue_count = kept;
	return any;
}

void kit_run(void)
{
	for (int round = 0;; round++)
	{
		bool more = flush_nodes();

		assert_true(round < 1000);
		if (!deliver_messages() && !more)
			return;
	}
}

void kit_ticks(uint32_t count)
{
	while (count-- > 0)
	{
		kit_run();
		for (NdNodeId id = 1; id <= kit.node_count; id++)
			if (kit.nodes[id].locks != NULL)
				locks_tick(kit.nodes[id].locks);
	}
	kit_run();
}

const char *kit_events(void)
{
	static char events[sizeof(kit.events)];

	kit_run();
	memcpy(events, kit.events, sizeof(events));
	kit.events[0] = '\0';
	return events;
}

bool kit_is_empty(void)
{
	for (NdNodeId id = 1; id <= kit.node_count; id++)
		if (kit.nodes[id].locks != NULL && !locks__is_empty(kit.nodes[id].locks))
			return false;
	return true;
}

/* ---- owners ---- */

Locks *locks_of(LockOwnerId owner)
{
	return kit.nodes[owner / 10].locks;
}

static LockRequest next_request(NdGroupId group, LockOwnerId owner, LockSpec spec)
{
	uint32_t number = ++kit.nodes[owner / 10].last_number[owner % 10];

	return (LockRequest){
		.group = group, .owner = owner, .cookie = number + 1000, .number = number, .spec = spec};
}

uint32_t ask_in(NdGroupId group, LockOwnerId owner, LockSpec spec)
{
	LockRequest request = next_request(group, owner, spec);

	if (locks_is_table_mode(spec.mode))
	{
		request.note = (const uint8_t *) "note";
		request.note_len = 4;
	}
	assert_int_not_equal(locks_ask(locks_of(owner), &request), ND_INVALID);
	return request.number;
}

uint32_t ask(LockOwnerId owner, uint64_t key, uint8_t mode, uint8_t flags)
{
	return ask_in(1, owner,
				  (LockSpec){.table = KIT_TABLE, .key = key, .mode = mode, .flags = flags});
}

uint32_t note(LockOwnerId owner, uint64_t key, uint8_t mode)
{
	LockRequest request =
		next_request(1, owner, (LockSpec){.table = KIT_TABLE, .key = key, .mode = mode});

	assert_int_not_equal(locks_note(locks_of(owner), &request), ND_INVALID);
	return request.number;
}

void release_all(LockOwnerId owner)
{
	for (NdGroupId group = 1; group <= KIT_GROUPS; group++)
		locks_release(locks_of(owner), group, owner, 1, UINT32_MAX, 0);
}

uint64_t append_commit(LockOwnerId owner)
{
	locks_committing(locks_of(owner), 1, owner, owner);
	kit_run();
	kit.commit[1] = ++kit.last[1];
	return kit.last[1];
}

void deliver_commit(NdNodeId node, LockOwnerId owner, uint64_t index)
{
	TxnId txn = {(NdNodeId) (owner / 10), kit.nodes[owner / 10].incarnation, owner};

	kit.nodes[node].delivered[1] = index;
	locks_delivered(kit.nodes[node].locks, 1, index, &txn);
}

uint64_t commit(LockOwnerId owner)
{
	uint64_t index = append_commit(owner);

	for (NdNodeId id = 1; id <= kit.node_count; id++)
		if (kit.nodes[id].locks != NULL)
			deliver_commit(id, owner, index);
	return index;
}
