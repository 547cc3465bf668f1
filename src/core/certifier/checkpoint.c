/*
 * checkpoint.c: a certifier's state as bytes, and back.
 *
 *   u32 magic  u16 version
 *   u64 keys_max  u64 ids_max  u64 last_index  u64 last_commit  u64 window start  u64 history  u64 position  u64 decision
 *   varint n, nodes:        u32 node  u32 incarnation                          ascending
 *   varint n, entries:      varint index (difference)  u8 kind  u8 verdict  u16 number  id
 *                           varint n, keys: u64 hash  u8 mode                  in log order
 *   varint n, owners:       id  u8 open  varint index  varint since (difference)  varint age  varint n, keys
 *                                                                              ascending by id; up to version 3 without since and age
 *   varint n, open chunks:  id  varint first index (difference)                ascending by first index, which is 0 after a withdrawal
 *   varint n, open markers: id  varint position (difference)  varint index (difference)  varint n, keys
 *                                                                              ascending by position; each has an owner that is open
 *   varint n, waiting:      id  varint index (difference)  varint age  varint n, keys
 *                                                                              in log order; not up to version 3
 *   in version 7, which is written once there was a relayed entry: a relayed marker's difference of positions is 0, and here follows
 *   u8: whether the rest is present. Each lock then has its database, which may be 0.
 *   from version 5 on, which is written when an entry has named advisory locks:
 *   varint n, sessions:     id  varint index  varint number  varint freed  u8 over   ascending by id
 *   varint n, locks:        u64 key  u8 mode  id  varint index  varint ends  u8 waits   ascending by key, pair, index
 *                           in version 6, each is followed by u32 database, and at least one of those is not 0
 *   for each open marker:   id of its session; all 0: none
 *   u64 checksum of all before
 *
 *   id: u32 node  u32 incarnation  u64 counter
 *
 * Invariants:
 * 1. Written from what is in log order or sorted, never from a hash table: equal histories give equal bytes, on every machine.
 * 2. restore() takes nothing on trust, the checksum notwithstanding: whatever it accepts is a state that save() writes back byte by byte (in the newest version).
 * 3. Memory that restore() takes is bounded by the length of its input.
 */
#include "checkpoint.h"
#include "certifier_int.h"
#include "../base/mutant.h"

#define MAGIC UINT32_C(0x5443444e)	/* "NDCT" */
#define VERSION_WITHOUT_QUEUE 3
#define VERSION_WITHOUT_LOCKS 4
#define VERSION_WITHOUT_DATABASES 5
#define VERSION_WITHOUT_RELAYS 6
#define VERSION CERTIFIER_FORMAT
#define ID_BYTES 16

static void put_id(NdBuf *out, TxnId txn)
{
	nd_buf_u32(out, txn.node);
	nd_buf_u32(out, txn.incarnation);
	nd_buf_u64(out, txn.counter);
}

static TxnId read_id(NdReader *r)
{
	TxnId		txn;

	txn.node = nd_read_u32(r);
	txn.incarnation = nd_read_u32(r);
	txn.counter = nd_read_u64(r);
	return txn;
}

static void put_key(NdBuf *out, EntryKey key)
{
	nd_buf_u64(out, key.hash);
	nd_buf_u8(out, key.mode);
}

/* false: no such mode, or no more bytes. */
static bool read_key(NdReader *r, EntryKey *key)
{
	key->hash = nd_read_u64(r);
	key->mode = nd_read_u8(r);
	/* every valid mode conflicts with the strongest of its kind */
	return !r->failed && (key_modes_conflict(key->mode, KEY_ROW_UPDATE) || key_modes_conflict(key->mode, KEY_REL_ACCESS_EXCLUSIVE));
}

/* A count of things that take at least bytes_each; false: more than the input can hold. */
static bool read_count(NdReader *r, size_t bytes_each, uint64_t *n)
{
	*n = nd_read_varint(r);
	return !r->failed && *n <= nd_reader_left(r) / bytes_each;
}

static uint16_t version_of(const Certifier *c)
{
	if (c->relayed)
		return VERSION;
	for (uint64_t i = 0; i < c->advisory.n_locks; i++)
		if (c->advisory.locks[i].database != 0)
			return VERSION_WITHOUT_RELAYS;
	return c->advisory.used ? VERSION_WITHOUT_DATABASES : VERSION_WITHOUT_LOCKS;
}

