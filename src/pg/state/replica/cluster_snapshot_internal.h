/*
 * cluster_snapshot_internal.h: the shared table of this node's open cluster snapshots, through which
 * backends ask the raft worker for one.
 *
 * A place goes from FREE to GATHERING when a backend needs a snapshot. Other backends join it until
 * the raft worker begins its round (TAKING), so every round begins after all of its requests. The
 * round ends in OPEN or FAILED. The raft worker frees a place that has no references.
 */
#ifndef NODEDB_CLUSTER_SNAPSHOT_INTERNAL_H
#define NODEDB_CLUSTER_SNAPSHOT_INTERNAL_H

#include "cluster_snapshot.h"

#include "node/calls.h"
#include "node/snapshots.h"

#include "lib/ilist.h"
#include "port/atomics.h"
#include "storage/condition_variable.h"
#include "storage/spin.h"

/* As SnapshotCut.decision: that of the OUTCOME at the index of group 1. */
#define DECISION_OF_FENCE PG_UINT64_MAX

typedef enum SnapshotPlaceState
{
	SNAPSHOT_FREE = 0,
	SNAPSHOT_GATHERING,
	SNAPSHOT_TAKING,
	SNAPSHOT_OPEN,
	SNAPSHOT_FAILED
} SnapshotPlaceState;

typedef struct SnapshotPlace
{
	SnapshotPlaceState state;
	uint32 references;
	uint64 number;
	SnapshotGroups groups;
	ConditionVariable taken;
} SnapshotPlace;

typedef struct SnapshotTable
{
	pg_atomic_uint32 changed; /* backends set it when the raft worker has something to do */
	slock_t lock;			  /* protects the rest */
	uint64 last_number;
	int gathering; /* the place in that state, or -1 */
	int n_used;	   /* places from this one on have never been used */
	SnapshotPlace places[FLEXIBLE_ARRAY_MEMBER];
} SnapshotTable;

extern SnapshotTable *cluster_snapshot_table;
/* One for each place. The raft worker writes it before the place is OPEN. */
extern NodeSnapshot *cluster_snapshot_results;

/* One for each backend, which writes it under the table's lock. */
typedef struct SnapshotUser
{
	uint64 oldest; /* the lowest number among the places that it references, or 0 */
	Oid database;  /* the database ID */
	int pid;
} SnapshotUser;

extern SnapshotUser *cluster_snapshot_users;

/*
 * The handler of CALL_SNAPSHOT_USER. The request has a u32 database ID and a u64 snapshot number. The
 * reply has the u32 PID of a process of that database that keeps a snapshot up to that number, or 0.
 * The u64 number follows, lowered to that of this node's newest snapshot.
 */
extern CallStatus cluster_snapshot_serve_user(CallRequest *call, NdBuf *reply);

struct ClusterSnapshot
{
	dlist_node link;
	int place; /* on which it holds a reference, or -1 */
	NodeSnapshot data;
};

extern Size cluster_snapshot_shmem_size(void);
extern void cluster_snapshot_shmem_init(void *at, bool found);

#endif
