/*
 * server.h: a small HTTP server that runs in a thread of its own.
 */
#ifndef NODEDB_HTTP_SERVER_H
#define NODEDB_HTTP_SERVER_H

#include <stddef.h>

#include "node/host_port.h"

typedef struct HttpAnswer
{
	unsigned status;
	const char *content_type;
	char *body; /* from malloc(), and the server frees it; NULL if memory ran out */
} HttpAnswer;

/* Runs in the server's thread, so it must not block, allocate with palloc() or raise an error. */
typedef HttpAnswer (*HttpHandler)(const char *path);

/*
 * Listen on every address of the host, and answer GET, HEAD and OPTIONS requests with `handler`
 * until http_server_stop(). On failure, returns false with the cause in `why`, and can be retried.
 */
extern bool http_server_start(const HostPort *address, HttpHandler handler, char *why, size_t size);
/* Close all sockets and wait for the thread to end. Does nothing if the server is not running. */
extern void http_server_stop(void);

#endif
