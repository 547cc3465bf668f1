/*
 * space_watch.c: keeps enough disk space for the commands that free space (space_watch.h).
 *
 * Invariants:
 * 1. The log uses its reserve only if it is full, and while a member runs such a command.
 * 2. A log that lives on its reserve counts as a full disk, so that new rows do not use it up.
 * 3. A minority of full disks refuses no write on the other nodes.
 * 4. The log does not take the space that discarded tables have left for a node copy.
 */
#include "space_watch.h"

#include "worker.h"

#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "operate/copy/copy.h"
#include "state/member/damage.h"
#include "state/member/disk_space.h"
#include "state/member/health.h"
#include "state/member/serving.h"
#include "state/replica/replicas.h"

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "miscadmin.h"
#include "postmaster/bgwriter.h"

#define MEASURE_MS 100
#define CHECKPOINT_MS 1000
#define IDLE_CHECKPOINT_MS 10000
#define CHECKPOINT_SEGMENTS 4
#define CHECKPOINT_BYTES (256 * 1024) /* a checkpoint that cannot write its small files panics */
#define WAL_RESERVE_SEGMENTS 2
#define LOG_TRUNCATION_MS 2000 /* a full log gets this long to free one of its own segments */
#define LOG_MARGIN_PARTS 4	   /* of a segment */

/* ---- this node's disks ---- */

/* WAL needs whole segments, and those that it has recycled count as free. */
static bool wal_is_below_reserve(uint64 parts)
{
	struct statvfs disk;
	XLogRecPtr position;
	XLogSegNo segment;
	uint64 free_bytes;
	uint64 wanted;
	uint64 room;

	if (RecoveryInProgress() || statvfs(XLOGDIR, &disk) != 0 || disk.f_blocks == 0)
		return false;
	position = GetXLogInsertRecPtr();
	free_bytes = (uint64) disk.f_bavail * disk.f_frsize;
	wanted = Max(vfs_posix_reserve_bytes((uint64) disk.f_blocks * disk.f_frsize),
				 (uint64) WAL_RESERVE_SEGMENTS * wal_segment_size) /
			 parts;
	room = free_bytes - free_bytes % wal_segment_size + wal_segment_size -
		   XLogSegmentOffset(position, wal_segment_size);
	XLByteToSeg(position, segment, wal_segment_size);
	for (; room < wanted; room += wal_segment_size)
	{
		char path[MAXPGPATH];

		segment++;
		XLogFilePath(path, GetWALInsertionTimeLine(), segment, wal_segment_size);
		if (access(path, F_OK) != 0)
			return true;
	}
	return false;
}

/* Only a checkpoint frees WAL, including the WAL that a slot or the archiver has released. */
static void recycle_wal(uint64 now_ms, bool is_full)
{
	static uint64 requested_ms = 0;
	uint64 new_segments =
		GetXLogInsertRecPtr() / wal_segment_size - GetRedoRecPtr() / wal_segment_size;
	struct statvfs disk;

	if ((!is_full && new_segments < CHECKPOINT_SEGMENTS) ||
		now_ms < requested_ms + (new_segments > 0 ? CHECKPOINT_MS : IDLE_CHECKPOINT_MS) ||
		statvfs(DataDir, &disk) != 0 || (uint64) disk.f_bavail * disk.f_frsize < CHECKPOINT_BYTES)
		return;
	requested_ms = now_ms;
	RequestCheckpoint(CHECKPOINT_IMMEDIATE | CHECKPOINT_FORCE);
}

static bool tablespace_is_below_reserve(uint64 parts)
{
	ListCell *cell;

	foreach (cell, copy_list_directory("pg_tblspc", DEBUG1))
		if (disk_space_is_below_reserve(psprintf("pg_tblspc/%s", (char *) lfirst(cell)), parts))
			return true;
	return false;
}

/* A leader with space would otherwise take entries that no majority can store. */
static bool log_stays_full(uint64 now_ms)
{
	static uint64 had_space_ms = 0;

	if (!store_full(rw.store))
		had_space_ms = now_ms;
	return now_ms >= had_space_ms + LOG_TRUNCATION_MS &&
		   !store_room(rw.store, ((uint64) nodedb_segment_size << 20) / LOG_MARGIN_PARTS);
}

static bool is_on_data_disk(const char *path)
{
	struct stat data;
	struct stat other;

	return stat(DataDir, &data) == 0 && stat(path, &other) == 0 && data.st_dev == other.st_dev;
}

