/*
 * references.h: decides when a fragment may read its replica's copy of a reference table.
 */
#ifndef NODEDB_PUSHDOWN_REFERENCES_H
#define NODEDB_PUSHDOWN_REFERENCES_H

#include "fragment.h"

/* Whether this locked table is a reference table, and a replica has the rows that this backend sees. */
extern bool references_can_send(Oid relid);
extern bool references_can_send_index(Oid index_oid);

/* Whether the fragment has a reference table that this transaction must read on this node. */
extern bool references_must_stay(const Fragment *fragment, const List *range_table);
/* Whether one fragment, which has reference tables and can be sent, does all of the plan's scans. */
extern bool references_are_all_sent(const PlannedStmt *statement);

#endif
