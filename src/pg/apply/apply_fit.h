/*
 * apply_fit.h: stores a row that fits in a page only in the form that another node has given it.
 */
#ifndef NODEDB_APPLY_FIT_H
#define NODEDB_APPLY_FIT_H

#include "nodedb.h"

#include "compat.h"

#include "access/tableam.h"
#include "executor/executor.h"

/* Set while an entry or a move is retried. Index insertions then run in subtransactions. */
extern bool apply_fit_wanted;

/* Compresses each large value of a virtual slot with the method that makes it smallest. */
extern void apply_fit_values(TupleTableSlot *slot);

/*
 * A value stays toasted when its column gets STORAGE PLAIN, but a move or a repair sends it expanded.
 * Returns whether heap may reject the row, because it would not toast such a column.
 */
extern bool apply_fit_needs_toast(TupleTableSlot *slot);
/* As heap's tuple_insert and tuple_update, but these toast the plain columns of such a row. */
extern void apply_fit_insert(Relation rel, TupleTableSlot *slot, int options);
extern TM_Result apply_fit_update(Relation rel, ItemPointer old, TupleTableSlot *slot,
								  LockTupleMode *mode, TU_UpdateIndexes *update_indexes);

#endif
