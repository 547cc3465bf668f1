/*
 * address.c: finds members whose address has changed (address.h).
 *
 * Group 0's configuration holds every member's address, and in each pair the node with the lower ID
 * connects to the other. After a server moves, its peers still try the old address. If the whole
 * cluster moves, no node can reach any other. Each member therefore announces its ID, incarnation
 * and address (a MemberWord) in two ways:
 *
 * - It sends the announcement to the leader of group 0, which updates the configuration.
 * - It sends a one-shot request (transport.h) to every possible address of the members that should
 *   connect to it but have not. The request and the response contain all announcements that their
 *   sender knows, starting with its own.
 *
 * Invariants:
 * 1. An announcement only suggests an address. The handshake verifies which node is there.
 * 2. An announcement never locks a node out. If it differs from the configuration, the two
 *    addresses are tried alternately, and an existing connection stays.
 * 3. The configuration changes only for a member that is connected under its ID and participates.
 *    This excludes copies and rolled-back disks, as far as disk_rollback.c detects them.
 *
 * Failures:
 * - Messages may be lost, delayed or duplicated. They are repeated while a member is absent or the
 *   configuration differs.
 * - If the node crashes before its address is committed, it announces the address again at startup.
 *   If the leader crashes, the next leader has the entry or receives the announcement.
 * - A member that was absent during the change learns the address from the others (WireMembers), or
 *   from the announcement if there are only two members.
 * - A new member that joined with a wrong address has no configuration yet. It announces the
 *   corrected address to the members in its join answer.
 * - If another server now has the old address, the handshake fails on the node or cluster ID.
 * - If two members swap addresses, the configuration may briefly list one address twice.
 * - If two servers claim to be one member, the connected one stays. If neither is connected, both
 *   are tried, and the one that contradicts what its peers remember stops.
 * - If all nodes have moved, each queries the addresses that the administrator configured. One
 *   correct address is enough.
 * - A node that was away when this one joined refuses the request, and gets an introduction
 *   (introduction.c).
 * - A leader of group 0 that runs version 0.1 ignores announcements. The newer nodes still connect,
 *   and the next leader updates the configuration.
 */
#include "address.h"

#include <string.h>

#include "introduction.h"
#include "node_internal.h"

#define QUESTION "words of members 1\n"
#define WISH_FORMAT 1
#define WISH_ADDRESS 0x41 /* "A"; distinct from the types in operate.c */
#define REQUEST_IDS (UINT64_C(1) << 62)
#define ANSWER_MS 2000
#define INTRODUCTIONS_PER_ROUND 16 /* each tries one token at one node */
#define PAUSE_MIN_MS 1000
#define PAUSE_MAX_MS 2000 /* an emptied server must get a call within nodedb.init_wait */
/*
 * How long one address is tried. The limits exceed the transport's shortest and longest connection
 * attempts.
 */
#define TURN_MIN_MS 2000
#define TURN_MAX_MS 16000

/* A detour (transport/detour.h) does not count, because it works with any address. */
static bool has_link(const Node *n, const NodePeer *p)
{
	return p != NULL && p->up &&
		   (n->transport->ops->via == NULL || n->transport->ops->via(n->transport, p->node) == 0);
}

static uint64_t tick_after_ms(const Node *n, uint32_t ms)
{
	return n->tick + 1 + ms / (n->config.tick_ms > 0 ? n->config.tick_ms : 1);
}

/* Look up a member in group 0's configuration, or in the join answer if that is newer. */
static bool find_member(const Node *n, NdNodeId node, WireMember *out)
{
	const RaftMember *m = raft_configuration_find(&n->goal, node);

	if (m != NULL)
		return wire_member_from_raft(m, out) == ND_OK;
	for (uint32_t i = 0; n->highest_seen < n->config.self && i < n->n_seeds; i++)
		if (n->seeds[i].node == node)
		{
			*out = n->seeds[i];
			return true;
		}
	return false;
}

