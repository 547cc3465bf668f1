/*
 * moves.h: loads and drops this node's replicas of data groups (README.md).
 */
#ifndef NODEDB_MOVES_H
#define NODEDB_MOVES_H

#include "nodedb.h"

#include "lib/stringinfo.h"

/* The branch's handler of REMOTE_SERVICE_COPY. */
extern void moves_serve_copy(StringInfo request, StringInfo reply);

#endif
