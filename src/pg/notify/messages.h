/*
 * messages.h: the replacements of pg_logical_emit_message() and of the choice of a replication origin.
 */
#ifndef NODEDB_NOTIFY_MESSAGES_H
#define NODEDB_NOTIFY_MESSAGES_H

#include "compat.h"

#include "fmgr.h"

extern Datum messages_emit(PG_FUNCTION_ARGS);
extern Datum messages_set_origin(PG_FUNCTION_ARGS);

#endif
