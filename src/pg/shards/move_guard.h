/*
 * move_guard.h: calls a function just before PostgreSQL moves an updated row to another shard.
 */
#ifndef NODEDB_SHARDS_MOVE_GUARD_H
#define NODEDB_SHARDS_MOVE_GUARD_H

#include "nodedb.h"

#include "nodes/execnodes.h"

/*
 * Gets a row that does not belong in the guarded shard, but in another one of the same table. A row
 * that leaves the application's own partition would also move without shards, and is not reported.
 */
typedef void (*MoveHandler)(void *arg, Oid table, TupleTableSlot *row);

/* The guard lasts until the statement ends. Does nothing if the relation has one already. */
extern void move_guard_install(EState *estate, ResultRelInfo *shard, MoveHandler handler,
							   void *arg);

#endif
