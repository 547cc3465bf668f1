/*
 * greeting.h: intercepts the first messages that a backend sends to its client (greeting.c).
 */
#ifndef NODEDB_GREETING_H
#define NODEDB_GREETING_H

#include "compat.h"

/*
 * Call this in ClientAuthentication_hook. `check` runs once the role's and the database's settings
 * are in effect, outside a transaction. If it raises FATAL, the client receives that error as if
 * the hook had raised it. If it returns, the client is told that the session is read-only, so that
 * a client that has asked for a writable server tries its next host. The session's settings do not
 * change.
 */
extern void greeting_intercept(void (*check)(void));

#endif
