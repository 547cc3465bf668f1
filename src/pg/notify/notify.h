/*
 * notify.h: notifications that reach listeners on all nodes (README.md).
 */
#ifndef NODEDB_NOTIFY_NOTIFY_H
#define NODEDB_NOTIFY_NOTIFY_H

#include "nodedb.h"

extern void notify_init(void); /* installs the hooks */

#endif
