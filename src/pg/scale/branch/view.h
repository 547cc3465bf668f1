/*
 * view.h: turns the output of remote_view_encode() into a snapshot of this node.
 */
#ifndef NODEDB_BRANCH_VIEW_H
#define NODEDB_BRANCH_VIEW_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "utils/snapshot.h"

/*
 * Waits as the view requires. The result is valid until the next snapshot is taken, so the caller
 * copies it, and sets the command ID. With `with_references` it also shows group 1, or is
 * InvalidSnapshot if this node cannot do that.
 */
extern Snapshot branch_view_decode(StringInfo request, NdGroupId group, bool with_references);
/* The handler of REMOTE_SERVICE_SNAPSHOT. */
extern void branch_view_serve(StringInfo request, StringInfo reply);
/* Forget all snapshots, before the branch's transaction is rolled back. */
extern void branch_view_forget(void);

#endif