static void put_advisory(const Certifier *c, NdBuf *out)
{
	const Advisory *a = &c->advisory;
	bool		with_databases = version_of(c) > VERSION_WITHOUT_DATABASES;

	nd_buf_varint(out, a->n_sessions);
	for (uint64_t i = 0; i < a->n_sessions; i++)
	{
		put_id(out, a->sessions[i].txn);
		nd_buf_varint(out, a->sessions[i].index);
		nd_buf_varint(out, a->sessions[i].number);
		nd_buf_varint(out, a->sessions[i].freed);
		nd_buf_u8(out, a->sessions[i].over);
	}
	nd_buf_varint(out, a->n_locks);
	for (uint64_t i = 0; i < a->n_locks; i++)
	{
		put_key(out, a->locks[i].lock);
		put_id(out, a->locks[i].txn);
		nd_buf_varint(out, a->locks[i].index);
		nd_buf_varint(out, a->locks[i].ends);
		nd_buf_u8(out, a->locks[i].waits);
		if (with_databases)
			nd_buf_u32(out, a->locks[i].database);
	}
	for (uint64_t i = 0; i < c->n_markers; i++)
		put_id(out, c->markers[i].session);
}

/* Everything before the window's entries. Returns the start of the seal. */
static size_t put_head(const Certifier *c, NdBuf *out)
{
	const Window *w = &c->window;
	size_t		start = nd_seal_begin(out, MAGIC, version_of(c));

	nd_buf_u64(out, c->limits.keys_max);
	nd_buf_u64(out, c->limits.ids_max);
	nd_buf_u64(out, c->last_index);
	nd_buf_u64(out, c->last_commit);
	nd_buf_u64(out, w->start);
	nd_buf_u64(out, c->history);
	nd_buf_u64(out, c->position);
	nd_buf_u64(out, c->decision);

	nd_buf_varint(out, c->n_nodes);
	for (uint64_t i = 0; i < c->n_nodes; i++)
	{
		nd_buf_u32(out, c->nodes[i].node);
		nd_buf_u32(out, c->nodes[i].incarnation);
	}

	nd_buf_varint(out, w->next - w->first);
	return start;
}

static WindowCursor whole_window(const Window *w)
{
	return (WindowCursor) {.entry = w->first, .end = w->next, .key = w->keys_first, .previous_index = w->start};
}

void certifier__put_window(const Window *w, WindowCursor *cursor, uint64_t slice, NdBuf *out)
{
	for (uint64_t done = 0; cursor->entry < cursor->end && done < slice; cursor->entry++)
	{
		const WindowEntry *entry = &w->entries[cursor->entry & (w->entries_cap - 1)];

		nd_buf_varint(out, entry->index - cursor->previous_index);
		cursor->previous_index = entry->index;
		nd_buf_u8(out, entry->kind);
		nd_buf_u8(out, entry->verdict);
		nd_buf_u16(out, entry->number);
		put_id(out, entry->txn);
		nd_buf_varint(out, entry->n_keys);
		for (uint32_t i = 0; i < entry->n_keys; i++, cursor->key++)
		{
			uint64_t	at = cursor->key & (w->keys_cap - 1);

			put_key(out, (EntryKey) {w->hashes[at], w->modes[at]});
		}
		done += 1 + (uint64_t) entry->n_keys;
	}
}

