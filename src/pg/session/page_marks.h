/*
 * page_marks.h: records for the whole cluster on which nodes each role has got page counts.
 *
 * The counts themselves are only in their node's memory (state/replica/size_notes.h). A *mark*, which
 * is a row of nodedb.page_marks, tells the other nodes that it matters if that memory is lost.
 *
 * A table's *epoch* is the time of its creation or of its last nodedb.reset_ctids(). A mark has an
 * epoch too, and *covers* the tables whose epoch is not later.
 *
 * Invariants:
 * 1. A node that gives a role a count has a mark for that role and its own run that covers the table.
 *    It writes one mark per role and run, and renews it only for a newer table or a newer reset.
 * 2. The lease worker writes the mark. On a healthy node the statement waits for that, but only for
 *    a moment, and it never fails. The worker retries until the mark is written or the run ends.
 * 3. A reset's epoch is later than that of every mark. The reset returns once the connected nodes
 *    have applied it, so that they note later counts under the new epoch.
 * 4. Creation times are only in memory. A node that lacks one takes the table for an old one when it
 *    checks a batch. A mark's epoch is at least the time of its writing, so it covers a table from
 *    before the node's run, unless the clocks differ by more than the restart took.
 */
#ifndef NODEDB_SESSION_PAGE_MARKS_H
#define NODEDB_SESSION_PAGE_MARKS_H

#include "postgres.h"

#include "nodes/pg_list.h"

typedef struct PageMark
{
	uint32 node;
	int64 run;		 /* size_notes_run() */
	uint32 timeline; /* changes when nodedb rebuilds the node */
	int64 epoch;
} PageMark;

/* Tables and roles are given by their keys (size_notes.h). */

/* The epoch of the table's last reset, or 0. */
extern int64 page_marks_last_reset(uint64 table);
/* The role's PageMarks that cover an epoch, as far as this node has applied them. */
extern List *page_marks_covering(uint32 role, int64 epoch);
/* Invariants 1 and 2. */
extern void page_marks_require(uint32 role, int64 epoch);
/* A task of the lease worker. Returns false if work remains. */
extern bool page_marks_write(void);
/* Invariant 3, inside session_internal(). `row_type` is InvalidOid unless all nodes share it. */
extern void page_marks_reset(uint64 table, Oid row_type);

#endif
