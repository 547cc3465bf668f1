/*
 * session.h: the way of a transaction through its backend: touch, capture, propose, await the verdict, commit in turn.
 */
#ifndef NODEDB_SESSION_H
#define NODEDB_SESSION_H

#include "nodedb.h"
#include "internal.h"
#include "util/rights.h"
#include "utils/rel.h"

extern void session_init(void);			/* _PG_init */
/* Is this the replicated database? False outside of a transaction until it is known. */
extern bool session_in_replicated_database(void);
/* For functions that need a cluster: ereports unless this is the replicated database of a node. */
extern void session_check_node(void);
/*
 * Before the first change of a distributed table in a transaction, and cheaply before each later one: is this node a working member, is this the
 * replicated database, is the isolation level supported, has the transaction been kicked out? ereports if not.
 */
extern void session_before_write(Relation rel);
/* The same without a relation, for DDL. */
extern void session_before_utility(void);
/* This transaction is in nobody's way yet, but may come to be: it can be asked to die. */
extern void session_announce(void);
/* Has the applier asked this transaction to die (40001)? Raises it when it is safe. */
extern void session_check_doomed(void);
extern bool session_is_doomed(void);	/* also while it aborts */
/* Before the TXN is proposed: raises 40001 if doomed; afterwards the transaction can only be demoted. */
extern void session_enter_commit(void);
/* The proposal was refused, and the transaction continues: the guard can abort it again. */
extern void session_leave_commit(void);
/* This transaction wrote something local (heap): its commit must flush WAL. */
extern void session_note_local_write(void);
/*
 * Puts a RESERVE entry for these keys into the group's log, and waits until they are this transaction's and everything before is applied here. The reservation ends with the
 * transaction. If `queues` is set, others that hold the keys or asked before are waited for, as for a lock. Reserving groups in ascending order avoids deadlocks.
 *
 * Returns false if the keys are busy and the request cannot wait: `queues` is not set, the queue is full, or the transaction has reserved something in the group before. While some
 * member has no deadlock detector, it also does so after nodedb.commit_timeout. Raises an error when there is no quorum, and after lock_timeout.
 */
extern bool session_reserve(NdGroupId group, EntryKey *keys, uint32 n, bool queues);
/* Did the last one that succeeded have to wait for others? */
extern bool session_reserve_waited(void);

/* The transaction block was rolled back under an idle client: for the utility hook, so that COMMIT fails instead of answering ROLLBACK. */
extern bool session_was_rolled_back_idle(void);
extern void session_clear_rolled_back_idle(void);
/* Inside the transaction that failed: was it doomed by the guard? If that is what the error is about, it becomes 40001. */
extern bool session_take_kick(ErrorData *edata);
pg_noreturn extern void session_raise_kicked(void);

#endif
