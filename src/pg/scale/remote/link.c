/*
 * link.c: a process's ends of its links (link.h). It cuts messages into records for the raft worker
 * (raft_worker/link_relay.c) or a channel (link_direct.c), and reassembles those that arrive.
 *
 * Invariants:
 * 1. A process that waits reads the records of all its links and returns their credit. Two ends
 *    that both send a large message therefore do not block each other.
 * 2. The outgoing ring always has room for a LINK_CLOSE for every link that the raft worker knows.
 * 3. A record is consumed only after the memory for it has been allocated.
 * 4. While links are parked, only the timer's signal handler touches the links and the rings.
 */
#include "link_internal.h"

#include "state/member/databases.h"
#include "state/worker/workers.h"
#include "shmem.h"
#include "util/monotonic.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/memutils.h"
#include "utils/timeout.h"
#include "utils/wait_event.h"

#define CREDIT_BYTES_MIN (LINK_WINDOW_BYTES / 4)
#define POLL_MS 1000	   /* notices a raft worker that has exited */
#define QUIET_WAIT_MS 2000 /* for room in the ring, while interrupts cannot be served */
#define PARK_MS 1000
#define CHANNEL_POLL_MS 50 /* notices a change of the peer's epochs */

typedef struct Message
{
	dlist_node node;
	char *data;
	Size len;
	Size filled;
} Message;

uint32 link__wait_event;

static MemoryContext link_context =
	NULL; /* process life: a link outlives its transaction's memory */
static dlist_head links = DLIST_STATIC_INIT(links);
static int link_count = 0;
static volatile sig_atomic_t is_parked = false;
static TimeoutId park_timeout = MAX_TIMEOUTS; /* not registered yet */

static int my_port(void)
{
	return pg_procno(MyProc);
}

bool link_was_lost(Link *link)
{
	if (link->loss == 0 && (nodedb_shared->raft_pid == 0 ||
							(link->slot != NULL && pg_atomic_read_u32(&link->slot->ended) !=
													   pg_atomic_read_u32(&link->slot->finished))))
		link->loss = LINK_LOST;
	return link->loss != 0;
}

bool link__relay_record(Link *link, LinkRecordKind kind, uint32 value, const void *payload,
						Size len)
{
	LinkRecord record = {.id = link->id,
						 .peer = link->peer,
						 .value = value,
						 .len = (uint16) len,
						 .kind = (uint8) kind,
						 .from_branch = link->slot != NULL};

	return link_port_write(my_port(), LINK_OUT, &record, payload,
						   kind == LINK_CLOSE ? 0 : link_count * sizeof(LinkRecord));
}

void link__wake_relay(void)
{
	link_port_wake_reader(my_port(), LINK_OUT);
}

static bool write_record(Link *link, LinkRecordKind kind, uint32 value, const void *payload,
						 Size len)
{
	if (link->direct.channel == NULL)
		return link__flush(link) && link__relay_record(link, kind, value, payload, len);
	link__keep_record(
		link,
		(LinkRecord){.id = link->id, .value = value, .len = (uint16) len, .kind = (uint8) kind},
		payload);
	return true;
}

/* What a full channel does not take is sent during the next wait. */
static void push_records(Link *link)
{
	if (link->direct.channel != NULL)
		(void) link__flush(link);
	else
		link__wake_relay();
}

void link__disconnect(Link *link)
{
	if (link->announced)
	{
		(void) link__relay_record(link, LINK_CLOSE, LINK_LOST, NULL, 0);
		link__wake_relay();
	}
	link->announced = false;
	link__release_channel(link);
	link__release_lane(link);
	if (link->loss == 0)
		link->loss = LINK_LOST;
}

/* ---- parking ---- */

/* This is a signal handler. It only writes to memory, sets latches and shuts sockets down. */
static void reclaim_spare_links(void)
{
	int saved_errno = errno;
	dlist_iter iter;

	if (!is_parked)
		return;
	dlist_foreach (iter, &links)
	{
		Link *link = dlist_container(Link, node, iter.cur);

		if (!link->is_spare)
			continue;
		link__disconnect(link);
		link->was_reclaimed = true;
	}
	errno = saved_errno;
}

