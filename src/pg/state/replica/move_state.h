/*
 * move_state.h: the shared memory of the process that loads and drops rows (../../scale/moves/README.md), and
 * the durable phase of each data group's rows on this node.
 *
 * A phase is stored as a shared security label, like the mark of a replicated database. It is
 * therefore transactional, readable in every database, and part of node copies and physical
 * backups, but not of dumps. A group without a label is ready.
 *
 * Invariants:
 * 1. The phases are in shared memory before the node starts and before the first login completes.
 * 2. A new phase is flushed to WAL before it is published, and published before its transaction
 *    releases any lock.
 */
#ifndef NODEDB_MOVE_STATE_H
#define NODEDB_MOVE_STATE_H

#include "replicas.h"
#include "shmem.h"

#include "storage/lock.h"

#define MOVE_JOURNAL_DIRECTORY "base/pgsql_tmp"
#define MOVE_JOURNAL_FILE MOVE_JOURNAL_DIRECTORY "/pgsql_tmp_nodedb_move"
#define MOVE_ERROR_BYTES 256
#define MOVE_REPORTS 128
/* Lists the groups that are not ready, in a server that runs without this library's shared state. */
#define MOVE_UNREADY_GROUPS_SQL                                                                    \
	"SELECT objoid FROM pg_catalog.pg_shseclabel WHERE classoid = tableoid"

/* The driver knows the second and third as COPYING, and the last two as ABSENT. */
typedef enum MovePhase
{
	MOVE_READY = 0,
	MOVE_ALIGNING, /* the group's log and group 1's may stand at different schema changes */
	MOVE_LOADING,  /* appliers maintain the tables that have a mark (held_rows.h) */
	MOVE_DROPPING, /* some tables may still have files with outdated rows */
	MOVE_ABSENT
} MovePhase;

/* Of this node's latest attempt to load or drop a group. It does not survive a restart. */
typedef struct MoveProgress
{
	NdNodeId source; /* 0: none */
	bool is_counted; /* the totals belong to this attempt; not sent to other nodes */
	uint32 tables_done;
	uint32 tables_total;
	uint64 bytes_done;			  /* of heap files, without indexes and TOAST tables */
	uint64 bytes_total;			  /* an estimate for the tables that have not been begun */
	char error[MOVE_ERROR_BYTES]; /* why the last step failed; empty if it succeeded */
	uint32 blocked_pid;			  /* the mover's PID if that step could not get a lock, or else 0 */
} MoveProgress;

typedef struct MoveGroup
{
	pg_atomic_uint32 phase;
	pg_atomic_uint64 attempt; /* MOVE_LOADING: only marks with this number count */
	MoveProgress progress;	  /* under MoveShared.lock */
	/* backends: when one last found no replica to serve it, as a TimestampTz */
	pg_atomic_uint64 unserved_at;
	/* the mover and its tasks: the transaction that last kept them from locking a table */
	VirtualTransactionId blocker;
	LOCKTAG blocked_table;
} MoveGroup;

/* The progress that another node has reported last. */
typedef struct MoveReport
{
	NdNodeId node; /* 0: unused */
	NdGroupId group;
	TimestampTz received_at;
	MoveProgress progress;
} MoveReport;

/* A committed part that may have changed the table that is being loaded. */
typedef struct MoveJournalRecord
{
	uint64 ticket;
	NodedbPart part;
} MoveJournalRecord;

/*
 * The raft worker appends a record to MOVE_JOURNAL_FILE for each part in `group`, and for each part
 * of a multi-group transaction in group 1. It retains the entries that they name.
 */
typedef struct MoveJournal
{
	NdGroupId group;		   /* mover, before `asked`; 0: stop */
	pg_atomic_uint32 asked;	   /* mover: counts its requests */
	pg_atomic_uint32 answered; /* raft worker, like the following fields */
	uint64 group_start;		   /* later entries of `group` are in the journal */
	uint64 schema_start;	   /* the same for group 1 */
	pg_atomic_uint64 records;
	pg_atomic_uint64 tickets_end; /* all earlier tickets have their records */
	pg_atomic_uint32 failure;	  /* an errno: records are missing */
} MoveJournal;

