/*
 * redo.h: lets a READ COMMITTED transaction continue on another replica when its branch is lost.
 *
 * The coordinator keeps its successful changes and row locks. In a *failover* it repeats them in a
 * branch on another replica, which finds the rows by their primary keys (branch/failover.h).
 *
 * Invariants:
 * 1. A failover repeats all of the transaction's changes in the group, each at its savepoint level,
 *    or it fails with 40001. A change that is not recorded makes a failover impossible.
 * 2. No replica holds the row locks between the two branches. The group's base therefore stays that
 *    of the lost branch (remote.c), so the certifier sees every conflict of that time. It advances
 *    again only if the new replica's certifier knows of no such conflict when the new branch has all
 *    the locks. That check misses a change whose keys are not in the write set yet. Such a change
 *    counts as made by the new branch, unless it has passed an exclusion or a deferrable constraint
 *    on the old one. So the base never advances after a new row in a table that has one.
 * 3. Each failover of a group begins a new generation of tuple IDs. An older ID, which only the
 *    executor can have (remote.h, invariant 3), names the same row as before or raises 40001.
 */
#ifndef NODEDB_REMOTE_REDO_H
#define NODEDB_REMOTE_REDO_H

#include "link.h"

#include "access/htup_details.h"
#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

/* A generation is added to the offsets of tuple IDs, in steps of MaxHeapTuplesPerPage. */
#define REDO_GENERATION_MAX (MaxOffsetNumber / MaxHeapTuplesPerPage - 1)

/* The first byte of a request to REMOTE_SERVICE_FAILOVER. */
typedef enum RedoOp
{
	REDO_BEGIN = 0, /* 8 bits: the generation */
	REDO_ROW = 1, /* a table, and the old ID and the values of a row that the statement has read */
	/*
	 * A table, the old ID of the changed row (invalid if there is none), 8 bits that say whether
	 * its values follow, a 32-bit count and the old IDs of the new versions, and the request.
	 */
	REDO_CHANGE = 2
} RedoOp;

typedef struct RedoRequest
{
	uint32 level; /* the branch must be at least at this savepoint level */
	CommandId command;
	Oid role;
	StringInfoData bytes;
} RedoRequest;

/* Keep a run of queued changes, with the rows that it names and the versions that it has created. */
extern void redo_record_run(NdGroupId group, Oid relid, const RedoRequest *request,
							const List *rows, const ItemPointerData *versions, int count);
/* The transaction has changed the group in a way that cannot be repeated. */
extern void redo_give_up(NdGroupId group);
extern bool redo_is_possible(NdGroupId group);
/* The savepoint level of the group's first change, or 0 if it has none. */
extern uint32 redo_first_level(NdGroupId group);
/* The RedoRequests that bring a new branch to the state of the lost one. */
extern List *redo_requests(NdGroupId group, int generation);
/*
 * The check of invariant 2, after the link's branch has served those requests. Returns false in case
 * of doubt. After an error, the caller must close the link.
 */
extern bool redo_excludes_conflicts(NdGroupId group, uint64 base, Link *link);

#endif
