/*
 * table.c: the leader's lock table: who holds each key, who waits for it, and who is served next.
 *
 * Invariants:
 * 1. As in heap, a request waits only for holders. One that conflicts with no holder passes the
 *    waiters. When a lock is released, waiters are served oldest first.
 * 2. Requests of one node in one exclusive mode can hold a key together, because heap orders them
 *    there. That saves a round trip for each. While another node waits, at most BATCH_MAX do. If that
 *    limit makes a request for a value part of a deadlock, the request is granted anyway.
 * 3. No request is granted while another node has a conflicting table grant that covers its key.
 * 4. A LOCKS_NOWAIT request is not refused because of a holder whose commit is in the log but not
 *    delivered yet: its client may have heard of that commit from another node.
 * 5. An owner that already holds the key, or all rows, does not wait for holders on its own node.
 *    They may be waiting for it in heap, and one server does not have that deadlock.
 * 6. Invariants 2 and 5 do not apply to locks with LOCKS_REMOTE. Heap cannot order their owners,
 *    whose branches roll back before the commit.
 */
#include <string.h>

#include "attach.h"
#include "locks_internal.h"

#define BATCH_MAX 8

static uint64_t map_key(uint64_t table, uint64_t key)
{
	return locks__mix(table) ^ key;
}

static LockServer *server_of(const Hold *hold)
{
	return hold->owner->session->server;
}

static bool is_coarse(const Hold *hold)
{
	return (hold->spec.flags & (LOCKS_COARSE | LOCKS_ALL_ROWS)) != 0;
}

/* Whether one heap orders the two owners. */
static bool same_node(const Hold *a, const Hold *b)
{
	return a->owner->session == b->owner->session && !locks__is_remote(a) && !locks__is_remote(b);
}

/* Invariant 2. */
static bool can_share(const Hold *held, const Hold *want)
{
	return (same_node(held, want) || MUTANT(LOCKS_BATCH_ANY_NODE)) &&
		   held->spec.mode == want->spec.mode && want->visits == NULL &&
		   want->spec.mode != LOCKS_RANGE;
}

/* ---- indexes ---- */

void locks__table_note_index(LockServer *server, uint64_t table, uint64_t index)
{
	uint64_t bucket = locks__mix(table) % LOCKS_TABLE_BUCKETS;

	server->table_index[bucket] = locks__max(server->table_index[bucket], index);
	server->any_key_index[bucket] = locks__max(server->any_key_index[bucket], index);
}

static uint64_t *key_index_of(const Hold *hold)
{
	return &server_of(hold)->key_index[locks__mix(hold->entry->link.key) % LOCKS_KEY_BUCKETS];
}

static void note_release_index(const Hold *hold, uint64_t index)
{
	LockServer *server = server_of(hold);
	uint64_t *any = &server->any_key_index[locks__mix(hold->spec.table) % LOCKS_TABLE_BUCKETS];

	if (hold->spec.flags & LOCKS_ALL_ROWS)
		locks__table_note_index(server, hold->spec.table, index);
	*key_index_of(hold) = locks__max(*key_index_of(hold), index);
	*any = locks__max(*any, index);
}

static uint64_t index_to_apply(const Hold *hold)
{
	const LockServer *server = server_of(hold);
	uint64_t bucket = locks__mix(hold->spec.table) % LOCKS_TABLE_BUCKETS;

	return locks__max(server->floor_index,
					  locks__max(*key_index_of(hold), server->table_index[bucket]));
}

/* ---- conflicts ---- */

static bool blocks(const Hold *held, const Hold *want)
{
	if (held->owner == want->owner || !locks_modes_conflict(held->spec.mode, want->spec.mode))
		return false;
	if (want->spec.mode == LOCKS_RANGE &&
		((held->spec.flags | want->spec.flags) & LOCKS_ALL_ROWS) == 0 &&
		(held->spec.high < want->spec.low || want->spec.high < held->spec.low))
		return false;
	if (is_coarse(held) || is_coarse(want))
		return !same_node(held, want) && !want->owner->passes;
	return true;
}

