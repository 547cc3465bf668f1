/*
 * copy_order.h: makes COPY FROM store its rows one at a time where a buffer would change the result.
 */
#ifndef NODEDB_SESSION_COPY_ORDER_H
#define NODEDB_SESSION_COPY_ORDER_H

#include "hooks.h"

/* Replace the call's COPY statement with one that buffers no rows. */
extern void copy_order_store_singly(UtilityCall *call);

#endif
