/*
 * holders.h: waits for a transaction of this node that has locked a row.
 */
#ifndef NODEDB_LOCKS_HOLDERS_H
#define NODEDB_LOCKS_HOLDERS_H

#include "nodedb.h"

#include "storage/itemptr.h"

/*
 * Waits for one running transaction whose lock on this version conflicts with the mode. Returns
 * false if there is none.
 *
 * The leader would make the backend wait for it anyway. Waiting as heap does lets pg_locks,
 * pg_blocking_pids() and PostgreSQL's deadlock detector see the wait.
 */
extern bool lock_holders_wait(Relation rel, ItemPointer tid, uint8 mode);

#endif