static bool has_row_lock_in(const LockEntry *entry, const TableOwner *owner)
{
	if (entry == NULL)
		return false;
	LOCKS_EACH (at, &entry->held)
	{
		const Hold *held = LOCKS_ITEM(at, Hold, in_entry);

		if (held->owner == owner && held->visits == NULL)
			return true;
	}
	return false;
}

/* Calls `visit` for each holder that blocks the request: of its key, or of all rows of its table. */
static void each_blocker(const Hold *want, void (*visit)(void *ctx, const Hold *, const Hold *),
						 void *ctx)
{
	LockMapLink *all_rows =
		locks__map_find(&server_of(want)->entries, map_key(want->spec.table, 0));
	LockEntry *entries[2] = {want->entry, NULL};
	bool upgrades;

	if (all_rows != NULL && all_rows != &want->entry->link && !MUTANT(LOCKS_ALL_ROWS_IGNORED))
		entries[1] = LOCKS_ITEM(all_rows, LockEntry, link);
	upgrades =
		want->visits == NULL && !MUTANT(LOCKS_UPGRADE_WAITS_FOR_BATCH) &&
		(has_row_lock_in(entries[0], want->owner) || has_row_lock_in(entries[1], want->owner));
	for (int i = 0; i < 2 && entries[i] != NULL; i++)
		LOCKS_EACH (at, &entries[i]->held)
		{
			const Hold *held = LOCKS_ITEM(at, Hold, in_entry);

			if (i == 1 && (held->spec.flags & LOCKS_ALL_ROWS) == 0)
				continue;
			if (blocks(held, want) && !(upgrades && same_node(held, want)))
				visit(ctx, held, want);
		}
}

typedef struct Blockers
{
	uint32_t count;
	uint32_t alike_count; /* of the same node and mode: see invariant 2 */
	uint32_t committing_count;
	LockOwnerId neighbor; /* LockAnswer.blocker */
} Blockers;

static void count_blocker(void *ctx, const Hold *held, const Hold *want)
{
	Blockers *blockers = ctx;

	blockers->count++;
	blockers->alike_count += can_share(held, want);
	blockers->committing_count += held->owner->by_counter.key != 0;
	if (blockers->neighbor == 0 && locks__is_remote(want) && !is_coarse(held) && !is_coarse(want) &&
		held->owner->session == want->owner->session && held->owner->by_counter.key == 0)
		blockers->neighbor = held->owner->by_id.key;
}

static bool other_node_waits(const Hold *want)
{
	LOCKS_EACH (at, &want->entry->waiting)
	{
		if (!same_node(LOCKS_ITEM(at, Hold, in_entry), want))
			return true;
	}
	return false;
}

/* ---- adding and removing ---- */

TableUse *locks__table_use(LockSession *session, uint64_t id, bool create)
{
	LockServer *server = session->server;
	LockMapLink *link = locks__map_find(&server->tables, id);
	LockedTable *table = link != NULL ? LOCKS_ITEM(link, LockedTable, link) : NULL;
	TableUse *use;

	if (table != NULL)
		LOCKS_EACH (at, &table->uses)
		{
			if (LOCKS_ITEM(at, TableUse, in_table)->session == session)
				return LOCKS_ITEM(at, TableUse, in_table);
		}
	if (!create || (use = nd_zalloc(sizeof(TableUse))) == NULL)
		return NULL;
	if (table == NULL)
	{
		table = nd_zalloc(sizeof(LockedTable));
		if (table == NULL)
		{
			nd_free(use);
			return NULL;
		}
		locks__list_init(&table->uses);
		locks__list_init(&table->waiting);
		locks__map_add(&server->tables, &table->link, id);
	}
	use->table = table;
	use->session = session;
	for (int mode = 0; mode <= LOCKS_ROW_MODES; mode++)
		locks__list_init(&use->held[mode]);
	locks__list_append(&table->uses, &use->in_table);
	locks__list_append(&session->uses, &use->in_session);
	return use;
}

