/*
 * link_relay.c: relays the records of links, and detects lost links (link_relay.h).
 *
 * Nothing is retransmitted. The driver may drop any message, so a link is lost if:
 * - a record arrives with an unexpected sequence number. Idle links send pings, which reveal that
 *   their last record was dropped.
 * - the other node does not know the link, because it has restarted, or because a LINK_OPEN or a
 *   LINK_CLOSE was dropped. That node answers every record with LINK_CLOSE.
 * - the other node is disconnected or silent, or the process at either end exits.
 *
 * A link on a channel is unknown here until it moves (remote/link_direct.c). Its branch's node ends
 * it under the same conditions, and sends LINK_INQUIRE instead of pings.
 *
 * Invariants:
 * 1. A process receives a prefix of the records that the other end has sent.
 * 2. The queues hold about LINK_WINDOW_BYTES for each link and direction at most.
 * 3. At most PEER_WINDOW_BYTES are in transit to one node, so Raft's frames never queue behind more.
 *    The byte counts are cumulative, so a dropped message does not shrink the window.
 */
#include "link_relay.h"

#include "branch_pool.h"
#include "lane_keeper.h"
#include "lane_peers.h"
#include "node/conflicts.h"
#include "node/messages.h"
#include "scale/remote/lanes.h"
#include "util/hash_table.h"
#include "util/monotonic.h"
#include "worker.h"

#include "lib/ilist.h"
#include "utils/memutils.h"

#define PEER_WINDOW_BYTES (1 << 20)
#define MESSAGE_BYTES (64 << 10)
#define CHECK_MS 100
#define PING_MS 400
#define SILENCE_MS 10000 /* of a node that is connected, but does not answer pings */

/* Precedes the records of a message between two nodes. */
typedef struct RelayHeader
{
	uint8 format;
	uint8 wants_ack;
	uint8 unused[6];
	uint64 sent;  /* the bytes of all records to this node, up to the end of this message */
	uint64 acked; /* `sent` of the last message from this node */
} RelayHeader;

StaticAssertDecl(sizeof(RelayHeader) == 24, "this is a wire format");

typedef struct Queued
{
	dlist_node node;
	LinkRecord record;
	char payload[FLEXIBLE_ARRAY_MEMBER];
} Queued;

typedef struct Peer
{
	dlist_node node;
	NdNodeId id;
	dlist_head queue;
	uint64 sent;
	uint64 acked;
	uint64 received;
	uint64 received_acked;
	bool must_ack;
	bool wants_ack;
	int links;
	uint64 heard_ms; /* or when the first link was opened */
} Peer;

typedef struct LinkKey
{
	uint64 id;
	NdNodeId peer;
	uint32 at_branch; /* this node has the branch, not the coordinator */
} LinkKey;

typedef struct RelayLink
{
	LinkKey key;
	LinkOpen open;
	Peer *peer;
	uint32 sent; /* the next sequence numbers */
	uint32 received;
	uint64 sent_ms;
	dlist_head inbox;		 /* records that the process's ring has not taken yet */
	dlist_node backlog_node; /* in `backlog` while the inbox is not empty */

	int port;  /* at the coordinator, like the next */
	bool lost; /* the link is kept until the coordinator closes it */

	PooledBranch *branch;	 /* at the branch, like all that follow */
	dlist_node waiting_node; /* in `waiting` while `branch` is NULL */
	uint32 other_branches;
	uint64 opened_ms;
	uint32 canceled;
} RelayLink;

static MemoryContext relay_context; /* process life */
static HTAB *links;
static dlist_head peers = DLIST_STATIC_INIT(peers);
static dlist_head backlog = DLIST_STATIC_INIT(backlog);
static dlist_head waiting = DLIST_STATIC_INIT(waiting);
static bool active = false;	 /* there may be links, queued records or branch processes */
static bool assigns = false; /* a link has started to wait */
static uint64 clock_ms;
static uint64 check_ms = 0;
static uint64 assigned_ms = 0;
static uint64 inquire_ms = 0;
static uint64 publish_ms = 0; /* 0: there has never been a link */

/* ---- queues ---- */

