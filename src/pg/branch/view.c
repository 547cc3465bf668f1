/*
 * view.c: turns the output of remote_view_encode() into a snapshot of this node (view.h).
 */
#include "branch/view.h"

#include "session/read.h"

#include "libpq/pqformat.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

static Snapshot oldest; /* keeps all tuple IDs of the transaction valid */

Snapshot branch_view_decode(StringInfo request, NdGroupId group)
{
	(void) pq_getmsgbyte(request);
	read_know(group);
	if (oldest == NULL)
		oldest = RegisterSnapshotOnOwner(GetTransactionSnapshot(), TopTransactionResourceOwner);
	return GetLatestSnapshot();
}

void branch_view_forget(void)
{
	UnregisterSnapshotFromOwner(oldest, TopTransactionResourceOwner);
	oldest = NULL;
}
