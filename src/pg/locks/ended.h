/*
 * ended.h: makes a weak NOWAIT request fail for open transactions, but not for ended ones.
 */
#ifndef NODEDB_LOCKS_ENDED_H
#define NODEDB_LOCKS_ENDED_H

#include "nodedb.h"

#include "storage/lockdefs.h"

/*
 * Waits until this node's applier has released the locks on the relation that conflict with `mode`
 * and that their owners had released before the call. InvalidOid stands for every relation of the
 * database. It does not wait for an open transaction, and it keeps no lock.
 */
extern void table_locks_await_ended(Oid relid, LOCKMODE mode);
/*
 * Whether a request that conflicts with `mode` still waits for another strong lock on the relation.
 * Such a request is not in PostgreSQL's lock queue, so a NOWAIT request would pass it.
 */
extern bool table_locks_has_waiter(Oid relid, LOCKMODE mode);

#endif
