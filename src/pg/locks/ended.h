/*
 * ended.h: keeps the table locks of ended transactions from failing a weak NOWAIT request.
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

#endif
