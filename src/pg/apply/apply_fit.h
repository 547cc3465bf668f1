/*
 * apply_fit.h: stores a row whose size depends on a compression method that this node does not know.
 */
#ifndef NODEDB_APPLY_FIT_H
#define NODEDB_APPLY_FIT_H

#include "nodedb.h"

#include "executor/executor.h"

/* Set by the applier while it retries an entry that has exceeded a size limit. */
extern bool apply_fit_wanted;

/* Compresses each large value of a virtual slot with the method that makes it smallest. */
extern void apply_fit_values(TupleTableSlot *slot);

/*
 * Like pg_index_entries(), but an entry that is too large is inserted again with the other
 * default_toast_compression. This costs a subtransaction for each index.
 */
extern List *apply_fit_index_entries(ResultRelInfo *rel, TupleTableSlot *slot, EState *estate,
									 bool update, bool summaries);

#endif
