/*
 * grant_locks.h: locks the relations whose privileges a command changes.
 */
#ifndef NODEDB_GRANT_LOCKS_H
#define NODEDB_GRANT_LOCKS_H

#include "nodedb.h"

#include "nodes/nodes.h"

/* Whether the statement can change the privileges on a relation. This looks up nothing. */
extern bool grant_locks_are_needed(Node *stmt);
/* Take this node's locks early, so that the command need not wait while it has the schema lock. */
extern void grant_locks_take(Node *stmt);
/* Take them if necessary, and add their keys to the write set. The caller has the schema lock. */
extern void grant_locks_record(Node *stmt);
/* Add the conflicting key, for a locked relation whose row TRUNCATE or REFRESH is going to update. */
extern void grant_locks_exclude(Oid relid);

/* DROP OWNED and REASSIGN OWNED must find the same large objects on all nodes. */
extern void grant_locks_freeze_large_objects(Node *stmt);

#endif
