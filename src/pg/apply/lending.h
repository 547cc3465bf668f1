/*
 * lending.h: grants table locks to the appliers out of turn.
 */
#ifndef NODEDB_APPLY_LENDING_H
#define NODEDB_APPLY_LENDING_H

#include "nodedb.h"

#include "bulk.h"

#include "storage/proc.h"

/* For the guard: grants the lock that this process waits for, if only other waiters are in its way. */
extern bool lending_pass_queue(PGPROC *waiter, const LOCKTAG *tag);

/* For the applier: the same for the modes that queries use, even if the applier holds the table. */
extern bool lending_admit_weak(PGPROC *waiter, const LOCKTAG *tag);

/*
 * For the applier: shares its lock with a mover that must stop serving the table's rows, unless
 * another process holds the table too.
 */
extern void lending_admit_mover(const LOCKTAG *tag);

/* Whether the process, which may be NULL, waits for this lock. */
extern bool lending_is_queued(PGPROC *proc, const LOCKTAG *tag);
/* Whether some bulk applier is replaying a transaction. */
extern bool lending_is_wanted(void);
/* Whether some bulk applier waits for the table, in a mode that conflicts with this one. */
extern bool lending_is_awaited(const LOCKTAG *tag, LOCKMODE mode);
/*
 * Grants the lock to each bulk applier that waits for it in this mode or a weaker one, unless a
 * process other than the caller holds a conflicting mode. The caller holds only session locks on
 * the table. Returns true if it has granted one.
 */
extern bool lending_admit(const LOCKTAG *tag, LOCKMODE strongest);
/*
 * For a bulk applier that prepares a schema change: takes the table locks that the applier holds for
 * the transaction, in the modes that a command is likely to need.
 */
extern void lending_borrow(NodedbBulk *bulk);
/* For the applier: calls `admit` at short intervals while a bulk applier does that. */
extern void lending_serve_borrowers(bool (*admit)(void));
/* Waits until no admitted bulk applier holds a lock that conflicts with the mode. */
extern void lending_await_return(const LOCKTAG *tag, LOCKMODE mode);

#endif
