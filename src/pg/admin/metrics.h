/*
 * metrics.h: the counters and gauges of this node, for the view nodedb.metrics and for /metrics.
 *
 * Collecting them needs no database connection and no transaction. A name that ends in "_total" is
 * a counter. Values are numbers only, because any role and any HTTP caller can read them.
 */
#ifndef NODEDB_METRICS_H
#define NODEDB_METRICS_H

#include "compat.h"

typedef void (*MetricSink)(void *arg, const char *name, uint64 value, const char *help);

/* Call `sink` once for each metric. */
extern void metrics_collect(MetricSink sink, void *arg);

/* The parts that views.c, diagnose_environment.c and diagnose_replicas.c contribute. */
extern void activity_metrics(MetricSink sink, void *arg);
extern void health_metrics(MetricSink sink, void *arg);
extern void replica_metrics(MetricSink sink, void *arg);

#endif
