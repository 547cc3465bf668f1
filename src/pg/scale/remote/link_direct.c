/*
 * link_direct.c: carries a link's records on a channel, and moves the link to the relay if the
 * channel fails or cannot do what is needed (link_internal.h).
 *
 * Each end keeps its records until a record of the other end says that they have arrived. The
 * link's window limits them. Only the coordinator moves a link. It stops reading the channel, and
 * sends LINK_OPEN, LINK_MOVE and its kept records through the relay. The branch skips those that it
 * has, and repeats those that the coordinator lacks. If the lane's branch does not have the link and
 * has never answered, any other branch serves it from the start.
 *
 * Invariants:
 * 1. Each end handles each record once and in order, on whichever path it arrives.
 * 2. A batch has whole records of one link. LINK_OPEN is record 0, and starts a batch.
 * 3. A link never returns from the relay to a channel.
 * 4. Moving a link allocates nothing and raises no error.
 */
#include "link_internal.h"

#include "util/monotonic.h"

#define SILENCE_MS 1000 /* the request is slow, or only this connection has stopped working */

static LinkRecord kept_record(const DirectLink *direct, int at)
{
	LinkRecord record;

	memcpy(&record, direct->kept.data + at, sizeof(record));
	return record;
}

static int kept_size(const DirectLink *direct, int at)
{
	return (int) sizeof(LinkRecord) + kept_record(direct, at).len;
}

/* Forget the records before this number. The numbers wrap around. */
static void forget_records(DirectLink *direct, uint32 number)
{
	int at = 0;

	for (; (int32) (number - direct->first_kept) > 0 && at < direct->kept.len; direct->first_kept++)
		at += kept_size(direct, at);
	if (at == 0)
		return;
	direct->kept.len -= at;
	direct->written_bytes = Max(direct->written_bytes - at, 0);
	memmove(direct->kept.data, direct->kept.data + at, direct->kept.len);
}

void link__release_channel(Link *link)
{
	if (link->direct.channel != NULL)
		channels_release(link->direct.channel);
	link->direct.channel = NULL;
}

/* ---- sending ---- */

void link__keep_record(Link *link, LinkRecord record, const void *payload)
{
	DirectLink *direct = &link->direct;

	record.sequence = direct->received_count;
	enlargeStringInfo(&direct->kept, (int) sizeof(record) + record.len);
	appendBinaryStringInfo(&direct->kept, (char *) &record, sizeof(record));
	if (record.len > 0)
		appendBinaryStringInfo(&direct->kept, payload, record.len);
	direct->waits_since_ms = 0;
}

static int next_batch_len(const DirectLink *direct)
{
	int end = direct->written_bytes;

	if (direct->channel->blocked_len > 0)
		return direct->channel->blocked_len;
	while (end < direct->kept.len &&
		   end + kept_size(direct, end) <= direct->written_bytes + CHANNEL_BATCH_BYTES)
		end += kept_size(direct, end);
	return end - direct->written_bytes;
}

static bool write_to_channel(DirectLink *direct)
{
	while (direct->written_bytes < direct->kept.len)
	{
		int len = next_batch_len(direct);

		if (!channels_send(direct->channel, direct->kept.data + direct->written_bytes, len))
			return false;
		direct->written_bytes += len;
	}
	return true;
}

static bool write_to_relay(Link *link)
{
	DirectLink *direct = &link->direct;

	if (direct->owes_open &&
		!link__relay_record(link, LINK_OPEN, link->other_branches, &link->open, sizeof(LinkOpen)))
		return false;
	direct->owes_open = false;
	if (direct->owes_move && !link__relay_record(link, LINK_MOVE, direct->received_count,
												 &direct->first_kept, sizeof(uint32)))
		return false;
	direct->owes_move = false;
	while (direct->written_bytes < direct->kept.len)
	{
		LinkRecord record = kept_record(direct, direct->written_bytes);
		const char *payload = direct->kept.data + direct->written_bytes + sizeof(record);

		if (!link__relay_record(link, record.kind, record.value, payload, record.len))
			return false;
		direct->written_bytes += (int) sizeof(record) + record.len;
	}
	return true;
}

bool link__flush(Link *link)
{
	DirectLink *direct = &link->direct;
	bool is_done;

	if (link->loss != 0 || (direct->written_bytes == direct->kept.len && !direct->owes_move))
		return true;
	if (direct->channel != NULL)
		return write_to_channel(direct);
	is_done = write_to_relay(link);
	link__wake_relay();
	return is_done;
}

/* One record arrives whole or not at all. If it is lost, another branch serves the request. */
bool link_send_last(Link *link, const char *data, Size len)
{
	LinkRecord record = {
		.id = link->id, .kind = LINK_LAST, .value = (uint32) len, .len = (uint16) len};

	if (link->open.purpose != LINK_HAS_ONE_REQUEST || link->direct.first_kept > 0 ||
		link->direct.kept.len > 0 || len > LINK_PIECE_BYTES ||
		!lanes_end_link(link->slot, link->id))
		return false;
	link__keep_record(link, record, data);
	(void) link__flush(link);
	link->direct.was_closed = true;
	return true;
}

static bool send_notice(Channel *channel, uint64 id, LinkRecordKind kind)
{
	LinkRecord record = {.id = id, .kind = (uint8) kind, .value = LINK_LOST};

	if (channel->blocked_len == 0 && channels_send(channel, (char *) &record, sizeof(record)))
		return true;
	channels_close(channel);
	return false;
}

/* A busy branch does not read its channel, so its raft worker must interrupt it. */
void link__close_directly(Link *link)
{
	DirectLink *direct = &link->direct;

	if (direct->channel == NULL || direct->was_closed ||
		(link->slot == NULL && link->messages_received != link->messages_sent))
		return;
	if (send_notice(direct->channel, link->id, LINK_CLOSE))
		link->announced = false;
}

