/*
 * cluster_snapshot.h: one consistent position in the logs of several data groups, and the
 * PostgreSQL snapshots that show it on each replica (docs/internals/cluster-snapshots.md).
 *
 * A cluster snapshot is *open* while a backend of the node that took it keeps it. During that time
 * each replica that answered can *materialize* it, which yields an ordinary MVCC snapshot. A
 * materialized snapshot needs nothing more from this module and stays valid while it is registered.
 *
 * Invariants:
 * 1. It contains every transaction that was acknowledged or visible anywhere before it was taken.
 * 2. It contains a multi-group transaction in all of its confirmed groups or in none.
 * 3. Every replica that materializes it shows the same rows of a group, however late it does so.
 *
 * Sets of groups are Bitmapsets of group IDs.
 */
#ifndef NODEDB_CLUSTER_SNAPSHOT_H
#define NODEDB_CLUSTER_SNAPSHOT_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/bitmapset.h"
#include "utils/snapshot.h"

/* Belongs to the top-level transaction, whose end releases it. A savepoint does not affect it. */
typedef struct ClusterSnapshot ClusterSnapshot;

/* ---- taking and keeping (cluster_snapshot.c) ---- */

/*
 * Take a snapshot of the `required` groups, and of all other data groups if `all_groups` is set.
 * Sessions that wait at the same time share one, so it may cover more groups than were asked for.
 *
 * Raises 57P03 if the sequencer or a required group has not been confirmed within timeout_ms. Any
 * other group is waited for only briefly, and then stays unconfirmed in this snapshot.
 */
extern ClusterSnapshot *cluster_snapshot_take(const Bitmapset *required, bool all_groups,
											  int timeout_ms);

/* Release it before the transaction ends. This frees the object and raises no error. */
extern void cluster_snapshot_release(ClusterSnapshot *snapshot);
/* Gives up the holds at an abort. A failed transaction block keeps the objects until ROLLBACK. */
extern void cluster_snapshot_drop_holds(void);

/* A number above 0 that identifies it among the snapshots of the node that took it. */
extern uint64 cluster_snapshot_number(const ClusterSnapshot *snapshot);
/*
 * Keep a snapshot that another process of this node has taken, such as an exporter or a parallel
 * leader. Returns NULL if it is no longer open.
 */
extern ClusterSnapshot *cluster_snapshot_import(uint64 number);

/* The encoding takes about 20 bytes per group. A decoded snapshot does not keep the original open. */
extern void cluster_snapshot_encode(StringInfo out, const ClusterSnapshot *snapshot);
extern ClusterSnapshot *cluster_snapshot_decode(StringInfo in);

/* Whether the group was asked for and confirmed. */
extern bool cluster_snapshot_covers(const ClusterSnapshot *snapshot, NdGroupId group);
/*
 * Raise an error unless the snapshot covers the group. This waits for the group: the error is 40001
 * if a new snapshot would cover it, and 57P03 otherwise.
 */
extern void cluster_snapshot_require(const ClusterSnapshot *snapshot, NdGroupId group);
/*
 * Whether `node` answered in time with a ready replica of the group. No other node can materialize
 * the group. Of group 1, only the voters, this node and the other groups' replicas are asked.
 */
extern bool cluster_snapshot_held_by(const ClusterSnapshot *snapshot, NdGroupId group,
									 NdNodeId node);

/*
 * The exact log index of a covered group, or 0 if only a replica can tell. The index is known
 * unless a multi-group commit was in progress, and always after cluster_snapshot_materialize() has
 * shown the group in this process. A branch can send it to its coordinator for the next function.
 */
extern uint64 cluster_snapshot_index(const ClusterSnapshot *snapshot, NdGroupId group);
extern void cluster_snapshot_set_index(ClusterSnapshot *snapshot, NdGroupId group, uint64 index);

/*
 * Move this copy forward to a read fence that committed after the snapshot was taken, at `index` in
 * group 1. The encoding carries the change, but cluster_snapshot_import() does not see it.
 */
extern void cluster_snapshot_move_to_fence(ClusterSnapshot *snapshot, uint64 index);

/* ---- reading at a replica (session/materialize.c) ---- */

typedef enum MaterializeResult
{
	MATERIALIZE_OK,
	/* This node did not answer, has restarted, or got the rows later. Another replica may do. */
	MATERIALIZE_NOT_HELD,
	/* This node has committed more than nodedb.snapshot_history since. Another replica may do. */
	MATERIALIZE_TOO_OLD,
	/* It would hide a writer of node-local tables and show a later one. A new snapshot may do. */
	MATERIALIZE_OUT_OF_ORDER
} MaterializeResult;

/*
 * Wait until this node has applied `groups` up to the snapshot, and make an MVCC snapshot that
 * shows them exactly there. Raises 57P03 if one is not covered, or not applied within timeout_ms.
 *
 * *result is registered with TopTransactionResourceOwner. The caller must pass it to
 * UnregisterSnapshotFromOwner() before a commit. It may be copied, serialized and installed as the
 * transaction snapshot, but pg_export_snapshot() cannot always represent it.
 *
 * *shown, unless NULL, receives all groups that it shows exactly: `groups`, and every other covered
 * group that this node had already applied far enough. Of the remaining local groups it shows some
 * prefix of the log. It shows the caller's own transaction as any snapshot does. If this process keeps
 * the snapshot open, it also shows node-local tables as they were at one moment.
 */
extern MaterializeResult cluster_snapshot_materialize(ClusterSnapshot *snapshot,
													  const Bitmapset *groups, int timeout_ms,
													  Snapshot *result, Bitmapset **shown);

/* Raise the error for a result when no replica is left to try: 40001, or 72000 if it is too old. */
pg_noreturn extern void cluster_snapshot_raise(MaterializeResult result, NdGroupId group);

/*
 * Wait until no cluster snapshot that is open now can be materialized in this database any more. A
 * concurrent index build calls this before it waits for older snapshots, because its index lacks
 * the rows that only they can see.
 */
extern void cluster_snapshot_wait_for_older(void);

#endif