static void unpark_links(void)
{
	if (!is_parked)
		return;
	is_parked = false;
	pg_compiler_barrier();
	disable_timeout(park_timeout, false);
}

void link_park(const List *spare_links)
{
	dlist_iter iter;

	unpark_links();
	if (park_timeout == MAX_TIMEOUTS)
		park_timeout = RegisterTimeout(USER_TIMEOUT, reclaim_spare_links);
	dlist_foreach (iter, &links)
	{
		Link *link = dlist_container(Link, node, iter.cur);

		link->is_spare = list_member_ptr(spare_links, link);
	}
	pg_compiler_barrier();
	is_parked = true;
	enable_timeout_after(park_timeout, PARK_MS);
}

bool link_any_is_parked(void)
{
	return is_parked;
}

bool link_was_reclaimed(Link *link)
{
	unpark_links();
	return link->was_reclaimed;
}

/* ---- receiving ---- */

static Link *find_link(const LinkRecord *record)
{
	dlist_iter iter;

	dlist_foreach (iter, &links)
	{
		Link *link = dlist_container(Link, node, iter.cur);

		if (link->id == record->id && link->peer == record->peer)
			return link;
	}
	return NULL;
}

static void free_message(Message *message)
{
	dlist_delete(&message->node);
	if (message->data != NULL)
		pfree(message->data);
	pfree(message);
}

static Message *incomplete_message(Link *link)
{
	Message *last;

	if (dlist_is_empty(&link->messages))
		return NULL;
	last = dlist_tail_element(Message, node, &link->messages);
	return last->data == NULL || last->filled < last->len ? last : NULL;
}

static Message *complete_message(Link *link)
{
	Message *first;

	if (dlist_is_empty(&link->messages))
		return NULL;
	first = dlist_head_element(Message, node, &link->messages);
	return first == incomplete_message(link) ? NULL : first;
}

/* Returns where the piece belongs, or NULL if it fits no message. */
static char *place_piece(Link *link, const LinkRecord *record)
{
	Message *message = incomplete_message(link);

	if (record->kind == LINK_FIRST || record->kind == LINK_LAST)
	{
		if (record->value >= MaxAllocSize)
			return NULL;
		if (message != NULL)
			free_message(message);
		message = MemoryContextAllocZero(link_context, sizeof(Message));
		dlist_push_tail(&link->messages, &message->node);
		message->len = record->value;
		message->data = MemoryContextAlloc(link_context, message->len + 1);
		message->data[message->len] = '\0';
	}
	if (message == NULL || record->len > message->len - message->filled)
		return NULL;
	message->filled += record->len;
	link->credit_owed += sizeof(*record) + record->len;
	return message->data + message->filled - record->len;
}

static void return_credit(void)
{
	dlist_iter iter;

	dlist_foreach (iter, &links)
	{
		Link *link = dlist_container(Link, node, iter.cur);

		if (link->credit_owed < CREDIT_BYTES_MIN || link->loss != 0)
			continue;
		if (write_record(link, LINK_CREDIT, link->credit_owed, NULL, 0))
			link->credit_owed = 0;
		push_records(link);
	}
}

char *link__take_record(Link *link, const LinkRecord *record)
{
	char *place = NULL;

	if (record->kind == LINK_CREDIT)
		link->credit += record->value;
	else if (record->kind == LINK_CHECKED)
	{
		link->awaits_check = false;
		link->has_passed_check = record->value != 0;
	}
	else if (record->kind == LINK_CLOSE)
		link->loss = record->value == LINK_NO_BRANCH ? LINK_NO_BRANCH : LINK_LOST;
	else if ((place = place_piece(link, record)) == NULL)
		link->loss = LINK_LOST;
	return place;
}

static void read_relayed_record(const LinkRecord *record)
{
	Link *link = find_link(record);
	uint32 first_repeated = 0;
	void *place = NULL;

	if (link != NULL && link->loss == 0)
	{
		if (record->kind == LINK_MOVE && record->len == sizeof(first_repeated))
			place = &first_repeated;
		else if (link->direct.skip_count > 0)
			link->direct.skip_count--;
		else
			place = link__take_record(link, record);
	}
	link_port_read(my_port(), LINK_IN, record, place);
	if (place == &first_repeated)
		link__follow_move(link, record->value, first_repeated);
}

