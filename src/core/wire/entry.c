/*
 * entry.c: bytes of a data group's entries, and which key modes conflict. The layout stands in entry.h.
 *
 * Invariants:
 * 1. A header has one encoding: keys ascend by (hash, mode), chunk indexes ascend, varints are minimal. So equal write sets are equal
 *    bytes, and whatever entry_decode() accepts, entry_encode_header() would write again.
 * 2. entry_decode() checks everything that the accessors rely on: they cannot fail.
 * 3. Rejecting is safe: every replica rejects the same bytes alike, since nothing but the bytes decides.
 */
#include "entry.h"
#include "range_modes.h"

#include <stdlib.h>

#define ENTRY_FORMAT_PLAIN 1
#define ENTRY_FORMAT_READS 2
#define ENTRY_FORMAT_SEVERAL 3

_Static_assert(ENTRY_FORMAT == ENTRY_FORMAT_PREDECESSORS, "the newest one");
_Static_assert(KEY_REL_ACCESS_EXCLUSIVE == 16 + 8, "relation modes are lock.h's LOCKMODE + 16");

static bool key_mode_valid(uint8_t mode)
{
	return mode <= KEY_ROW_UPDATE || (mode >= KEY_REL_ACCESS_SHARE && mode <= KEY_RANGED_SHARE);
}

static bool lock_mode_valid(uint8_t mode)
{
	return mode <= (LOCK_PAIR | LOCK_EXCLUSIVE);
}

static int key_compare(const EntryKey *a, const EntryKey *b)
{
	if (a->hash != b->hash)
		return a->hash < b->hash ? -1 : 1;
	return (int) a->mode - (int) b->mode;
}

static int key_compare_qsort(const void *a, const void *b)
{
	return key_compare(a, b);
}

/* Sort, make unique in place. false: an unknown mode. */
static bool settle(EntryKey *keys, uint32_t *n, bool (*mode_valid) (uint8_t))
{
	uint32_t	unique = 0;

	if (*n > 0)
		qsort(keys, *n, sizeof(EntryKey), key_compare_qsort);
	for (uint32_t i = 0; i < *n; i++)
	{
		if (!mode_valid(keys[i].mode))
			return false;
		if (unique == 0 || key_compare(&keys[unique - 1], &keys[i]) != 0)
			keys[unique++] = keys[i];
	}
	*n = unique;
	return true;
}

static bool keys_settle(EntryKey *keys, uint32_t *n)
{
	return settle(keys, n, key_mode_valid);
}

static void put_keys(NdBuf *out, const EntryKey *keys, uint32_t n)
{
	nd_buf_varint(out, n);
	for (uint32_t i = 0; i < n; i++)
	{
		nd_buf_u64(out, keys[i].hash);
		nd_buf_u8(out, keys[i].mode);
	}
}

static void put_head(NdBuf *out, uint8_t format, EntryKind kind, uint16_t flags, TxnId txn, uint64_t base)
{
	nd_buf_u8(out, format);
	nd_buf_u8(out, (uint8_t) kind);
	nd_buf_u16(out, flags);
	nd_buf_u32(out, txn.node);
	nd_buf_u32(out, txn.incarnation);
	nd_buf_u64(out, txn.counter);
	nd_buf_u64(out, base);
}

static void put_id(NdBuf *out, TxnId txn)
{
	nd_buf_u32(out, txn.node);
	nd_buf_u32(out, txn.incarnation);
	nd_buf_u64(out, txn.counter);
}

static NdStatus put_locks(NdBuf *out, const EntryLocks *l)
{
	uint32_t	n = l->n;

	if (l->session.node == 0 || l->session.counter == 0 || !settle(l->locks, &n, lock_mode_valid))
		return ND_INVALID;
	put_id(out, l->session);
	nd_buf_varint(out, l->number);
	put_keys(out, l->locks, n);
	return ND_OK;
}