static bool is_unused(const TableUse *use)
{
	const Locks *locks = use->session->server->locks;
	uint64_t last_tick = 0;

	for (int mode = 0; mode < LOCKS_ROW_MODES; mode++)
		last_tick = locks__max(last_tick, use->asked_tick[mode]);
	return use->hold_count == 0 && use->granted == 0 &&
		   locks->tick - last_tick > locks->config.silence_ticks;
}

void locks__table_forget_uses(LockSession *session, bool all)
{
	LOCKS_EACH (at, &session->uses)
	{
		TableUse *use = LOCKS_ITEM(at, TableUse, in_session);
		LockedTable *table = use->table;

		if (!all && !is_unused(use))
			continue;
		locks__list_remove(&use->in_table);
		locks__list_remove(&use->in_session);
		nd_free(use);
		if (!locks__list_empty(&table->uses))
			continue;
		locks__map_remove(&session->server->tables, &table->link);
		nd_free(table);
	}
}

static LockEntry *find_or_add_entry(LockServer *server, uint64_t key)
{
	LockMapLink *link = locks__map_find(&server->entries, key);
	LockEntry *entry = link != NULL ? LOCKS_ITEM(link, LockEntry, link) : nd_alloc(sizeof(*entry));

	if (link != NULL || entry == NULL)
		return entry;
	*entry = (LockEntry){0};
	locks__list_init(&entry->held);
	locks__list_init(&entry->waiting);
	locks__map_add(&server->entries, &entry->link, key);
	return entry;
}

/* `offset` is that of the list's link in a Hold. */
static void enqueue_by_age(LockList *queue, Hold *hold, size_t offset)
{
	LockList *at = queue->prev;

	while (at != queue && ((Hold *) (void *) ((char *) at - offset))->since_tick > hold->since_tick)
		at = at->prev;
	locks__list_insert_after(at, (LockList *) (void *) ((char *) hold + offset));
}

static void link_as_held(Hold *hold)
{
	uint8_t mode = hold->visits != NULL ? LOCKS_ROW_MODES : hold->spec.mode;

	hold->held = true;
	locks__list_append(&hold->entry->held, &hold->in_entry);
	locks__list_append(&hold->use->held[mode], &hold->in_table);
}

static uint32_t number_at(LockList *at)
{
	return LOCKS_ITEM(at, Hold, in_owner)->number;
}

/* Locks that were taken under a grant arrive late but in order, so each is near the previous one. */
void locks__table_seek(TableOwner *owner, uint32_t number)
{
	LockList *head = &owner->holds;
	LockList *at =
		head->prev != head && number_at(head->prev) <= number ? head->prev : owner->cursor;

	for (; at != head && number_at(at) > number; at = at->prev)
		owner->session->server->locks->step_count++;
	for (; at->next != head && number_at(at->next) <= number; at = at->next)
		owner->session->server->locks->step_count++;
	owner->cursor = at;
}

static void link_hold(Hold *hold, bool held)
{
	locks__table_seek(hold->owner, hold->number);
	locks__list_insert_after(hold->owner->cursor, &hold->in_owner);
	hold->use->hold_count++;
	if (hold->visits != NULL)
		locks__list_append(&server_of(hold)->table_locks, &hold->visits->link);
	if (held)
	{
		link_as_held(hold);
		return;
	}
	enqueue_by_age(&hold->entry->waiting, hold, offsetof(Hold, in_entry));
	enqueue_by_age(&hold->use->table->waiting, hold, offsetof(Hold, in_table));
}

