/*
 * sequence_tuple.h: reads the position that a sequence relation has on this node.
 */
#ifndef NODEDB_SEQUENCE_TUPLE_H
#define NODEDB_SEQUENCE_TUPLE_H

#include "compat.h"

/* A query would name the sequence, and a concurrent rename could put a user's view in its place. */
extern void sequence_tuple_read(Oid sequence, int64 *last_value, bool *is_called);

#endif
