/*
 * sent_values.h: lets a branch index a new row under the values that the coordinator has computed.
 *
 * A function of an index can depend on the session in spite of IMMUTABLE, and the log carries the
 * coordinator's values (capture/index_values.h). With other values, the branch would miss duplicates
 * and the transaction's own rows.
 */
#ifndef NODEDB_REMOTE_SENT_VALUES_H
#define NODEDB_REMOTE_SENT_VALUES_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/execnodes.h"

/* ---- on the coordinator ---- */

/*
 * Both return NULL if there is nothing to send. They call the indexes' functions, which may send
 * requests themselves.
 */
extern StringInfo sent_values_for_insert(Relation rel, TupleTableSlot *row);
extern StringInfo sent_values_for_update(Relation rel, TupleTableSlot *row, ItemPointer old_tid);
/* Call this just before the row is appended. It frees the values, which may be NULL. */
extern void sent_values_put(StringInfo out, StringInfo values);

/* ---- on the branch ---- */

/* Call this just before the row is read. The result points into the request. */
extern List *sent_values_get(StringInfo request);
/*
 * Describe an index for ExecInsertIndexTuples(), without its exclusion constraint. `*sent` must hold
 * the result of sent_values_get() for the row that is being indexed. If that lacks the index, the
 * branch evaluates it.
 */
extern IndexInfo *sent_values_index_info(Relation index, List *const *sent, EState *estate);

#endif
