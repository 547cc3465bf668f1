/*
 * capture.h: what other libraries call in place of PostgreSQL's functions that notify (../redirect).
 */
#ifndef NODEDB_NOTIFY_CAPTURE_H
#define NODEDB_NOTIFY_CAPTURE_H

#include "compat.h"

#include "fmgr.h"

/* Replaces Async_Notify(). */
extern void notify_send(const char *channel, const char *payload);
/* Replaces pg_notify() for a direct call, which has no privilege check. */
extern Datum notify_call(PG_FUNCTION_ARGS);

#endif