static void read_records(void)
{
	LinkRecord record;
	dlist_iter iter;

	unpark_links();
	while (link_port_peek(my_port(), LINK_IN, &record))
		read_relayed_record(&record);
	dlist_foreach (iter, &links)
		link__read_channel(dlist_container(Link, node, iter.cur));
	return_credit();
}

static void wait_for_records(Link *link, uint64 ms)
{
	if (link->direct.channel == NULL || link->slot != NULL)
		channels_wait((long) Min(ms, POLL_MS), link__wait_event);
	else if (!link__move_if_silent(link))
		channels_wait_for_shared((long) Min(ms, CHANNEL_POLL_MS), link__wait_event);
}

bool link_is_lost(Link *link)
{
	unpark_links();
	if (link->direct.channel != NULL)
		link->direct.channel->is_readable = true;
	read_records();
	return link_was_lost(link);
}

LinkResult link_receive(Link *link, StringInfo into, int timeout_ms)
{
	uint64 deadline_ms = monotonic_ms() + timeout_ms;
	Message *message;

	for (read_records(); (message = complete_message(link)) == NULL; read_records())
	{
		uint64 now_ms = monotonic_ms();

		if (link_was_lost(link))
			return link->loss == LINK_NO_BRANCH ? LINK_WAS_REFUSED : LINK_WAS_LOST;
		CHECK_FOR_INTERRUPTS();
		if (now_ms >= deadline_ms)
			return LINK_TIMED_OUT;
		wait_for_records(link, deadline_ms - now_ms);
	}
	appendBinaryStringInfo(into, message->data, (int) message->len);
	free_message(message);
	link->messages_received++;
	return LINK_RECEIVED;
}

char *link_poll(Link *link, Size *len)
{
	Message *message;
	char *data;

	if (complete_message(link) == NULL)
		read_records();
	message = complete_message(link);
	if (message == NULL)
		return NULL;
	data = message->data;
	*len = message->len;
	message->data = NULL;
	free_message(message);
	return data;
}

/* ---- sending ---- */

/*
 * A quiet caller cannot read credit, so its short message may exceed the window. It also needs the
 * relay, because it awaits no answer and would not notice a failed channel.
 */
static bool send_record(Link *link, LinkRecordKind kind, uint32 value, const void *payload,
						Size len, bool quiet)
{
	uint64 deadline_ms = 0;

	if (quiet)
		link__move(link);
	while (!link_was_lost(link))
	{
		if ((quiet || link->credit > 0) && write_record(link, kind, value, payload, len))
			return true;
		push_records(link);
		if (quiet && deadline_ms == 0)
			deadline_ms = monotonic_ms() + QUIET_WAIT_MS;
		else if (quiet && monotonic_ms() >= deadline_ms)
			link__disconnect(link);
		else if (!quiet)
		{
			bool had_credit = link->credit > 0;

			CHECK_FOR_INTERRUPTS();
			read_records();
			if (!had_credit && link->credit > 0)
				continue;
		}
		if (link->loss == 0)
			wait_for_records(link, POLL_MS);
	}
	return false;
}

static uint32 count_branches(void)
{
	uint32 count = 0;
	dlist_iter iter;

	dlist_foreach (iter, &links)
	{
		const Link *link = dlist_container(Link, node, iter.cur);

		count += link->messages_received > 0 && link->loss == 0;
	}
	return count;
}

bool link__has_others(void)
{
	dlist_iter iter;

	dlist_foreach (iter, &links)
	{
		const Link *link = dlist_container(Link, node, iter.cur);

		if (link->announced && link->loss == 0)
			return true;
	}
	return false;
}

static void announce_link(Link *link, bool quiet)
{
	link->other_branches = link->is_urgent ? RAFT_MEMBERS_MAX : count_branches();
	if (!quiet && link->open.lane == 0 && link->loss == 0)
		link__choose_channel(link);
	link->announced =
		send_record(link, LINK_OPEN, link->other_branches, &link->open,
					link->open.lane != 0 ? sizeof(LinkOpen) : offsetof(LinkOpen, purpose), quiet);
}

