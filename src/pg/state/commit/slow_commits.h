/*
 * slow_commits.h: how long each step of a commit took, and which step running commits are in.
 */
#ifndef NODEDB_SLOW_COMMITS_H
#define NODEDB_SLOW_COMMITS_H

#include "compat.h"

#include "datatype/timestamp.h"
#include "storage/spin.h"

#define SLOW_COMMITS_KEPT 128

/* The steps of a commit, in order. Each lasts until the next one begins. */
typedef enum CommitStep
{
	COMMIT_NOT_BEGUN = 0,
	COMMIT_IN_LOG, /* replication to a majority, and certification */
	COMMIT_LEDGER, /* inserting the row of nodedb.ledger */
	COMMIT_TURN,   /* waiting for earlier changes to be applied on this node */
	COMMIT_TABLES, /* PostgreSQL's own commit */
	COMMIT_STEPS
} CommitStep;

/* What a read waits for. */
typedef enum ReadStep
{
	READ_GOES_ON = 0,
	READ_ROUND = COMMIT_STEPS, /* the ReadIndex round */
	READ_APPLIED,			   /* this node applies the log up to the read index */
	READ_STEPS
} ReadStep;

typedef struct SlowCommit
{
	TimestampTz ended;
	int pid;
	Oid role;
	int64 us[COMMIT_STEPS];
} SlowCommit;

typedef struct SlowCommits
{
	slock_t lock;
	uint64 n; /* total count; `kept` is a ring of the most recent ones */
	SlowCommit kept[SLOW_COMMITS_KEPT];
} SlowCommits;

extern int nodedb_log_min_commit_duration;

extern Size slow_commits_size(void);
extern void slow_commits_shmem_init(void *at, bool found);
/* Record that the commit has reached the named stop event (stop_event.h). */
extern void slow_commits_step(const char *event);
/* Show a waiting read in nodedb.waits. The end of the transaction clears it. */
extern void slow_commits_read(ReadStep now);

#endif
