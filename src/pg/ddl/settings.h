/*
 * settings.h: lets a command wait for the end of a rolling upgrade.
 */
#ifndef NODEDB_DDL_SETTINGS_H
#define NODEDB_DDL_SETTINGS_H

#include "nodedb.h"

#include "core/wire/wire.h"

/*
 * Whether all members read this format. Waits for up to timeout_ms, because a node that has just
 * started does not know the others' formats yet.
 */
extern bool ddl_await_format(WireFormat kind, uint32 format, int timeout_ms);

#endif