static uint8_t format_of(uint32_t honours, const EntryLocks *under, uint32_t n_reads)
{
	if (under != NULL)
		return ENTRY_FORMAT_LOCKS;
	return honours > 0 ? ENTRY_FORMAT_HONOURS : n_reads > 0 ? ENTRY_FORMAT_READS : ENTRY_FORMAT_PLAIN;
}

static NdStatus encode(NdBuf *out, EntryKind kind, uint16_t flags, uint32_t honours, const EntryLocks *under, TxnId txn, uint64_t base, EntryKey *keys, uint32_t n_keys,
					   uint64_t read_base, EntryKey *reads, uint32_t n_reads, const uint64_t *chunks, uint32_t n_chunks)
{
	uint64_t	previous = 0;

	if (!keys_settle(keys, &n_keys) || !keys_settle(reads, &n_reads) || (n_reads > 0 && read_base > base))
		return ND_INVALID;
	put_head(out, format_of(honours, under, n_reads), kind, flags, txn, base);
	if (honours > 0 || under != NULL)
		nd_buf_varint(out, honours);
	if (under != NULL && put_locks(out, under) != ND_OK)
		return ND_INVALID;
	put_keys(out, keys, n_keys);
	if (n_reads > 0 || honours > 0 || under != NULL)
	{
		nd_buf_u64(out, n_reads > 0 ? read_base : 0);
		put_keys(out, reads, n_reads);
	}
	nd_buf_varint(out, n_chunks);
	for (uint32_t i = 0; i < n_chunks; i++)
	{
		/* index 0 is no entry, so the first difference is at least 1 like all others */
		if (chunks[i] <= previous)
			return ND_INVALID;
		nd_buf_varint(out, chunks[i] - previous);
		previous = chunks[i];
	}
	return out->failed ? ND_NOMEM : ND_OK;
}

void entry_encode_predecessors(NdBuf *out, const EntryPredecessor *predecessors, uint32_t count)
{
	if (count == 0)
		return;
	nd_buf_u8(out, ENTRY_FORMAT_PREDECESSORS);
	nd_buf_varint(out, count);
	for (uint32_t i = 0; i < count; i++)
	{
		nd_buf_varint(out, predecessors[i].group - (i > 0 ? predecessors[i - 1].group : 0));
		nd_buf_varint(out, predecessors[i].index);
	}
}

void entry_encode_database(NdBuf *out, uint32_t database)
{
	if (database == 0)
		return;
	nd_buf_u8(out, ENTRY_FORMAT_DATABASE);
	nd_buf_u32(out, database);
}

NdStatus entry_encode_header(NdBuf *out, EntryKind kind, uint16_t flags, TxnId txn, uint64_t base,
							 EntryKey *keys, uint32_t n_keys, const uint64_t *chunks, uint32_t n_chunks)
{
	return encode(out, kind, flags, 0, NULL, txn, base, keys, n_keys, 0, NULL, 0, chunks, n_chunks);
}

NdStatus entry_encode_txn(NdBuf *out, uint16_t flags, TxnId txn, uint64_t base, EntryKey *keys, uint32_t n_keys,
						  uint64_t read_base, EntryKey *reads, uint32_t n_reads, const uint64_t *chunks, uint32_t n_chunks)
{
	return encode(out, ENTRY_TXN, flags, 0, NULL, txn, base, keys, n_keys, read_base, reads, n_reads, chunks, n_chunks);
}

NdStatus entry_encode_honouring(NdBuf *out, uint32_t honours, TxnId txn, uint64_t base, EntryKey *keys, uint32_t n_keys,
								uint64_t read_base, EntryKey *reads, uint32_t n_reads, const uint64_t *chunks, uint32_t n_chunks)
{
	return encode(out, ENTRY_TXN, 0, honours, NULL, txn, base, keys, n_keys, read_base, reads, n_reads, chunks, n_chunks);
}

NdStatus entry_encode_locked(NdBuf *out, uint32_t honours, const EntryLocks *under, TxnId txn, uint64_t base, EntryKey *keys, uint32_t n_keys,
							 uint64_t read_base, EntryKey *reads, uint32_t n_reads, const uint64_t *chunks, uint32_t n_chunks)
{
	return encode(out, ENTRY_TXN, 0, honours, under, txn, base, keys, n_keys, read_base, reads, n_reads, chunks, n_chunks);
}