/* Returns true if the entry still exists. */
static bool remove_hold(Hold *hold, uint64_t index)
{
	LockServer *server = server_of(hold);
	LockEntry *entry = hold->entry;

	if (hold->visits != NULL)
	{
		locks__visit_end(hold, index);
		locks__list_remove(&hold->visits->link);
		nd_free(hold->visits);
	}
	locks__list_remove(&hold->in_entry);
	locks__list_remove(&hold->in_table);
	if (hold->owner->cursor == &hold->in_owner)
		hold->owner->cursor = hold->in_owner.prev;
	locks__list_remove(&hold->in_owner);
	hold->use->hold_count--;
	nd_free(hold);
	if (!locks__list_empty(&entry->held) || !locks__list_empty(&entry->waiting))
		return true;
	locks__map_remove(&server->entries, &entry->link);
	nd_free(entry);
	return false;
}

/* ---- answers ---- */

static LockRecord answer_to(const Hold *hold, LockResult result)
{
	return (LockRecord){.op = OP_ANSWER,
						.owner = hold->owner->by_id.key,
						.number = hold->number,
						.result = (uint8_t) result};
}

/* Looks at the holds from `first` up to `end`, as far as the budget allows. */
static void put_blocking_keys(const Hold *want, LockList *first, const LockList *end,
							  uint32_t *budget, NdBuf *out)
{
	for (LockList *at = first; at != end && *budget > 0; at = at->next, (*budget)--)
	{
		const Hold *held = LOCKS_ITEM(at, Hold, in_table);

		if (blocks(held, want) && held->owner->by_counter.key == 0 &&
			(held->spec.flags & LOCKS_ALL_ROWS) == 0)
			nd_buf_u64(out, held->spec.key);
	}
}

static Hold *find_row_blocker(const Hold *want)
{
	LOCKS_EACH (at, &want->entry->held)
	{
		Hold *held = LOCKS_ITEM(at, Hold, in_entry);

		if (held->visits == NULL && blocks(held, want))
			return held;
	}
	return NULL;
}

/*
 * Keys for which a SKIP LOCKED statement need not ask. Those that were locked after the requested
 * key come first, because the statement probably scans the rows in the same order.
 */
static void put_busy_keys(const Hold *want, NdBuf *out)
{
	Hold *blocker = find_row_blocker(want);
	const LockList *begun = blocker != NULL ? &blocker->use->held[blocker->spec.mode] : NULL;
	uint32_t budget = LOCKS_BUSY_KEYS_MAX;

	if (blocker != NULL)
		put_blocking_keys(want, &blocker->in_table, begun, &budget, out);
	LOCKS_EACH (at, &want->use->table->uses)
	{
		const TableUse *use = LOCKS_ITEM(at, TableUse, in_table);

		for (uint8_t mode = 0; mode < LOCKS_ROW_MODES; mode++)
		{
			const LockList *holds = &use->held[mode];

			if (locks_modes_conflict(mode, want->spec.mode))
				put_blocking_keys(want, holds->next, holds == begun ? &blocker->in_table : holds,
								  &budget, out);
		}
	}
}

static void send_refusal(const Hold *hold)
{
	Locks *locks = server_of(hold)->locks;
	LockRecord answer = answer_to(hold, LOCKS_REFUSED);

	nd_buf_reset(&locks->scratch);
	if (hold->spec.flags & LOCKS_SKIP)
		put_busy_keys(hold, &locks->scratch);
	answer.bytes = locks->scratch.data;
	answer.len = locks->scratch.failed ? 0 : (uint32_t) locks->scratch.len;
	locks__put(locks, &hold->owner->session->channel, &answer);
}

void locks__table_refuse(Hold *hold)
{
	send_refusal(hold);
	locks__table_release(hold, 0);
}

