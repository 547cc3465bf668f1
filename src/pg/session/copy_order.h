/*
 * copy_order.h: makes COPY FROM store its rows one at a time where a buffer would change the result.
 */
#ifndef NODEDB_SESSION_COPY_ORDER_H
#define NODEDB_SESSION_COPY_ORDER_H

#include "hooks.h"

#include "utils/relcache.h"

/* Replace the call's COPY statement with one that buffers no rows. */
extern void copy_order_store_singly(UtilityCall *call);

/* The table has just stored several rows at once. */
extern void copy_order_note_buffer(Relation rel);
/* Raise 40001 if a COPY has stored rows in the table that it has not indexed yet. */
extern void copy_order_before_removal(Relation rel);

#endif
