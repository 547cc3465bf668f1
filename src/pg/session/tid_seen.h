/*
 * tid_seen.h: remembers the ctids that the current transaction has read.
 *
 * Such a value names the row that the transaction found under it, whichever node it runs on.
 *
 * Invariants:
 * 1. The values are forgotten when the transaction ends, or when a replica arrives on this node or
 *    leaves it. Within a transaction, a remote table keeps its replica (remote/remote.h).
 * 2. A procedure that commits keeps the values of local tables until its statement ends, because no
 *    pool can hand the session to another client meanwhile.
 */
#ifndef NODEDB_SESSION_TID_SEEN_H
#define NODEDB_SESSION_TID_SEEN_H

#include "postgres.h"

#include "nodes/execnodes.h"

/* Call this before a statement reads the ctids of these tables, which are named by their roots. */
extern void tid_seen_expect(const List *roots, bool has_remote_table);
/* Remember the values of the types tid and tid[] in each row that this node returns. */
extern void tid_seen_watch_result(PlanState *node);
/* Remember the ctid of each row that this scan returns, or that this ModifyTable node reports. */
extern void tid_seen_watch_rows(PlanState *node);

/* Whether the transaction has read ctids of all these tables. */
extern bool tid_seen_has_tables(const List *roots);
/* Whether it has read this value. Ask tid_seen_has_tables() first. */
extern bool tid_seen_has(const ItemPointerData *tid);

#endif