/* Everything after the window's entries, without the checksum. */
static void put_tail(const Certifier *c, NdBuf *out)
{
	const Reservations *r = &c->reservations;
	uint64_t	n_markers = MUTANT(CERTIFIER_SAVE_FORGETS) || MUTANT(CERTIFIER_SAVE_NO_MARKERS) ? 0 : c->n_markers;
	uint64_t	position = 0;
	uint64_t	previous;
	uint64_t	n_owners;

	n_owners = MUTANT(CERTIFIER_SAVE_FORGETS) ? 0 : r->n_owners;
	for (uint64_t i = 0; i < r->n_owners && MUTANT(CERTIFIER_SAVE_NO_MARKERS); i++)
		n_owners -= r->owners[i].open;
	nd_buf_varint(out, n_owners);
	for (uint64_t i = 0; i < r->n_owners && !MUTANT(CERTIFIER_SAVE_FORGETS); i++)
	{
		const Owner *owner = &r->owners[i];

		if (owner->open && MUTANT(CERTIFIER_SAVE_NO_MARKERS))
			continue;
		put_id(out, owner->txn);
		nd_buf_u8(out, owner->open);
		nd_buf_varint(out, owner->index);
		nd_buf_varint(out, owner->since - owner->index);
		nd_buf_varint(out, owner->age);
		nd_buf_varint(out, owner->n_keys);
		for (uint64_t k = 0; k < owner->n_keys; k++)
			put_key(out, owner->keys[k]);
	}

	nd_buf_varint(out, c->n_chunks);
	previous = 0;
	for (uint64_t i = 0; i < c->n_chunks; i++)
	{
		put_id(out, c->chunks[i].txn);
		nd_buf_varint(out, c->chunks[i].first - previous);
		previous = c->chunks[i].first;
	}

	nd_buf_varint(out, n_markers);
	previous = 0;
	for (uint64_t i = 0; i < n_markers; i++)
	{
		const OpenMarker *m = &c->markers[i];

		put_id(out, m->txn);
		nd_buf_varint(out, m->position & CERTIFIER_RELAYED ? 0 : m->position - position);
		nd_buf_varint(out, m->index - previous);
		if (!(m->position & CERTIFIER_RELAYED))
			position = m->position;
		previous = m->index;
		nd_buf_varint(out, m->n_keys);
		for (uint32_t k = 0; k < m->n_keys; k++)
			put_key(out, m->keys[k]);
	}

	previous = 0;
	nd_buf_varint(out, MUTANT(CERTIFIER_SAVE_NO_QUEUE) ? 0 : r->n_waiting);
	for (uint64_t i = 0; i < r->n_waiting && !MUTANT(CERTIFIER_SAVE_NO_QUEUE); i++)
	{
		const Waiter *waiter = &r->waiting[i];

		put_id(out, waiter->txn);
		nd_buf_varint(out, waiter->index - previous);
		previous = waiter->index;
		nd_buf_varint(out, waiter->age);
		nd_buf_varint(out, waiter->n_keys);
		for (uint32_t k = 0; k < waiter->n_keys; k++)
			put_key(out, waiter->keys[k]);
	}

	if (c->relayed)
		nd_buf_u8(out, c->advisory.used);
	if (c->advisory.used)
		put_advisory(c, out);
}

NdStatus certifier_save(const Certifier *c, NdBuf *out)
{
	WindowCursor cursor = whole_window(&c->window);
	size_t		start = put_head(c, out);

	certifier__put_window(&c->window, &cursor, UINT64_MAX, out);
	put_tail(c, out);
	nd_seal_end(out, start);
	return out->failed ? ND_NOMEM : ND_OK;
}

void certifier__save_free(SlicedSave *save)
{
	nd_buf_free(&save->bytes);
	nd_buf_free(&save->tail);
	save->cursor = (WindowCursor) {0};
}

void certifier_save_begin(Certifier *c)
{
	SlicedSave *save = &c->window.save;

	certifier__save_free(save);
	save->cursor = whole_window(&c->window);
	(void) put_head(c, &save->bytes);
	put_tail(c, &save->tail);
}

NdStatus certifier_save_continue(Certifier *c, uint64_t slice, NdBuf *out)
{
	SlicedSave *save = &c->window.save;
	bool		failed;

	certifier__put_window(&c->window, &save->cursor, slice, &save->bytes);
	if (save->cursor.entry < save->cursor.end)
		return ND_BUSY;
	nd_buf_bytes(&save->bytes, save->tail.data, save->tail.len);
	nd_seal_end(&save->bytes, 0);
	failed = save->bytes.failed || save->tail.failed;
	if (!failed)
	{
		nd_buf_free(out);
		*out = save->bytes;
		nd_buf_init(&save->bytes);
	}
	certifier__save_free(save);
	return failed ? ND_NOMEM : ND_OK;
}

static NdStatus read_nodes(NdReader *r, Certifier *c)
{
	uint64_t	n;

	if (!read_count(r, 8, &n))
		return ND_DAMAGED;
	for (uint64_t i = 0; i < n; i++)
	{
		NodeIncarnation node;

		node.node = nd_read_u32(r);
		node.incarnation = nd_read_u32(r);
		if (node.node == 0 || (i > 0 && node.node <= c->nodes[i - 1].node))
			return ND_DAMAGED;
		if (certifier__vector_reserve((void **) &c->nodes, &c->nodes_cap, c->n_nodes, sizeof(NodeIncarnation)) != ND_OK)
			return ND_NOMEM;
		c->nodes[c->n_nodes++] = node;
	}
	return ND_OK;
}

