/*
 * session_order.c: remembers where a session has committed, and names those commits in its later
 * entries (session_order.h).
 */
#include "session_order.h"

#include "read_internal.h"

#include "state/replica/replicas.h"
#include "state/replica/routes.h"
#include "shmem.h"

typedef struct GroupCommit
{
	uint64 number;	 /* of the session's last commit with a part in the group; 0: none */
	uint64 index;	 /* at or after that part, and committed */
	uint64 proposal; /* the last proposal with a part in the group */
} GroupCommit;

static GroupCommit by_group[ENTRY_GROUPS_MAX + 1];
static uint32 group_count; /* at the last proposal, like the next */
static bool names_predecessors;
static uint64 proposal_count;
static uint64 commit_count;

/* Returns their number. */
static uint32 list_predecessors(NdGroupId group, EntryPredecessor *out)
{
	uint32 count = 0;

	if (!names_predecessors || by_group[group].number == commit_count)
		return 0;
	for (NdGroupId other = 1; other <= group_count; other++)
	{
		const GroupCommit *commit = &by_group[other];

		if (commit->number > by_group[group].number && commit->proposal != proposal_count &&
			commit->index > 0)
			out[count++] = (EntryPredecessor){other, commit->index};
	}
	return count;
}

void session_order_prepare(const TxnPart *parts, uint32 n)
{
	EntryPredecessor predecessors[ENTRY_GROUPS_MAX];
	ReadGroups unread = {0};

	proposal_count++;
	group_count = parts_groups();
	names_predecessors =
		pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_ENTRY]) >= ENTRY_FORMAT_PREDECESSORS;
	for (uint32 i = 0; i < n; i++)
		by_group[parts[i].group].proposal = proposal_count;
	for (uint32 i = 0; i < n && replicas_are_partial(); i++)
	{
		NdGroupId group = parts[i].group;

		if (list_predecessors(group, predecessors) > 0 && !read_rounds_has_round(group) &&
			!read_order_has_round(group))
			unread.some = bms_add_member(unread.some, (int) group);
	}
	if (unread.some != NULL)
		read_confirm_groups(&unread);
}

void session_order_encode(NdBuf *entry, NdGroupId group)
{
	EntryPredecessor predecessors[ENTRY_GROUPS_MAX];

	entry_encode_predecessors(entry, predecessors, list_predecessors(group, predecessors));
}

void session_order_committed(void)
{
	commit_count++;
	for (NdGroupId group = 1; group <= group_count; group++)
	{
		if (by_group[group].proposal != proposal_count)
			continue;
		by_group[group].number = commit_count;
		by_group[group].index = Max(nodedb_watermark(group), routes_own_commit(group));
	}
}
