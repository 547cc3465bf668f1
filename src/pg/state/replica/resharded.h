/*
 * resharded.h: refuses snapshots that are older than a table's shards, and would find them empty.
 */
#ifndef NODEDB_RESHARDED_H
#define NODEDB_RESHARDED_H

#include "hooks.h"

#include "utils/snapshot.h"

extern Size resharded_shmem_size(void);
extern void resharded_shmem_init(void *at, bool found);

/* The current transaction gives a table new shards, or merges them. */
extern void resharded_note(void);
/* It has done so for this table. Its own earlier snapshots and plans then get 0A000. */
extern void resharded_note_done(Oid relid, bool had_rows);
/* The current transaction ships the rows of this table to another data group. */
extern void resharded_note_move(Oid relid);
/* A number that changes with each such transaction on this server. */
extern uint64 resharded_count(void);
/* Whether resharded_check() would fail. */
extern bool resharded_after(Oid relid, Snapshot snapshot);
/* Raise 40001 if the snapshot cannot see the rows of the locked table. The snapshot may be NULL. */
extern void resharded_check(Oid relid, Snapshot snapshot);
/* The same for all tables of a plan, because an index scan may never reach its table. */
extern ExecutorHook resharded_executor_start;

#endif
