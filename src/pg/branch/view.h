/*
 * view.h: turns the output of remote_view_encode() into a snapshot of this node.
 */
#ifndef NODEDB_BRANCH_VIEW_H
#define NODEDB_BRANCH_VIEW_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "utils/snapshot.h"

/*
 * Waits as the view requires. The snapshot stays registered for as long as the coordinator may use
 * a tuple ID that was read under it. The caller copies it and sets the command ID.
 */
extern Snapshot branch_view_decode(StringInfo request, NdGroupId group);
/* Unregister all snapshots, before the branch's transaction ends. */
extern void branch_view_forget(void);

#endif
