/*
 * visits.h: the applier holds this node's part of the cluster's table locks.
 */
#ifndef NODEDB_APPLY_VISITS_H
#define NODEDB_APPLY_VISITS_H

#include "nodedb.h"

#include "storage/proc.h"

/*
 * Takes and releases table locks. The applier calls it outside any transaction, before each batch
 * and before it sleeps. It raises no error. Returns the milliseconds after which it wants to be
 * called again, or -1 if only the raft worker can give it more to do.
 */
extern long visits_serve(void);
/* Before the applier replays a utility command. */
extern void visits_before_schema_change(void);
/* The same before it empties one table, which concerns no other table's lock. */
extern void visits_before_emptying(Oid relid);
/* Whether some table lock of this database has not ended yet. */
extern bool visits_are_open(void);
/* Whether no table lock is held or requested, as long as `visits_changed` equals *changes. */
extern bool visits_are_settled(uint32 *changes);
/* Whether a rollback of the applier's transaction would release a table lock. */
extern bool visits_hold_locks(void);
/*
 * For the guard: whether the process is an applier that waits briefly for a visit's lock. It also gets
 * a count that changes when such a wait ends.
 */
extern bool visits_is_trying(const PGPROC *proc, uint32 *tries_ended);
/* Call it when the applier's transaction aborts, because that releases its session locks too. */
extern void visits_note_abort(void);

#endif