static bool request_valid(uint64_t number, uint32_t n, EntryLockWhat what)
{
	return number > 0 && n > 0 && what >= ENTRY_LOCK_TRY && what <= ENTRY_LOCK_FREE && (n == 1 || what == ENTRY_LOCK_FREE);
}

NdStatus entry_encode_lock_request(NdBuf *out, const EntryLocks *request, EntryLockWhat what, uint64_t base)
{
	NdStatus	status;

	if (!request_valid(request->number, request->n, what))
		return ND_INVALID;
	/* requests of one session that are under way are told apart by their flags */
	status = encode(out, ENTRY_RESERVE, (uint16_t) request->number, 0, request, request->session, base, NULL, 0, 0, NULL, 0, NULL, 0);
	nd_buf_u8(out, (uint8_t) what);
	return status == ND_OK && out->failed ? ND_NOMEM : status;
}

static NdStatus put_place(NdBuf *out, uint64_t position, uint64_t previous, const NdGroupId *groups, uint32_t n_groups)
{
	NdGroupId	before = 0;

	if (n_groups == 0 || n_groups > ENTRY_GROUPS_MAX)
		return ND_INVALID;
	nd_buf_u64(out, position);
	nd_buf_u64(out, previous);
	nd_buf_varint(out, n_groups);
	for (uint32_t i = 0; i < n_groups; i++)
	{
		if (groups[i] <= before)
			return ND_INVALID;
		nd_buf_varint(out, groups[i] - before);
		before = groups[i];
	}
	return ND_OK;
}

NdStatus entry_encode_marker(NdBuf *out, const EntryHeader *part, uint64_t position, uint64_t previous, const NdGroupId *groups, uint32_t n_groups)
{
	NdStatus	status;

	if (part->kind != ENTRY_TXN || (previous >= position && previous != 0))
		return ND_INVALID;
	if (position == 0)
		nd_buf_u8(out, ENTRY_FORMAT_RELAYED);
	if (part->n_predecessors > 0)
		nd_buf_bytes(out, part->predecessors, part->predecessors_len);
	entry_encode_database(out, part->database);
	put_head(out, part->session.node != 0 ? ENTRY_FORMAT_LOCKS : part->honours > 0 ? ENTRY_FORMAT_HONOURS : ENTRY_FORMAT_SEVERAL, ENTRY_MARKER,
			 part->flags, part->txn, part->base);
	if (part->honours > 0 || part->session.node != 0)
		nd_buf_varint(out, part->honours);
	if (part->session.node != 0)
	{
		put_id(out, part->session);
		nd_buf_varint(out, part->number);
		nd_buf_varint(out, part->n_locks);
		nd_buf_bytes(out, part->locks, (size_t) part->n_locks * ENTRY_KEY_BYTES);
	}
	status = put_place(out, position, previous, groups, n_groups);
	if (status != ND_OK)
		return status;
	nd_buf_varint(out, part->n_keys);
	nd_buf_bytes(out, part->keys, (size_t) part->n_keys * ENTRY_KEY_BYTES);
	nd_buf_u64(out, part->read_base);
	nd_buf_varint(out, part->n_reads);
	nd_buf_bytes(out, part->reads, (size_t) part->n_reads * ENTRY_KEY_BYTES);
	nd_buf_varint(out, part->n_chunks);
	nd_buf_bytes(out, part->chunks, (size_t) (part->body - part->chunks));
	nd_buf_bytes(out, part->body, part->body_len);
	return out->failed ? ND_NOMEM : ND_OK;
}

