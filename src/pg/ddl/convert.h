/*
 * convert.h: ALTER commands that turn a node-local table into a replicated one, or the reverse.
 */
#ifndef NODEDB_CONVERT_H
#define NODEDB_CONVERT_H

#include "nodedb.h"

#include "nodes/parsenodes.h"

/*
 * If the command is such a conversion, perform it in the current transaction and return true.
 * Otherwise do nothing and return false. A conversion that is not possible raises an error.
 */
extern bool convert_run(Node *stmt);

/* Whether convert_run() has checked this table and is now giving it another access method. */
extern bool convert_is_running(Oid relid);

/* Call this after a command has run, at its origin and on replicas. */
extern void convert_after_command(Node *stmt);

/* Look up a relation without locking it. If it is missing, catch up with the cluster first. */
extern Oid convert_find_relation(const RangeVar *name);

#endif