/* The mover asks the raft worker where an entry is stored. */
typedef struct MoveLookup
{
	pg_atomic_uint32 asked;
	pg_atomic_uint32 answered;
	NodedbPart part; /* group and entry are asked, term and position are answered */
	NdStatus status;
} MoveLookup;

typedef struct MoveShared
{
	slock_t lock;					 /* a leaf */
	pg_atomic_uint32 restored;		 /* 1: a process is publishing the stored phases; 2: it has */
	pg_atomic_uint32 changes;		 /* counts the changes of phases */
	pg_atomic_uint32 changes_seen;	 /* raft worker: replicas_get() takes these into account */
	pg_atomic_uint32 loading_groups; /* how many are in MOVE_LOADING */
	pg_atomic_uint32 schema_changes; /* counts the calls of held_rows_begin_schema_change() */
	pg_atomic_uint32 switcher; /* PGPROC number + 1 of a mover whose locks an applier may share */
	pg_atomic_uint32 switch_is_urgent; /* that mover may share the applier's locks too */
	pg_atomic_uint32 evictor;	  /* mover, like the next: see eviction_begin(); a PGPROC number */
	pg_atomic_uint64 evict_at_ms; /* a monotonic_ms(); 0: never */
	pg_atomic_uint64 too_little_bytes; /* mover: see automatic_moves_note_too_little() */
	Latch *waiter;					   /* the process that waits for the raft worker */
	MoveJournal journal;
	MoveLookup lookup;
	MoveReport reports[MOVE_REPORTS]; /* raft worker, under `lock` */
	MoveGroup groups[ENTRY_GROUPS_MAX + 1];
} MoveShared;

extern MoveShared *move_shared;

extern Size move_shmem_size(void);
extern void move_shmem_init(void *at, bool found);

/* Publish the stored phases, unless that has been done. Starts a transaction if there is none. */
extern void move_state_restore(void);
/*
 * Recovery drops and loads rows without publishing a phase. So on a standby, raise an error unless the
 * locked table's rows have been complete ever since the active snapshot was taken.
 */
extern void move_state_check_standby(Relation rel);
pg_noreturn extern void move_state_refuse_missing(NdGroupId group);
/* Change a group's phase when the current transaction commits. */
extern void move_state_store(NdGroupId group, MovePhase phase, uint64 attempt);

static inline MovePhase move_phase(NdGroupId group)
{
	if (move_shared == NULL || group > ENTRY_GROUPS_MAX)
		return MOVE_READY;
	return (MovePhase) pg_atomic_read_u32(&move_shared->groups[group].phase);
}

extern ReplicaState move_replica_state(MovePhase phase);

/* If not, appliers must ignore the tables that the group's entries name. */
static inline bool move_group_is_applied(NdGroupId group)
{
	MovePhase phase = move_phase(group);

	return phase == MOVE_READY || phase == MOVE_LOADING;
}

/* Whether the group's phase differs from what the driver wants. */
extern bool move_is_needed(NdGroupId group);
/*
 * Whether this node cannot continue until the mover has made some ready group remote. The mover's
 * tasks must then be able to connect to all databases.
 */
extern bool move_any_is_urgent(void);

extern void move_progress_get(NdGroupId group, MoveProgress *out);
/* The same for any node. Returns false if that node has not reported work on the group lately. */
extern bool move_progress_of(NdNodeId node, NdGroupId group, MoveProgress *out);
extern void move_progress_set(NdGroupId group, const MoveProgress *progress);

/* Wake the raft worker, and wait until `answered` has reached `asked`. */
extern void move_await_raft_worker(pg_atomic_uint32 *answered, uint32 asked);
/* Find an entry in the log. Only one process of the mover may call this at a time. */
extern NdStatus move_find_entry(NdGroupId group, uint64 index, StorePosition *position,
								uint64 *term);

/*
 * Whether this transaction has made the mover's last attempt to lock a group's tables fail. The mover
 * then waits for the transaction, and not for a table.
 */
extern bool move_is_blocked_by_self(void);

#endif