/* An id whose node has never spoken cannot be in the state; what ends by a fence is of the node's highest incarnation. */
static bool id_valid(const Certifier *c, TxnId txn, bool ends_by_fence)
{
	if (txn.node == 0 || txn.counter == 0)
		return false;
	for (uint64_t i = 0; i < c->n_nodes; i++)
		if (c->nodes[i].node == txn.node)
			return ends_by_fence ? txn.incarnation == c->nodes[i].incarnation : txn.incarnation <= c->nodes[i].incarnation;
	return false;
}

static bool entry_valid(const Certifier *c, const WindowEntry *e, uint64_t n_keys)
{
	if (e->kind != ENTRY_RESERVE && e->number != 0)
		return false;
	if (n_keys > 0 && !(e->kind == ENTRY_TXN && e->verdict == VERDICT_COMMIT))
		return false;
	if (e->kind == ENTRY_CANCEL)
		return e->verdict == VERDICT_ABORT_CANCELLED || e->verdict == VERDICT_NONE || (e->verdict == VERDICT_ABORT_ELSEWHERE && c->relayed);
	if (e->kind == ENTRY_TXN && e->verdict == VERDICT_ABORT_ELSEWHERE)
		return true;
	if (e->kind == ENTRY_RESERVE && e->verdict == VERDICT_QUEUED)
		return true;
	if (e->kind == ENTRY_TXN && e->verdict == VERDICT_ABORT_UNLOCKED)
		return true;
	return (e->kind == ENTRY_TXN || e->kind == ENTRY_RESERVE) && e->verdict >= VERDICT_COMMIT && e->verdict <= VERDICT_ABORT_FENCED;
}

static NdStatus read_window(NdReader *r, Certifier *c)
{
	Window	   *w = &c->window;
	uint64_t	index = w->start;
	uint64_t	n;

	if (!read_count(r, 1 + 4 + ID_BYTES + 1, &n))
		return ND_DAMAGED;
	for (uint64_t i = 0; i < n; i++)
	{
		WindowEntry entry = {0};
		uint64_t	step = nd_read_varint(r);
		uint64_t	n_keys;

		entry.kind = nd_read_u8(r);
		entry.verdict = nd_read_u8(r);
		entry.number = nd_read_u16(r);
		entry.txn = read_id(r);
		if (!read_count(r, ENTRY_KEY_BYTES, &n_keys) || n_keys > UINT32_MAX || step == 0 || step > c->last_index - index)
			return ND_DAMAGED;
		index += step;
		entry.index = index;
		if (!id_valid(c, entry.txn, false) || !entry_valid(c, &entry, n_keys))
			return ND_DAMAGED;
		if (certifier__window_reserve(w, n_keys) != ND_OK)
			return ND_NOMEM;
		certifier__window_push(w, &entry);
		for (uint64_t k = 0; k < n_keys; k++)
		{
			EntryKey	key;

			if (!read_key(r, &key) || key.mode == KEY_REL_ACCESS_SHARE)
				return ND_DAMAGED;
			certifier__window_push_key(w, key);
		}
	}
	/* what eviction would take away must not be there */
	certifier__window_evict(w, c->limits.keys_max, c->limits.ids_max);
	return w->first == 0 ? ND_OK : ND_DAMAGED;
}

static NdStatus read_owners(NdReader *r, Certifier *c, uint16_t version)
{
	Reservations *all = &c->reservations;
	uint64_t	n;

	if (!read_count(r, ID_BYTES + 3, &n))
		return ND_DAMAGED;
	for (uint64_t i = 0; i < n; i++)
	{
		TxnId		txn = read_id(r);
		uint8_t		open = nd_read_u8(r);
		uint64_t	index = nd_read_varint(r);
		uint64_t	later = version == VERSION_WITHOUT_QUEUE ? 0 : nd_read_varint(r);
		uint64_t	age = version == VERSION_WITHOUT_QUEUE ? 0 : nd_read_varint(r);
		uint64_t	n_keys;

		if (!read_count(r, ENTRY_KEY_BYTES, &n_keys) || open > 1 || (open && age != 0) || age > ENTRY_AGE_MAX || (n_keys == 0 && !open) || index == 0 || index > c->last_index ||
			later > c->last_index - index || (age != 0 && index + later + age <= c->last_index) || !id_valid(c, txn, !open))
			return ND_DAMAGED;
		if (i > 0 && txnid_compare(all->owners[i - 1].txn, txn) >= 0)
			return ND_DAMAGED;
		if (certifier__reservations_reserve(all, txn, n_keys) != ND_OK)
			return ND_NOMEM;
		for (uint64_t k = 0; k < n_keys; k++)
		{
			EntryKey	key;

			if (!read_key(r, &key) || certifier__reservations_conflict(all, key, txn) != NULL)
				return ND_DAMAGED;
			certifier__reservations_add(all, txn, index, key);
		}
		if (all->owners[i].n_keys != n_keys)
			return ND_DAMAGED;
		if (open)
			certifier__reservations_open(all, txn, index);
		certifier__reservations_age(all, txn, index + later, age);
	}
	return ND_OK;
}