static void enqueue_record(dlist_head *queue, const LinkRecord *record, const void *payload)
{
	Queued *queued = MemoryContextAlloc(relay_context, offsetof(Queued, payload) + record->len);

	queued->record = *record;
	Assert(payload != NULL || record->len == 0);
	if (payload != NULL)
		memcpy(queued->payload, payload, record->len);
	dlist_push_tail(queue, &queued->node);
}

static void drop_first_record(dlist_head *queue)
{
	pfree(dlist_container(Queued, node, dlist_pop_head_node(queue)));
}

static Peer *find_peer(NdNodeId id)
{
	dlist_iter iter;
	Peer *peer;

	dlist_foreach (iter, &peers)
		if (dlist_container(Peer, node, iter.cur)->id == id)
			return dlist_container(Peer, node, iter.cur);
	peer = MemoryContextAllocZero(relay_context, sizeof(Peer));
	peer->id = id;
	dlist_init(&peer->queue);
	dlist_push_tail(&peers, &peer->node);
	return peer;
}

static bool is_connected(const Peer *peer)
{
	return rw.transport != NULL && rw.transport->ops->connected(rw.transport, peer->id);
}

/* Returns false if there was nothing to send, or no room in the window. */
static bool send_one_message(Peer *peer)
{
	static uint8 message[MESSAGE_BYTES + sizeof(LinkRecord) + LINK_PIECE_BYTES];
	RelayHeader header = {.format = LINK_FORMAT, .wants_ack = peer->wants_ack};
	Size len = sizeof(header);

	while (!dlist_is_empty(&peer->queue) && len < MESSAGE_BYTES &&
		   peer->sent - peer->acked < PEER_WINDOW_BYTES)
	{
		const Queued *queued = dlist_head_element(Queued, node, &peer->queue);
		Size size = sizeof(LinkRecord) + queued->record.len;

		memcpy(message + len, &queued->record, sizeof(LinkRecord));
		memcpy(message + len + sizeof(LinkRecord), queued->payload, queued->record.len);
		len += size;
		peer->sent += size;
		drop_first_record(&peer->queue);
	}
	if (len == sizeof(header) && !peer->must_ack && !peer->wants_ack)
		return false;
	header.sent = peer->sent;
	header.acked = peer->received_acked = peer->received;
	peer->must_ack = peer->wants_ack = false;
	memcpy(message, &header, sizeof(header));
	if (!node_message_send(rw.node, peer->id, WIRE_SERVICE_BRANCHES, message, len))
	{
		peer->acked = peer->sent;
		check_ms = 0;
	}
	return true;
}

static void send_record(RelayLink *link, LinkRecord record, const void *payload)
{
	record.id = link->key.id;
	record.from_branch = (uint8) link->key.at_branch;
	record.sequence = link->sent++;
	link->sent_ms = clock_ms;
	enqueue_record(&link->peer->queue, &record, payload);
}

static bool write_to_process(const RelayLink *link, const LinkRecord *record, const void *payload)
{
	int port = link->port;
	bool written;

	if (link->key.at_branch)
		port = link->branch == NULL ? -1 : branch_pool_port(link->branch);
	if (port < 0)
		return false;
	written = link_port_write(port, LINK_IN, record, payload, 0);
	/* A full ring may hold only the records of an earlier link, which no process is reading. */
	link_port_wake_reader(port, LINK_IN);
	return written;
}

static void deliver_record(RelayLink *link, const LinkRecord *record, const void *payload)
{
	if (dlist_is_empty(&link->inbox))
	{
		if (write_to_process(link, record, payload))
			return;
		dlist_push_tail(&backlog, &link->backlog_node);
	}
	enqueue_record(&link->inbox, record, payload);
}

static void deliver_backlog(void)
{
	dlist_mutable_iter iter;

	dlist_foreach_modify (iter, &backlog)
	{
		RelayLink *link = dlist_container(RelayLink, backlog_node, iter.cur);

		while (!dlist_is_empty(&link->inbox))
		{
			const Queued *queued = dlist_head_element(Queued, node, &link->inbox);

			if (!write_to_process(link, &queued->record, queued->payload))
				break;
			drop_first_record(&link->inbox);
		}
		if (dlist_is_empty(&link->inbox))
			dlist_delete(&link->backlog_node);
	}
}

