/*
 * kept_values.h: leaves the long values that an update has not changed on the replica.
 *
 * Such a value travels as a null, and the row is followed by a list of these columns. The branch
 * takes them from the old version, so heap finds the same TOAST pointers and stores nothing again.
 *
 * Invariant: a value is kept only if its bytes equal those of the version that is being replaced.
 */
#ifndef NODEDB_REMOTE_KEPT_VALUES_H
#define NODEDB_REMOTE_KEPT_VALUES_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "lib/stringinfo.h"
#include "utils/rel.h"

/* Like row_codec_put(), followed by the list. With a NULL for `old`, the list is empty. */
extern void kept_values_put_row(StringInfo out, Relation rel, TupleTableSlot *row, HeapTuple old);
/* Read the list, and complete the virtual tuple. Release 0.6 ends its request without a list. */
extern void kept_values_restore(StringInfo request, Relation rel, ItemPointer old_tid,
								TupleTableSlot *row);

#endif
