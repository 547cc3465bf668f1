/*
 * view.c: the part of view.h that does not depend on the session's statements.
 */
#include "scale/remote/view.h"

#include "core/wire/entry.h"

#include "access/xact.h"
#include "libpq/pqformat.h"
#include "utils/snapmgr.h"

SnapshotData remote_view_current_rows = {SNAPSHOT_SELF};
RemoteViewSource remote_view_source;
bool (*remote_view_plan_sends_references)(const struct PlannedStmt *statement);

void remote_view_encode(StringInfo request, NdGroupId group, Snapshot snapshot)
{
	remote_view_source.encode(request, group, snapshot);
}

/*
 * A dirty scan must see what was committed before its statement began, so it carries the statement's
 * view, which makes the branch wait.
 */
void remote_view_put_snapshot(StringInfo out, NdGroupId group, Snapshot snapshot)
{
	Snapshot view = snapshot;
	bool has_view;

	pq_sendbyte(out, snapshot != NULL);
	if (snapshot == NULL)
		return;
	if (snapshot->snapshot_type == SNAPSHOT_DIRTY && ActiveSnapshotSet() &&
		!IsolationUsesXactSnapshot())
		view = GetActiveSnapshot();
	has_view = view->snapshot_type == SNAPSHOT_MVCC ||
			   (view == &remote_view_current_rows && !IsolationUsesXactSnapshot());
	pq_sendbyte(out, snapshot->snapshot_type);
	pq_sendint32(out, snapshot->curcid);
	pq_sendbyte(out, has_view);
	if (has_view)
		remote_view_encode(out, group, view);
}

bool remote_view_can_use(NdGroupId group, NdNodeId node)
{
	return remote_view_source.can_use(group, node);
}

void remote_view_send_groups(StringInfo out, const Bitmapset *groups)
{
	int group = -1;

	pq_sendint16(out, (uint16) bms_num_members(groups));
	while ((group = bms_next_member(groups, group)) >= 0)
		pq_sendint16(out, (uint16) group);
}

Bitmapset *remote_view_receive_groups(StringInfo in)
{
	Bitmapset *groups = NULL;

	for (uint32 count = pq_getmsgint(in, 2); count > 0; count--)
	{
		uint32 group = pq_getmsgint(in, 2);

		if (group < 1 || group > ENTRY_GROUPS_MAX)
			ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION),
							errmsg("invalid group %u in the description of a snapshot", group)));
		groups = bms_add_member(groups, (int) group);
	}
	return groups;
}
