/*
 * messages.h: the replacement of pg_logical_emit_message().
 */
#ifndef NODEDB_NOTIFY_MESSAGES_H
#define NODEDB_NOTIFY_MESSAGES_H

#include "compat.h"

#include "fmgr.h"

extern Datum messages_emit(PG_FUNCTION_ARGS);

#endif
