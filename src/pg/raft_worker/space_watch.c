/*
 * space_watch.c: keeps enough disk space for the commands that free space (space_watch.h).
 *
 * Invariants:
 * 1. The log uses its reserve only if it is full, and while a member runs such a command.
 * 2. A log that lives on its reserve counts as a full disk, so that new rows do not use it up.
 * 3. A minority of full disks refuses no write.
 */
#include "space_watch.h"

#include "worker.h"

#include <sys/statvfs.h>

#include "state/member/health.h"
#include "state/member/serving.h"
#include "state/replica/replicas.h"

#include "miscadmin.h"

#define MEASURE_MS 100
#define TABLES_RESERVE_PARTS 2 /* tables stop later than the log, which shrinks to make room */

/* Whether less than one of so many parts of the disk's reserve is free. */
static bool is_below_reserve(const char *path, uint64 parts)
{
	struct statvfs disk;

	return statvfs(path, &disk) == 0 &&
		   (uint64) disk.f_bavail * disk.f_frsize <
			   vfs_posix_reserve_bytes((uint64) disk.f_blocks * disk.f_frsize) / parts;
}

/* Returns NULL if the member is not connected or has not reported. */
static const WireHealth *report_of(NdNodeId node, const WireHealth *own)
{
	const NodeMember *member = replica_status_member(node);
	const MemberHealth *health;

	if (node == nodedb_shared->self)
		return own;
	if (member == NULL || !replica_status_is_connected(node))
		return NULL;
	health = &nodedb_shared->member_health[member - nodedb_shared->members].seen;
	return health->known && !health->silent ? &health->said : NULL;
}

static bool is_full(NdNodeId node, const WireHealth *own)
{
	const WireHealth *report = report_of(node, own);

	return report != NULL && report->disk_full;
}

static bool any_member_frees_space(const WireHealth *own)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const WireHealth *report = report_of(nodedb_shared->members[i].node, own);

		if (report != NULL && report->frees_space)
			return true;
	}
	return false;
}

static bool voters_lack_space(const WireHealth *own)
{
	uint32 voters = 0;
	uint32 full = 0;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *member = &nodedb_shared->members[i];

		voters += member->role == RAFT_VOTER;
		full += member->role == RAFT_VOTER && is_full(member->node, own);
	}
	return full > 0 && 2 * full >= voters;
}

static bool replicas_lack_space(NdGroupId group, const WireHealth *own)
{
	NodeGroupReplicas all;
	uint32 ready = 0;
	uint32 full = 0;

	replicas_get(group, &all);
	for (const NodeReplica *replica = all.replicas; replica < all.replicas + all.count; replica++)
	{
		ready += replica->state == REPLICA_READY;
		full += replica->state == REPLICA_READY && is_full(replica->node, own);
	}
	return full > 0 && 2 * full >= ready;
}

static void publish_full_groups(const WireHealth *own)
{
	bool voters_lack = voters_lack_space(own);
	bool any_is_full = false;
	uint32 count = 0;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		any_is_full |= is_full(nodedb_shared->members[i].node, own);
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		bool lacks = any_is_full &&
					 (replica_status_is_placed(g) ? replicas_lack_space(g, own) : voters_lack);

		nodedb_health->group_lacks_space[g] = lacks;
		count += lacks;
	}
	pg_atomic_write_u32(&nodedb_health->full_group_count, count);
}

void space_watch_turn(WireHealth *own)
{
	static uint64 measured_ms = 0;
	static bool reserve_is_open = false;
	uint64 now_ms = serving_clock_ms();

	if (now_ms < measured_ms + MEASURE_MS)
		return;
	measured_ms = now_ms;
	own->frees_space = now_ms < pg_atomic_read_u64(&nodedb_health->frees_space_until_ms);
	reserve_is_open = (reserve_is_open || store_full(rw.store)) && any_member_frees_space(own) &&
					  (store_full(rw.store) || is_below_reserve(rw.dir, 1));
	vfs_posix_open_reserve(rw.vfs, reserve_is_open);
	own->disk_full = is_below_reserve(DataDir, TABLES_RESERVE_PARTS) ||
					 (reserve_is_open && is_below_reserve(rw.dir, 1));
	publish_full_groups(own);
}