/* ---- links ---- */

static RelayLink *add_link(const LinkKey *key)
{
	RelayLink *link = hash_search(links, key, HASH_ENTER, NULL);

	*link = (RelayLink){.key = *key, .peer = find_peer(key->peer), .sent_ms = clock_ms};
	dlist_init(&link->inbox);
	if (link->peer->links++ == 0)
		link->peer->heard_ms = clock_ms;
	return link;
}

static void remove_link(RelayLink *link)
{
	if (!dlist_is_empty(&link->inbox))
		dlist_delete(&link->backlog_node);
	while (!dlist_is_empty(&link->inbox))
		drop_first_record(&link->inbox);
	if (link->branch != NULL)
		branch_pool_release(link->branch, clock_ms);
	else if (link->key.at_branch)
		dlist_delete(&link->waiting_node);
	link->peer->links--;
	(void) hash_search(links, &link->key, HASH_REMOVE, NULL);
}

static void end_link_here(RelayLink *link, uint32 loss)
{
	LinkRecord record = {
		.id = link->key.id, .peer = link->key.peer, .kind = LINK_CLOSE, .value = loss};

	if (link->key.at_branch)
	{
		remove_link(link);
		return;
	}
	link->lost = true;
	deliver_record(link, &record, NULL);
}

static void lose_link(RelayLink *link, LinkLoss loss)
{
	send_record(link, (LinkRecord){.kind = LINK_CLOSE, .value = loss}, NULL);
	end_link_here(link, loss);
}

static void lose_link_of_branch(void *link)
{
	lose_link(link, LINK_LOST);
}

/* ---- records of this node's processes ---- */

static void read_port(int port)
{
	LinkRecord record;
	char payload[LINK_PIECE_BYTES];

	active = true;
	clock_ms = monotonic_ms();
	while (link_port_peek(port, LINK_OUT, &record))
	{
		LinkKey key = {record.id, record.peer, record.from_branch};
		RelayLink *link =
			record.kind == LINK_OPEN ? add_link(&key) : hash_search(links, &key, HASH_FIND, NULL);

		link_port_read(port, LINK_OUT, &record, payload);
		if (link == NULL && record.kind == LINK_CLOSE)
			enqueue_record(&find_peer(record.peer)->queue, &record, payload);
		if (link == NULL)
			continue;
		if (record.kind == LINK_OPEN)
			memcpy(&link->open, payload, record.len);
		if (record.kind == LINK_FIRST && !record.from_branch &&
			link->open.purpose != LINK_OFFERS_CHANNEL)
			(void) pg_atomic_fetch_add_u64(&link_shared->relayed_requests, 1);
		link->port = port;
		if (!link->lost && !is_connected(link->peer))
		{
			end_link_here(link, LINK_LOST);
			if (record.from_branch)
				continue;
		}
		if (!link->lost)
			send_record(link, record, payload);
		if (record.kind == LINK_CLOSE)
			remove_link(link);
	}
}

/* ---- records of other nodes ---- */

/* Returns false if the link is refused. */
static bool accept_link(const LinkKey *key, const LinkRecord *record, const uint8 *payload)
{
	RelayLink *link;

	if ((record->len != sizeof(LinkOpen) && record->len != offsetof(LinkOpen, purpose)) ||
		!link_can_serve())
		return false;
	link = add_link(key);
	memcpy(&link->open, payload, record->len);
	link->other_branches = record->value;
	link->received = 1;
	link->opened_ms = clock_ms;
	if (link->open.lane != 0 && link->open.purpose != LINK_OFFERS_CHANNEL)
	{
		link->branch =
			branch_pool_take_over(key->peer, key->id, &link->open, link, &link->opened_ms);
		link->open.lane = 0;
	}
	if (link->branch != NULL)
		return true;
	/* A new lane shortens the queue, because its node's sessions then wait for it instead. */
	if (link->open.lane != 0)
		dlist_push_head(&waiting, &link->waiting_node);
	else
		dlist_push_tail(&waiting, &link->waiting_node);
	assigns = true;
	if (link->open.purpose == LINK_RESUMES)
		lose_link(link, LINK_LOST);
	return true;
}

