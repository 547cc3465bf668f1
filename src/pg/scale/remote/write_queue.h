/*
 * write_queue.h: locks and changes remote rows without waiting for the branch.
 *
 * The result of locking, updating or deleting a settled version (row_cache.h) is known in advance.
 * Such a change is queued, and travels with the next request to its group. A new version gets a
 * provisional tuple ID, which the branch translates. The write set gets each change at once.
 *
 * Invariants:
 * 1. A branch makes a group's queued changes before it serves another request for the group, and
 *    before the commit takes the base. No read and no certification can therefore miss them.
 * 2. If heap's result differs from the expected one, a cluster lock was lost, and the error is 40001.
 * 3. All queued changes belong to one transaction level, and no branch is at a deeper one. They leave
 *    the queue only when the branch has confirmed them, or when that level aborts.
 * 4. A change whose values could cause an error is sent before its own statement ends. The others
 *    outlast the client's statement only if a failover could repeat them (redo.h).
 * 5. A row that may need TOAST is sent before any later command's request, because heap stores
 *    such values under the branch's own command ID.
 * 6. The queue is sent when it reaches a quarter of work_mem.
 * 7. Heap has locked the queued rows before a later query gets its snapshot. Until then, nothing
 *    notices a commit that lacks its cluster lock and only locks such a row, as a new child does.
 */
#ifndef NODEDB_REMOTE_WRITE_QUEUE_H
#define NODEDB_REMOTE_WRITE_QUEUE_H

#include "nodedb.h"

#include "hooks.h"

#include "access/xact.h"

/* ---- queuing: each function returns false if the caller must send a request of its own ---- */

/* The transaction has the cluster lock for the version that it is about to lock or change. */
extern void write_queue_note_cluster_lock(Relation rel, ItemPointer tid, LockTupleMode mode);

extern bool write_queue_lock(Relation rel, ItemPointer tid, CommandId command, LockTupleMode mode,
							 uint8 flags);
extern bool write_queue_delete(Relation rel, ItemPointer tid, CommandId command, bool moves);
/* Only an update that changes no key is queued. `values` (sent_values.h) is then freed. */
extern bool write_queue_update(Relation rel, ItemPointer tid, TupleTableSlot *row,
							   CommandId command, StringInfo values, bool *changes_indexes);

/* ---- sending ---- */

extern bool write_queue_has(NdGroupId group);
extern int write_queue_level(void);
/* Append the group's changes to a message, and remove those that its reply confirms. */
extern void write_queue_put(StringInfo message, NdGroupId group);
extern void write_queue_confirm(StringInfo reply, NdGroupId group);
/* The versions that the group's changes name, for a failover. */
extern List *write_queue_rows(NdGroupId group);
extern void write_queue_send_all(void);
/* Invariant 7. A branch keeps it by itself for a query that reads only its group; otherwise pass 0. */
extern void write_queue_before_snapshot(NdGroupId only_group);
/* This grows whenever a branch confirms changes. */
extern uint64 write_queue_confirmed_count(void);
/* Call this before any request. It keeps invariants 3 and 5. */
extern void write_queue_before_request(void);

extern ExecutorHook write_queue_executor_run;
extern UtilityHook write_queue_utility;
extern void write_queue_forget(void);
extern void write_queue_end_level(int level, bool aborted);

#endif