static MemberWord *find_word(const Node *n, NdNodeId node)
{
	for (uint32_t i = 0; i < n->addresses.n_words; i++)
		if (n->addresses.words[i].node == node)
			return (MemberWord *) &n->addresses.words[i];
	return NULL;
}

static void switch_address_source(Node *n, bool by_word, uint32_t ms)
{
	NodeAddresses *a = &n->addresses;

	a->by_word = by_word;
	a->turn_ms = ms < TURN_MIN_MS ? TURN_MIN_MS : ms < TURN_MAX_MS ? ms : TURN_MAX_MS;
	a->turn_tick = tick_after_ms(n, a->turn_ms);
	node__refresh_peers(n);
}

/* ---- message format ---- */

static void put_word(NdBuf *buf, const MemberWord *w)
{
	nd_buf_u32(buf, w->node);
	nd_buf_u32(buf, w->incarnation);
	nd_buf_u64(buf, w->host_id);
	nd_buf_u8(buf, (uint8_t) strlen(w->address));
	nd_buf_bytes(buf, w->address, strlen(w->address));
}

static bool read_word(NdReader *r, MemberWord *w)
{
	const uint8_t *address;
	size_t len;

	memset(w, 0, sizeof(*w));
	w->node = nd_read_u32(r);
	w->incarnation = nd_read_u32(r);
	w->host_id = nd_read_u64(r);
	len = nd_read_u8(r);
	address = len > 0 && len < sizeof(w->address) ? nd_read_bytes(r, len) : NULL;
	if (r->failed || address == NULL || memchr(address, '\0', len) != NULL)
		return false;
	memcpy(w->address, address, len);
	return true;
}

/* Build this node's announcement. Returns false if it has no address or is not a member. */
static bool own_word(const Node *n, MemberWord *w)
{
	WireMember self;

	if (n->addresses.own[0] == '\0' || !find_member(n, n->config.self, &self))
		return false;
	*w = (MemberWord){
		.node = self.node, .incarnation = n->config.incarnation, .host_id = self.host_id};
	memcpy(w->address, n->addresses.own, sizeof(w->address));
	return true;
}

static bool put_words(const Node *n, NdBuf *buf)
{
	MemberWord own;

	if (!own_word(n, &own))
		return false;
	nd_buf_bytes(buf, QUESTION, strlen(QUESTION));
	put_word(buf, &own);
	for (uint32_t i = 0; i < n->addresses.n_words; i++)
		put_word(buf, &n->addresses.words[i]);
	return !buf->failed;
}

/* ---- received announcements ---- */

static void report_duplicate_node(Node *n, const MemberWord *w)
{
	if (n->addresses.twin_told ||
		(w->incarnation == n->config.incarnation && strcmp(w->address, n->addresses.own) == 0))
		return;
	n->addresses.twin_told = true;
	node__log(n, 2,
			  "the server at %s and this server both claim to be node %u; check whether one is a "
			  "copy of the other",
			  w->address, w->node);
}

/*
 * Record an announcement. One from the member itself (`own`) always replaces the known one. A
 * relayed one does so only if its incarnation is newer.
 */
static void take_word(Node *n, const MemberWord *w, bool own)
{
	NodeAddresses *a = &n->addresses;
	MemberWord *known = find_word(n, w->node);
	WireMember m;

	if (w->node == n->config.self && own)
		report_duplicate_node(n, w);
	if (w->node == n->config.self || !find_member(n, w->node, &m) || m.host_id != w->host_id)
		return;
	if (known == NULL && a->n_words == RAFT_MEMBERS_MAX)
		return;
	if (known != NULL &&
		(strcmp(known->address, w->address) == 0 || (!own && w->incarnation <= known->incarnation)))
		return;
	if (known == NULL)
		known = &a->words[a->n_words++];
	*known = *w;
	if (has_link(n, node__peer(n, w->node)))
		return;
	if (strcmp(w->address, m.address) != 0)
		node__log(n, 1, "node %u has a new address %s (previously %s)", w->node, w->address,
				  m.address);
	switch_address_source(n, true, TURN_MIN_MS);
}

