/*
 * tid_pages.h: refuses a batch by page range if its loop may end before this node's last page.
 *
 * A client can read a table's page count on one node and run all batches on another, whose copy has
 * more pages. Each node notes the counts that it gives out (state/replica/size_notes.h), and the node
 * that runs a batch asks the others for those that the same role has got.
 *
 * Invariants:
 * 1. A batch is refused if another node has given the role a count that is below this copy's, unless
 *    the batch's own session has measured the table since then. Another session's measurement may
 *    have a different purpose. A session acts for its session user and for the role that it has set.
 * 2. A count that once covered this copy stays sufficient, because later pages have only row versions
 *    that a loop on one server would miss too.
 * 3. Another node's failure does not end a running loop whose session has measured the table. A loop
 *    ends when its bound stops growing or it pauses. A pool may then have passed the session on.
 * 4. A node that does not answer, or that may have given a count that it cannot name, counts as having
 *    given too small a count when it failed. Any session's count from an hour later replaces that,
 *    or else one restart would stop all tools that measure and loop on different connections.
 * 5. ANALYZE and VACUUM reach other nodes late or never. A relpages that the role has read here in
 *    the meantime must cover this copy, because it would have been exact on one server.
 * 6. nodedb.reset_ctids() counts as a measurement by all roles on its node.
 * 7. Measuring a table sends no message.
 */
#ifndef NODEDB_SESSION_TID_PAGES_H
#define NODEDB_SESSION_TID_PAGES_H

#include "postgres.h"

#include "nodes/pg_list.h"
#include "storage/block.h"

/*
 * Note that the client has got a size of the relation. Unless `is_exact`, the size includes other
 * files than the main fork.
 */
extern void tid_pages_measured(Oid relid, uint64 pages, bool is_exact);
/* Note that the client reads pg_class.relpages. */
extern void tid_pages_estimated(void);
/* Raise 55000 by invariants 1, 4 and 5. The tables are local and locked. `tids` has the known bounds. */
extern void tid_pages_check(const List *relids, const List *tids);
/* Invariant 6. */
extern void tid_pages_reset(const List *relids);

#endif
