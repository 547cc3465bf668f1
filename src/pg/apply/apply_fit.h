/*
 * apply_fit.h: stores a row whose size depends on a compression method that this node does not know.
 */
#ifndef NODEDB_APPLY_FIT_H
#define NODEDB_APPLY_FIT_H

#include "nodedb.h"

#include "executor/executor.h"

/* Set while an entry or a move is retried. Index insertions then run in subtransactions. */
extern bool apply_fit_wanted;

/* Compresses each large value of a virtual slot with the method that makes it smallest. */
extern void apply_fit_values(TupleTableSlot *slot);

#endif
