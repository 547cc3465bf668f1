/*
 * keys.h: decides which keys the transport trusts, and when the cluster requires TLS (keys.c).
 */
#ifndef ND_KEYS_H
#define ND_KEYS_H

#include "node.h"

/* Does this node refuse connections without TLS? */
bool node_tls_required(const Node *n);

/* Has the cluster committed that it requires TLS? Its join tokens then forbid plaintext. */
bool node_cluster_requires_tls(const Node *n);

/* Pass on WireJoinAnswer.tls_required. Call this before the transport is first polled. */
void node_require_tls(Node *n);

/* Derive the pre-shared key of the join handshake from the hash of the token's secret. */
void node_join_key(const uint8_t token_hash[WIRE_TOKEN_HASH_BYTES],
				   uint8_t join_key[TRANSPORT_JOIN_KEY_BYTES]);

/* Like node_handle_join(), for a caller that is not a member and may only ask to join. */
NdStatus node_answer_joiner(Node *n, const uint8_t *request, size_t len, NdBuf *answer);

/* ---- internal to the driver ---- */

typedef struct NodeKeys
{
	TransportTrust trust;	/* as last given to the transport */
	bool required;			/* never reset */
	bool log_is_read;		/* record_index is valid */
	uint64_t record_index;	/* of the newest cluster record in the log at startup, or 0 */
	uint64_t complete_tick; /* since when all members have had a key, or 0 */
	bool is_provisional;	/* `trust` was computed before group 0 was delivered */
	NdNodeId confirmed_by;	/* this leader of group 0 has no newer configuration, or 0 */
	uint64_t leader_tick;	/* when group 0 last had a leader */
	uint8_t tried_key[TRANSPORT_JOIN_KEY_BYTES]; /* the join key of the last introduction */
	uint64_t tried_index; /* older join keys are in group 0's log below this; 0: start again */
} NodeKeys;

/*
 * Find the newest cluster record in group 0's log below index `end`. *index is 0 if there is none.
 * Returns false if the log cannot be read.
 */
bool node__read_record_before(const Node *n, uint64_t end, uint64_t *index, WireMeta *record);

/* Tell the transport whom to trust. Call this before the transport learns of a new peer. */
void node__update_trust(Node *n);
void node__key_ticks(Node *n);
/* Handle a peer's committed configuration, which may name members that this node has missed. */
void node__take_hint(Node *n, NdNodeId from, const WireMembers *m);
/* On the leader of group 0: should the cluster record *m start to require TLS? */
bool node__wants_tls(const Node *n, const WireMeta *m);
/* Return the member that has this key, or 0. */
NdNodeId node__key_owner(const Node *n, const WireKey *key);

#endif
