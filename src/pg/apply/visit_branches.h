/*
 * visit_branches.h: lets an applier share a table lock with the branches of the lock's owner.
 */
#ifndef NODEDB_APPLY_VISIT_BRANCHES_H
#define NODEDB_APPLY_VISIT_BRANCHES_H

#include "locks/shared.h"

#include "storage/proc.h"

/* The processes on this node that are branches of the visit's owner. */
extern int visit_branches_find(LockVisitId visit, PGPROC **branches, int capacity);
/*
 * For the applier, which has locked or pinned the table for a request: grants the weak locks that
 * branches wait for, as one server lets a holder pass the queue. A branch keeps waiting while this
 * node lags behind its coordinator's node. Returns true if a lock was granted.
 */
extern bool visit_branches_admit_earlier(const LOCKTAG *tag);
/* Whether this transaction is that of such a branch. */
extern bool visit_branches_include(LockVisitId visit, const VirtualTransactionId *vxid);
/* Whether the lock has conflicting holders, and all of them are such branches. */
extern bool visit_branches_alone_hold(LockVisitId visit, const LOCKTAG *tag, LOCKMODE mode);

/*
 * The applier calls this before it waits for such a lock, and with NULL afterwards. Meanwhile the
 * guard grants the lock in spite of the branches.
 */
extern void visit_branches_pass(const LockVisitId *visit);
/* For the guard. Returns false if the process wants to pass, but could not be granted its lock. */
extern bool visit_branches_let_pass(PGPROC *proc);

#endif
