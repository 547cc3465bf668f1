/*
 * notifications.h: carries notifications from other nodes' transactions from the applier to this
 * node's listeners (notify/README.md).
 *
 * The applier must not send them itself. PostgreSQL's queue fills up if a listener stays in a
 * transaction, and the applier's commit would then fail. So the applier writes them to a file while
 * it holds the turnstile, and a separate process, the notifier, sends the committed ones.
 *
 * Each database with listeners has its own file and notifier, because PostgreSQL delivers a
 * notification only within the sender's database. The home database's notifier runs from the first
 * LISTEN on. Other notifiers run only while there is something to send (database_workers.h).
 *
 * Invariants:
 * 1. Only the process that holds the turnstile writes, and its data becomes visible (`end`) when it
 *    commits. The file is therefore in this node's commit order.
 * 2. No notification is lost silently. If one cannot be stored, all listening sessions are
 *    terminated (57P01), so that clients reconnect and check for changes themselves.
 * 3. Nothing survives a server restart, because listeners do not either.
 */
#ifndef NODEDB_NOTIFICATIONS_H
#define NODEDB_NOTIFICATIONS_H

#include "nodedb.h"

/* The usage at which PostgreSQL's queue counts as full. The margin is for pending notifications. */
#define NOTIFICATIONS_QUEUE_FULL 0.99

extern Size notifications_shmem_size(void);
extern void notifications_shmem_init(void *at, bool found);

/* ---- applier, bulk applier ---- */

/* Start collecting the notifications of another transaction. */
extern void notifications_transaction(void);
extern void notifications_collect(const char *channel, const char *payload);
extern void notifications_write(void);	 /* at the turnstile, before the commit */
extern void notifications_publish(void); /* COMMIT callback, before the turnstile advances */
extern void notifications_forget(void);	 /* ABORT callback */

/* ---- sessions ---- */

/* Register this backend as a listener, and start the notifier if needed or raise an error. */
extern void notifications_listen(void);
/* This backend has stopped listening on all channels, so it is never disconnected as a listener. */
extern void notifications_unlisten(void);
/* At the turnstile, wait briefly until the notifications of earlier commits have been sent. */
extern void notifications_settle(void);

/* ---- notifier ---- */

/* Returns false if a notifier is already running, or if none is needed. */
extern bool notifications_attach(void);
/*
 * Return the next transaction's notifications in the current memory context, as pairs of
 * zero-terminated strings, or NULL if there are none. The size can exceed 1 GB.
 */
extern char *notifications_read(Size *size);
extern void notifications_sent(void);	 /* those that were read last */
extern void notifications_delayed(void); /* sending them failed: commits stop waiting for them */
/* Terminate the listener with the oldest open transaction. Returns false if there is none. */
extern bool notifications_end_slowest(void);

#endif
