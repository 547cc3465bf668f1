/*
 * subscription.h: makes subscription workers apply each published transaction exactly once.
 */
#ifndef NODEDB_SUBSCRIPTION_H
#define NODEDB_SUBSCRIPTION_H

#include "nodedb.h"

/* Call before the write set is closed. Returns at once except in a subscription worker. */
extern void subscription_pre_commit(void);

#endif
