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

#endif