static void send_message(Link *link, const char *data, Size len, bool quiet)
{
	Size sent = 0;

	unpark_links();
	if (link->slot == NULL && !link->announced)
		announce_link(link, quiet);
	do
	{
		Size piece = Min(len - sent, LINK_PIECE_BYTES);

		if (!send_record(link, sent == 0 ? LINK_FIRST : LINK_MORE, (uint32) len, data + sent, piece,
						 quiet))
			return;
		link->credit -= (int64) (sizeof(LinkRecord) + piece);
		sent += piece;
	} while (sent < len);
	link->messages_sent++;
	push_records(link);
	if (link->slot != NULL || link->open.purpose == LINK_OFFERS_CHANNEL)
		return;
	if (link->open.lane == 0)
		link__count_relayed();
	if (worker_own_kind() != WORKER_STATISTICS)
		(void) pg_atomic_fetch_add_u64(&link_shared->requests, 1);
}

void link_send(Link *link, const char *data, Size len)
{
	send_message(link, data, len, false);
}

void link_send_quietly(Link *link, const char *data, Size len)
{
	send_message(link, data, len, true);
}

void link_expect_one_request(Link *link)
{
	if (!link->announced)
		link->open.purpose = LINK_HAS_ONE_REQUEST;
}

bool link_excludes_conflicts(Link *link, NdGroupId group, const void *entry, Size len)
{
	unpark_links();
	link__move(link);
	link->awaits_check = true;
	if (send_record(link, LINK_CHECK, group, entry, len, false))
		link__wake_relay();
	while (!link_is_lost(link) && link->awaits_check)
	{
		CHECK_FOR_INTERRUPTS();
		wait_for_records(link, POLL_MS);
	}
	return !link->awaits_check && link->has_passed_check;
}

void link_cancel(Link *link)
{
	unpark_links();
	if (link->announced && send_record(link, LINK_CANCEL, link->messages_sent, NULL, 0, true))
		link__wake_relay();
}

/* ---- opening and closing ---- */

/* This runs after the abort callbacks, which may still use their links. */
static void disconnect_at_exit(int code, Datum arg)
{
	dlist_iter iter;

	unpark_links();
	dlist_foreach (iter, &links)
	{
		link__close_directly(dlist_container(Link, node, iter.cur));
		link__disconnect(dlist_container(Link, node, iter.cur));
	}
}

Link *link__add(NdNodeId peer, uint64 id)
{
	MemoryContext caller;
	Link *link;

	unpark_links();
	if (link_context == NULL)
	{
		link__wait_event = pg_wait_event("NodedbRemoteRows");
		link_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb links", ALLOCSET_DEFAULT_SIZES);
		on_shmem_exit(disconnect_at_exit, (Datum) 0);
	}
	if (link_count == LINKS_PER_PROCESS_MAX)
		elog(ERROR, "too many links to other nodes");
	link = MemoryContextAlloc(link_context, sizeof(Link));
	*link = (Link){.peer = peer, .id = id, .credit = LINK_WINDOW_BYTES};
	caller = MemoryContextSwitchTo(link_context);
	initStringInfo(&link->direct.kept);
	MemoryContextSwitchTo(caller);
	dlist_init(&link->messages);
	dlist_push_tail(&links, &link->node);
	link_count++;
	return link;
}

Link *link_open(NdNodeId node, int wait_ms, bool is_urgent)
{
	LinkOpen open = {.database = databases_current_id(),
					 .pid =
						 MyProc->lockGroupLeader != NULL ? MyProc->lockGroupLeader->pid : MyProcPid,
					 .timeout_ms = (uint32) wait_ms};
	Link *link = link__add(node, link_new_id());

	link->open = open;
	link->is_urgent = is_urgent;
	return link;
}

void link_close(Link *link)
{
	unpark_links();
	link__close_directly(link);
	link__disconnect(link);
	while (!dlist_is_empty(&link->messages))
		free_message(dlist_head_element(Message, node, &link->messages));
	dlist_delete(&link->node);
	link_count--;
	pfree(link->direct.kept.data);
	pfree(link);
}
