/*
 * tid_seen.h: remembers the ctids that the current transaction has read.
 *
 * A value from another node can equal one of them. That takes a coincidence if the transaction has
 * read the ctid of a chosen row, but is the rule if it has listed a table for its client, who may
 * still have an earlier list.
 *
 * Invariants:
 * 1. Any statement may bring the ctid of a row that was locked, changed or returned alone.
 * 2. The other ctids of a client's list may be brought only all together.
 * 3. Those that a function has read, or that a statement has stored, may be brought by a function or
 *    from a temporary table.
 * 4. The values are forgotten when the transaction ends, or when a replica arrives on this node or
 *    leaves it. Within a transaction, a remote table keeps its replica (remote/remote.h).
 * 5. A procedure that commits keeps the values of local tables until its statement ends, because no
 *    pool can hand the session to another client meanwhile. Resharding ends that.
 */
#ifndef NODEDB_SESSION_TID_SEEN_H
#define NODEDB_SESSION_TID_SEEN_H

#include "postgres.h"

#include "executor/execdesc.h"

/*
 * Remember the ctids that a started statement returns or stores. They belong to the tables with
 * these roots. With `prints`, values of type text can be ctids too.
 */
extern void tid_seen_watch(QueryDesc *query, const List *roots, bool has_remote_table, bool prints);

/* Whether the current statement may bring this value for one of the tables. */
extern bool tid_seen_has(const List *roots, const ItemPointerData *tid, bool is_from_table);
/* Whether these ItemPointers are the client's latest list (invariant 2). */
extern bool tid_seen_is_list(const List *roots, const List *tids);

#endif