bool space_watch_tables_lack_space(void)
{
	return disk_space_is_below_reserve(DataDir, 1) || tablespace_is_below_reserve(1) ||
		   (wal_is_below_reserve(EXHAUSTED_RESERVE_PARTS) && is_on_data_disk(XLOGDIR));
}

/* Invariant 4. Nothing is applied meanwhile, so the log could not be truncated again. */
static bool copy_needs_log_disk(void)
{
	CopyInState state = (CopyInState) pg_atomic_read_u32(&copy_shared->in_state);

	return (copy_shared->discards_tables || damage_tables_are_discarded()) &&
		   (state < COPY_IN_READY || state == COPY_IN_FAILED) && is_on_data_disk(rw.dir);
}

/* ---- the members' disks ---- */

typedef bool (*IsFull)(NdNodeId node, const WireHealth *own);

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

static bool has_full_disk(NdNodeId node, const WireHealth *own)
{
	const WireHealth *report = report_of(node, own);

	return report != NULL && report->disk_full;
}

static bool has_full_tablespace(NdNodeId node, const WireHealth *own)
{
	const WireHealth *report = report_of(node, own);

	return report != NULL && report->tablespace_full;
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

static bool voters_lack_space(IsFull is_full, const WireHealth *own)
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

static bool replicas_lack_space(NdGroupId group, IsFull is_full, const WireHealth *own)
{
	NodeGroupReplicas all;
	uint32 ready = 0;
	uint32 full = 0;

	replicas_get(group, &all);
	for (const NodeReplica *replica = all.replicas; replica < all.replicas + all.count; replica++)
	{
		ready += node_replica_counts_toward_majority(replica);
		full += node_replica_counts_toward_majority(replica) && is_full(replica->node, own);
	}
	return full > 0 && 2 * full >= ready;
}

/* Returns the number of groups that lack space. */
static uint32 publish_full_groups(volatile bool *lacks, IsFull is_full, const WireHealth *own)
{
	bool voters_lack = voters_lack_space(is_full, own);
	bool any_is_full = false;
	uint32 count = 0;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		any_is_full |= is_full(nodedb_shared->members[i].node, own);
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		lacks[g] =
			any_is_full &&
			(replica_status_is_placed(g) ? replicas_lack_space(g, is_full, own) : voters_lack);
		count += lacks[g];
	}
	return count;
}

void space_watch_turn(WireHealth *own)
{
	static uint64 measured_ms = 0;
	static bool reserve_is_open = false;
	uint64 now_ms = serving_clock_ms();
	NodedbHealth *health = nodedb_health;
	ExhaustedDisk exhausted = EXHAUSTED_NONE;
	bool data_is_full;
	bool wal_is_full;

	if (now_ms < measured_ms + MEASURE_MS)
		return;
	measured_ms = now_ms;
	own->frees_space = now_ms < pg_atomic_read_u64(&health->frees_space_until_ms);
	reserve_is_open = (reserve_is_open || store_full(rw.store)) && any_member_frees_space(own) &&
					  (store_full(rw.store) || disk_space_is_below_reserve(rw.dir, 1));
	health->log_uses_reserve = reserve_is_open;
	vfs_posix_open_reserve(rw.vfs, reserve_is_open);
	vfs_posix_forbid_growth(rw.vfs, copy_needs_log_disk());

	/* Tables stop later than the log, which shrinks to make room. */
	data_is_full = disk_space_is_below_reserve(DataDir, FULL_RESERVE_PARTS);
	wal_is_full = wal_is_below_reserve(FULL_RESERVE_PARTS);
	if (wal_is_below_reserve(1))
		recycle_wal(now_ms, wal_is_full);
	if (data_is_full && disk_space_is_below_reserve(DataDir, EXHAUSTED_RESERVE_PARTS))
		exhausted = EXHAUSTED_DATA;
	else if (wal_is_full && wal_is_below_reserve(EXHAUSTED_RESERVE_PARTS))
		exhausted = EXHAUSTED_WAL;
	own->disk_full = log_stays_full(now_ms) || data_is_full || wal_is_full ||
					 (reserve_is_open && disk_space_is_below_reserve(rw.dir, 1));
	own->tablespace_full = tablespace_is_below_reserve(FULL_RESERVE_PARTS);
	health->tablespace_is_full = own->tablespace_full;
	pg_atomic_write_u32(
		&health->full_group_count,
		publish_full_groups(health->group_lacks_space, has_full_disk, own) +
			publish_full_groups(health->group_lacks_tablespace, has_full_tablespace, own));
	pg_atomic_write_u32(&health->exhausted_disk, exhausted);
}
