/*
 * advisory.h: cluster-wide advisory locks (README.md).
 */
#ifndef NODEDB_ADVISORY_H
#define NODEDB_ADVISORY_H

#include "nodedb.h"

typedef enum AdvisoryLocks
{
	ADVISORY_LOCAL = 0, /* node-local locks, as in PostgreSQL */
	ADVISORY_CLUSTER
} AdvisoryLocks;

extern int nodedb_advisory_locks; /* AdvisoryLocks */

extern void advisory_guc_init(void);
extern void advisory_init(void); /* installs the hooks */

#endif
