/*
 * tid_match.h: recognizes a test that takes a ctid for the identity of a row.
 *
 * The shards of a table have the same ctids, like all partitions. Such a test in a statement that was
 * written before the table was sharded would therefore also find rows of other shards.
 */
#ifndef NODEDB_SESSION_TID_MATCH_H
#define NODEDB_SESSION_TID_MATCH_H

#include "postgres.h"

#include "nodes/primnodes.h"

/* The column by which a table is hashed, 0 for an expression, or -1 if it is not sharded. */
extern int tid_match_distribution_column(Oid relid);
/* Whether the expression compares tuple IDs, or their text, other than by order. */
extern bool tid_match_is_test(Node *node);
/*
 * Whether such a test may concern a sharded table, and none of the conditions that are joined to it
 * by AND identifies the shard. `link` is the IN or ANY that the test belongs to, or NULL. `queries`
 * are the test's own query, then those around it.
 */
extern bool tid_match_ignores_shard(Node *test, const List *conditions, const SubLink *link,
									const List *queries);

#endif
