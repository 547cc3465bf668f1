/*
 * local.h: executes a request about sessions on this node.
 */
#ifndef NODEDB_BACKENDS_LOCAL_H
#define NODEDB_BACKENDS_LOCAL_H

#include "backends.h"

#include "node/calls.h"

/*
 * Return this node's sessions that match a request, as WireBackend in ascending order of process
 * ID. If the request is a signal, send it, and return the session that got it. This needs a
 * transaction but no database, and checks no privileges. It renews the transaction's snapshot of
 * pg_stat_activity.
 */
extern List *backends_execute_locally(const WireBackendsMessage *request);
/* The handler of CALL_SESSIONS. The reply has as many of the sessions as fit. */
extern CallStatus backends_serve(CallRequest *call, NdBuf *reply);

#endif
