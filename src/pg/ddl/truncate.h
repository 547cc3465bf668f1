/*
 * truncate.h: TRUNCATE and REFRESH MATERIALIZED VIEW as data changes (README.md).
 */
#ifndef NODEDB_DDL_TRUNCATE_H
#define NODEDB_DDL_TRUNCATE_H

#include "nodedb.h"

#include "core/wire/entry.h"
#include "nodes/pg_list.h"
#include "utils/rel.h"

/* ---- at the origin (truncate.c) ---- */

/*
 * If the statement is one of those two and names replicated relations, lock them on all nodes and
 * call `run`, which runs it. Returns false, with nothing done, for any other statement, and if the
 * command has to be replicated as a schema change.
 */
extern bool truncate_run_command(Node *stmt, void (*run)(void *arg), void *arg);
/*
 * PostgreSQL is about to discard the rows of a replicated table, for TRUNCATE, a subscription or
 * other C code. Returns false if the caller has to replicate that in the way of release 0.6.
 */
extern bool truncate_capture(Relation rel);
/* Ship the rows of a new materialized view. They replace those of an event trigger's REFRESH. */
extern void truncate_ship_new_view(Oid relid);
/* Whether the transaction has truncated or refreshed all of these relations, and has their locks. */
extern bool truncate_has_locked(const List *relids);
/* Whether the committing transaction needs to be prepared on the other nodes (preparation.h). */
extern bool truncate_wants_preparation(void);
/* Whether the entry belongs to such a transaction. Its part in group 1 then has the whole body. */
extern bool truncate_was_prepared(const EntryHeader *header);

/* ---- on other nodes (truncate_replay.c) ---- */

/* Give a table, its TOAST table and their indexes new, empty files. This runs no user code. */
extern void truncate_replace_files(Oid relid);
/* Delete all rows of a materialized view, so that its readers can continue. */
extern void truncate_delete_rows(Oid relid);
/*
 * Replay a 'Z' record on a relation that the caller has locked and closed. `is_repeated` says that
 * the same transaction of the origin has emptied it before.
 */
extern void truncate_replay(Oid relid, uint8 flags, bool is_repeated);
/* Show logical decoding one TRUNCATE of these relations. `flags` are those of their records. */
extern void truncate_log(const List *relids, uint8 flags);

#endif
