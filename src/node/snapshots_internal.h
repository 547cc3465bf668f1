/*
 * snapshots_internal.h: what the asker (snapshots.c) and the replica (snapshots_hold.c) share.
 *
 * The messages, in which all numbers are varints:
 *
 *   ASK     kind, incarnation, open snapshots, number, flags, then group IDs up to the end
 *   KEEP    kind, incarnation, open snapshots
 *   ANSWER  kind, the asker's incarnation, number, flags, incarnation, hold, ticket, then for each
 *           group: ID, flags, term, commit index and last decision. A leader adds its commit bound,
 *           the number of members, and the ID and flags of each.
 *   CHECK   kind, incarnation, number, then for each group: ID, index and decision of its cut
 *   CHECKED kind, the asker's incarnation, number, incarnation, a count, that many times the ID,
 *           index and decision of a cut that the replica has reached, then up to the end: the group
 *           and index of each predecessor of those cuts
 *
 * The open snapshots are a count and that many ascending numbers. A message of an unknown kind is
 * ignored, so a new format needs a new kind.
 */
#ifndef ND_NODE_SNAPSHOTS_INTERNAL_H
#define ND_NODE_SNAPSHOTS_INTERNAL_H

#include "snapshots.h"

#include "node_internal.h"

enum
{
	SNAPSHOT_ASK = 1,
	SNAPSHOT_KEEP = 2,
	SNAPSHOT_ANSWER = 3,
	SNAPSHOT_CHECK = 4, /* sent only when all members read ENTRY_FORMAT_PREDECESSORS */
	SNAPSHOT_CHECKED = 5
};

/* Flags of a question, which its answer repeats. */
#define ASK_SEQUENCER 1 /* the second step, which begins no hold */
#define ASK_WAKE 2		/* some group was not confirmed, so none should sleep */

/* Flags of a group in an answer. */
#define GROUP_READY 1
#define GROUP_LEADS 2

/* Flags of a member. */
#define MEMBER_VOTES 1
#define MEMBER_VOTED 2 /* in the outgoing half of a joint configuration */

typedef struct HoldEntry
{
	SnapshotHold hold;
	NdNodeId asker;
	uint32_t incarnation;
	uint64_t number;
	uint64_t expiry_tick;
} HoldEntry;

typedef struct AskedPeer
{
	NdNodeId node;
	bool silent;		   /* it has missed a round, and has not answered since */
	uint64_t newest_asked; /* it may hold snapshots up to this number; 0: none */
} AskedPeer;

typedef struct Round Round;

struct NodeSnapshots
{
	Node *node;
	SnapshotHost host;
	uint64_t last_tick;
	bool has_sent; /* since node_snapshots_work() last returned */

	/* the asker */
	Round *rounds[SNAPSHOT_ROUNDS_MAX];
	uint32_t n_rounds;
	uint64_t *open; /* ascending */
	uint32_t n_open;
	uint32_t cap_open;
	uint64_t keep_tick; /* when the next KEEP is due */
	AskedPeer peers[SNAPSHOT_NODES_MAX];
	bool
		failing[ENTRY_GROUPS_MAX + 1]; /* the group has missed a round, and none has confirmed it */
	bool unchecked[ENTRY_GROUPS_MAX + 1]; /* likewise, for the check of its predecessors */

	/* the replica */
	HoldEntry *holds; /* ascending by ID */
	uint32_t n_holds;
	uint32_t cap_holds;
	uint64_t last_hold;
};

/* Handle an ASK or KEEP whose kind has been read. Returns whether `answer` must be sent. */
bool snapshots__serve(NodeSnapshots *s, NdNodeId from, uint64_t kind, NdReader *r, NdBuf *answer);
void snapshots__expire_holds(NodeSnapshots *s);
/* The same for a CHECK. */
bool snapshots__serve_check(NodeSnapshots *s, NdReader *r, NdBuf *answer);
/* A message to this node is handled at once. One that found no memory counts as lost. */
void snapshots__send(NodeSnapshots *s, NdNodeId to, const NdBuf *message);

#endif
