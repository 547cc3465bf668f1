/*
 * transaction_limits.h: settings that protect the cluster from oversized transactions.
 */
#ifndef NODEDB_TRANSACTION_LIMITS_H
#define NODEDB_TRANSACTION_LIMITS_H

#include "compat.h"

#include "utils/guc.h"

/* The hooks of the two settings. */
extern bool check_transaction_size(int *value, void **extra, GucSource source);
extern void assign_transaction_size(int value, void *extra);
extern bool check_bulk_keys(int *value, void **extra, GucSource source);
extern void assign_bulk_keys(int value, void *extra);

/*
 * Remove the limit on this transaction's size, unless someone has configured one or the role may not
 * raise it.
 */
extern void transaction_limits_lift_default(void);

#endif
