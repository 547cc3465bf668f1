/*
 * probes.h: answers a coordinator's probes (remote/probe.h).
 */
#ifndef NODEDB_BRANCH_PROBES_H
#define NODEDB_BRANCH_PROBES_H

#include "compat.h"

#include "lib/stringinfo.h"

/* Serve the probes that make up the rest of the request, if there are any. */
extern void probes_serve(StringInfo request, StringInfo reply);

#endif
