/*
 * notifications.h: notifications of other nodes' transactions on their way from the applier to this
 * node's listeners (notify/README.md).
 *
 * The applier must not send them itself: PostgreSQL's queue is full when a listener stays in a
 * transaction, and then the commit fails. So it writes them into a file, in its turn, and a process
 * beside it, the notifier, sends what is committed.
 *
 * Invariants:
 * 1. Only who has the turn writes, and what he has written counts from his COMMIT on (`end`). So the
 *    file is in the order of the commits of this node.
 * 2. Nobody loses a notification without a word: where one cannot be kept, all sessions that listen are
 *    ended (57P01). Clients connect again, and look for themselves.
 * 3. Nothing outlives the server: nor do listeners.
 */
#ifndef NODEDB_NOTIFICATIONS_H
#define NODEDB_NOTIFICATIONS_H

#include "nodedb.h"

/* The share of PostgreSQL's queue from which it counts as full: more may be on the way. */
#define NOTIFICATIONS_QUEUE_FULL 0.99

extern Size notifications_shmem_size(void);
extern void notifications_shmem_init(void *at, bool found);

/* ---- applier, bulk applier ---- */

/* What is collected from here on is another transaction's. */
extern void notifications_transaction(void);
extern void notifications_collect(const char *channel, const char *payload);
extern void notifications_write(void);	 /* in turn, before the commit */
extern void notifications_publish(void); /* COMMIT callback, before the turn goes on */
extern void notifications_forget(void);	 /* ABORT callback */

/* ---- sessions ---- */

/* This backend listens from now on. Starts the notifier when there is none; ereports when it cannot. */
extern void notifications_listen(void);
/* This backend has stopped listening on all channels, so it is never disconnected as a listener. */
extern void notifications_unlisten(void);
/* In turn: until what stands before this transaction is sent, but not for long. */
extern void notifications_settle(void);

/* ---- notifier ---- */

extern bool notifications_attach(void); /* false: there is one already */
/*
 * Return the next transaction's notifications in the current memory context, as pairs of
 * zero-terminated strings, or NULL if there are none. The size can exceed 1 GB.
 */
extern char *notifications_read(Size *size);
extern void notifications_sent(void);	 /* those that were read last */
extern void notifications_delayed(void); /* sending them failed: commits stop waiting for them */
/* Ends the session that has listened in one transaction for the longest; false: none does. */
extern bool notifications_end_slowest(void);

#endif