NdStatus entry_encode_outcome(NdBuf *out, TxnId txn, bool commit, uint64_t position, uint64_t decision, uint64_t previous,
							  const NdGroupId *groups, uint32_t n_groups)
{
	NdStatus	status;

	if (previous >= decision)
		return ND_INVALID;
	if (position == 0)
		nd_buf_u8(out, ENTRY_FORMAT_RELAYED);
	put_head(out, ENTRY_FORMAT_SEVERAL, ENTRY_OUTCOME, commit, txn, 0);
	status = put_place(out, position, previous, groups, n_groups);
	if (status != ND_OK)
		return status;
	nd_buf_u64(out, decision);
	return out->failed ? ND_NOMEM : ND_OK;
}

static EntryKey key_at(const uint8_t *keys, uint32_t i)
{
	NdReader	r;
	EntryKey	key;

	nd_reader_init(&r, keys + (size_t) i * ENTRY_KEY_BYTES, ENTRY_KEY_BYTES);
	key.hash = nd_read_u64(&r);
	key.mode = nd_read_u8(&r);
	return key;
}

static bool take_list(NdReader *r, uint32_t *n, const uint8_t **keys, bool (*mode_valid) (uint8_t))
{
	uint64_t	count = nd_read_varint(r);

	if (r->failed || count > UINT32_MAX || count > nd_reader_left(r) / ENTRY_KEY_BYTES)
		return false;
	*n = (uint32_t) count;
	*keys = nd_read_bytes(r, count * ENTRY_KEY_BYTES);
	for (uint32_t i = 0; i < *n; i++)
	{
		EntryKey	key = key_at(*keys, i);
		EntryKey	before = key_at(*keys, i > 0 ? i - 1 : 0);

		if (!mode_valid(key.mode) || (i > 0 && key_compare(&before, &key) >= 0))
			return false;
	}
	return true;
}

static bool take_keys(NdReader *r, uint32_t *n, const uint8_t **keys)
{
	return take_list(r, n, keys, key_mode_valid);
}

static bool take_locks(NdReader *r, EntryHeader *out)
{
	out->session.node = nd_read_u32(r);
	out->session.incarnation = nd_read_u32(r);
	out->session.counter = nd_read_u64(r);
	out->number = nd_read_varint(r);
	return !r->failed && out->session.node != 0 && out->session.counter != 0 && take_list(r, &out->n_locks, &out->locks, lock_mode_valid);
}

/* A RESERVE with a session has nothing but its locks. */
static bool is_lock_request(const EntryHeader *h)
{
	return h->n_keys == 0 && h->n_reads == 0 && h->n_chunks == 0 && h->honours == 0 && txnid_compare(h->session, h->txn) == 0 && h->body_len == 1 &&
		h->flags == (uint16_t) h->number && request_valid(h->number, h->n_locks, entry_lock_what(h));
}

static bool format_fits(uint8_t format, uint8_t kind)
{
	if (format == ENTRY_FORMAT_LOCKS)
		return kind == ENTRY_TXN || kind == ENTRY_MARKER || kind == ENTRY_RESERVE;
	if (format == ENTRY_FORMAT_HONOURS)
		return kind == ENTRY_TXN || kind == ENTRY_MARKER;
	return (kind >= ENTRY_MARKER) == (format == ENTRY_FORMAT_SEVERAL);
}

/* Read the prefix behind its format byte. Returns the number of predecessors, or 0 if it is invalid. `out` may be NULL. */
static uint32_t take_predecessors(NdReader *r, EntryPredecessor *out)
{
	uint64_t	count = nd_read_varint(r);
	uint64_t	group = 0;

	for (uint64_t i = 0; i < count; i++)
	{
		uint64_t	step = nd_read_varint(r);
		uint64_t	index = nd_read_varint(r);

		if (r->failed || step == 0 || step > ENTRY_GROUPS_MAX - group || index == 0)
			return 0;
		group += step;
		if (out != NULL)
			out[i] = (EntryPredecessor) {(NdGroupId) group, index};
	}
	return (uint32_t) count;
}

