/*
 * queue.h: shards several tables in one transaction each, and finishes that after a crash.
 */
#ifndef NODEDB_SHARDS_QUEUE_H
#define NODEDB_SHARDS_QUEUE_H

#include "shards.h"

typedef struct ShardStep
{
	Sharding wanted;
	uint64 source; /* layout_checksum() of the table when the step was planned */
} ShardStep;

typedef struct ShardPlan
{
	List *steps;
	bool is_large;	 /* the nodes prepare the shards concurrently with writes */
	bool in_workers; /* otherwise the only step is part of the session's transaction */
} ShardPlan;

/* Whether all members, and the extension in this database, have version 0.7. */
extern bool shard_queue_is_supported(void);
/*
 * Record the plan and carry it out. If another plan is running, wait for its end and return false.
 * After an error, the steps that workers have committed remain, and the others are forgotten.
 */
extern bool shard_queue_run(const ShardPlan *plan);
/* At the end of a transaction. */
extern void shard_queue_release(void);
extern bool shard_queue_is_empty(void);
/* Wait until it is. The deadlock detector and lock_timeout see this as a wait for the driver. */
extern void shard_queue_await(void);

/* For the lease worker: remove or resume a plan that has lost its driver. True if there is none. */
extern bool shard_queue_supervise(void);
/* The work of a shard builder that was started to resume the plan of that driver. */
extern void shard_queue_resume(const char *old_driver);

#endif
