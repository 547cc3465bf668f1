/*
 * link.c: a process's ends of its links (link.h). It cuts messages into records for the raft worker
 * (raft_worker/link_relay.c), and reassembles those that arrive.
 *
 * Invariants:
 * 1. A process that waits reads the records of all its links and returns their credit. Two ends
 *    that both send a large message therefore do not block each other.
 * 2. The outgoing ring always has room for a LINK_CLOSE for every link that the raft worker knows.
 * 3. A record is consumed only after the memory for it has been allocated.
 * 4. While links are parked, only the timer's signal handler touches the links and the rings.
 */
#include "link.h"

#include "state/member/databases.h"
#include "state/worker/workers.h"
#include "link_port.h"
#include "shmem.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "lib/ilist.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/memutils.h"
#include "utils/timeout.h"

#define CREDIT_BYTES_MIN (LINK_WINDOW_BYTES / 4)
#define POLL_MS 1000	   /* notices a raft worker that has exited */
#define QUIET_WAIT_MS 2000 /* for room in the ring, while interrupts cannot be served */
#define PARK_MS 1000
#define LINK_COUNTER_BITS 40 /* of an ID; the node's incarnation is in the others */

typedef struct Message
{
	dlist_node node;
	char *data;
	Size len;
	Size filled;
} Message;

struct Link
{
	dlist_node node;
	NdNodeId peer;
	uint64 id;
	LinkOpen open;
	bool (*has_ended)(void); /* set only at a branch's end */
	bool announced;			 /* the raft worker must be told when the coordinator closes it */
	bool has_branch;		 /* a message has arrived */
	bool awaits_check;
	bool has_passed_check;
	bool is_urgent;
	bool is_spare;
	bool was_reclaimed;
	LinkLoss loss; /* 0 while the link works */
	int64 credit;  /* bytes that may be sent now */
	uint32 credit_owed;
	uint32 messages_sent;
	dlist_head messages; /* received; only the last one can be incomplete */
};

static MemoryContext link_context =
	NULL; /* process life: a link outlives its transaction's memory */
static dlist_head links = DLIST_STATIC_INIT(links);
static int link_count = 0;
static uint32 wait_event;
static volatile sig_atomic_t is_parked = false;
static TimeoutId park_timeout = MAX_TIMEOUTS; /* not registered yet */

static int my_port(void)
{
	return pg_procno(MyProc);
}

bool link_was_lost(Link *link)
{
	if (link->loss == 0 &&
		(nodedb_shared->raft_pid == 0 || (link->has_ended != NULL && link->has_ended())))
		link->loss = LINK_LOST;
	return link->loss != 0;
}

static bool write_record(Link *link, LinkRecordKind kind, uint32 value, const void *payload,
						 Size len)
{
	LinkRecord record = {.id = link->id,
						 .peer = link->peer,
						 .value = value,
						 .len = (uint16) len,
						 .kind = (uint8) kind,
						 .from_branch = link->has_ended != NULL};

	return link_port_write(my_port(), LINK_OUT, &record, payload,
						   kind == LINK_CLOSE ? 0 : link_count * sizeof(LinkRecord));
}

static void wake_relay(void)
{
	link_port_wake_reader(my_port(), LINK_OUT);
}

static void disconnect_link(Link *link)
{
	if (link->announced)
	{
		(void) write_record(link, LINK_CLOSE, LINK_LOST, NULL, 0);
		wake_relay();
	}
	link->announced = false;
	if (link->loss == 0)
		link->loss = LINK_LOST;
}

/* ---- parking ---- */

/* This is a signal handler. It only copies to the ring and sets a latch. */
static void reclaim_spare_links(void)
{
	dlist_iter iter;

	if (!is_parked)
		return;
	dlist_foreach (iter, &links)
	{
		Link *link = dlist_container(Link, node, iter.cur);

		if (!link->is_spare)
			continue;
		disconnect_link(link);
		link->was_reclaimed = true;
	}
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

	if (record->kind == LINK_FIRST)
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
		wake_relay();
	}
}

static void read_records(void)
{
	LinkRecord record;

	unpark_links();
	while (link_port_peek(my_port(), LINK_IN, &record))
	{
		Link *link = find_link(&record);
		char *place = NULL;

		if (link != NULL && link->loss == 0)
		{
			if (record.kind == LINK_CREDIT)
				link->credit += record.value;
			else if (record.kind == LINK_CHECKED)
			{
				link->awaits_check = false;
				link->has_passed_check = record.value != 0;
			}
			else if (record.kind == LINK_CLOSE)
				link->loss = record.value == LINK_NO_BRANCH ? LINK_NO_BRANCH : LINK_LOST;
			else if ((place = place_piece(link, &record)) == NULL)
				link->loss = LINK_LOST;
		}
		link_port_read(my_port(), LINK_IN, &record, place);
	}
	return_credit();
}

