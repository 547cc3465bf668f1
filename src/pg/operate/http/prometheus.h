/*
 * prometheus.h: formats this node's metrics in Prometheus's text format.
 */
#ifndef NODEDB_HTTP_PROMETHEUS_H
#define NODEDB_HTTP_PROMETHEUS_H

#include "compat.h"

/* Returns a palloc'd text. This takes LWLocks and reads files, so it may block. */
extern char *prometheus_text(void);

#endif
