/*
 * message.c: the batches that a client and a leader exchange, format LOCKS_FORMAT.
 *
 *   batch    u8 kind, then as varints: group, term, session, sequence; then records
 *   record   u8 op, then the fields that `fields` lists for it, in the order of their bits
 *   spec     u64 table, u64 key, u8 mode, u8 flags; for LOCKS_RANGE also u64 low, u64 high
 *   filter   for each word that is not zero: u16 position, u64 word
 *
 * Invariant: every batch takes a sequence number, even one that could not be sent. The receiver
 * therefore notices each loss at the next batch.
 */
#include <string.h>

#include "locks_internal.h"

#define BATCH_BYTES (256u << 10) /* a longer batch is sent without waiting for the flush */
#define BUFFER_KEPT_BYTES (64u << 10)

enum
{
	FIELD_NODE = 1,
	FIELD_OWNER = 2,
	FIELD_NUMBER = 4,
	FIELD_LAST = 8,
	FIELD_RESULT = 16,
	FIELD_VALUE = 32,
	FIELD_SPEC = 64,
	FIELD_BYTES = 128,
	FIELDS_LOCK = FIELD_OWNER | FIELD_NUMBER
};

static const uint8_t fields[OP_COUNT] = {
	[OP_ASK] = FIELDS_LOCK | FIELD_VALUE | FIELD_SPEC | FIELD_BYTES,
	[OP_HELD] = FIELDS_LOCK | FIELD_SPEC | FIELD_BYTES,
	[OP_RELEASE] = FIELDS_LOCK | FIELD_LAST | FIELD_VALUE,
	[OP_END] = FIELD_OWNER | FIELD_VALUE,
	[OP_COMMITTING] = FIELD_OWNER | FIELD_VALUE,
	[OP_PASS] = FIELD_OWNER,
	[OP_RETURN] = FIELD_VALUE | FIELD_SPEC,
	[OP_VISITED] = FIELD_NODE | FIELDS_LOCK | FIELD_RESULT | FIELD_VALUE,
	[OP_MARK] = FIELD_VALUE,
	[OP_WELCOME] = FIELD_VALUE,
	[OP_ANSWER] = FIELDS_LOCK | FIELD_RESULT | FIELD_VALUE | FIELD_BYTES,
	[OP_RELEASED] = FIELD_VALUE,
	[OP_GRANT] = FIELD_RESULT | FIELD_VALUE | FIELD_SPEC | FIELD_BYTES,
	[OP_RECALL] = FIELD_SPEC,
	[OP_VISIT] = FIELD_NODE | FIELDS_LOCK | FIELD_RESULT | FIELD_SPEC | FIELD_BYTES,
	[OP_LEAVE] = FIELD_NODE | FIELDS_LOCK | FIELD_VALUE,
	[OP_COMMITTED] = FIELD_OWNER,
	[OP_GRANT_REMOTE] = FIELD_OWNER | FIELD_RESULT | FIELD_VALUE | FIELD_SPEC | FIELD_BYTES,
};

bool locks__spec_valid(const LockSpec *spec)
{
	if ((spec->flags & ~LOCKS_FLAGS) != 0)
		return false;
	if (!locks_is_table_mode(spec->mode))
		return (spec->flags & LOCKS_ALL_ROWS) == 0 || spec->key == 0;
	/* A weak mode stays on its node. It is requested only to learn whether the table is free. */
	if (spec->mode < KEY_REL_SHARE_UPDATE_EXCLUSIVE && spec->flags != LOCKS_NOWAIT)
		return false;
	return spec->mode >= KEY_REL_ACCESS_SHARE && spec->mode <= KEY_REL_ACCESS_EXCLUSIVE &&
		   spec->key == 0 && (spec->flags & ~LOCKS_NOWAIT) == 0;
}

/* ---- encoding ---- */