static void wait_for_relay(void)
{
	latch_wait(POLL_MS, wait_event);
}

bool link_is_lost(Link *link)
{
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
		latch_wait((long) Min(POLL_MS, deadline_ms - now_ms), wait_event);
	}
	appendBinaryStringInfo(into, message->data, (int) message->len);
	free_message(message);
	link->has_branch = true;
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

/* A quiet caller cannot read credit, so its short message may exceed the window. */
static bool send_record(Link *link, LinkRecordKind kind, uint32 value, const void *payload,
						Size len, bool quiet)
{
	uint64 deadline_ms = 0;

	while (!link_was_lost(link))
	{
		if ((quiet || link->credit > 0) && write_record(link, kind, value, payload, len))
			return true;
		wake_relay();
		if (quiet && deadline_ms == 0)
			deadline_ms = monotonic_ms() + QUIET_WAIT_MS;
		else if (quiet && monotonic_ms() >= deadline_ms)
			disconnect_link(link);
		else if (!quiet)
		{
			bool had_credit = link->credit > 0;

			CHECK_FOR_INTERRUPTS();
			read_records();
			if (!had_credit && link->credit > 0)
				continue;
		}
		if (link->loss == 0)
			wait_for_relay();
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

		count += link->has_branch && link->loss == 0;
	}
	return count;
}

static void send_message(Link *link, const char *data, Size len, bool quiet)
{
	Size sent = 0;

	unpark_links();
	if (link->has_ended == NULL && !link->announced)
		link->announced =
			send_record(link, LINK_OPEN, link->is_urgent ? RAFT_MEMBERS_MAX : count_branches(),
						&link->open, sizeof(LinkOpen), quiet);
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
	wake_relay();
	if (link->has_ended == NULL && worker_own_kind() != WORKER_STATISTICS)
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

bool link_excludes_conflicts(Link *link, NdGroupId group, const void *entry, Size len)
{
	unpark_links();
	link->awaits_check = true;
	if (send_record(link, LINK_CHECK, group, entry, len, false))
		wake_relay();
	while (!link_is_lost(link) && link->awaits_check)
	{
		CHECK_FOR_INTERRUPTS();
		wait_for_relay();
	}
	return !link->awaits_check && link->has_passed_check;
}

void link_cancel(Link *link)
{
	unpark_links();
	if (link->announced && send_record(link, LINK_CANCEL, link->messages_sent, NULL, 0, true))
		wake_relay();
}

/* ---- opening and closing ---- */

/* This runs after the abort callbacks, which may still use their links. */
static void disconnect_at_exit(int code, Datum arg)
{
	dlist_iter iter;

	unpark_links();
	dlist_foreach (iter, &links)
		disconnect_link(dlist_container(Link, node, iter.cur));
}

static Link *add_link(NdNodeId peer, uint64 id)
{
	Link *link;

	unpark_links();
	if (link_context == NULL)
	{
		wait_event = pg_wait_event("NodedbRemoteRows");
		link_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb links", ALLOCSET_DEFAULT_SIZES);
		on_shmem_exit(disconnect_at_exit, (Datum) 0);
	}
	if (link_count == LINKS_PER_PROCESS_MAX)
		elog(ERROR, "too many links to other nodes");
	link = MemoryContextAlloc(link_context, sizeof(Link));
	*link = (Link){.peer = peer, .id = id, .credit = LINK_WINDOW_BYTES};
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
	uint64 counter = pg_atomic_add_fetch_u64(&link_shared->links_opened, 1);
	Link *link =
		add_link(node, ((uint64) nodedb_shared->incarnation << LINK_COUNTER_BITS) + counter);

	link->open = open;
	link->is_urgent = is_urgent;
	return link;
}

Link *link_accept(NdNodeId node, uint64 id, bool (*has_ended)(void))
{
	Link *link = add_link(node, id);

	link->has_ended = has_ended;
	return link;
}

void link_close(Link *link)
{
	unpark_links();
	disconnect_link(link);
	while (!dlist_is_empty(&link->messages))
		free_message(dlist_head_element(Message, node, &link->messages));
	dlist_delete(&link->node);
	link_count--;
	pfree(link);
}