static NdStatus read_chunks(NdReader *r, Certifier *c)
{
	uint64_t	first = 0;
	uint64_t	n;

	if (!read_count(r, ID_BYTES + 1, &n))
		return ND_DAMAGED;
	for (uint64_t i = 0; i < n; i++)
	{
		TxnId		txn = read_id(r);
		uint64_t	step = nd_read_varint(r);

		const Owner *owner = certifier__reservations_find(&c->reservations, txn);

		if (r->failed || (step == 0 && first != 0) || step > c->last_index - first || !id_valid(c, txn, owner == NULL || !owner->open))
			return ND_DAMAGED;
		first += step;
		if (certifier__vector_reserve((void **) &c->chunks, &c->chunks_cap, c->n_chunks, sizeof(OpenChunks)) != ND_OK)
			return ND_NOMEM;
		c->chunks[c->n_chunks++] = (OpenChunks) {txn, first};
	}
	return ND_OK;
}

/* *position: of the last marker that is not relayed. */
static NdStatus read_marker(NdReader *r, Certifier *c, uint64_t *position)
{
	const OpenMarker *before = c->n_markers > 0 ? &c->markers[c->n_markers - 1] : NULL;
	uint64_t	index = before != NULL ? before->index : 0;
	TxnId		txn = read_id(r);
	uint64_t	position_step = nd_read_varint(r);
	uint64_t	index_step = nd_read_varint(r);
	const Owner *owner = certifier__reservations_find(&c->reservations, txn);
	uint64_t	n_keys;
	OpenMarker *m;

	if (!read_count(r, ENTRY_KEY_BYTES, &n_keys) || n_keys >= UINT32_MAX || owner == NULL || !owner->open ||
		(position_step == 0 && !c->relayed) || position_step > c->position - *position || index_step == 0 || index_step > c->last_index - index ||
		owner->index > index + index_step)
		return ND_DAMAGED;
	for (uint64_t i = 0; i < c->n_markers; i++)
		if (txnid_compare(c->markers[i].txn, txn) == 0)
			return ND_DAMAGED;
	if (certifier__marker_reserve(c, (uint32_t) n_keys) != ND_OK)
		return ND_NOMEM;
	m = &c->markers[c->n_markers++];
	m->txn = txn;
	*position += position_step;
	m->index = index + index_step;
	m->position = position_step == 0 ? CERTIFIER_RELAYED | m->index : *position;
	for (; m->n_keys < n_keys; m->n_keys++)
		if (!read_key(r, &m->keys[m->n_keys]) || m->keys[m->n_keys].mode == KEY_REL_ACCESS_SHARE)
			return ND_DAMAGED;
	return ND_OK;
}

/* As many as there are owners that are open. */
static NdStatus read_markers(NdReader *r, Certifier *c)
{
	uint64_t	n_open = 0;
	uint64_t	position = 0;
	uint64_t	n;
	NdStatus	status = ND_OK;

	for (uint64_t i = 0; i < c->reservations.n_owners; i++)
		n_open += c->reservations.owners[i].open;
	if (!read_count(r, ID_BYTES + 3, &n) || n != n_open)
		return ND_DAMAGED;
	for (uint64_t i = 0; i < n && status == ND_OK; i++)
		status = read_marker(r, c, &position);
	return status;
}

