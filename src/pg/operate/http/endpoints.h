/*
 * endpoints.h: the answers to /ready, /live, /leader and /metrics.
 */
#ifndef NODEDB_HTTP_ENDPOINTS_H
#define NODEDB_HTTP_ENDPOINTS_H

#include "compat.h"

#include "server.h"

/* The HttpHandler. */
extern HttpAnswer endpoints_answer(const char *path);

/* In the worker's main thread: publish what the endpoints cannot read from shared memory. */
extern void endpoints_note_server_started(void);
extern void endpoints_set_metrics(const char *text);

#endif
