/*
 * tables.h: takes a strong lock on a table on every node.
 */
#ifndef NODEDB_LOCKS_TABLES_H
#define NODEDB_LOCKS_TABLES_H

#include "nodedb.h"

#include "storage/lockdefs.h"

typedef enum TableLockWait
{
	TABLE_LOCK_QUEUE,	/* as PostgreSQL waits: later statements wait behind the request */
	TABLE_LOCK_UPGRADE, /* the same, for a command that will strengthen the lock (upgrade.h) */
	TABLE_LOCK_INSIST,	/* an upgrade that cannot give way, so a deadlock gets another victim */
	TABLE_LOCK_YIELD,	/* like TABLE_LOCK_QUEUE, but always the victim of a deadlock */
	TABLE_LOCK_SHARD,	/* announced like an upgrade, but always the victim of a deadlock */
	TABLE_LOCK_NOWAIT,	/* 55P03 if the table is busy */
	TABLE_LOCK_POLITE	/* in short attempts, which delay later statements by 2 s at most */
} TableLockWait;

/*
 * Locks a replicated relation on this node and on all others, until the transaction or
 * subtransaction ends. The mode is SHARE UPDATE EXCLUSIVE or stronger, and the caller has checked
 * the user's privileges. Afterwards this node has applied what earlier holders committed, so the
 * relation may have been renamed or dropped.
 *
 * It does nothing while the cluster has no locks, for nodedb's own tables, and for a relation that
 * this transaction has created. Returns true if it has taken a lock.
 */
extern bool table_locks_acquire(Oid relid, LOCKMODE mode, TableLockWait wait);
/*
 * The same in EXCLUSIVE mode, except that this node's lock may be ACCESS EXCLUSIVE. It also accepts
 * nodedb.large_objects.
 */
extern bool table_locks_exclude_writers(Oid relid, LOCKMODE local_mode, TableLockWait wait);
/* The strongest mode in which this backend has locked the relation on this node, or NoLock. */
extern LOCKMODE table_locks_local_mode(Oid relid);
/*
 * For a caller that locks several tables: makes this one the first, unless it is a child, which must
 * follow its parent. Returns its new position.
 */
extern int table_locks_move_to_front(List **relids, List **modes, int position);

#endif
