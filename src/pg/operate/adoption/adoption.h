/*
 * adoption.h: turns a running server into the first node of a cluster (README.md).
 */
#ifndef NODEDB_ADOPTION_H
#define NODEDB_ADOPTION_H

#include "nodedb.h"

#include "fmgr.h"

/* The logs of an adopted server begin after this index. */
#define ADOPTION_SKIPPED_INDEX 1

/*
 * Implement init_cluster(scope => 'server'), given its arguments. Unless an interrupted call has
 * done so, this calls `create_cluster` when the ledger has a row for each data group.
 */
extern void adoption_run(FunctionCallInfo fcinfo, int data_groups,
						 void (*create_cluster)(FunctionCallInfo fcinfo, int data_groups));

/* Before this server replaces its cluster, move sequences past the values that rows use. */
extern void adoption_advance_sequences(void);

#endif
