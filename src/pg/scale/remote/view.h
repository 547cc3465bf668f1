/*
 * view.h: tells a branch which snapshot to read under (session/read_view.h).
 */
#ifndef NODEDB_REMOTE_VIEW_H
#define NODEDB_REMOTE_VIEW_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/bitmapset.h"
#include "utils/snapshot.h"

/*
 * A view is encoded as follows. Numbers are in network order, and a set of groups is a 16-bit count
 * followed by 16-bit IDs.
 *
 *   32 bits each: a count, and that many IDs of views in use
 *   8 bits: the kind; 32 bits: the view ID; 32 bits: the timeout in ms
 *   VIEW_CLUSTER: the cluster snapshot and a loan (branch/view.c), each after its 32-bit length
 *   VIEW_EXISTING: nothing
 *   the others: 8 bits of ReadMode, the expected node, nodedb.max_staleness, a set of groups,
 *   and for each of these a 64-bit index that the snapshot must include
 */
typedef enum ViewKind
{
	VIEW_PASSING = 1, /* a new snapshot for this request alone */
	VIEW_NEW = 2,	  /* a new snapshot, which the branch keeps under the view's ID */
	VIEW_EXISTING = 3,
	VIEW_CLUSTER = 4
} ViewKind;

/*
 * Describe an MVCC snapshot of this backend for a request about `group`, just before it is sent.
 * The bytes mean the same on any replica, or make it raise 40001, because a request can be repeated
 * at another one.
 */
extern void remote_view_encode(StringInfo request, NdGroupId group, Snapshot snapshot);

/* SnapshotSelf for a scan that must see what was committed before its statement began. */
extern SnapshotData remote_view_current_rows;

/* Any snapshot or NULL, with its view and command ID, for storage_get_snapshot() in a branch. */
extern void remote_view_put_snapshot(StringInfo out, NdGroupId group, Snapshot snapshot);

/* Whether `node` can show the group under all views that are in use. */
extern bool remote_view_can_use(NdGroupId group, NdNodeId node);

/* session/read_remote.c provides these, because it knows the statements. */
typedef struct RemoteViewSource
{
	void (*encode)(StringInfo request, NdGroupId group, Snapshot snapshot);
	bool (*can_use)(NdGroupId group, NdNodeId node);
	/* Raises 40001 if only a branch can show reference tables under this snapshot. */
	void (*before_local_references)(Snapshot snapshot);
} RemoteViewSource;

extern RemoteViewSource remote_view_source;

/* references_are_all_sent() of pushdown/references.h. */
struct PlannedStmt;
extern bool (*remote_view_plan_sends_references)(const struct PlannedStmt *statement);

extern void remote_view_send_groups(StringInfo out, const Bitmapset *groups);
extern Bitmapset *remote_view_receive_groups(StringInfo in);

#endif
