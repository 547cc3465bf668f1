/*
 * remote_table_locks.h: makes LOCK TABLE lock a remote table where its rows are.
 */
#ifndef NODEDB_REMOTE_TABLE_LOCKS_H
#define NODEDB_REMOTE_TABLE_LOCKS_H

#include "nodedb.h"

#include "nodes/pg_list.h"
#include "storage/lockdefs.h"

/*
 * LOCK TABLE has locked these relations on this node. Lock those that are remote in their branches
 * too. Raises 57P03 if one of their groups is unavailable.
 */
extern void remote_table_locks_take(const List *relids, LOCKMODE mode);

#endif