/* What stands before the keys. */
static NdStatus take_head(NdReader *r, uint8_t *format, bool *relayed, EntryHeader *out)
{
	uint8_t		kind;

	*format = nd_read_u8(r);
	*relayed = *format == ENTRY_FORMAT_RELAYED;
	if (*relayed && ((*format = nd_read_u8(r)) == ENTRY_FORMAT_RELAYED || *format > ENTRY_FORMAT))
		return ND_INVALID;
	out->n_predecessors = out->predecessors_len = 0;
	out->predecessors = NULL;
	if (*format == ENTRY_FORMAT_PREDECESSORS)
	{
		out->predecessors = r->p - 1;
		out->n_predecessors = take_predecessors(r, NULL);
		out->predecessors_len = (uint32_t) (r->p - out->predecessors);
		*format = nd_read_u8(r);
		if (out->n_predecessors == 0 || *format >= ENTRY_FORMAT_RELAYED)
			return ND_INVALID;
	}
	out->database = 0;
	if (*format == ENTRY_FORMAT_DATABASE)
	{
		out->database = nd_read_u32(r);
		*format = nd_read_u8(r);
		if (out->database == 0 || *format >= ENTRY_FORMAT_DATABASE)
			return ND_INVALID;
	}
	if (r->failed || *format == 0)
		return ND_INVALID;
	if (*format > ENTRY_FORMAT)
		return ND_VERSION;
	kind = nd_read_u8(r);
	out->flags = nd_read_u16(r);
	out->txn.node = nd_read_u32(r);
	out->txn.incarnation = nd_read_u32(r);
	out->txn.counter = nd_read_u64(r);
	out->base = nd_read_u64(r);
	if (r->failed || kind < ENTRY_TXN || kind > ENTRY_OUTCOME || !format_fits(*format, kind) || out->txn.node == 0 || out->txn.counter == 0)
		return ND_INVALID;
	out->kind = (EntryKind) kind;
	if ((*relayed && kind < ENTRY_MARKER) || (out->n_predecessors > 0 && kind != ENTRY_TXN && kind != ENTRY_MARKER))
		return ND_INVALID;
	if (out->database != 0 && (kind == ENTRY_CANCEL || kind == ENTRY_OUTCOME || (kind == ENTRY_RESERVE && *format != ENTRY_FORMAT_LOCKS)))
		return ND_INVALID;
	return ND_OK;
}

NdStatus entry_peek(const void *data, size_t len, EntryHeader *out)
{
	NdReader	r;
	uint8_t		format;
	bool		relayed;

	nd_reader_init(&r, data, len);
	return take_head(&r, &format, &relayed, out);
}

bool entry_has_reads(const void *data, size_t len)
{
	EntryHeader h;

	if (len > 0 && *(const uint8_t *) data >= ENTRY_FORMAT_HONOURS)
		return entry_decode(data, len, &h) == ND_OK && h.kind == ENTRY_TXN && h.n_reads > 0;
	return len > 0 && *(const uint8_t *) data == ENTRY_FORMAT_READS;
}

/* What stands behind the base in a MARKER and an OUTCOME. */
static bool take_place(NdReader *r, bool relayed, EntryHeader *out)
{
	uint64_t	group = 0;
	uint64_t	n;

	out->position = nd_read_u64(r);
	out->previous = nd_read_u64(r);
	n = nd_read_varint(r);
	if (r->failed || (out->position == 0) != relayed || n == 0 || n > ENTRY_GROUPS_MAX)
		return false;
	out->n_groups = (uint32_t) n;
	out->groups = r->p;
	for (uint32_t i = 0; i < out->n_groups; i++)
	{
		uint64_t	step = nd_read_varint(r);

		if (r->failed || step == 0 || step > UINT32_MAX - group)
			return false;
		group += step;
	}
	if (out->kind == ENTRY_MARKER)
		return out->previous < out->position || out->previous == 0;
	out->decision = nd_read_u64(r);
	return !r->failed && out->previous < out->decision && out->flags <= 1 && out->base == 0 && nd_reader_left(r) == 0;
}

