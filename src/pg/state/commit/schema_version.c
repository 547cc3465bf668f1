/*
 * schema_version.c: the index of this node's last schema change (schema_version.h).
 *
 * Invariants:
 * 1. The index is raised before the change becomes visible. Its entry is committed in the log by
 *    then, so a wait for the index ends even if this local commit fails.
 * 2. A replayed change counts as happening "now" from before it sends its invalidations until after
 *    it has released its locks. A process that has accepted them therefore learns of the change.
 */
#include "schema_version.h"

#include "placement.h"
#include "shmem.h"
#include "state/member/databases.h"
#include "wait.h"

#include "catalog/pg_constraint.h"
#include "catalog/pg_namespace.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/inval.h"
#include "utils/timestamp.h"

/* Databases share these by their OIDs, which can only cause a needless retry. */
#define DATABASE_SLOTS 61

typedef struct SharedVersion
{
	pg_atomic_uint64 changed;
	pg_atomic_uint64 announced;		 /* the last schema change that has sent its invalidations */
	pg_atomic_uint32 covers_startup; /* `changed` includes the changes before the server started */
	pg_atomic_uint64 overdue;		 /* see schema_version_set_overdue() */

	/* These are TimestampTz, for comparison with the start of a statement. */
	pg_atomic_uint64 watched_at;
	pg_atomic_uint64 resumed_at; /* when the raft worker last continued after a pause */
	pg_atomic_uint64 lag_start;
	pg_atomic_uint64 lag_end; /* DT_NOEND while it lasts */
	pg_atomic_uint64 replayed_at[DATABASE_SLOTS][SCHEMA_REACHES];
	pg_atomic_uint32 settling[DATABASE_SLOTS][SCHEMA_REACHES]; /* the number of such changes */
} SharedVersion;

static SharedVersion *shared;
static LocalTransactionId changing_lxid = InvalidLocalTransactionId;
static uint64 noted_index; /* of this process's last schema change */
/* The number of reaches that apply. After an abort it is too high, which is safe. */
static int replayed_reaches = 0;

Size schema_version_shmem_size(void)
{
	return sizeof(SharedVersion);
}

void schema_version_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	pg_atomic_init_u64(&shared->changed, 0);
	pg_atomic_init_u64(&shared->announced, 0);
	pg_atomic_init_u64(&shared->resumed_at, 0);
	pg_atomic_init_u32(&shared->covers_startup, 0);
	pg_atomic_init_u64(&shared->overdue, 0);
	pg_atomic_init_u64(&shared->watched_at, 0);
	pg_atomic_init_u64(&shared->lag_start, 0);
	pg_atomic_init_u64(&shared->lag_end, 0);
	for (int slot = 0; slot < DATABASE_SLOTS; slot++)
		for (int reach = 0; reach < SCHEMA_REACHES; reach++)
		{
			pg_atomic_init_u64(&shared->replayed_at[slot][reach], 0);
			pg_atomic_init_u32(&shared->settling[slot][reach], 0);
		}
}

static void raise_index(pg_atomic_uint64 *shared_index, uint64 index)
{
	uint64 old = pg_atomic_read_u64(shared_index);

	while (old < index && !pg_atomic_compare_exchange_u64(shared_index, &old, index))
		;
}

void schema_version_will_change(void)
{
	changing_lxid = pg_lxid(MyProc);
}

/*
 * PostgreSQL keeps plans and domain constraints that name a changed enum label or function. If the
 * change's COMMIT has not waited for this node, sessions may have built them after it returned.
 */
static void discard_cached_plans(void)
{
	CacheInvalidateCatalog(NamespaceRelationId);
	CacheInvalidateCatalog(ConstraintRelationId);
}

void schema_version_note(uint64 index)
{
	if (changing_lxid != pg_lxid(MyProc))
		return;
	raise_index(&shared->changed, index);
	noted_index = index;
	if (replayed_reaches > SCHEMA_REACHES_ALL && schema_version_lagged_at(GetCurrentTimestamp()))
		discard_cached_plans();
}

SchemaVersion schema_version_get(void)
{
	SchemaVersion version = {.applied = nodedb_watermark(PLACEMENT_DEFAULT)};

	/* The ledger does not say which entries were schema changes, so any of them may have been. */
	if (unlikely(pg_atomic_read_u32(&shared->covers_startup) == 0) && version.applied > 0)
	{
		raise_index(&shared->announced, version.applied);
		raise_index(&shared->changed, version.applied);
		pg_atomic_write_u32(&shared->covers_startup, 1);
	}
	pg_read_barrier();
	version.changed = pg_atomic_read_u64(&shared->changed);
	return version;
}

