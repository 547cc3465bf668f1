/*
 * on_conflict.h: makes INSERT ... ON CONFLICT lock a unique value before it looks for it.
 */
#ifndef NODEDB_LOCKS_ON_CONFLICT_H
#define NODEDB_LOCKS_ON_CONFLICT_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/* Before each statement is started. */
extern void on_conflict_note_plan(const PlannedStmt *plan);
/* Call this when an index scan of a replicated table begins. */
extern void on_conflict_watch_indexes(Relation rel);

#endif
