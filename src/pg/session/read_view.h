/*
 * read_view.h: what a snapshot of this backend means on other nodes.
 *
 * A PostgreSQL snapshot describes one server. Where groups can be remote, each statement's snapshot
 * also names a *view*, by an ID in SnapshotData.speculativeToken, which copies of it keep.
 */
#ifndef NODEDB_READ_VIEW_H
#define NODEDB_READ_VIEW_H

#include "read_order.h"
#include "state/replica/cluster_snapshot.h"

#include "executor/execdesc.h"
#include "lib/ilist.h"

/* A materialized cluster snapshot that one branch offers to other branches of its node. */
typedef struct SnapshotLoan
{
	NdNodeId node;
	Bitmapset *groups;
	bool is_own; /* the branch belongs to this transaction */
	int len;
	char bytes[FLEXIBLE_ARRAY_MEMBER]; /* only that node can interpret them (branch/view.c) */
} SnapshotLoan;

typedef struct ReadView
{
	dlist_node link;
	MemoryContext memory; /* holds the view and all that it points to */
	uint32 id;
	int hold_count;
	const void *starter; /* the statement that holds it until its plan is started, or NULL */
	SubTransactionId starter_subxact;

	bool all_groups;	 /* it is meant for every group that exists */
	Bitmapset *groups;	 /* otherwise for these */
	uint32 group_count;	 /* read_groups() at its creation */
	uint64 change_count; /* replicas_change_count() then */
	Bitmapset *local;	 /* the groups that this node's snapshot shows correctly */
	ReadDemand demand;

	/* A view of remote groups has one of these. */
	NdNodeId node; /* all its groups are there, and the branch takes the snapshot */
	ClusterSnapshot *cluster;

	bool is_reused;			   /* a search for children has reused it (read_cascade.c) */
	bool is_sent;			   /* a branch may hold a snapshot for it */
	Bitmapset *pinned;		   /* the groups for which a branch is known to */
	struct ReadView *stand_in; /* for nested queries that read other groups; held by this view */
	Snapshot snapshot;		   /* of a stand-in: this node's snapshot, not registered */

	List *loans;
	List *files; /* the paths of the exported snapshots that it was written to or read from */
} ReadView;

/* Whether statements need views. If not, every group is local and was so for all snapshots. */
extern bool read_view_is_needed(void);
/* Whether a group's locality has changed since this session's previous transaction ended. */
extern bool read_view_locality_changed(void);
/* replicas_change_count() at that time. No snapshot of the running transaction is older. */
extern uint64 read_view_changes_seen(void);
extern void read_view_session_starts(void);
/* Make read_view_is_needed() true for the rest of the session. */
extern void read_view_require(void);

/* A view of no groups. `starter` holds it until read_view_started() or read_view_let_go(). */
extern ReadView *read_view_create(const void *starter);
extern void read_view_let_go(ReadView *view, const void *starter);
/* Undo one increment of hold_count, unless the view has ended with its transaction. */
extern void read_view_release(uint32 id);
/* The query's plan has been started. It holds its snapshot's view until it is freed. */
extern void read_view_started(QueryDesc *query);
/* The view with this ID, or NULL if nothing holds it any more. */
extern ReadView *read_view_find(uint32 id);
/* The view that this snapshot names, or NULL if it names none or nothing holds it any more. */
extern ReadView *read_view_of(Snapshot snapshot);
/* All views, oldest first. */
extern dlist_head *read_view_list(void);

/* Whether the view is meant for the group. */
extern bool read_view_includes(const ReadView *view, NdGroupId group);
/* Its groups that are local now, and that its cluster snapshot covers if it has one. */
extern Bitmapset *read_view_local_groups(const ReadView *view);
/* Raise 57P03 or 40001 unless the view can show the group. The caller has locked its tables. */
extern void read_view_check(const ReadView *view, NdGroupId group);
pg_noreturn extern void read_view_raise_moved(NdGroupId group);

#endif
