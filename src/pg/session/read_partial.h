/*
 * read_partial.h: what read.c does besides when read_view_is_needed().
 */
#ifndef NODEDB_READ_PARTIAL_H
#define NODEDB_READ_PARTIAL_H

#include "read_view.h"

#include "hooks.h"

#include "nodes/parsenodes.h"

/* ---- read_partial.c ---- */

/*
 * Before a plan is started: give its snapshot a view of the groups that it reads, or of all groups
 * if `must_read` is set. This may wait and replace the snapshot.
 */
extern void read_partial_before_query(QueryDesc *query, bool must_read);
/* For RemoteViewSource (remote/view.h). */
extern void read_partial_before_local_references(Snapshot snapshot);
/* Before ON CONFLICT searches a table of this group. */
extern void read_partial_before_upsert(NdGroupId group);
/* Before COPY TO scans a locked table. A returned view needs read_view_let_go(). */
extern ReadView *read_partial_before_copy(const void *starter, NdGroupId group);
extern void read_partial_after_lock(const LockStmt *lock);

/* Whether a REPEATABLE READ or SERIALIZABLE transaction must call read_partial_settle(). */
extern bool read_partial_wants_cluster_snapshot(QueryDesc *query);
/*
 * Make a cluster snapshot the transaction's snapshot. `query` is NULL before a utility statement.
 * Returns false if the query must release its locks first (read_again.c).
 */
extern bool read_partial_settle(QueryDesc *query);
/* Otherwise: the snapshot shows the groups that have been local since `change_count`. */
extern void read_partial_settle_locally(QueryDesc *query, uint64 change_count, bool is_alone);
extern ReadView *read_partial_transaction_view(void);
extern void read_partial_set_transaction_view(ReadView *view);
/* The group's index in the transaction's cluster snapshot. Returns false if it has none. */
extern bool read_partial_serial_base(NdGroupId group, uint64 *index);

/* ---- read_cascade.c ---- */

/* Before any query. One that no foreign key has caused releases the kept view. */
extern void read_cascade_before_query(void);
/* If the query can read these groups under the kept view, give it that snapshot. May return NULL. */
extern ReadView *read_cascade_share(QueryDesc *query, const Bitmapset *groups);
/*
 * Keep a query's new view, if later searches for children can share it. `schema_index` is what
 * SchemaVersion.applied was before its snapshot was taken.
 */
extern void read_cascade_keep(const QueryDesc *query, ReadView *view, uint64 schema_index);
/* If this is true, the started query needs read_cascade_run_check() instead of executor_next(). */
extern bool read_cascade_is_shared_check(const QueryDesc *query);
extern void read_cascade_run_check(QueryDesc *query, const ExecutorCall *call);

/* ---- read_cluster.c ---- */

extern bool read_cluster_is_possible(ReadDemand demand);
/*
 * Set view->cluster to a new snapshot that covers at least the `required` groups, and
 * view->snapshot to this node's part of it, unless it has no groups here. Returns false if a lock of
 * this transaction is in the applier's way and `lets_go` is set.
 */
extern bool read_cluster_take(ReadView *view, const Bitmapset *required, bool lets_go);

/* ---- read_remote.c ---- */

extern void read_remote_init(void);

/*
 * Make the branches take their snapshots for these groups now instead of at the first scan. For a
 * cluster snapshot, this also gets the groups' indexes. Local groups are ignored.
 */
extern void read_remote_pin(ReadView *view, const Bitmapset *groups);
/* After ExecutorRun(): let idle branches end if the transaction has no query left that needs them. */
extern void read_remote_after_run(QueryDesc *query, uint64 row_limit);

/* Make the group's place wait as a read would, if that is necessary. */
extern void read_remote_wait(NdGroupId group, ReadDemand demand);

/* ---- read_stable.c ---- */

/* Keep the view that was made for a snapshot with READ_NEEDS_ALL_GROUPS beyond its first query. */
extern void read_stable_keep(ReadView *view, Snapshot snapshot);
/* Whether a started plan reads replicated tables and may call a STABLE function for a row it writes. */
extern bool read_stable_is_called_for_rows(QueryDesc *query);

/* ---- read_export.c ---- */

/* The transaction is about to call pg_export_snapshot(). */
extern void read_export_expect(void);
/* After a plan has run: add its view to the snapshots that have been exported since. */
extern void read_export_after_run(QueryDesc *query);
/* A branch has materialized these groups. Offer the rest of its reply to the view's importers. */
extern void read_export_lend(ReadView *view, NdNodeId node, const Bitmapset *groups,
							 StringInfo reply);
/* Another transaction's loan of the group on this node, or on any node if that is 0. May be NULL. */
extern const SnapshotLoan *read_export_find_loan(const ReadView *view, NdGroupId group,
												 NdNodeId node);
/* After SET TRANSACTION SNAPSHOT has succeeded. */
extern void read_export_import(const char *name);

/* From read.c: give the query a snapshot that serves whichever tables its plan will read. */
extern void read_before_any_plan(QueryDesc *query);
/* From read.c: a copy of SPI's receiver, which has no state of its own, for a second run of a query. */
extern DestReceiver read_continued_receiver(const DestReceiver *started);

#endif
