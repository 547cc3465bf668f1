/*
 * order_gaps.c: opens, stores and closes the gaps in the order of sessions' commits (order_gaps.h).
 */
#include "order_gaps.h"

#include "read_index.h"

#include "state/replica/replicas.h"
#include "shmem.h"
#include "util/monotonic.h"

#include <unistd.h>

#include "storage/fd.h"

#define ASK_AGAIN_MS 1000

typedef struct Gap
{
	pg_atomic_uint64 closed_at;
	bool has_file; /* this field and the rest are private to the raft worker */
	bool needs_read_index;
	uint64 required;
	uint64 asked_ms; /* when `request` was made; 0: never */
	ReadIndexRequest request;
} Gap;

typedef struct Gaps
{
	pg_atomic_uint64 clock;
	pg_atomic_uint64 latest;
	uint32 file_count;
	Gap groups[ENTRY_GROUPS_MAX + 1];
} Gaps;

static Gaps *gaps;

static const char *file_of(NdGroupId group)
{
	static char path[MAXPGPATH];

	snprintf(path, sizeof(path), ORDER_GAP_FILE "%u", group);
	return path;
}

Size order_gaps_shmem_size(void)
{
	return sizeof(Gaps);
}

void order_gaps_shmem_init(void *at, bool found)
{
	gaps = at;
	if (found)
		return;
	memset(gaps, 0, sizeof(Gaps));
	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
	{
		Gap *gap = &gaps->groups[group];

		gap->has_file = gap->needs_read_index = access(file_of(group), F_OK) == 0;
		gaps->file_count += gap->has_file;
		pg_atomic_init_u64(&gap->closed_at, gap->has_file ? ORDER_GAP_OPEN : 0);
	}
	pg_atomic_init_u64(&gaps->clock, 0);
	pg_atomic_init_u64(&gaps->latest, gaps->file_count > 0 ? ORDER_GAP_OPEN : 0);
}

/* ---- sessions ---- */

uint64 order_gaps_clock(void)
{
	return pg_atomic_read_u64(&gaps->clock);
}

uint64 order_gaps_closed_at(NdGroupId group)
{
	return pg_atomic_read_u64(&gaps->groups[group].closed_at);
}

uint64 order_gaps_latest(void)
{
	return pg_atomic_read_u64(&gaps->latest);
}

/* ---- raft worker ---- */

static bool create_file(NdGroupId group)
{
	static uint64 reported_ms;
	int level = monotonic_ms() - reported_ms >= ASK_AGAIN_MS ? WARNING : DEBUG1;
	const char *path = file_of(group);
	int fd = OpenTransientFile(path, O_CREAT | O_WRONLY | PG_BINARY);

	if (fd < 0 || CloseTransientFile(fd) != 0)
		ereport(level,
				(errcode_for_file_access(), errmsg("could not create file \"%s\": %m", path)));
	else if (fsync_fname_ext(path, false, false, level) == 0 &&
			 fsync_fname_ext("global", true, false, level) == 0)
		return true;
	if (level == WARNING)
		reported_ms = monotonic_ms();
	return false;
}

bool order_gaps_open(NdGroupId group, uint64 index)
{
	Gap *gap = &gaps->groups[group];

	if (!gap->has_file && !create_file(group))
		return false;
	gaps->file_count += !gap->has_file;
	gap->has_file = true;
	gap->required = Max(gap->required, index);
	pg_atomic_write_u64(&gap->closed_at, ORDER_GAP_OPEN);
	pg_atomic_write_u64(&gaps->latest, ORDER_GAP_OPEN);
	pg_memory_barrier();
	return true;
}

static void poll_read_index(Gap *gap, NdGroupId group)
{
	uint64 indexes[ENTRY_GROUPS_MAX + 1];
	uint32 ends;
	ReadIndexState state = gap->asked_ms == 0
							   ? READ_INDEX_FAILED
							   : read_index_poll(&gap->request, group + 1, indexes, &ends);

	if (state == READ_INDEX_DONE)
	{
		gap->required = Max(gap->required, indexes[group]);
		gap->needs_read_index = false;
	}
	else if (state == READ_INDEX_FAILED && monotonic_ms() - gap->asked_ms >= ASK_AGAIN_MS)
	{
		Bitmapset *one = bms_make_singleton((int) group);

		read_index_ask(&gap->request, group + 1, false, one);
		bms_free(one);
		gap->asked_ms = monotonic_ms();
	}
}

static void close_if_filled(Gap *gap, NdGroupId group)
{
	/* The rows can only return as a new copy. */
	if (replicas_local_state(group) == REPLICA_ABSENT)
	{
		gap->needs_read_index = false;
		gap->required = 0;
	}
	if (gap->needs_read_index)
		poll_read_index(gap, group);
	if (gap->needs_read_index || nodedb_watermark(group) < gap->required)
		return;
	/* A session that finds the gap closed must also find the clock advanced. */
	if (order_gaps_closed_at(group) == ORDER_GAP_OPEN)
		pg_atomic_write_u64(&gap->closed_at, pg_atomic_add_fetch_u64(&gaps->clock, 1));
	if (pg_atomic_read_u64(&nodedb_groups[group].durable) < gap->required)
		return;
	(void) durable_unlink(file_of(group), LOG);
	gap->has_file = false;
	gaps->file_count--;
}

void order_gaps_close_filled(void)
{
	uint64 latest = 0;

	if (gaps->file_count == 0)
		return;
	for (NdGroupId group = 1; group < pg_atomic_read_u32(&nodedb_shared->n_groups); group++)
		if (gaps->groups[group].has_file)
			close_if_filled(&gaps->groups[group], group);
	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
		latest = Max(latest, order_gaps_closed_at(group));
	pg_atomic_write_u64(&gaps->latest, latest);
}
