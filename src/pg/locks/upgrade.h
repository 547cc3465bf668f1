/*
 * upgrade.h: lets a command strengthen its table locks without a deadlock error.
 *
 * If sharding cannot lock its tables at once, it first blocks their writers, and later their readers.
 * A transaction that has read a table and then wants to write it deadlocks with that second step,
 * although on its own it has done nothing wrong. Releasing the first lock would starve the command
 * under a load of such transactions. So the transaction fails with 40001, as it does if it blocks
 * the applier.
 */
#ifndef NODEDB_LOCKS_UPGRADE_H
#define NODEDB_LOCKS_UPGRADE_H

#include "nodedb.h"

#include "nodes/pg_list.h"
#include "storage/lockdefs.h"

/* Calls `run`. Meanwhile the deadlock victims on this node that hold one of its tables get 40001. */
extern void lock_upgrade_run(void (*run)(void *arg), void *arg);

/*
 * For use within lock_upgrade_run(). Fails the transactions whose lock on the relation conflicts
 * with the mode, and that are waiting to write one of the tables or to lock its rows.
 */
extern void lock_upgrade_fail_writers(Oid relid, LOCKMODE mode, const List *tables);
/* The same for transactions that are waiting for any lock. This ends a longer cycle too. */
extern void lock_upgrade_fail_waiters(Oid relid, LOCKMODE mode);

/* Whether a command of any node has locked the table, and is going to strengthen that lock. */
extern bool lock_upgrade_is_announced(Oid relid);
/* Whether such a command has asked for the table in ACCESS EXCLUSIVE mode instead. */
extern bool lock_upgrade_excludes_readers(const char *schema, const char *table);

/* For the error hook: turns the 40P01 of such a victim into 40001. */
extern void lock_upgrade_explain(ErrorData *edata);

#endif