/* Why it waits is not written: it follows from the owners and those before it. Somebody who waits for nobody would have owned before. */
static NdStatus read_waiter(NdReader *r, Certifier *c)
{
	Reservations *all = &c->reservations;
	uint64_t	before = all->n_waiting > 0 ? all->waiting[all->n_waiting - 1].index : 0;
	TxnId		txn = read_id(r);
	uint64_t	step = nd_read_varint(r);
	uint64_t	age = nd_read_varint(r);
	const Owner *owner = certifier__reservations_find(all, txn);
	uint64_t	n_keys;
	EntryKey   *keys;

	if (!read_count(r, ENTRY_KEY_BYTES, &n_keys) || n_keys == 0 || n_keys > CERTIFIER_WAITING_KEYS_MAX || !certifier__queue_has_room(all, (uint32_t) n_keys) ||
		step == 0 || step > c->last_index - before || age > ENTRY_AGE_MAX || !id_valid(c, txn, true) ||
		(owner != NULL && (owner->open || owner->index != before + step)) || certifier__queue_find(all, txn) != NULL)
		return ND_DAMAGED;
	if (certifier__granted_reserve(c) != ND_OK || certifier__queue_reserve(all, txn, (uint32_t) n_keys) != ND_OK)
		return ND_NOMEM;
	keys = all->next_keys;
	for (uint64_t k = 0; k < n_keys; k++)
		if (!read_key(r, &keys[k]) || (k > 0 && (keys[k].hash < keys[k - 1].hash || (keys[k].hash == keys[k - 1].hash && keys[k].mode <= keys[k - 1].mode))))
		{
			nd_free(keys);
			return ND_DAMAGED;
		}
	certifier__queue_push(all, txn, before + step, age, (uint32_t) n_keys);
	return all->waiting[all->n_waiting - 1].blockers > 0 ? ND_OK : ND_DAMAGED;
}

static NdStatus read_queue(NdReader *r, Certifier *c)
{
	uint64_t	n;
	NdStatus	status = ND_OK;

	if (!read_count(r, ID_BYTES + 3, &n))
		return ND_DAMAGED;
	for (uint64_t i = 0; i < n && status == ND_OK; i++)
		status = read_waiter(r, c);
	return status;
}

static NdStatus read_session(NdReader *r, Certifier *c)
{
	LockSession s = {.txn = read_id(r)};
	uint8_t		over;

	s.index = nd_read_varint(r);
	s.number = nd_read_varint(r);
	s.freed = nd_read_varint(r);
	over = nd_read_u8(r);
	s.over = over != 0;
	if (r->failed || over > 1 || s.index == 0 || s.index > c->last_index || s.freed > s.number || !id_valid(c, s.txn, !s.over))
		return ND_DAMAGED;
	if (certifier__vector_reserve((void **) &c->advisory.sessions, &c->advisory.sessions_cap, c->advisory.n_sessions, sizeof(LockSession)) != ND_OK)
		return ND_NOMEM;
	return certifier__advisory_put_session(&c->advisory, s) ? ND_OK : ND_DAMAGED;
}

static NdStatus read_lock(NdReader *r, Certifier *c, uint16_t version)
{
	AdvisoryLock l = {.waits = false};
	const OpenMarker *m;
	uint8_t		waits;

	l.lock.hash = nd_read_u64(r);
	l.lock.mode = nd_read_u8(r);
	l.txn = read_id(r);
	l.index = nd_read_varint(r);
	l.ends = nd_read_varint(r);
	waits = nd_read_u8(r);
	l.waits = waits != 0;
	l.database = version > VERSION_WITHOUT_DATABASES ? nd_read_u32(r) : 0;
	m = l.ends != 0 ? certifier__marker_find(c, l.ends) : NULL;
	if (r->failed || waits > 1 || l.lock.mode > (LOCK_PAIR | LOCK_EXCLUSIVE) || l.index > c->last_index || (l.ends != 0 && m == NULL))
		return ND_DAMAGED;
	if (certifier__vector_reserve((void **) &c->advisory.locks, &c->advisory.locks_cap, c->advisory.n_locks, sizeof(AdvisoryLock)) != ND_OK ||
		certifier__granted_reserve(c) != ND_OK)
		return ND_NOMEM;
	return certifier__advisory_put_lock(&c->advisory, l) ? ND_OK : ND_DAMAGED;
}