static void receive_for_unknown_link(Peer *peer, const LinkKey *key, const LinkRecord *record,
									 const uint8 *payload)
{
	LinkRecord refusal = {.id = record->id,
						  .kind = LINK_CLOSE,
						  .value = LINK_LOST,
						  .from_branch = (uint8) key->at_branch};

	if ((record->kind == LINK_OPEN && key->at_branch && accept_link(key, record, payload)) ||
		(record->kind == LINK_INQUIRE && lanes_have_link(record->id)))
		return;
	if (record->kind != LINK_CLOSE)
		enqueue_record(&peer->queue, &refusal, NULL);
	else if (key->at_branch)
		branch_pool_end_direct(peer->id, record->id);
}

static void receive_record(Peer *peer, const LinkRecord *record, const uint8 *payload)
{
	LinkKey key = {record->id, peer->id, !record->from_branch};
	RelayLink *link = hash_search(links, &key, HASH_FIND, NULL);

	if (link == NULL || link->lost || record->kind == LINK_INQUIRE)
		receive_for_unknown_link(peer, &key, record, payload);
	else if (record->kind == LINK_CLOSE)
		end_link_here(link, record->value);
	else if (record->sequence != link->received++)
		lose_link(link, LINK_LOST);
	else if (record->kind == LINK_CANCEL)
	{
		link->canceled = record->value;
		if (link->branch != NULL)
			branch_pool_cancel(link->branch, record->value);
	}
	else if (record->kind == LINK_CHECK)
		send_record(link,
					(LinkRecord){.kind = LINK_CHECKED,
								 .value = node_excludes_conflicts(rw.node, record->value, payload,
																  record->len)},
					NULL);
	else if (record->kind != LINK_PING)
		deliver_record(link, record, payload);
}

static void receive_message(void *ctx, NdNodeId from, const uint8_t *bytes, size_t len)
{
	RelayHeader header;
	LinkRecord record;
	Peer *peer;

	if (len < sizeof(header) || bytes[0] != LINK_FORMAT)
		return;
	memcpy(&header, bytes, sizeof(header));
	active = true;
	peer = find_peer(from);
	peer->heard_ms = clock_ms = monotonic_ms();
	if (header.acked > peer->acked && header.acked <= peer->sent)
		peer->acked = header.acked;
	peer->received = header.sent;
	peer->must_ack |=
		header.wants_ack || peer->received - peer->received_acked >= PEER_WINDOW_BYTES / 4;
	for (Size at = sizeof(header); len - at >= sizeof(record); at += record.len)
	{
		memcpy(&record, bytes + at, sizeof(record));
		at += sizeof(record);
		if (record.len > LINK_PIECE_BYTES || record.len > len - at)
			return;
		record.peer = from;
		receive_record(peer, &record, bytes + at);
	}
}

/* ---- the turn ---- */

static void assign_branches(void)
{
	dlist_mutable_iter iter;

	/* Set this first, or a branch that finishes during the pass would not report it. */
	(void) pg_atomic_exchange_u32(&link_shared->links_wait, 1);
	branch_pool_begin_pass(clock_ms);
	dlist_foreach_modify (iter, &waiting)
	{
		RelayLink *link = dlist_container(RelayLink, waiting_node, iter.cur);
		bool is_refused =
			link->open.lane != 0 && !branch_pool_grant_lane(link->key.peer, link->open.database);

		if (!is_refused)
			link->branch = branch_pool_assign(link->key.peer, link->key.id, &link->open,
											  link->other_branches, link->opened_ms, link);
		if (link->branch != NULL)
		{
			dlist_delete(&link->waiting_node);
			if (link->canceled != 0)
				branch_pool_cancel(link->branch, link->canceled);
		}
		else if (is_refused || clock_ms >= link->opened_ms + link->open.timeout_ms)
			lose_link(link, LINK_NO_BRANCH);
	}
	pg_atomic_write_u32(&link_shared->links_wait, !dlist_is_empty(&waiting));
	assigns = false;
	assigned_ms = clock_ms;
}

