/*
 * snapshots.h: the protocol that takes cluster snapshots (docs/internals/cluster-snapshots.md).
 * These are positions in the logs, and have nothing to do with the Raft snapshots of ship.c.
 *
 * The *asker* collects the term and commit index of each group from its replicas, and afterwards
 * reads each group's last decision from the sequencer. A replica that answers begins a *hold*, which
 * lasts until the asker has released the snapshot or has vanished. Nothing is written to a log.
 *
 * Invariants:
 * 1. A group is confirmed when its leader and a quorum have named one term after the round began,
 *    and some answer has committed all that the leader had offered. Its index then covers every
 *    commit that was acknowledged before the round began, as a read index does.
 * 2. The index is at least the commit index in every answer, so no holder has applied more.
 * 3. The sequencer is asked after the last answer that counts. Every OUTCOME at or below an index
 *    is therefore among its decisions, and so is every transaction that a client knew before.
 * 4. A round waits for at most half an election timeout for a node or a group. Later rounds do not
 *    wait for that node or group again until it has responded.
 * 5. A snapshot that contains an entry contains its predecessors (predecessors.h), in all groups that
 *    it covers.
 *
 * Messages may be lost. A question is repeated, and every message of an asker lists all of its open
 * snapshots, so the next one makes up for a lost release.
 */
#ifndef ND_NODE_SNAPSHOTS_H
#define ND_NODE_SNAPSHOTS_H

#include "node.h"

#define SNAPSHOT_NODES_MAX 64
#define SNAPSHOT_ROUNDS_MAX 8	 /* in progress at one asker */
#define SNAPSHOT_HOLDS_MAX 65536 /* at one replica, which then answers without a hold */

typedef struct NodeSnapshots NodeSnapshots;

typedef struct SnapshotGroups
{
	uint8_t bits[ENTRY_GROUPS_MAX / 8 + 1];
} SnapshotGroups;

static inline void snapshot_groups_add(SnapshotGroups *set, NdGroupId group)
{
	set->bits[group / 8] |= (uint8_t) (1u << group % 8);
}

static inline bool snapshot_groups_contain(const SnapshotGroups *set, NdGroupId group)
{
	return (set->bits[group / 8] >> group % 8 & 1) != 0;
}

/* A group is shown up to `index`, or up to the OUTCOME of `decision` if that comes later. */
typedef struct SnapshotCut
{
	uint64_t index;	   /* 0: the group was not asked for, or not confirmed */
	uint64_t decision; /* 0: the index is exact. Otherwise no holder had reached that OUTCOME */
	uint64_t holders;  /* bit i: holders[i] of the snapshot had a ready replica */
} SnapshotCut;

typedef struct SnapshotHolder
{
	NdNodeId node;
	uint32_t incarnation;
	uint64_t hold; /* SnapshotHold.id; 0: the node holds nothing */
	uint64_t ticket;
} SnapshotHolder;

typedef struct NodeSnapshot
{
	uint64_t number;
	uint32_t n_groups; /* the data groups that existed */
	uint32_t n_holders;
	SnapshotHolder holders[SNAPSHOT_NODES_MAX];
	SnapshotCut cuts[ENTRY_GROUPS_MAX + 1]; /* by group ID */
} NodeSnapshot;

typedef struct SnapshotHold
{
	uint64_t id; /* ascending from 1 in each incarnation */
	/* The host sets these three. Only the ticket travels with the snapshot. */
	uint64_t ticket;
	uint64_t position;
	uint32_t horizon;
} SnapshotHold;

/* The callbacks must not call the functions below. */
typedef struct SnapshotHost
{
	/* From now on, keep what is needed to show the tables as they are at any later entry. */
	void (*begin_hold)(void *ctx, SnapshotHold *hold);
	bool (*is_ready)(void *ctx, NdGroupId group);
	/* A round has ended. `snapshot` is NULL if it has failed, and another round may succeed. */
	void (*taken)(void *ctx, uint64_t number, const NodeSnapshot *snapshot);
	void *ctx;
} SnapshotHost;

/* Registers the handler of WIRE_SERVICE_SNAPSHOTS. Destroy it before the node. NULL: no memory. */
NodeSnapshots *node_snapshots_create(Node *n, const SnapshotHost *host);
void node_snapshots_destroy(NodeSnapshots *s);

/* Call this after node_work(). Returns true if there are messages for another node_work() to send. */
bool node_snapshots_work(NodeSnapshots *s);

/*
 * Begin a round. Numbers must ascend. After ND_OK the snapshot is open until it is released, even if
 * the round fails. Returns ND_BUSY if too many rounds are in progress, or ND_NOMEM.
 */
NdStatus node_snapshots_take(NodeSnapshots *s, uint64_t number, const SnapshotGroups *groups);
bool node_snapshots_can_take(const NodeSnapshots *s);
/* This also abandons a round that is in progress. */
void node_snapshots_release(NodeSnapshots *s, uint64_t number);

/* The oldest hold of this replica, or NULL. It is valid until the next call or frame. */
const SnapshotHold *node_snapshots_oldest_hold(const NodeSnapshots *s);
/* End that hold, because the host can no longer keep what it needs. */
void node_snapshots_drop_oldest_hold(NodeSnapshots *s);

/*
 * During a delivery, list the entry's predecessors that this node should have delivered first and has
 * not (predecessors.h). `missing` has room for ENTRY_GROUPS_MAX. Returns their number.
 */
uint32_t node_missing_predecessors(const Node *n, const NodeDelivery *d, EntryPredecessor *missing);

#endif