/* A commit advances the watermark just before it sends its invalidations. */
void schema_version_refresh_caches(void)
{
	SchemaVersion version = schema_version_get();

	if (version.applied >= version.changed &&
		version.changed > pg_atomic_read_u64(&shared->announced))
		InvalidateSystemCaches();
	pg_read_barrier();
	AcceptInvalidationMessages();
}

void schema_version_await(const SchemaVersion *coordinator)
{
	if (nodedb_watermark(PLACEMENT_DEFAULT) < coordinator->changed)
		wait_watermark(PLACEMENT_DEFAULT, coordinator->changed, nodedb_commit_timeout);
	schema_version_refresh_caches();
}

uint64 schema_version_is_behind(const SchemaVersion *coordinator)
{
	uint64 changed = schema_version_get().changed;

	return changed > coordinator->applied ? changed : 0;
}

void schema_version_set_lag(bool lags)
{
	TimestampTz now = GetCurrentTimestamp();
	bool has_lagged = pg_atomic_read_u64(&shared->lag_end) == DT_NOEND;

	if (schema_version_is_unwatched())
		pg_atomic_write_u64(&shared->resumed_at, now);
	if (lags && !has_lagged)
		pg_atomic_write_u64(&shared->lag_start, pg_atomic_read_u64(&shared->watched_at));
	if (lags != has_lagged)
		pg_atomic_write_u64(&shared->lag_end, lags ? DT_NOEND : now);
	pg_write_barrier();
	pg_atomic_write_u64(&shared->watched_at, now);
}

static bool is_unwatched_at(TimestampTz time)
{
	return TimestampDifferenceExceeds((TimestampTz) pg_atomic_read_u64(&shared->watched_at), time,
									  SCHEMA_LAG_MS);
}

bool schema_version_is_unwatched(void)
{
	return is_unwatched_at(GetCurrentTimestamp());
}

bool schema_version_has_paused_within(int ms)
{
	if (schema_version_is_unwatched())
		return true;
	pg_read_barrier();
	return !TimestampDifferenceExceeds((TimestampTz) pg_atomic_read_u64(&shared->resumed_at),
									   GetCurrentTimestamp(), ms);
}

bool schema_version_lagged_at(TimestampTz time)
{
	if (is_unwatched_at(time))
		return true;
	pg_read_barrier();
	return (uint64) time <= pg_atomic_read_u64(&shared->lag_end) &&
		   (uint64) time >= pg_atomic_read_u64(&shared->lag_start);
}

void schema_version_set_overdue(uint64 index)
{
	pg_atomic_write_u64(&shared->overdue, index);
}

bool schema_version_missed_at(TimestampTz time)
{
	return schema_version_lagged_at(time) &&
		   (nodedb_watermark(PLACEMENT_DEFAULT) < pg_atomic_read_u64(&shared->overdue) ||
			schema_version_replayed_since(time, SCHEMA_REACHES_RELATIONS));
}

void schema_version_will_replay(SchemaReach reach)
{
	replayed_reaches = Max(replayed_reaches, (int) reach + 1);
}

static void count_as_settling(int change)
{
	for (int reach = 0; reach < replayed_reaches; reach++)
	{
		/* Roles change in the home database. */
		bool is_shared = reach == SCHEMA_REACHES_ALL && databases_current_is_home();
		TimestampTz now = GetCurrentTimestamp();

		for (Oid slot = 0; slot < DATABASE_SLOTS; slot++)
			if (is_shared || slot == MyDatabaseId % DATABASE_SLOTS)
			{
				pg_atomic_write_u64(&shared->replayed_at[slot][reach], now);
				(void) pg_atomic_fetch_add_u32(&shared->settling[slot][reach], change);
			}
	}
}

void schema_version_committed(void)
{
	count_as_settling(1);
}

void schema_version_settled(void)
{
	raise_index(&shared->announced, noted_index);
	count_as_settling(-1);
	replayed_reaches = 0;
}

bool schema_version_recorded_since(TimestampTz time, SchemaReach reach)
{
	return pg_atomic_read_u64(&shared->replayed_at[MyDatabaseId % DATABASE_SLOTS][reach]) >=
		   (uint64) time;
}

bool schema_version_replayed_since(TimestampTz time, SchemaReach reach)
{
	if (pg_atomic_read_u32(&shared->settling[MyDatabaseId % DATABASE_SLOTS][reach]) > 0)
		return true;
	pg_read_barrier();
	return schema_version_recorded_since(time, reach);
}
