/*
 * health.h: figures and flags about this node's disk, workers, certificates and membership, for
 * nodedb.status() and nodedb.metrics.
 *
 * The raft worker writes them, and any process can read them. They do not affect the outcome of
 * a commit.
 */
#ifndef NODEDB_HEALTH_H
#define NODEDB_HEALTH_H

#include "compat.h"
#include "port/atomics.h"
#include "state/replica/replica_status.h"
#include "state/commit/slow_commits.h"
#include "storage/spin.h"

#define HEALTH_TEXT_BYTES 200
#define HEALTH_DRAIN_UNDOS 64
#define HEALTH_WARN_DAYS 30 /* warn this long before a certificate expires */

typedef struct NodedbHealth
{
	pg_atomic_uint32 no_worker;		 /* the applier or the guard needs a worker slot */
	pg_atomic_uint32 waits_to_start; /* startup failed for a transient reason */
	pg_atomic_uint32 log_full;		 /* the log disk is full */
	pg_atomic_uint64 log_bytes;		 /* all files of the log */
	pg_atomic_uint64 disk_free;		 /* bytes available on the log disk */
	pg_atomic_uint64 disk_bytes;
	pg_atomic_uint32 log_held_by;	  /* the member for which the log is retained, or 0 */
	pg_atomic_uint64 certificate_end; /* seconds since 1970; 0: no TLS */
	pg_atomic_uint64 authority_end;
	pg_atomic_uint32 certificate_faulty; /* see TransportCertificates */
	pg_atomic_uint32 certificate_outdated;
	pg_atomic_uint32 had_majority; /* at some time since the server started */
	pg_atomic_uint32 removed;	   /* a member reported that this node was removed */
	pg_atomic_uint32 drained;	   /* clients must move to other nodes */
	pg_atomic_uint32 drain_caller; /* PID of the caller of drain_node(), which is spared */

	/* For serving.c. Times are those of serving_clock_ms(), and 0 means never. */
	pg_atomic_uint32 watched_reason; /* a ServingReason from raft_worker/serving_watch.c */
	pg_atomic_uint64 watched_at_ms;	 /* when the raft worker last wrote it */
	pg_atomic_uint32 stalled_pid;	 /* raft_worker/stall_watch.h */
	pg_atomic_uint32 trouble;		 /* a Trouble (node/progress.h) */
	pg_atomic_uint32 other_is_ready; /* a connected member reports that it is ready */
	pg_atomic_uint32 no_sequencer;	 /* see serving_lacks_sequencer() */
	pg_atomic_uint64 probed_at_ms;	 /* any process: the last health check of a load balancer */
	pg_atomic_uint32 drain_refuses;	 /* the drain has reached the phase that refuses sessions */
	/* A TimestampTz. In phase 3 of a drain, sessions that started by then must end; otherwise 0. */
	pg_atomic_uint64 drain_cutoff;
	/* Nodes whose drain has failed, or 0. Backends add them, for raft_worker/drain_undo.c. */
	pg_atomic_uint32 drain_undo[HEALTH_DRAIN_UNDOS];

	/* From raft_worker/connection_watch.c. */
	pg_atomic_uint32 connections_full; /* ordinary roles have recently found no free slot */
	pg_atomic_uint32 diverts_clients;  /* and another node has room, so the HTTP checks fail */

	/* For disk_space.c. */
	pg_atomic_uint64 frees_space_until_ms; /* backends: a command such as DROP TABLE is running */
	pg_atomic_uint32 full_group_count;
	volatile bool group_lacks_space[ENTRY_GROUPS_MAX + 1];
	volatile bool group_lacks_tablespace[ENTRY_GROUPS_MAX + 1];
	volatile bool
		log_uses_reserve; /* this node's log is full, and such a command runs on any node */
	volatile bool tablespace_is_full; /* any of this node's */
	pg_atomic_uint32 exhausted_disk;  /* an ExhaustedDisk */

	SlowCommits slow_commits;
	ReplicaStatus replicas;

	slock_t lock; /* protects the fields below */
	/* The most serious problem of any group, or empty if all groups work. */
	char group_problem[HEALTH_TEXT_BYTES];
	int32 problem_group;
	bool group_frozen; /* the group has stopped; otherwise it has only raised an alarm */
} NodedbHealth;

extern NodedbHealth *nodedb_health; /* NULL unless nodedb was preloaded */

extern Size health_shmem_size(void);
extern void health_shmem_init(void *at, bool found);

#endif
