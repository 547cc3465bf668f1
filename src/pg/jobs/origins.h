/*
 * origins.h: the replacements of PostgreSQL's functions on replication origins.
 */
#ifndef NODEDB_ORIGINS_H
#define NODEDB_ORIGINS_H

#include "compat.h"

#include "fmgr.h"

extern Datum origins_create(PG_FUNCTION_ARGS);
extern Datum origins_drop(PG_FUNCTION_ARGS);
extern Datum origins_oid(PG_FUNCTION_ARGS);
extern Datum origins_session_setup(PG_FUNCTION_ARGS);
extern Datum origins_session_reset(PG_FUNCTION_ARGS);
extern Datum origins_session_progress(PG_FUNCTION_ARGS);
extern Datum origins_advance(PG_FUNCTION_ARGS);
extern Datum origins_progress(PG_FUNCTION_ARGS);
extern Datum origins_status(PG_FUNCTION_ARGS);

#endif
