/*
 * introduction.c: lets a new member reach a node that was away when it joined (introduction.h).
 *
 * A node accepts only the keys in the configurations that it has seen, and usually learns of new
 * members from an older one. If all of those are down or were removed, it could neither catch up
 * nor form a majority with the new ones. A member whose address query (address.c) is refused
 * therefore calls again as a joining server would, with a join key, and sends its configuration.
 * The receiver treats that as a hint (keys.c), connects to the new members and catches up as usual.
 *
 * The token may have been rotated while the receiver was away. Group 0's log has all earlier ones,
 * so the sender tries them in turn, from the newest.
 *
 * An introduction is PREFIX, the join key, u32 sender, u64 index, and the encoded configuration.
 * It repeats the join key because a connection with company certificates does not prove that key.
 *
 * Invariants:
 * 1. A node accepts an introduction only with the newest join key that it knows. That token would
 *    also admit a new node, unless this node has missed its rotation.
 * 2. To limit that exception, the node must have been without a leader for LEADERLESS_TIMEOUTS, and
 *    the configuration must name its key and its host ID, which the token does not reveal.
 * 3. An introduction changes nothing durable. It is repeated until the refusals end, so either node
 *    can crash and any message can be lost.
 */
#include "introduction.h"

#include <string.h>

#include "node_internal.h"

#define PREFIX "new members 1\n" /* not valid protobuf, so release 0.6 refuses it as malformed */
#define LEADERLESS_TIMEOUTS 3

/* ---- sending ---- */

/* Choose the token before the one that was tried last. Returns false once after the oldest. */
static bool next_join_key(Node *n)
{
	NodeKeys *k = &n->keys;
	uint8_t key[TRANSPORT_JOIN_KEY_BYTES];
	WireMeta record;

	if (k->tried_index == 0)
	{
		k->tried_index = store_last_index(n->store, ND_GROUP_META) + 1;
		memset(k->tried_key, 0, sizeof(k->tried_key));
	}
	while (node__read_record_before(n, k->tried_index, &k->tried_index, &record) &&
		   k->tried_index > 0)
	{
		node_join_key(record.token_hash, key);
		if (record.has_token && memcmp(key, k->tried_key, sizeof(key)) != 0)
		{
			memcpy(k->tried_key, key, sizeof(key));
			return true;
		}
	}
	return false;
}

/*
 * The configuration may be uncommitted as far as this node knows, because after a restart it can
 * need the receiver's vote to find out.
 */
const uint8_t *node__next_introduction(Node *n, NdBuf *buf)
{
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);

	if (!next_join_key(n))
		return NULL;
	nd_buf_reset(buf);
	nd_buf_bytes(buf, PREFIX, strlen(PREFIX));
	nd_buf_bytes(buf, n->keys.tried_key, sizeof(n->keys.tried_key));
	nd_buf_u32(buf, n->config.self);
	nd_buf_u64(buf, c->index);
	return raft_configuration_encode(c, buf) == ND_OK && !buf->failed ? n->keys.tried_key : NULL;
}

/* ---- receiving ---- */

static bool find_member(const RaftConfiguration *c, NdNodeId node, WireMember *out)
{
	const RaftMember *m = raft_configuration_find(c, node);

	return m != NULL && wire_member_from_raft(m, out) == ND_OK;
}

static bool names_this_server(const Node *n, const RaftConfiguration *c)
{
	WireMember own;
	WireMember named;

	return find_member(raft_configuration(n->groups[0]->raft), n->config.self, &own) &&
		   find_member(c, n->config.self, &named) && named.host_id == own.host_id &&
		   wire_key_equal(&named.key, &own.key);
}

static bool may_accept(const Node *n, const uint8_t *join_key)
{
	const NodeKeys *k = &n->keys;

	return k->trust.has_join_key && wire_token_equal(join_key, k->trust.join_key) &&
		   n->tick >= k->leader_tick + (uint64_t) LEADERLESS_TIMEOUTS * n->config.election_ticks;
}

bool node__take_introduction(Node *n, const uint8_t *request, size_t len)
{
	const size_t head = strlen(PREFIX);
	const uint8_t *join_key;
	RaftConfiguration *c;
	NdNodeId sender;
	uint64_t index;
	NdReader r;

	if (len < head || memcmp(request, PREFIX, head) != 0)
		return false;
	nd_reader_init(&r, request + head, len - head);
	join_key = nd_read_bytes(&r, TRANSPORT_JOIN_KEY_BYTES);
	sender = nd_read_u32(&r);
	index = nd_read_u64(&r);
	if (r.failed || index <= n->hint.index || !may_accept(n, join_key) ||
		(c = nd_alloc(sizeof(*c))) == NULL)
		return true;
	if (raft_configuration_decode(request + len - nd_reader_left(&r), nd_reader_left(&r), c) ==
			ND_OK &&
		raft_configuration_find(c, sender) != NULL && names_this_server(n, c))
		node__take_hint(n, sender, &(WireMembers){index, c});
	if (n->hint.index == index)
		node__log(n, 1, "node %u has reported members that joined while this node was away",
				  sender);
	nd_free(c);
	return true;
}
