/*
 * behind.c: a session finds on its own node what it has committed on another (behind.h).
 *
 * COMMIT does not wait for that: the next transaction mostly goes to the branch again, or reads
 * strongly. But an INSERT here would not meet the key that the session has just inserted there, and
 * its session token would not cover its commit.
 */
#include "branch/behind.h"

#include "placement.h"
#include "session/read.h"
#include "shmem.h"

#include "libpq/pqformat.h"
#include "utils/memutils.h"

static uint64 *wanted = NULL; /* watermarks, by data group; process life */
static uint32 n_groups = 0;
static bool behind = false;

void behind_put(StringInfo m)
{
	for (NdGroupId g = 1; g <= placement_groups(); g++)
		pq_sendint64(m, nodedb_watermark(g));
}

/* An answer that is lost, or of an older node, tells none: then the leaders are asked. */
void behind_begin(void)
{
	if (wanted == NULL)
		wanted = MemoryContextAlloc(TopMemoryContext, nodedb_shared->max_groups * sizeof(uint64));
	n_groups = placement_groups();
	for (NdGroupId g = 1; g <= n_groups; g++)
		wanted[g] = PG_UINT64_MAX;
}

void behind_take(StringInfo m)
{
	for (NdGroupId g = 1; g <= n_groups && m->cursor < m->len; g++)
		wanted[g] = pq_getmsgint64(m);
}

void behind_committed(void)
{
	behind = true;
}

bool behind_is(void)
{
	return behind;
}

/* A read round makes the leader tell of its commits at once. Without a majority it fails, once. */
void behind_catch_up(void)
{
	uint32 n = behind ? n_groups : 0;

	behind = false;
	for (NdGroupId g = 1; g <= n; g++)
		if (nodedb_watermark(g) < wanted[g])
			read_know(g);
}