static void tell_queued(Hold *hold, LockOwnerId blocker)
{
	LockRecord answer = answer_to(hold, LOCKS_QUEUED);

	if (hold->queued && hold->blocker == blocker)
		return;
	hold->queued = true;
	answer.value = hold->blocker = blocker;
	locks__put(server_of(hold)->locks, &hold->owner->session->channel, &answer);
	if (hold->visits != NULL)
		locks__visit_announce(hold);
}

static void grant_hold(Hold *hold)
{
	LockServer *server = server_of(hold);
	LockSession *session = hold->owner->session;
	NdBuf *filter = &server->locks->scratch;
	LockRecord answer = answer_to(hold, LOCKS_GRANTED);

	locks__list_remove(&hold->in_entry);
	locks__list_remove(&hold->in_table);
	link_as_held(hold);
	if (hold->visits != NULL)
	{
		locks__visit_announce(hold);
		return;
	}
	answer.value = index_to_apply(hold);
	if (hold->spec.flags & LOCKS_ALL_ROWS)
	{
		(void) locks__grant_filter(hold, false, filter);
		session->channel.out.failed |= filter->failed;
		answer.value = locks__grant_index(server, hold->spec.table);
		answer.bytes = filter->data;
		answer.len = (uint32_t) filter->len;
	}
	locks__put_with_index(session, &answer);
	if ((hold->spec.flags & LOCKS_ALL_ROWS) == 0)
		locks__grant_offer(hold);
}

/* ---- serving ---- */

/* Invariant 4. */
static bool must_refuse(Hold *hold, const Blockers *blockers)
{
	LockServer *server = server_of(hold);
	const LockNetwork *network = &server->locks->network;
	LockLogState log = network->log_state(network->ctx, server->group);

	if (hold->refuse_index == 0)
		hold->refuse_index = MUTANT(LOCKS_REFUSE_IGNORES_OFFER)
								 ? log.commit
								 : locks__max(log.commit, log.commit_bound);
	if (blockers->committing_count < blockers->count || log.delivered >= hold->refuse_index)
		return true;
	if (server->refuse_index == 0 || hold->refuse_index < server->refuse_index)
		server->refuse_index = hold->refuse_index;
	return false;
}

/* Grants or refuses the request, or leaves it waiting. It frees no Hold but this one. */
static void serve_hold(Hold *hold, uint64_t sweep)
{
	LockEntry *entry = hold->entry;
	Blockers blockers = {0};
	bool nowait = (hold->spec.flags & LOCKS_NOWAIT) != 0;
	bool in_batch = entry->sweep == sweep && entry->batch_count < BATCH_MAX;
	bool passes = hold->owner->passes && hold->spec.mode == LOCKS_VALUE;

	each_blocker(hold, count_blocker, &blockers);
	if (blockers.count > 0 && nowait)
	{
		if (!must_refuse(hold, &blockers))
			return;
		send_refusal(hold);
		(void) remove_hold(hold, 0);
		return;
	}
	if (blockers.count > blockers.alike_count ||
		(blockers.count > 0 && !in_batch && !passes && other_node_waits(hold)))
	{
		tell_queued(hold, blockers.neighbor);
		return;
	}
	if (hold->visits == NULL && locks__grant_awaited(hold))
		return;
	if (blockers.count == 0)
	{
		entry->sweep = sweep;
		entry->batch_count = 0;
	}
	entry->batch_count++;
	grant_hold(hold);
}

static void serve_entry(LockServer *server, LockEntry *entry)
{
	uint64_t sweep = ++server->sweep_count;
	LockList *at = entry->waiting.next;
	bool more = !server->paused && at != &entry->waiting;

	/* Refusing the last waiter frees the entry, so its list is not looked at afterwards. */
	while (more)
	{
		Hold *hold = LOCKS_ITEM(at, Hold, in_entry);

		at = at->next;
		more = at != &entry->waiting;
		serve_hold(hold, sweep);
	}
}

void locks__table_serve(LockServer *server, LockedTable *table)
{
	uint64_t sweep = ++server->sweep_count;

	if (server->paused)
		return;
	LOCKS_EACH (at, &table->waiting)
		serve_hold(LOCKS_ITEM(at, Hold, in_table), sweep);
}