void locks__put_header(NdBuf *out, const LockBatchHeader *header)
{
	nd_buf_u8(out, header->kind);
	nd_buf_varint(out, header->group);
	nd_buf_varint(out, header->term);
	nd_buf_varint(out, header->session);
	nd_buf_varint(out, header->sequence);
}

static void put_spec(NdBuf *out, const LockSpec *spec)
{
	nd_buf_u64(out, spec->table);
	nd_buf_u64(out, spec->key);
	nd_buf_u8(out, spec->mode);
	nd_buf_u8(out, spec->flags);
	if (spec->mode != LOCKS_RANGE)
		return;
	nd_buf_u64(out, (uint64_t) spec->low);
	nd_buf_u64(out, (uint64_t) spec->high);
}

static void put_record(NdBuf *out, const LockRecord *record)
{
	uint8_t has = fields[record->op];

	nd_buf_u8(out, (uint8_t) record->op);
	if (has & FIELD_NODE)
		nd_buf_u32(out, record->node);
	if (has & FIELD_OWNER)
		nd_buf_u64(out, record->owner);
	if (has & FIELD_NUMBER)
		nd_buf_u32(out, record->number);
	if (has & FIELD_LAST)
		nd_buf_u32(out, record->last);
	if (has & FIELD_RESULT)
		nd_buf_u8(out, record->result);
	if (has & FIELD_VALUE)
		nd_buf_varint(out, record->value);
	if (has & FIELD_SPEC)
		put_spec(out, &record->spec);
	if (has & FIELD_BYTES)
		nd_buf_varint(out, record->len);
	if ((has & FIELD_BYTES) && record->len > 0)
		nd_buf_bytes(out, record->bytes, record->len);
}

/* ---- decoding ---- */

bool locks__read_header(NdReader *in, LockBatchHeader *header)
{
	uint64_t group = nd_read_varint(in);

	header->group = (NdGroupId) group;
	header->term = nd_read_varint(in);
	header->session = nd_read_varint(in);
	header->sequence = nd_read_varint(in);
	return !in->failed && group >= 1 && group <= ENTRY_GROUPS_MAX;
}

static void read_spec(NdReader *in, LockSpec *spec)
{
	spec->table = nd_read_u64(in);
	spec->key = nd_read_u64(in);
	spec->mode = nd_read_u8(in);
	spec->flags = nd_read_u8(in);
	if (spec->mode == LOCKS_RANGE)
	{
		spec->low = (int64_t) nd_read_u64(in);
		spec->high = (int64_t) nd_read_u64(in);
	}
	in->failed |= !locks__spec_valid(spec);
}

static bool record_valid(const LockRecord *record)
{
	switch (record->op)
	{
		case OP_ASK:
		case OP_HELD:
			return record->len <= LOCKS_NOTE_BYTES_MAX;
		case OP_VISIT:
			return record->len <= LOCKS_NOTE_BYTES_MAX && locks_is_table_mode(record->spec.mode);
		case OP_RETURN:
		case OP_GRANT:
		case OP_GRANT_REMOTE:
		case OP_RECALL:
			return !locks_is_table_mode(record->spec.mode);
		case OP_ANSWER:
			return record->result <= LOCKS_QUEUED;
		default:
			return true;
	}
}

bool locks__read_record(NdReader *in, LockRecord *record)
{
	uint8_t op;
	uint8_t has;

	if (in->failed || nd_reader_left(in) == 0)
		return false;
	op = nd_read_u8(in);
	in->failed = op == 0 || op >= OP_COUNT;
	if (in->failed)
		return false;
	has = fields[op];
	*record = (LockRecord){.op = (LockOp) op};
	if (has & FIELD_NODE)
		record->node = nd_read_u32(in);
	if (has & FIELD_OWNER)
		record->owner = nd_read_u64(in);
	if (has & FIELD_NUMBER)
		record->number = nd_read_u32(in);
	if (has & FIELD_LAST)
		record->last = nd_read_u32(in);
	if (has & FIELD_RESULT)
		record->result = nd_read_u8(in);
	if (has & FIELD_VALUE)
		record->value = nd_read_varint(in);
	if (has & FIELD_SPEC)
		read_spec(in, &record->spec);
	if (has & FIELD_BYTES)
	{
		uint64_t len = nd_read_varint(in);

		in->failed |= len > nd_reader_left(in);
		record->len = in->failed ? 0 : (uint32_t) len;
		record->bytes = nd_read_bytes(in, record->len);
	}
	in->failed |= !record_valid(record);
	return !in->failed;
}