/* Returns false if there are no links and no queued records. */
static bool check_links(void)
{
	bool any = false;
	HASH_SEQ_STATUS scan;
	RelayLink *link;
	dlist_iter iter;

	hash_seq_init(&scan, links);
	while ((link = hash_seq_search(&scan)) != NULL)
	{
		any = true;
		if (link->lost)
			continue;
		if (!is_connected(link->peer) || clock_ms >= link->peer->heard_ms + SILENCE_MS ||
			(link->key.at_branch && !link_can_serve()))
			lose_link(link, LINK_LOST);
		else if (clock_ms >= link->sent_ms + PING_MS)
			send_record(link, (LinkRecord){.kind = LINK_PING}, NULL);
	}
	dlist_foreach (iter, &peers)
	{
		Peer *peer = dlist_container(Peer, node, iter.cur);

		if (!is_connected(peer))
			peer->acked = peer->sent;
		peer->wants_ack = peer->sent - peer->acked >= PEER_WINDOW_BYTES;
		any |= !dlist_is_empty(&peer->queue);
	}
	return any;
}

static void check_direct_links(void)
{
	bool inquires = clock_ms >= inquire_ms;

	if (inquires)
		inquire_ms = clock_ms + PING_MS;
	for (DirectLinkScan scan = {0}; branch_pool_next_direct(&scan);)
	{
		Peer *peer = find_peer(scan.node);

		if (!is_connected(peer) || !link_can_serve())
			branch_pool_end_direct(scan.node, scan.link);
		else if (inquires && clock_ms >= scan.opened_ms + CHECK_MS)
			enqueue_record(
				&peer->queue,
				&(LinkRecord){.id = scan.link, .kind = LINK_INQUIRE, .from_branch = true}, NULL);
	}
}

void link_relay_turn(uint64 now_ms)
{
	bool pool_changed;
	dlist_iter iter;

	link_port_visit_written(read_port);
	lane_keeper_turn(now_ms);
	if ((active || publish_ms != 0) && now_ms >= publish_ms)
	{
		publish_ms = now_ms + TICK_MS;
		lane_peers_publish();
	}
	if (!active)
		return;
	clock_ms = Max(clock_ms, now_ms);
	pool_changed = pg_atomic_read_u32(&link_shared->pool_changed) != 0 &&
				   pg_atomic_exchange_u32(&link_shared->pool_changed, 0) != 0;
	if (clock_ms >= check_ms)
	{
		check_ms = clock_ms + CHECK_MS;
		active = branch_pool_reap(clock_ms, lose_link_of_branch);
		check_direct_links();
		active |= check_links();
	}
	else if (pool_changed)
		(void) branch_pool_reap(clock_ms, lose_link_of_branch);
	if ((assigns || pg_atomic_read_u32(&link_shared->links_wait) != 0) &&
		(assigns || pool_changed || clock_ms >= assigned_ms + TICK_MS))
		assign_branches();
	deliver_backlog();
	dlist_foreach (iter, &peers)
		while (send_one_message(dlist_container(Peer, node, iter.cur)))
			continue;
}

uint32 link_relay_count_branches(uint64 opened_before_ms, void (*visit)(NdNodeId node, uint32 pid))
{
	uint32 count = 0;
	HASH_SEQ_STATUS scan;
	const RelayLink *link;

	if (!active)
		return 0;
	hash_seq_init(&scan, links);
	while ((link = hash_seq_search(&scan)) != NULL)
	{
		if (!link->key.at_branch || link->opened_ms >= opened_before_ms)
			continue;
		count++;
		if (visit != NULL)
			visit(link->key.peer, (uint32) link->open.pid);
	}
	for (DirectLinkScan direct = {0}; branch_pool_next_direct(&direct);)
	{
		if (direct.opened_ms >= opened_before_ms)
			continue;
		count++;
		if (visit != NULL)
			visit(direct.node, (uint32) direct.coordinator_pid);
	}
	return count;
}

void link_relay_start(void)
{
	relay_context =
		AllocSetContextCreate(TopMemoryContext, "nodedb link relay", ALLOCSET_DEFAULT_SIZES);
	links =
		hash_table_create("nodedb links", 64, sizeof(LinkKey), sizeof(RelayLink), relay_context);
	lane_keeper_start();
	node_message_set_handler(rw.node, WIRE_SERVICE_BRANCHES, receive_message, NULL);
}
