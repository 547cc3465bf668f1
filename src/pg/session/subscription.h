/*
 * subscription.h: makes subscription workers apply each published transaction exactly once.
 */
#ifndef NODEDB_SUBSCRIPTION_H
#define NODEDB_SUBSCRIPTION_H

#include "nodedb.h"

/* False in a worker of the cluster's subscriptions, which jobs/subscription_worker.c follows. */
extern bool subscription_is_local;

/* Call before the write set is closed. Returns at once except in a subscription worker. */
extern void subscription_pre_commit(void);

/* The committing transaction has changed this permanent node-local table. */
extern void subscription_note_local_change(Oid relid);
/* In a subscription's worker: whether it applies streamed transactions for the apply worker. */
extern bool subscription_worker_is_parallel(void);

#endif
