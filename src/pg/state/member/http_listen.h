/*
 * http_listen.h: the setting nodedb.http_listen, and the part of the HTTP endpoints that every
 * process loads. The server itself is in http/.
 */
#ifndef NODEDB_HTTP_LISTEN_H
#define NODEDB_HTTP_LISTEN_H

#include "compat.h"

#include "node/host_port.h"

#include "utils/guc.h"

#define HTTP_PROBLEM_BYTES 400

/* Register the HTTP worker if nodedb.http_listen is set. Call this from _PG_init(). */
extern void http_listen_init(void);
extern Size http_listen_shmem_size(void);
extern void http_listen_shmem_init(void *at, bool found);

/* The parsed setting, which must not be empty. */
extern HostPort http_listen_address(void);

/* In the HTTP worker: publish why it cannot listen, as a lowercase clause, or "" if it listens. */
extern void http_listen_set_problem(const char *problem);
/* Copy that text. Returns false if there is no problem. */
extern bool http_listen_get_problem(char problem[HTTP_PROBLEM_BYTES]);

/* The setting's check hook. */
extern bool http_listen_check(char **value, void **extra, GucSource source);

#endif