static bool take_words(Node *n, const uint8_t *data, size_t len)
{
	const size_t head = strlen(QUESTION);
	NdReader r;
	MemberWord w;

	if (len < head || memcmp(data, QUESTION, head) != 0)
		return false;
	nd_reader_init(&r, data + head, len - head);
	for (bool first = true; nd_reader_left(&r) > 0 && read_word(&r, &w); first = false)
		take_word(n, &w, first);
	return true;
}

bool node_answer_words(Node *n, const uint8_t *request, size_t len, NdBuf *answer)
{
	if (!take_words(n, request, len))
		return false;
	if (!put_words(n, answer))
		nd_buf_reset(answer);
	return true;
}

bool node_take_answer(Node *n, uint64_t request_id, bool ok, const uint8_t *data, size_t len)
{
	NodeAddresses *a = &n->addresses;

	if ((request_id & ~(REQUEST_IDS - 1)) != REQUEST_IDS)
		return false;
	if (ok && n->failed == ND_OK)
		(void) take_words(n, data, len);
	for (uint32_t i = 0; !ok && len > 0 && i < a->n_queries; i++)
		if (a->queries[i].id == request_id)
			a->queries[i].needs_introduction = memmem(data, len, TRANSPORT_UNKNOWN_MEMBER,
													  strlen(TRANSPORT_UNKNOWN_MEMBER)) != NULL;
	return true;
}

/* ---- searching for absent members ---- */

const char *node__address_to_try(const Node *n, const WireMember *m, const NodePeer *p)
{
	const MemberWord *w = find_word(n, m->node);

	if (w == NULL || strcmp(w->address, m->address) == 0)
		return m->address;
	if (has_link(n, p) && p->told)
		return p->address;
	return n->addresses.by_word ? w->address : m->address;
}

static uint64_t new_request_id(Node *n)
{
	return REQUEST_IDS | ++n->addresses.last_request;
}

static void query_address(Node *n, const char *address, const NdBuf *question)
{
	AddressQuery *q = &n->addresses.queries[n->addresses.n_queries++];

	*q = (AddressQuery){.id = new_request_id(n)};
	memcpy(q->address, address, strlen(address) + 1);
	(void) n->transport->ops->request(n->transport, address, q->id, question->data, question->len,
									  ANSWER_MS);
}

/* End the last round of queries, and introduce this node to the nodes that have refused them. */
static void send_introductions(Node *n)
{
	NodeAddresses *a = &n->addresses;
	const TransportOps *ops = n->transport->ops;
	uint32_t count = 0;
	NdBuf message;

	for (uint32_t i = 0; ops->request_as_joiner != NULL && i < a->n_queries; i++)
		if (a->queries[i].needs_introduction)
			a->queries[count++] = a->queries[i];
	a->n_queries = 0;
	nd_buf_init(&message);
	for (uint32_t sent = 0; count > 0 && sent < INTRODUCTIONS_PER_ROUND; sent += count)
	{
		const uint8_t *join_key = node__next_introduction(n, &message);

		if (join_key == NULL)
			break;
		for (uint32_t i = 0; i < count; i++)
			(void) ops->request_as_joiner(n->transport, join_key, a->queries[i].address,
										  new_request_id(n), message.data, message.len, ANSWER_MS);
	}
	nd_buf_free(&message);
}

/*
 * Query the absent members with lower IDs, which must connect to this node but may not know its
 * address. Also query the configured addresses, to find members whose address is unknown.
 */
static void query_absent_members(Node *n, bool all_here)
{
	NodeAddresses *a = &n->addresses;
	NdBuf question;

	send_introductions(n);
	nd_buf_init(&question);
	if (put_words(n, &question))
	{
		for (uint32_t i = 0; i < n->n_peers; i++)
			if (n->peers[i].wanted && !has_link(n, &n->peers[i]) &&
				n->peers[i].node < n->config.self)
				query_address(n, n->peers[i].address, &question);
		for (uint32_t i = 0; !all_here && i < a->n_places; i++)
			query_address(n, a->places[i], &question);
	}
	nd_buf_free(&question);
}

