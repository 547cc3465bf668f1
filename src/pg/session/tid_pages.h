/*
 * tid_pages.h: refuses a batch by page range if its loop may end before this node's last page.
 *
 * A client can read a table's page count on one node and run all batches on another, whose copy has
 * more pages. A batch does not say where its bound is from, and clients can pass numbers to each
 * other. So every count that any client has got since the table's creation may be that bound, unless
 * its session has turned nodedb.check_page_ranges off.
 * Each node notes the counts that it gives out (state/replica/size_notes.h), and the batch's node asks
 * for them.
 *
 * Invariants:
 * 1. The smallest count of every other copy must cover this copy. That includes the counts that this
 *    node gave while the table was remote, or while it stored an earlier replica.
 * 2. Counts that once covered this copy stay sufficient until their node gives another, because
 *    later pages have only row versions that a loop on one server would miss too.
 * 3. A node that has a mark (page_marks.h) must answer, and must have lost no count. Other nodes are
 *    asked only while they respond, in case they could not write their mark yet.
 * 4. ANALYZE and VACUUM reach other nodes late or never, so a client never gets a relpages below this
 *    copy's size. A remote table has at least one page, so that a loop runs a batch to be checked.
 * 5. A table that is older than the cluster is known by its name. Its batches are refused if its name
 *    may have changed and another node has a mark.
 * 6. A batch that updates rows accepts no count of another copy. With a larger bound, the loop would
 *    reach its own new row versions.
 * 7. Only nodedb.check_page_ranges exempts a batch. A size that its own session or function has read
 *    proves nothing, because it may only serve to show progress. Nothing voids a count, because its
 *    loop may still be running.
 * 8. A batch, a shown ctid or a file's path counts as a size of 0, so it covers no other copy.
 */
#ifndef NODEDB_SESSION_TID_PAGES_H
#define NODEDB_SESSION_TID_PAGES_H

#include "postgres.h"

#include "nodes/pg_list.h"

/* Note that the client gets a size of the relation. */
extern void tid_pages_measured(Oid relid, uint64 pages);
/* Likewise for a report about this node's files, which must also work without a majority. */
extern void tid_pages_reported(Oid relid, uint64 pages);
/* Note that the client gets this relpages of the relation, which need not be locked or exist. */
extern void tid_pages_estimated(Oid relid, uint64 pages);
/* The relpages that the client should get instead of the stored one. It locks no user table. */
extern int32 tid_pages_correct_relpages(Oid relid, int32 stored);
/*
 * Whether one of the ItemPointers names no item in any of the tables. A client that tries all tuple
 * IDs of a page, one in each statement, does not know where the page ends, and so reaches such a one.
 */
extern bool tid_pages_has_guess(const List *relids, const List *tids);
/* Raise 55000 unless the invariants hold. Call it after tid_marks_claim() for the same tables. */
extern void tid_pages_check(const List *relids, bool updates);

#endif
