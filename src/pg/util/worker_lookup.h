/*
 * worker_lookup.h: finds a background worker that another process has started.
 */
#ifndef NODEDB_WORKER_LOOKUP_H
#define NODEDB_WORKER_LOOKUP_H

#include "compat.h"

/* Whether a worker of this type is connected to the current database. */
extern bool worker_is_connected(const char *type);

#endif
