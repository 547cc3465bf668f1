/*
 * address.h: finds members whose address has changed (address.c).
 */
#ifndef ND_ADDRESS_H
#define ND_ADDRESS_H

#include "node.h"

#define NODE_PLACES_MAX 16 /* of node_set_places() */

/* Set the address at which the other nodes should reach this incarnation. */
void node_set_address(Node *n, const char *address);
/*
 * Set additional addresses ("host:port, host:port ...") to query while a member is absent. Returns
 * false if an address is too long or there are too many; the earlier ones are still used.
 */
bool node_set_places(Node *n, const char *places);
/*
 * Handle a response from the transport. Returns false if the request came from the host and not
 * from this module.
 */
bool node_take_answer(Node *n, uint64_t request_id, bool ok, const uint8_t *data, size_t len);
/*
 * If the request is an address query, fill in the answer and return true. Otherwise the caller
 * passes the request to node_handle_join().
 */
bool node_answer_words(Node *n, const uint8_t *request, size_t len, NdBuf *answer);

/* ---- internal to the driver ---- */

/* A member's announcement of its address. */
typedef struct MemberWord
{
	NdNodeId node;
	uint32_t incarnation;
	uint64_t host_id;
	char address[ND_ADDRESS_MAX];
} MemberWord;

typedef struct AddressQuery
{
	uint64_t id;
	bool needs_introduction; /* the node at that address does not know this one */
	char address[ND_ADDRESS_MAX];
} AddressQuery;

typedef struct NodeAddresses
{
	char own[ND_ADDRESS_MAX]; /* empty until the host sets it */
	uint32_t n_words;
	MemberWord words[RAFT_MEMBERS_MAX];
	uint32_t n_places;
	char places[NODE_PLACES_MAX][ND_ADDRESS_MAX];
	bool by_word; /* try announced addresses now, not those in group 0 */
	uint32_t turn_ms;
	uint64_t turn_tick; /* when by_word flips next */
	uint32_t connected; /* members connected at the last check */
	uint32_t pause_ms;	/* between questions */
	uint64_t ask_tick;	/* when to send the next queries */
	uint64_t last_request;
	uint32_t n_queries; /* of the last round */
	AddressQuery queries[2 * RAFT_MEMBERS_MAX + NODE_PLACES_MAX];
	uint64_t tell_tick; /* earliest next message to the leader of group 0 */
	bool twin_told;
} NodeAddresses;

struct NodePeer;

/* Return the address that the transport should try for member *m. */
const char *node__address_to_try(const Node *n, const WireMember *m, const struct NodePeer *p);
void node__address_ticks(Node *n);
/* In member.c: on the leader of group 0, propose a member's new address. */
NdStatus node__move_member(Node *n, NdNodeId node, const char *address);
/* In outbox.c: disconnect from all peers because this node has failed. */
void node__leave_peers(Node *n);
/* Handle a member's announcement to the leader of group 0. Returns false for any other proposal. */
bool node__take_move(Node *n, NdNodeId from, const WireProposal *p);

#endif
