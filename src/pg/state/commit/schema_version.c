/*
 * schema_version.c: the index of this node's last schema change (schema_version.h).
 *
 * Invariant: the index is raised before the change becomes visible. Its entry is committed in the
 * log by then, so a wait for the index ends even if this local commit fails.
 */
#include "schema_version.h"

#include "placement.h"
#include "shmem.h"
#include "wait.h"

#include "storage/proc.h"
#include "utils/inval.h"

typedef struct SharedVersion
{
	pg_atomic_uint64 changed;
	pg_atomic_uint32 covers_startup; /* `changed` includes the changes before the server started */
} SharedVersion;

static SharedVersion *shared;
static LocalTransactionId changing_lxid = InvalidLocalTransactionId;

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
	pg_atomic_init_u32(&shared->covers_startup, 0);
}

static void raise_index(uint64 index)
{
	uint64 old = pg_atomic_read_u64(&shared->changed);

	while (old < index && !pg_atomic_compare_exchange_u64(&shared->changed, &old, index))
		;
}

void schema_version_will_change(void)
{
	changing_lxid = pg_lxid(MyProc);
}

void schema_version_note(uint64 index)
{
	if (changing_lxid == pg_lxid(MyProc))
		raise_index(index);
}

SchemaVersion schema_version_get(void)
{
	SchemaVersion version = {.applied = nodedb_watermark(PLACEMENT_DEFAULT)};

	/* The ledger does not say which entries were schema changes, so any of them may have been. */
	if (unlikely(pg_atomic_read_u32(&shared->covers_startup) == 0) && version.applied > 0)
	{
		raise_index(version.applied);
		pg_atomic_write_u32(&shared->covers_startup, 1);
	}
	pg_read_barrier();
	version.changed = pg_atomic_read_u64(&shared->changed);
	return version;
}

void schema_version_await(const SchemaVersion *coordinator)
{
	if (nodedb_watermark(PLACEMENT_DEFAULT) < coordinator->changed)
		wait_watermark(PLACEMENT_DEFAULT, coordinator->changed, nodedb_commit_timeout);
	AcceptInvalidationMessages();
}

uint64 schema_version_is_behind(const SchemaVersion *coordinator)
{
	uint64 changed = schema_version_get().changed;

	return changed > coordinator->applied ? changed : 0;
}
