/*
 * connection_watch.h: finds out whether load balancers should send new clients to other nodes,
 * because this node has no free connection slots. README.md explains the rule.
 */
#ifndef NODEDB_CONNECTION_WATCH_H
#define NODEDB_CONNECTION_WATCH_H

#include "compat.h"

/* Publish the result in health.h. Returns whether the node is full, for its health report. */
extern bool connection_watch_turn(void);

#endif
