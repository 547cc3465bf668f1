/*
 * deprecated.h: settings of removed features, which stay accepted (docs/settings.md).
 */
#ifndef NODEDB_DEPRECATED_H
#define NODEDB_DEPRECATED_H

#include "compat.h"

/* Define the settings. Called once, from _PG_init(). */
extern void deprecated_guc_init(void);

/* Whether nodedb.forward is off, which means that the session does not wait for other nodes. */
extern bool deprecated_forward_is_off(void);

#endif