/* ---- channels ---- */

void locks__channel_open(Locks *locks, LockChannel *channel, NdNodeId peer, LockBatchHeader header)
{
	nd_buf_free(&channel->out);
	*channel = (LockChannel){
		.header = header, .peer = peer, .heard_tick = locks->tick, .pinged_tick = locks->tick};
	nd_buf_init(&channel->out);
}

void locks__channel_send(Locks *locks, LockChannel *channel)
{
	channel->urgent = false;
	if (channel->out.len == 0 && !channel->out.failed)
		return;
	channel->header.sequence++;
	locks__send(locks, channel->peer, &channel->out);
	if (channel->out.cap > BUFFER_KEPT_BYTES)
	{
		nd_buf_free(&channel->out);
		nd_buf_init(&channel->out);
	}
}

void locks__put_later(Locks *locks, LockChannel *channel, const LockRecord *record)
{
	if (channel->out.len == 0)
		locks__put_header(&channel->out, &channel->header);
	put_record(&channel->out, record);
	if (channel->out.len >= BATCH_BYTES)
		locks__channel_send(locks, channel);
}

void locks__put(Locks *locks, LockChannel *channel, const LockRecord *record)
{
	locks__put_later(locks, channel, record);
	channel->urgent = locks->dirty = true;
}

uint64_t locks__channel_tick(Locks *locks, LockChannel *channel, bool watched)
{
	uint32_t interval = locks->config.ping_ticks;

	if (!watched)
		channel->heard_tick = locks->tick;
	else if (locks->tick - channel->pinged_tick >= interval)
	{
		channel->pinged_tick = locks->tick;
		locks__put(locks, channel, &(LockRecord){.op = OP_PING});
	}
	if (channel->out.len > 0)
		channel->urgent = locks->dirty = true;
	return locks->tick - channel->heard_tick;
}

/* ---- filters: two bits for each key ---- */

#define FILTER_BITS (LOCKS_FILTER_WORDS * 64)

void locks__filter_add(LockFilter *filter, uint64_t key)
{
	uint64_t hash = locks__mix(key);

	for (int i = 0; i < 2; i++, hash >>= 32)
		filter->words[hash % FILTER_BITS / 64] |= UINT64_C(1) << (hash % 64);
}

bool locks_filter_has(const LockFilter *filter, uint64_t key)
{
	uint64_t hash = locks__mix(key);

	for (int i = 0; i < 2; i++, hash >>= 32)
		if ((filter->words[hash % FILTER_BITS / 64] & UINT64_C(1) << (hash % 64)) == 0)
			return false;
	return true;
}

void locks__filter_encode(const LockFilter *filter, NdBuf *out)
{
	for (uint16_t i = 0; i < LOCKS_FILTER_WORDS; i++)
	{
		if (filter->words[i] == 0)
			continue;
		nd_buf_u16(out, i);
		nd_buf_u64(out, filter->words[i]);
	}
}

bool locks__filter_decode(const uint8_t *bytes, size_t len, LockFilter *filter)
{
	NdReader in;

	memset(filter, 0, sizeof(*filter));
	nd_reader_init(&in, bytes, len);
	while (!in.failed && nd_reader_left(&in) > 0)
	{
		uint16_t position = nd_read_u16(&in);

		if (position >= LOCKS_FILTER_WORDS)
			return false;
		filter->words[position] = nd_read_u64(&in);
	}
	return !in.failed;
}
