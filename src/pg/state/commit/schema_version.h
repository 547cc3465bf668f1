/*
 * schema_version.h: tells whether a node's schema is as new as a branch or a client expects.
 *
 * Every schema change has a part in group 1, so an index of that group's log identifies it. A node
 * may overestimate the index of its last schema change, which only costs a wait.
 */
#ifndef NODEDB_SCHEMA_VERSION_H
#define NODEDB_SCHEMA_VERSION_H

#include "nodedb.h"

#include "datatype/timestamp.h"

typedef struct SchemaVersion
{
	uint64 changed; /* no schema change that is visible on the node has a higher index */
	uint64 applied; /* all schema changes up to this index are visible */
} SchemaVersion;

extern Size schema_version_shmem_size(void);
extern void schema_version_shmem_init(void *at, bool found);

/* The current transaction runs or replays a schema change. */
extern void schema_version_will_change(void);
/* The current transaction is about to commit at this index of group 1. */
extern void schema_version_note(uint64 index);

/* For the coordinator, once it has locked the table. This reads only shared memory. */
extern SchemaVersion schema_version_get(void);
/* Make this process's catalog caches show the last schema change that the watermark covers. */
extern void schema_version_refresh_caches(void);
/* For the branch, before it looks up a name: waits for the coordinator's last schema change. */
extern void schema_version_await(const SchemaVersion *coordinator);
/*
 * For the branch, once it has locked the table. Returns the index of group 1 that the coordinator
 * must apply before it repeats the request, or 0 if it has all of this node's schema changes.
 */
extern uint64 schema_version_is_behind(const SchemaVersion *coordinator);

/* ---- periods of lag (raft_worker/schema_lag.c) ---- */

/* It can take twice as long to notice a lag, which is within the default nodedb.schema_wait. */
#define SCHEMA_LAG_MS 800

/* For the raft worker. A period begins at the call before the first one that reports a lag. */
extern void schema_version_set_lag(bool lags);
/* Whether the last such call was at least SCHEMA_LAG_MS ago. */
extern bool schema_version_is_unwatched(void);
/* Whether the raft worker is in such a pause, or was in one during the last `ms`. */
extern bool schema_version_has_paused_within(int ms);
/* Whether the node may have lacked an acknowledged schema change at this recent time. */
extern bool schema_version_lagged_at(TimestampTz time);
/* For the raft worker: the COMMIT of the schema change at this index may not wait for this node. */
extern void schema_version_set_overdue(uint64 index);
/* Like schema_version_lagged_at(), but only if such a schema change is known to exist. */
extern bool schema_version_missed_at(TimestampTz time);

/* How far the effect of a schema change reaches. */
typedef enum SchemaReach
{
	SCHEMA_REACHES_RELATIONS, /* only statements that name one of its relations */
	SCHEMA_REACHES_ALL,		  /* any statement, through a type, a function or a role, for example */
	SCHEMA_REACHES
} SchemaReach;

/* The current transaction replays such a change. */
extern void schema_version_will_replay(SchemaReach reach);
/* Call this when a commit becomes visible. schema_version_settled() must follow. */
extern void schema_version_committed(void);
/* Call this when that commit has sent its invalidations and released its locks. */
extern void schema_version_settled(void);
/* Whether a replayed change of at least this reach may have affected this database since then. */
extern bool schema_version_replayed_since(TimestampTz time, SchemaReach reach);
/* The same, but without a change that committed earlier and is still releasing its locks. */
extern bool schema_version_recorded_since(TimestampTz time, SchemaReach reach);

#endif
