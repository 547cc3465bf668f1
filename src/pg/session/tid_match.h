/*
 * tid_match.h: proves that a statement compares ctids only within one shard.
 *
 * The shards of a table have the same ctids, like all partitions. Two rows are in the same shard if
 * their distribution columns are equal, as in the usual statement that deletes duplicates.
 *
 * Invariant: a form that this module does not understand proves nothing.
 */
#ifndef NODEDB_SESSION_TID_MATCH_H
#define NODEDB_SESSION_TID_MATCH_H

#include "postgres.h"

#include "nodes/parsenodes.h"

/*
 * Whether the query names the ctids of exactly two rows of sharded tables, and one of the conditions
 * that must all hold equates their distribution columns.
 */
extern bool tid_match_is_within_shard(Query *query);

#endif
