/*
 * hot.c: tables where transactions of this node lost lately (hot.h).
 *
 * One place for each of some hundred hashes of names: two tables may share one, which costs the
 * transactions of the cooler one a way to another node, and nothing else. Two that lose at the same
 * time may count as one.
 */
#include "session/hot.h"

#include "capture/writeset_internal.h"
#include "shmem.h"

#include "miscadmin.h"
#include "port/atomics.h"
#include "utils/timestamp.h"

#define TABLES 512
#define HOT_MS 600000
#define RARE 100	 /* commits for which one loss counts */
#define BETWEEN 1000 /* commits between two losses that are in a row */
#define SEVERAL 3	 /* losses in a row: they count for all sessions */
#define OFTEN 5		 /* ... and for HOT_MS */

typedef struct Heat
{
	pg_atomic_uint64 lost_at; /* 0: never */
	pg_atomic_uint64 index;	  /* of the group's log then: it counts commits */
	pg_atomic_uint32 losses;  /* in a row */
	pg_atomic_uint32 loser;	  /* the process that lost last */
} Heat;

static Heat *heats = NULL;

Size hot_shmem_size(void)
{
	return TABLES * sizeof(Heat);
}

void hot_shmem_init(void *at, bool found)
{
	heats = at;
	for (int i = 0; !found && i < TABLES; i++)
	{
		pg_atomic_init_u64(&heats[i].lost_at, 0);
		pg_atomic_init_u64(&heats[i].index, 0);
		pg_atomic_init_u32(&heats[i].losses, 0);
		pg_atomic_init_u32(&heats[i].loser, 0);
	}
}

static uint64 commits_since(Heat *h, NdGroupId group)
{
	uint64 now = nodedb_watermark(group);
	uint64 then = pg_atomic_read_u64(&h->index);

	return now > then ? now - then : 0;
}

static void note(RelationEntry *entry)
{
	Heat *h = &heats[entry->hash % TABLES];
	uint32 before;

	if (entry->row_serial != writeset_serial() || !entry->hash_known)
		return;
	before = commits_since(h, entry->group) <= BETWEEN ? pg_atomic_read_u32(&h->losses) : 0;
	pg_atomic_write_u32(&h->losses, Min(before + 1, OFTEN));
	pg_atomic_write_u32(&h->loser, (uint32) MyProcPid);
	pg_atomic_write_u64(&h->index, nodedb_watermark(entry->group));
	pg_atomic_write_u64(&h->lost_at, GetCurrentTimestamp());
}

void hot_note_loss(void)
{
	relation_each_entry(note);
}

bool hot_is(Oid relid)
{
	const RelationEntry *entry = relation_entry(relid);
	Heat *h = &heats[entry->hash % TABLES];
	uint64 at = pg_atomic_read_u64(&h->lost_at);
	uint32 losses = pg_atomic_read_u32(&h->losses);

	if (at == 0 || (losses < SEVERAL && pg_atomic_read_u32(&h->loser) != (uint32) MyProcPid))
		return false;
	return (losses >= OFTEN || commits_since(h, entry->group) <= RARE) &&
		   !TimestampDifferenceExceeds(at, GetCurrentTimestamp(), HOT_MS);
}