NdStatus entry_decode(const void *data, size_t len, EntryHeader *out)
{
	NdReader	r;
	uint8_t		format;
	bool		relayed;
	NdStatus	status;
	uint64_t	n;
	uint64_t	index = 0;

	nd_reader_init(&r, data, len);
	status = take_head(&r, &format, &relayed, out);
	if (status != ND_OK)
		return status;
	out->n_keys = 0;
	out->read_base = 0;
	out->n_reads = 0;
	out->reads = NULL;
	out->n_chunks = 0;
	out->position = out->previous = out->decision = 0;
	out->n_groups = 0;
	out->honours = 0;
	out->session = (TxnId) {0, 0, 0};
	out->number = 0;
	out->n_locks = 0;
	out->locks = NULL;
	if (format >= ENTRY_FORMAT_HONOURS)
	{
		uint64_t	honours = nd_read_varint(&r);

		if (r.failed || (honours == 0 && format == ENTRY_FORMAT_HONOURS) || honours > UINT32_MAX)
			return ND_INVALID;
		out->honours = (uint32_t) honours;
	}
	if (format == ENTRY_FORMAT_LOCKS && !take_locks(&r, out))
		return ND_INVALID;
	if (out->kind >= ENTRY_MARKER && !take_place(&r, relayed, out))
		return ND_INVALID;
	if (out->kind == ENTRY_OUTCOME)
	{
		out->keys = out->chunks = out->body = r.p;
		out->body_len = 0;
		return ND_OK;
	}
	if (!take_keys(&r, &out->n_keys, &out->keys))
		return ND_INVALID;
	if (format >= ENTRY_FORMAT_READS)
	{
		out->read_base = nd_read_u64(&r);
		if (!take_keys(&r, &out->n_reads, &out->reads) || out->read_base > out->base)
			return ND_INVALID;
		/* one encoding: without reads there is no format 2, and no read base */
		if (format == ENTRY_FORMAT_READS ? out->n_reads == 0 || out->kind != ENTRY_TXN : out->n_reads == 0 && out->read_base != 0)
			return ND_INVALID;
	}

	n = nd_read_varint(&r);
	if (r.failed || n > UINT32_MAX || n > nd_reader_left(&r))
		return ND_INVALID;
	out->n_chunks = (uint32_t) n;
	out->chunks = r.p;
	for (uint32_t i = 0; i < out->n_chunks; i++)
	{
		uint64_t	step = nd_read_varint(&r);

		if (r.failed || step == 0 || step > UINT64_MAX - index)
			return ND_INVALID;
		index += step;
	}
	out->body = r.p;
	out->body_len = nd_reader_left(&r);
	return out->kind == ENTRY_RESERVE && out->session.node != 0 && !is_lock_request(out) ? ND_INVALID : ND_OK;
}

EntryKey entry_key(const EntryHeader *h, uint32_t i)
{
	return key_at(h->keys, i);
}

EntryKey entry_read(const EntryHeader *h, uint32_t i)
{
	return key_at(h->reads, i);
}

EntryKey entry_lock(const EntryHeader *h, uint32_t i)
{
	return key_at(h->locks, i);
}

EntryLockWhat entry_lock_what(const EntryHeader *h)
{
	return (EntryLockWhat) h->body[0];
}

void entry_chunks(const EntryHeader *h, uint64_t *out)
{
	NdReader	r;
	uint64_t	index = 0;

	nd_reader_init(&r, h->chunks, (size_t) (h->body - h->chunks));
	for (uint32_t i = 0; i < h->n_chunks; i++)
	{
		index += nd_read_varint(&r);
		out[i] = index;
	}
}

void entry_groups(const EntryHeader *h, NdGroupId *out)
{
	NdReader	r;
	NdGroupId	group = 0;

	nd_reader_init(&r, h->groups, (size_t) (h->keys - h->groups));
	for (uint32_t i = 0; i < h->n_groups; i++)
	{
		group += (NdGroupId) nd_read_varint(&r);
		out[i] = group;
	}
}

void entry_predecessors(const EntryHeader *h, EntryPredecessor *out)
{
	NdReader	r;

	if (h->n_predecessors == 0)
		return;
	nd_reader_init(&r, h->predecessors + 1, h->predecessors_len - 1);
	(void) take_predecessors(&r, out);
}