static void search_absent_members(Node *n)
{
	NodeAddresses *a = &n->addresses;
	uint32_t connected = 0;
	uint32_t away = 0;
	bool lost = false; /* an absent member announced a different address */

	for (uint32_t i = 0; i < n->n_peers; i++)
	{
		const NodePeer *p = &n->peers[i];
		const MemberWord *w = find_word(n, p->node);
		bool is_linked = has_link(n, p);
		WireMember m;

		connected += p->wanted && is_linked;
		away += p->wanted && !is_linked;
		lost |= p->wanted && !is_linked && w != NULL && find_member(n, p->node, &m) &&
				strcmp(w->address, m.address) != 0;
	}
	if (lost && n->tick >= a->turn_tick)
		switch_address_source(n, !a->by_word, a->by_word ? a->turn_ms : 2 * a->turn_ms);
	if (connected != a->connected || a->pause_ms == 0)
	{
		a->connected = connected;
		a->pause_ms = PAUSE_MIN_MS;
		a->ask_tick = tick_after_ms(n, a->pause_ms);
	}
	if (away == 0 || n->tick < a->ask_tick)
		return;
	query_absent_members(n, away == 0);
	a->pause_ms = 2 * a->pause_ms < PAUSE_MAX_MS ? 2 * a->pause_ms : PAUSE_MAX_MS;
	a->ask_tick = tick_after_ms(n, a->pause_ms);
}

/* ---- updating the configuration ---- */

static void send_address_to_leader(Node *n)
{
	NodeGroup *g = n->groups[0];
	WireMember self;
	MemberWord own;
	NdBuf buf;

	if (!own_word(n, &own) || !find_member(n, n->config.self, &self) ||
		strcmp(self.address, own.address) == 0 || !node__ready(g) ||
		n->tick < n->addresses.tell_tick)
		return;
	n->addresses.tell_tick = n->tick + n->config.election_ticks;
	if (g->leads)
	{
		(void) node__move_member(n, own.node, own.address);
		return;
	}
	node__wake(g);
	nd_buf_init(&buf);
	nd_buf_u8(&buf, WISH_FORMAT);
	nd_buf_u8(&buf, WISH_ADDRESS);
	put_word(&buf, &own);
	node__send_wish(n, &buf, false);
}

bool node__take_move(Node *n, NdNodeId from, const WireProposal *p)
{
	NdReader r;
	MemberWord w;
	WireMember m;

	nd_reader_init(&r, p->entry, p->len);
	if (nd_read_u8(&r) != WISH_FORMAT || nd_read_u8(&r) != WISH_ADDRESS)
		return false;
	if (read_word(&r, &w) && nd_reader_left(&r) == 0 && w.node == from &&
		find_member(n, from, &m) && m.host_id == w.host_id)
		(void) node__move_member(n, from, w.address);
	return true;
}

void node__address_ticks(Node *n)
{
	if (n->addresses.own[0] == '\0' || n->transport == NULL ||
		n->tick % n->config.heartbeat_ticks != 0)
		return;
	search_absent_members(n);
	send_address_to_leader(n);
}

/* ---- settings from the host ---- */

void node_set_address(Node *n, const char *address)
{
	if (strlen(address) < sizeof(n->addresses.own))
		memcpy(n->addresses.own, address, strlen(address) + 1);
}

bool node_set_places(Node *n, const char *places)
{
	NodeAddresses *a = &n->addresses;

	a->n_places = 0;
	a->pause_ms = 0;
	while (*(places += strspn(places, ", \t\n")) != '\0')
	{
		size_t len = strcspn(places, ", \t\n");

		if (len >= sizeof(a->places[0]) || a->n_places == NODE_PLACES_MAX)
			return false;
		memcpy(a->places[a->n_places], places, len);
		a->places[a->n_places++][len] = '\0';
		places += len;
	}
	return true;
}