void locks__table_serve_all(LockServer *server)
{
	LOCKS_EACH (session_at, &server->sessions)
	{
		LOCKS_EACH (at, &LOCKS_ITEM(session_at, LockSession, link)->uses)
			locks__table_serve(server, LOCKS_ITEM(at, TableUse, in_session)->table);
	}
}

bool locks__table_pass(LockServer *server, const LockWait *upgrade, const LockWait *passed)
{
	Hold *want =
		locks__visit_find(server, upgrade->node, upgrade->pid, UINT32_MAX, upgrade->number);
	const Hold *held =
		locks__visit_find(server, passed->node, passed->pid, UINT32_MAX, passed->number);
	Blockers blockers = {0};

	if (server->paused || want == NULL || want->held || held == NULL || !held->held ||
		held->entry != want->entry || !blocks(held, want))
		return false;
	each_blocker(want, count_blocker, &blockers);
	if (blockers.count > 1)
		return false;
	grant_hold(want);
	return true;
}

static TableVisits *create_visits(Hold *hold, const LockRecord *record)
{
	TableVisits *visits = nd_zalloc(sizeof(TableVisits));

	if (visits == NULL)
		return NULL;
	visits->hold = hold;
	visits->complete = record->op == OP_HELD;
	visits->note_len = record->len;
	if (record->len > 0)
		memcpy(visits->note, record->bytes, record->len);
	return visits;
}

bool locks__table_add(TableOwner *owner, const LockRecord *record)
{
	LockServer *server = owner->session->server;
	bool table_lock = locks_is_table_mode(record->spec.mode);
	Hold *hold = nd_zalloc(sizeof(Hold));

	if (hold == NULL || (table_lock && (hold->visits = create_visits(hold, record)) == NULL) ||
		(hold->use = locks__table_use(owner->session, record->spec.table, true)) == NULL ||
		(hold->entry = find_or_add_entry(server, map_key(record->spec.table, record->spec.key))) ==
			NULL)
	{
		nd_free(hold != NULL ? hold->visits : NULL);
		nd_free(hold);
		return false;
	}
	hold->owner = owner;
	hold->spec = record->spec;
	hold->number = record->number;
	hold->since_tick = (int64_t) server->locks->tick - (int64_t) (record->value & UINT32_MAX);
	link_hold(hold, record->op == OP_HELD);
	if (!table_lock)
		locks__grant_recall(hold);
	if (!table_lock && !hold->held)
		locks__grant_note_request(hold);
	if (!hold->held && !server->paused)
		serve_hold(hold, ++server->sweep_count);
	else if (hold->held && table_lock)
		locks__visit_announce(hold); /* its node may have been dropped, and its visits with it */
	else if (hold->held)
		serve_entry(server, hold->entry); /* its owner may be waiting there: see invariant 5 */
	return true;
}

void locks__table_release(Hold *hold, uint64_t index)
{
	LockServer *server = server_of(hold);
	LockEntry *entry = hold->entry;
	LockedTable *table = hold->use->table;
	bool all_rows = (hold->spec.flags & LOCKS_ALL_ROWS) != 0;
	bool entry_exists;

	note_release_index(hold, index);
	entry_exists = remove_hold(hold, index);
	if (all_rows)
		locks__table_serve(server, table);
	else if (entry_exists && !MUTANT(LOCKS_RELEASE_WAKES_NOBODY))
		serve_entry(server, entry);
}

/* ---- attached locks ---- */

