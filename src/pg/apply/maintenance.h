/*
 * maintenance.h: limits how long VACUUM, ANALYZE, CLUSTER and REINDEX can block the applier.
 */
#ifndef NODEDB_MAINTENANCE_H
#define NODEDB_MAINTENANCE_H

#include "nodedb.h"

#include "storage/proc.h"

extern Size maintenance_shmem_size(void);
extern void maintenance_shmem_init(void *at, bool found);

/* How many milliseconds the process may block the applier. Negative if it does no maintenance. */
#define MAINTENANCE_FOR_EVER PG_INT32_MAX
extern int maintenance_wait_for(const PGPROC *proc, int backend);
/* The guard calls this before it cancels the command, so that the error can give the reason. */
extern void maintenance_is_stopped(int backend);

#endif
