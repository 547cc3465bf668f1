/*
 * advisory.h: cluster-wide advisory locks (README.md).
 */
#ifndef NODEDB_ADVISORY_H
#define NODEDB_ADVISORY_H

#include "nodedb.h"

extern void advisory_init(void); /* installs the hooks */

#endif