bool entry_reserve_waits(const EntryHeader *h, uint64_t *age)
{
	NdReader	r;

	*age = 0;
	if (h->kind != ENTRY_RESERVE || h->session.node != 0 || h->body_len == 0)
		return false;
	nd_reader_init(&r, h->body, h->body_len);
	*age = nd_read_varint(&r);
	if (!r.failed && *age <= ENTRY_AGE_MAX)
		return true;
	*age = 0;
	return false;
}

/*
 * The two tables of PostgreSQL: "Conflicting Row-Level Locks" and "Conflicting Lock Modes" of its manual, section 13.3. Every lock that
 * can block an applier is a certification conflict and the other way round (docs/internals/rules.md, "Locks and keys"), so these must be the same tables.
 */
bool key_modes_conflict(uint8_t a, uint8_t b)
{
#define M(mode) (1u << ((mode) & 15))
	static const uint16_t row[4] = {
		[KEY_ROW_SHARE_KEY] = M(KEY_ROW_UPDATE),
		[KEY_ROW_SHARE] = M(KEY_ROW_NO_KEY_UPDATE) | M(KEY_ROW_UPDATE),
		[KEY_ROW_NO_KEY_UPDATE] = M(KEY_ROW_SHARE) | M(KEY_ROW_NO_KEY_UPDATE) | M(KEY_ROW_UPDATE),
		[KEY_ROW_UPDATE] = M(KEY_ROW_SHARE_KEY) | M(KEY_ROW_SHARE) | M(KEY_ROW_NO_KEY_UPDATE) | M(KEY_ROW_UPDATE)
	};
#define AS M(KEY_REL_ACCESS_SHARE)
#define RS M(KEY_REL_ROW_SHARE)
#define RX M(KEY_REL_ROW_EXCLUSIVE)
#define SUX M(KEY_REL_SHARE_UPDATE_EXCLUSIVE)
#define S M(KEY_REL_SHARE)
#define SRX M(KEY_REL_SHARE_ROW_EXCLUSIVE)
#define X M(KEY_REL_EXCLUSIVE)
#define AX M(KEY_REL_ACCESS_EXCLUSIVE)
	static const uint16_t relation[9] = {
		[KEY_REL_ACCESS_SHARE - 16] = AX,
		[KEY_REL_ROW_SHARE - 16] = X | AX,
		[KEY_REL_ROW_EXCLUSIVE - 16] = S | SRX | X | AX,
		[KEY_REL_SHARE_UPDATE_EXCLUSIVE - 16] = SUX | S | SRX | X | AX,
		[KEY_REL_SHARE - 16] = RX | SUX | SRX | X | AX,
		[KEY_REL_SHARE_ROW_EXCLUSIVE - 16] = RX | SUX | S | SRX | X | AX,
		[KEY_REL_EXCLUSIVE - 16] = RS | RX | SUX | S | SRX | X | AX,
		[KEY_REL_ACCESS_EXCLUSIVE - 16] = AS | RS | RX | SUX | S | SRX | X | AX
	};
#undef AS
#undef RS
#undef RX
#undef SUX
#undef S
#undef SRX
#undef X
#undef AX

	if (!key_mode_valid(a) || !key_mode_valid(b) || (a < 16) != (b < 16))
		return false;
	if (a >= KEY_RANGED_ROW_EXCLUSIVE && b >= KEY_RANGED_ROW_EXCLUSIVE)
		return false;
	a = key_mode_without_ranges(a);
	b = key_mode_without_ranges(b);
	return ((a < 16 ? row[a] : relation[a - 16]) & M(b)) != 0;
#undef M
}

int txnid_compare(TxnId a, TxnId b)
{
	if (a.node != b.node)
		return a.node < b.node ? -1 : 1;
	if (a.incarnation != b.incarnation)
		return a.incarnation < b.incarnation ? -1 : 1;
	if (a.counter != b.counter)
		return a.counter < b.counter ? -1 : 1;
	return 0;
}
