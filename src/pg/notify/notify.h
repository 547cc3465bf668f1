/*
 * notify.h: notifications that reach listeners on all nodes (README.md).
 */
#ifndef NODEDB_NOTIFY_NOTIFY_H
#define NODEDB_NOTIFY_NOTIFY_H

#include "nodedb.h"

extern void notify_guc_init(void);
extern void notify_init(void); /* hooks */
/* As pg_notify(), without a look at rights. */
extern void notify_send(const char *channel, const char *payload);

#endif