static NdStatus read_advisory(NdReader *r, Certifier *c, uint16_t version)
{
	Advisory   *a = &c->advisory;
	uint64_t	n;
	NdStatus	status = ND_OK;

	a->used = true;
	if (!read_count(r, ID_BYTES + 4, &n) || n > CERTIFIER_ADVISORY_MAX)
		return ND_DAMAGED;
	for (uint64_t i = 0; i < n && status == ND_OK; i++)
		status = read_session(r, c);
	if (status != ND_OK)
		return status;
	if (!read_count(r, ID_BYTES + ENTRY_KEY_BYTES + 3, &n) || n > CERTIFIER_ADVISORY_MAX)
		return ND_DAMAGED;
	for (uint64_t i = 0; i < n && status == ND_OK; i++)
		status = read_lock(r, c, version);
	for (uint64_t i = 0; i < c->n_markers && status == ND_OK; i++)
	{
		TxnId		session = read_id(r);
		LockSession *s = session.node != 0 ? certifier__advisory_find(a, session) : NULL;

		if (s == NULL && (session.node != 0 || session.incarnation != 0 || session.counter != 0))
			return ND_DAMAGED;
		if (s != NULL)
			s->markers++;
		c->markers[i].session = session;
	}
	for (uint64_t i = 0; i < a->n_locks && status == ND_OK; i++)
		if (a->locks[i].ends != 0 && txnid_compare(certifier__marker_find(c, a->locks[i].ends)->session, a->locks[i].txn) != 0)
			return ND_DAMAGED;
	return status == ND_OK && !certifier__advisory_valid(a) ? ND_DAMAGED : status;
}

/* The window's newest committed TXN is the newest of all; a window without any says nothing but that it stands at or below the start. */
static bool last_commit_valid(const Certifier *c)
{
	const Window *w = &c->window;
	uint64_t	highest = 0;

	for (uint64_t s = w->first; s < w->next; s++)
	{
		const WindowEntry *entry = &w->entries[s & (w->entries_cap - 1)];

		if (entry->kind == ENTRY_TXN && entry->verdict == VERDICT_COMMIT)
			highest = entry->index;
	}
	return highest > 0 ? c->last_commit == highest : c->last_commit <= w->start;
}

static NdStatus read_state(NdReader *r, Certifier *c, uint16_t version)
{
	uint8_t		has_advisory = version > VERSION_WITHOUT_LOCKS;
	NdStatus	status;

	c->relayed = version > VERSION_WITHOUT_RELAYS;
	c->last_index = nd_read_u64(r);
	c->last_commit = nd_read_u64(r);
	c->window.start = nd_read_u64(r);
	c->history = nd_read_u64(r);
	c->position = nd_read_u64(r);
	c->decision = nd_read_u64(r);
	if (r->failed || c->last_index > CERTIFIER_INDEX_MAX || c->window.start > c->last_index)
		return ND_DAMAGED;
	status = read_nodes(r, c);
	if (status == ND_OK)
		status = read_window(r, c);
	if (status == ND_OK)
		status = read_owners(r, c, version);
	if (status == ND_OK)
		status = read_chunks(r, c);
	if (status == ND_OK)
		status = read_markers(r, c);
	if (status == ND_OK && version != VERSION_WITHOUT_QUEUE)
		status = read_queue(r, c);
	if (status == ND_OK && c->relayed && (has_advisory = nd_read_u8(r)) > 1)
		status = ND_DAMAGED;
	if (status == ND_OK && has_advisory)
		status = read_advisory(r, c, version);
	if (status == ND_OK && version > VERSION_WITHOUT_DATABASES && version_of(c) != version)
		status = ND_DAMAGED;
	if (status == ND_OK && !last_commit_valid(c))
		status = ND_DAMAGED;
	if (status == ND_OK && (r->failed || nd_reader_left(r) != 0))
		status = ND_DAMAGED;
	return status;
}

NdStatus certifier_restore(const void *data, size_t len, Certifier **out)
{
	NdReader	r;
	CertifierLimits limits;
	Certifier  *c;
	NdStatus	status;
	uint16_t	version = VERSION;

	status = nd_seal_open(&r, data, len, MAGIC, version);
	while (status == ND_VERSION && version > VERSION_WITHOUT_QUEUE)
		status = nd_seal_open(&r, data, len, MAGIC, --version);
	if (status != ND_OK)
		return status;
	limits.keys_max = nd_read_u64(&r);
	limits.ids_max = nd_read_u64(&r);
	if (r.failed)
		return ND_DAMAGED;
	status = certifier_create(limits, &c);
	if (status != ND_OK)
		return status == ND_INVALID ? ND_DAMAGED : status;
	status = read_state(&r, c, version);
	if (status != ND_OK)
	{
		certifier_destroy(c);
		return status;
	}
	*out = c;
	return ND_OK;
}
