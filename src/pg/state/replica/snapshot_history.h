/*
 * snapshot_history.h: what a replica records while it holds a cluster snapshot.
 *
 * Two rings in shared memory record the transaction ID that committed each ticket's parts, and the
 * index of each OUTCOME. Each ring has one writer at a time, and readers take no lock.
 *
 * Invariants:
 * 1. The raft worker begins a hold before it issues any ticket that the snapshot might hide.
 * 2. Each ticket from the oldest hold's on commits alone, and is recorded before it is visible.
 * 3. The raft worker's xmin is not above the transaction ID of any such ticket. It counts in all
 *    databases, so no row version that a held snapshot needs is removed or marked all-visible.
 * 4. Without a hold nothing is recorded, and the raft worker has no xmin.
 */
#ifndef NODEDB_SNAPSHOT_HISTORY_H
#define NODEDB_SNAPSHOT_HISTORY_H

#include "nodedb.h"

#include "node/snapshots.h"

#include "datatype/timestamp.h"

typedef struct HistoryCommit
{
	uint64 ticket;
	uint64 index;
	TimestampTz time; /* for old_snapshot_threshold; 0 if that is off */
	NdGroupId group;
	TransactionId xid;
	TransactionId next_xid; /* above the IDs of this and all earlier tickets */
	bool has_subxacts;
} HistoryCommit;

extern Size snapshot_history_shmem_size(void);
extern void snapshot_history_shmem_init(void *at, bool found);

/* ---- processes that commit tickets ---- */

/* How many of `count` issued tickets, from `first` on, may share a local transaction. */
extern uint32 snapshot_history_batch_limit(uint64 first, uint32 count);
/* Call this in the ticket's turn, before the commit. Raises no error. */
extern void snapshot_history_note_commit(uint64 ticket);

/* ---- the raft worker ---- */

extern void snapshot_history_begin_hold(SnapshotHold *hold);
/* Publish the oldest hold, which is NULL if there is none. */
extern void snapshot_history_set_oldest(const SnapshotHold *hold);
extern bool snapshot_history_has_overrun(const SnapshotHold *hold);
extern void snapshot_history_note_outcome(NdGroupId group, uint64 decision, uint64 index);
/* The group is not ready now, so no existing hold may read it even if it becomes ready. */
extern void snapshot_history_note_unready(NdGroupId group);

/* ---- readers ---- */

extern bool snapshot_history_is_held(const SnapshotHolder *holder);
extern bool snapshot_history_was_ready(const SnapshotHolder *holder, NdGroupId group);
/* Whether records that the holder needs have been overwritten. */
extern bool snapshot_history_is_lost(const SnapshotHolder *holder);

/* Sets *index to 0 if the OUTCOME has not been delivered yet. Returns false if it is overwritten. */
extern bool snapshot_history_find_outcome(const SnapshotHolder *holder, NdGroupId group,
										  uint64 decision, uint64 *index);
/* The reverse, for an OUTCOME that has been delivered. Returns false if it is not recorded. */
extern bool snapshot_history_find_decision(const SnapshotHolder *holder, NdGroupId group,
										   uint64 index, uint64 *decision);
/* Copy the records from the holder's ticket on, in order. Returns NULL if some are overwritten. */
extern HistoryCommit *snapshot_history_read(const SnapshotHolder *holder, uint32 *count);
/* Lower this process's xmin to a recorded transaction. Returns false if the hold has ended. */
extern bool snapshot_history_install_xmin(const SnapshotHolder *holder, TransactionId xmin);

/* 0 if there is none. */
extern uint64 snapshot_history_oldest_hold(void);
extern uint64 snapshot_history_newest_hold(void);

#endif
