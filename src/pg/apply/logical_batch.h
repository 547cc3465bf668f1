/*
 * logical_batch.h: whether an applier may commit several entries in one local transaction.
 *
 * Logical decoding sends local transactions, but its consumers must get the clients' transactions,
 * with the same boundaries on every node. So entries are combined only if no slot can ever decode
 * the commit.
 *
 * A new slot decodes only the transactions that get their ID after its creation has begun. An
 * applier therefore asks once to size its batch, and again before it commits, when it has an ID.
 */
#ifndef NODEDB_APPLY_LOGICAL_BATCH_H
#define NODEDB_APPLY_LOGICAL_BATCH_H

#include "nodedb.h"

extern bool logical_batch_is_allowed(void);

#endif
