/*
 * vacuum_pacer.h: makes VACUUM truncate a table in small steps, so that the applier never waits long.
 */
#ifndef NODEDB_VACUUM_PACER_H
#define NODEDB_VACUUM_PACER_H

#include "compat.h"

/* For the guard. Returns the time in milliseconds after which it must be called again. */
extern long vacuum_pacer_watch(long at_most_ms);

#endif
