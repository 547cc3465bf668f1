/*
 * timing.h: follows SET CONSTRAINTS, whose effect PostgreSQL shows only to its own triggers.
 */
#ifndef NODEDB_KEYS_TIMING_H
#define NODEDB_KEYS_TIMING_H

#include "capture/global_keys.h"

#include "nodes/parsenodes.h"

/* Call this after the command has succeeded. */
extern void key_timing_set(const ConstraintsSetStmt *command);
extern bool key_timing_is_deferred(const GlobalKey *key);
/* False if PostgreSQL would not check a row now, because its key's trigger does not fire. */
extern bool key_timing_is_checked(Relation shard, const ShardKey *part);
/* Forget the commands of this subtransaction and of all later ones. */
extern void key_timing_roll_back(SubTransactionId subtransaction);

#endif
