/*
 * relcache_callbacks.h: shares one of PostgreSQL's relcache callbacks among nodedb's modules.
 *
 * A process has only ten such callbacks for the server and all extensions, and exits if it needs more.
 */
#ifndef NODEDB_RELCACHE_CALLBACKS_H
#define NODEDB_RELCACHE_CALLBACKS_H

#include "compat.h"

#include "utils/inval.h"

/* Call this function, with the argument 0, after those that were added earlier. */
extern void relcache_callbacks_add(RelcacheCallbackFunction function);

#endif
