/*
 * view.h: tells a branch which snapshot to read under.
 */
#ifndef NODEDB_REMOTE_VIEW_H
#define NODEDB_REMOTE_VIEW_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "utils/snapshot.h"

/*
 * Describe an MVCC snapshot of this backend for a request about `group`. The bytes must mean the
 * same on any replica, or make it raise 40001, because a request can be repeated at another one.
 */
extern void remote_view_encode(StringInfo request, NdGroupId group, Snapshot snapshot);

#endif
