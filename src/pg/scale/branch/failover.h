/*
 * failover.h: continues the work of a branch that was lost on another replica (remote/redo.h).
 *
 * The coordinator still has tuple IDs of the lost branch. Those that it has reported become
 * *aliases* of versions here. All other versions of the group get IDs of a new generation, which the
 * lost branch cannot have used. Without a failover, tuple IDs are sent unchanged.
 */
#ifndef NODEDB_BRANCH_FAILOVER_H
#define NODEDB_BRANCH_FAILOVER_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "lib/stringinfo.h"
#include "utils/rel.h"

extern void branch_failover_serve(StringInfo request, StringInfo reply);
/* The branch's transaction ends. */
extern void branch_failover_forget(void);

/*
 * Read a tuple ID of the coordinator, and translate it. Raises 40001 if it is unknown here.
 *
 * If the row had been updated by the time of the failover, this returns the newer version and sets
 * `*is_outdated`, or raises 40001 if that pointer is NULL.
 */
extern ItemPointerData branch_failover_get_tid(StringInfo request, Relation rel, bool *is_outdated);
/* Whether this request repeats one on an outdated version, and no unique column has changed since. */
extern bool branch_failover_key_is_intact(void);
/* The same for the tuple ID that was read last, in any request. */
extern bool branch_failover_last_key_is_intact(void);
extern bool branch_failover_has_happened(void);
/* The provisional tuple ID with this number names the version from now on (remote/write_queue.h). */
extern void branch_failover_name_version(uint32 number, const ItemPointerData *tid);
extern void branch_failover_put_tid(StringInfo reply, Oid relid, const ItemPointerData *tid);
/*
 * Call this for each version that a request creates, before its ID is sent. `conflicts` are the
 * unique indexes in which it may have a duplicate.
 */
extern void branch_failover_note_version(const TupleTableSlot *slot, const List *conflicts);
/* The request has met another transaction's change. Raises 40001 if it is a repeated one. */
extern void branch_failover_note_conflict(void);
/* Raise 40001 if a range of the coordinator's tuple IDs is not a range here. */
extern void branch_failover_check_range(void);

#endif
