/*
 * row_cache.h: what a transaction knows about the remote row versions that it may lock or change.
 *
 * With each row of a table that is locked in ROW SHARE mode or higher, a branch reports whether it is
 * the newest version, and how far the replica had applied the log at that moment. A cluster lock
 * comes with an index that covers the commits of all earlier holders. If the replica had applied that
 * index, the version is *settled*: it is still the newest, and stays so while the lock is held. It
 * does not matter whether the row was read before or after the lock was granted.
 *
 * Invariants:
 * 1. A version becomes known as the newest only through a reply, which shows all earlier changes of
 *    the transaction. Every later change of it is noted here.
 * 2. Any entry may be dropped, which only costs requests. All are dropped when remote_tid_epoch()
 *    changes, at a failover, and when a branch is parked.
 * 3. The entries take at most half of work_mem.
 */
#ifndef NODEDB_REMOTE_ROW_CACHE_H
#define NODEDB_REMOTE_ROW_CACHE_H

#include "nodedb.h"

#include "access/htup.h"
#include "nodes/lockoptions.h"
#include "utils/rel.h"

/* ---- filling ---- */

/*
 * A version from a reply. It was the newest when the replica had applied `index`, and commands from
 * `first_command` on can lock it. With InvalidCommandId, it was not the newest.
 */
extern void row_cache_note_read(HeapTuple row, CommandId first_command, uint64 index);
/* A version that this command has created. It must have its tuple ID and its table's OID. */
extern void row_cache_note_written(HeapTuple row, CommandId command);
extern void row_cache_note_locked(Relation rel, ItemPointer tid, LockTupleMode mode);
/* The command has updated or deleted the version. */
extern void row_cache_note_replaced(Relation rel, ItemPointer tid, CommandId command);
extern void row_cache_forget(void);
/* How many rows of this size a batch may have, so that they and their new versions stay here. */
extern int row_cache_batch_rows(Size row_bytes);

/* ---- asking ---- */

/* The version or NULL. It is valid until the next request or the next call that adds a version. */
extern HeapTuple row_cache_find(Relation rel, ItemPointer tid);
/* The same for a version that will be needed soon, so that older ones are dropped first. */
extern HeapTuple row_cache_renew(Relation rel, ItemPointer tid);
/* Whether the transaction has created the version, and has not replaced it. */
extern bool row_cache_is_own_and_live(Relation rel, ItemPointer tid);
/* Whether the transaction has locked the version at least in this mode, and has not replaced it. */
extern bool row_cache_is_locked(Relation rel, ItemPointer tid, LockTupleMode mode,
								CommandId command);
/* The command that has updated or deleted the version, or InvalidCommandId if none is known. */
extern CommandId row_cache_replaced_by(Relation rel, ItemPointer tid);
/*
 * Whether the command is certain to succeed in locking or changing the version. The caller holds the
 * row's cluster lock. This may send a request that checks a whole batch of rows again.
 */
extern bool row_cache_is_settled(Relation rel, ItemPointer tid, CommandId command);

/* ---- cluster locks ---- */

/* The session has received a cluster lock with this index. */
extern void row_cache_note_lock_index(NdGroupId group, uint64 index);
/* The highest such index. What a replica has shown at or after it is current under all its locks. */
extern uint64 row_cache_lock_index(NdGroupId group);

#endif
