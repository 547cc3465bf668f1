/*
 * page_marks.h: records for the whole cluster on which nodes clients have got page counts.
 *
 * The counts themselves are only in their node's memory (state/replica/size_notes.h). A *mark*, which
 * is a row of nodedb.page_marks, tells the other nodes that it matters if that memory is lost.
 *
 * A table's *epoch* is the time of its creation. A mark has an epoch too, and *covers* the tables
 * whose epoch is not later.
 *
 * Invariants:
 * 1. A node that gives a count has a mark for its own run that covers the table. It writes one mark
 *    per run, and renews it only for a newer table.
 * 2. The lease worker writes the mark, also if the disks are full, and retries until the run ends.
 *    A strong read fails unless the mark is committed. A weaker one waits only for a moment, and so
 *    does any read on a node that has stopped applying the log, because its repair may need sizes.
 * 3. Creation times are only in memory. A node that lacks one takes the table for an old one when it
 *    checks a batch, and cannot give its mark the right epoch. So a mark also covers the tables that
 *    were created before it was written, whatever the clocks say.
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
	TransactionId xmin; /* of its row on this node */
} PageMark;

/* All PageMarks, as far as this node has applied them. */
extern List *page_marks_list(void);
/* If the read is strong, wait for a local group. */
extern void page_marks_await_group(uint32 group);
/* Invariants 1 and 2. Without `may_fail`, the read counts as a weak one. */
extern void page_marks_require(int64 epoch, bool may_fail);
/* A task of the lease worker. Returns false if work remains. */
extern bool page_marks_write(void);

#endif
