/*
 * copy_order.h: makes COPY FROM store its rows one at a time where a buffer would change the result.
 */
#ifndef NODEDB_SESSION_COPY_ORDER_H
#define NODEDB_SESSION_COPY_ORDER_H

#include "hooks.h"
#include "util/copy_line.h"

#include "utils/relcache.h"

/* Replace the call's COPY statement with one that buffers no rows. */
extern void copy_order_store_singly(UtilityCall *call);

/* The table has just stored a buffer of rows with these lines. */
extern void copy_order_note_buffer(Relation rel, const CopyLines *lines);
/* Raise 40001 if a COPY has stored rows in the table that it has not indexed yet. */
extern void copy_order_before_removal(Relation rel);

#endif
