/*
 * advisory.h: cluster-wide advisory locks (README.md).
 */
#ifndef NODEDB_ADVISORY_H
#define NODEDB_ADVISORY_H

#include "nodedb.h"

extern void advisory_init(void);
/* This session may hold node-local locks that C code has not taken, so its commits are not checked. */
extern void advisory_allow_local_locks(void);

#endif