/* ---- moving ---- */

void link__move(Link *link)
{
	DirectLink *direct = &link->direct;

	if (direct->channel == NULL)
		return;
	link__release_channel(link);
	if (direct->kept.len > 0 && kept_record(direct, 0).kind == LINK_OPEN)
		forget_records(direct, 1);
	direct->written_bytes = 0;
	direct->owes_open = direct->owes_move = true;
	link->open.purpose = direct->has_answer ? LINK_RESUMES : LINK_RESUMES_OR_STARTS;
	(void) link__flush(link);
}

void link__follow_move(Link *link, uint32 received_count, uint32 first_repeated)
{
	DirectLink *direct = &link->direct;

	if (direct->channel == NULL)
		return;
	link__release_channel(link);
	forget_records(direct, received_count);
	direct->written_bytes = 0;
	direct->skip_count = direct->received_count - first_repeated;
}

/* ---- receiving ---- */

static bool parse_record(const char *batch, int len, LinkRecord *record)
{
	if (len < (int) sizeof(*record))
		return false;
	memcpy(record, batch, sizeof(*record));
	return record->len <= len - sizeof(*record);
}

static void note_close(Link *link)
{
	link->direct.was_closed = true;
	if (link->slot != NULL)
		(void) lanes_end_link(link->slot, link->id);
	else
		link->loss = LINK_LOST;
}

static void take_record(Link *link, const LinkRecord *record, const char *payload)
{
	DirectLink *direct = &link->direct;
	char *place = record->kind == LINK_OPEN && record->len == sizeof(LinkOpen)
					  ? (char *) &link->open
					  : link__take_record(link, record);

	if (place != NULL)
		memcpy(place, payload, record->len);
	direct->received_count++;
	direct->has_answer = true;
	direct->waits_since_ms = 0;
	forget_records(direct, record->sequence);
	if (record->kind != LINK_LAST)
		return;
	link->announced = false;
	link->was_reclaimed = true;
	link__disconnect(link);
}

/* Returns false if the batch is malformed. */
static bool take_batch(Link *link, const char *batch, int len)
{
	LinkRecord record;

	if (!parse_record(batch, len, &record))
		return false;
	if (record.id != link->id)
	{
		/* The lane's next link has overtaken a LINK_CLOSE or a LINK_MOVE in the relay. */
		if (record.kind == LINK_OPEN && link->slot != NULL)
		{
			channels_unread();
			note_close(link);
		}
	}
	else if (record.kind == LINK_CLOSE)
		note_close(link);
	else if (record.kind == LINK_MOVE && link->slot == NULL)
		link__move(link);
	else
		for (int at = 0; at < len && link->loss == 0; at += (int) sizeof(record) + record.len)
		{
			if (!parse_record(batch + at, len - at, &record))
				return false;
			take_record(link, &record, batch + at + sizeof(record));
		}
	return true;
}

void link__read_channel(Link *link)
{
	DirectLink *direct = &link->direct;
	const char *batch;
	int len;

	while (direct->channel != NULL && !direct->was_closed && !direct->is_torn && link->loss == 0 &&
		   (batch = channels_receive(direct->channel, &len)) != NULL)
	{
		direct->is_torn = true; /* in case memory runs out */
		direct->is_torn = !take_batch(link, batch, len);
	}
	(void) link__flush(link);
	if (direct->channel != NULL && direct->is_torn)
		channels_close(direct->channel);
	if (direct->channel == NULL || link->slot != NULL || link->loss != 0)
		return;
	if (pg_atomic_read_u32(&direct->peer->stream_epoch) != direct->stream_epoch)
		link__disconnect(link);
	else if (!channels_is_open(direct->channel))
		link__move(link);
}

bool link__move_if_silent(Link *link)
{
	DirectLink *direct = &link->direct;
	uint64 now_ms = monotonic_ms();

	if (direct->waits_since_ms == 0)
		direct->waits_since_ms = now_ms;
	if (now_ms < direct->waits_since_ms + SILENCE_MS)
		return false;
	channels_close(direct->channel);
	link__move(link);
	return true;
}

/* Records of earlier links are dropped. */
static bool begin_link(BranchSlot *slot, Channel *channel, const char *batch, int len)
{
	LinkRecord record;
	LinkOpen open;

	if (!parse_record(batch, len, &record) || record.kind != LINK_OPEN ||
		record.len != sizeof(open))
		return false;
	memcpy(&open, batch + sizeof(record), sizeof(open));
	if (lanes_begin_link(slot, &record, &open))
		return true;
	(void) send_notice(channel, record.id, LINK_MOVE);
	return false;
}

Link *link_accept(BranchSlot *slot)
{
	Channel *channel = NULL;
	Link *link;

	while (pg_atomic_read_u32(&slot->assigned) == pg_atomic_read_u32(&slot->finished))
	{
		const char *batch;
		int len;

		if (!slot->takes_links)
			channels_close_own();
		if ((channel = channels_own()) == NULL || (batch = channels_receive(channel, &len)) == NULL)
		{
			if (channels_own() == NULL)
				lanes_retire(slot, true);
			return NULL;
		}
		if (begin_link(slot, channel, batch, len))
			break;
		channel = NULL;
	}
	pg_read_barrier();
	link = link__add(slot->node, slot->link);
	link->slot = slot;
	link->direct.channel = channel;
	if (channel != NULL)
	{
		channels_unread();
		link__read_channel(link); /* before a LINK_MOVE, which relies on the count of records */
	}
	else
	{
		channels_close_own();
		if (slot->lane != 0)
			link__answer_offer(link);
	}
	return link;
}
