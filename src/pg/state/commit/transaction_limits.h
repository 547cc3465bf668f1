/*
 * transaction_limits.h: settings that protect the cluster from oversized transactions.
 */
#ifndef NODEDB_TRANSACTION_LIMITS_H
#define NODEDB_TRANSACTION_LIMITS_H

extern void transaction_limits_init(void);

#endif
