/*
 * drain.h: the settings for draining a node (raft_worker/drain.c).
 */
#ifndef NODEDB_DRAIN_H
#define NODEDB_DRAIN_H

#include "compat.h"

extern int nodedb_drain_delay;
extern int nodedb_drain_timeout;

extern void drain_guc_init(void); /* _PG_init */

#endif