/* Returns NULL unless this node knows the anchor, and can grant locks. */
static const Hold *find_anchor(Locks *locks, const LockAnchor *anchor)
{
	LockGroup *g = locks__group(locks, anchor->group);
	LockSession *session;
	LockMapLink *link;
	TableOwner *owner;
	const Hold *hold;

	if (g == NULL || g->server == NULL || g->server->paused)
		return NULL;
	session = locks__session_of(g->server, anchor->node);
	if (session == NULL || session->broken ||
		(link = locks__map_find(&session->owners, anchor->owner)) == NULL)
		return NULL;
	owner = LOCKS_ITEM(link, TableOwner, by_id);
	if (locks__list_empty(&owner->holds))
		return NULL;
	hold = LOCKS_ITEM(owner->holds.prev, Hold, in_owner);
	if (hold->number != anchor->number || hold->spec.mode != LOCKS_VALUE)
		return NULL;
	return hold;
}

bool locks_anchor_waits(Locks *locks, const LockAnchor *anchor)
{
	const Hold *hold = find_anchor(locks, anchor);

	return hold != NULL && !hold->held;
}

bool locks_attach(Locks *locks, const LockAnchor *anchor, const uint64_t *keys, uint32_t count,
				  uint64_t *index)
{
	const Hold *hold = find_anchor(locks, anchor);

	if (hold == NULL || !hold->held || locks__grant_conflicts(hold))
		return false;
	for (uint32_t i = 0; i < count; i++)
		if (locks__map_find(&server_of(hold)->entries, map_key(hold->spec.table, keys[i])) != NULL)
			return false;
	*index = 0;
	for (uint32_t i = 0; i < count; i++)
	{
		LockRecord record = {.op = OP_HELD, .number = hold->number, .spec = hold->spec};

		record.spec.key = keys[i];
		if (!locks__table_add(hold->owner, &record))
			return false;
		*index =
			locks__max(*index, index_to_apply(LOCKS_ITEM(hold->owner->holds.prev, Hold, in_owner)));
	}
	locks__expedite(hold->owner->session, *index);
	return true;
}

/* ---- waits ---- */

typedef struct EdgeSink
{
	void (*add)(void *ctx, const LockEdge *edge);
	void *ctx;
	uint64_t marked_round;
} EdgeSink;

static void report_blocker(void *ctx, const Hold *held, const Hold *want)
{
	EdgeSink *sink = ctx;
	bool is_soft = is_coarse(held) || is_coarse(want) ||
				   (want->spec.mode == LOCKS_VALUE && can_share(held, want));
	LockEdge edge = {.waiter_node = want->owner->session->channel.peer,
					 .waiter_pid = locks_owner_pid(want->owner->by_id.key),
					 .blocker_node = held->owner->session->channel.peer,
					 .blocker_pid = locks_owner_pid(held->owner->by_id.key),
					 .blocker_number = held->visits != NULL ? held->number : 0,
					 .flags = is_soft ? LOCKS_EDGE_COARSE : 0};

	if (sink->marked_round != 0 && (held->owner->session->marked_round != sink->marked_round ||
									want->owner->session->marked_round != sink->marked_round))
		return;
	/* Its process may be in its next transaction already, if this leader lags behind. */
	if (held->owner->by_counter.key != 0)
		edge.flags |= LOCKS_EDGE_ENDING;
	sink->add(sink->ctx, &edge);
}

void locks__table_edges(const LockServer *server, uint64_t marked_round,
						void (*add)(void *ctx, const LockEdge *edge), void *ctx)
{
	EdgeSink sink = {add, ctx, marked_round};

	LOCKS_EACH (session_at, &server->sessions)
	{
		LOCKS_EACH (use_at, &LOCKS_ITEM(session_at, LockSession, link)->uses)
		{
			const TableUse *use = LOCKS_ITEM(use_at, TableUse, in_session);

			LOCKS_EACH (at, &use->table->waiting)
			{
				const Hold *want = LOCKS_ITEM(at, Hold, in_table);

				if (want->use == use && (want->spec.flags & LOCKS_NOWAIT) == 0)
					each_blocker(want, report_blocker, &sink);
			}
		}
	}
}
