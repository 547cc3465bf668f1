/*
 * shared.h: the shared memory through which backends, the raft worker, the applier and the guard
 * work with the cluster's lock service (core/locks). README.md has the overview.
 *
 * Invariants:
 * 1. The raft worker never waits for a backend, except for a spinlock.
 * 2. A backend checks a table grant and records the lock under its slot's spinlock. Once the raft
 *    worker has withdrawn a grant and passed through every slot's spinlock, the event rings hold
 *    every lock that was taken under the grant.
 * 3. All spinlocks here are leaves.
 */
#ifndef NODEDB_LOCKS_SHARED_H
#define NODEDB_LOCKS_SHARED_H

#include "nodedb.h"

#include "core/locks/locks.h"
#include "port/atomics.h"
#include "storage/lock.h"
#include "storage/spin.h"

#define LOCK_EVENTS 256 /* in each backend's ring */
#define LOCK_GRANTS 128
#define LOCK_GRANT_WAYS 4
#define LOCK_VISITS 4096
#define LOCK_REMOVALS 4096
#define LOCK_VERDICTS 64
#define LOCK_SHOWN_WAITS 8192

/* ---- backends and the raft worker ---- */

typedef enum LockEventKind
{
	LOCK_EVENT_ASK, /* value: 1 if a table grant for it is kept briefly after a recall */
	LOCK_EVENT_NOTE,
	LOCK_EVENT_ATTACHED,
	LOCK_EVENT_RELEASE,	   /* number to last; value: a token, or 0 */
	LOCK_EVENT_COMMITTING, /* value: the counter of the transaction id */
	LOCK_EVENT_COMMITTED,  /* in a remote group; value: 1 if it is urgent */
	LOCK_EVENT_ABANDON,
	LOCK_EVENT_PASS
} LockEventKind;

/* One call of core/locks that a backend wants the raft worker to make. */
typedef struct LockEvent
{
	LockEventKind kind;
	NdGroupId group;
	uint32 number;
	uint32 last;
	LockOwnerId owner;
	uint64 value;
	LockSpec spec;
} LockEvent;

/* What the origin of a table lock tells the other nodes. */
typedef struct TableLockNote
{
	char schema[NAMEDATALEN];
	char name[NAMEDATALEN];
	uint64 schema_index; /* of LOCKS_TABLE_GROUP: once it is applied, the name means this table */
	NdGroupId group;	 /* of the table's rows */
	Oid database;		 /* database ID; it may be left out at the end if it is 0 */
	uint32 patience_ms;	 /* how long a node's applier may take to begin */
	bool upgrades;		 /* TABLE_LOCK_UPGRADE; it travels last, and only if it is true */
} TableLockNote;

/* The leader's last word about a backend's request. */
typedef struct LockReply
{
	LockOwnerId owner;
	uint32 number;
	LockResult result;
	uint64 index;
	uint32 busy_key_count;
	LockOwnerId blocker; /* LockAnswer.blocker */
} LockReply;

/* The last field of the advisory lock tag on which schema changes queue (ddl/queue.c). */
#define LOCK_SCHEMA_QUEUE_FIELD4 3

/* LockWait.kind */
typedef enum LockWaitKind
{
	LOCK_WAIT_ROW = 1,
	LOCK_WAIT_TABLE,
	LOCK_WAIT_ADVISORY,
	LOCK_WAIT_RESERVATION = LOCKS_KIND_RESERVATION, /* or the node's queue for the schema lock */
	LOCK_WAIT_OTHER = LOCKS_KIND_OTHER /* a process, or a heavyweight lock on something else */
} LockWaitKind;

/* The LockWait.alias of a wait for a node's drain. No transaction's counter is so high. */
static inline uint64 lock_shared_drain_alias(NdNodeId node)
{
	return PG_UINT64_MAX - node;
}

typedef struct LockSlot
{
	slock_t lock;
	pg_atomic_uint32 event_end;	  /* backend: events before it are complete */
	pg_atomic_uint32 event_begin; /* raft worker: events before it are consumed */
	LockEvent events[LOCK_EVENTS];
	TableLockNote note; /* backend, before it asks for a table lock */

	/* Under `lock`. */
	LockReply reply;	   /* raft worker */
	uint64 released_token; /* raft worker, like the next */
	uint32 released_count;
	LockWait wait; /* backend: id is the start time, or 0 while it waits for no cluster lock */
	NdNodeId blocker_node;	   /* backend: of a wait that names its blocker */
	uint32 blocker_pid;		   /* likewise; otherwise 0 */
	LockSpec last_row;		   /* backend: the row that it last gave to heap, for nodedb.locks */
	int wait_pid;			   /* backend: whose `wait` and `last_row` these are */
	LockOwnerId awaited_owner; /* backend: it waits for this transaction's end (holders.h), or 0 */
	uint64 verdict_id;		   /* guard: the wait that the next field is about; 0: none */
	LockVerdict verdict;
	LocalTransactionId reservation_cycle_lxid; /* guard: it got LOCKS_RESERVATION_IN_CYCLE */
	uint32 pinned_number; /* applier: it has pinned the table of this request */
	LockOwnerId pinned_owner;
	int passing_pid; /* applier: its pid while it wants to pass the branches of `passing`; or 0 */
	LockVisitId passing;
	int trying_pid;		 /* applier: its pid while it waits briefly for a visit's lock; or 0 */
	uint32 tries_ended;	 /* applier: the number of such waits that have ended */
	int upgrading_pid;	 /* backend or applier: its pid within lock_upgrade_run(); or 0 */
	Oid upgrading_table; /* the same process: the table whose holders it waits for, or 0 */

	/* Raft worker, before the reply that they belong to. */
	union
	{
		LockFilter filter;
		uint64 busy_keys[LOCKS_BUSY_KEYS_MAX];
	};
} LockSlot;

/* Written by the raft worker. `usable` is set last and cleared first. */
typedef struct LockGrant
{
	pg_atomic_uint32 usable;
	NdGroupId group;
	uint64 table;
	uint8 mode;
	LockOwnerId grantee;	/* locks_grantee() of the locks that it covers */
	volatile bool filtered; /* false: the filter is empty */
	pg_atomic_uint64 index; /* raised before the filter shrinks */
	LockFilter filter;
} LockGrant;

/* ---- table locks ---- */

typedef enum LockVisitState
{
	VISIT_FREE = 0, /* set by the applier, once it holds nothing for the visit */
	VISIT_INACTIVE, /* this and the following ones are set by the raft worker */
	VISIT_ACTIVE,
	VISIT_COMPLETE, /* of this node's own request: all nodes have reported `index` */
	VISIT_LEFT		/* unlock the table once `index` of LOCKS_TABLE_GROUP is applied */
} LockVisitState;

typedef enum LockVisitProgress
{
	VISIT_UNSEEN = 0,
	VISIT_WAITING,
	VISIT_LOCKED,
	VISIT_REFUSED
} LockVisitProgress;

/* Under LockShared.visit_lock. */
typedef struct SharedVisit
{
	LockVisitState state;
	LockVisitId id;
	LockSpec spec;
	TableLockNote note;
	uint64 index;
	/* Written by the applier: */
	LockVisitProgress progress;
	Oid relid;			 /* InvalidOid: not looked up yet, or there is no such table */
	bool queue_starting; /* a queue worker has been started, and has not set queue_pid */
	int queue_pid;
} SharedVisit;

/* ---- waits ---- */

typedef struct SharedVerdict
{
	int pid;
	uint64 wait_id;
	LockVerdict verdict;
} SharedVerdict;

/* A row of nodedb.locks. */
typedef struct ShownWait
{
	LockWait wait;
	NdNodeId blocker_node;
	uint32 blocker_pid;
} ShownWait;

typedef struct LockShared
{
	pg_atomic_uint64 requests;	   /* any backend: locks that no table grant covered */
	pg_atomic_uint32 owner_serial; /* any backend */
	pg_atomic_uint32 revocations;  /* raft worker: raised before it reports unreported locks */
	pg_atomic_uint32 crowded;	   /* raft worker: this node's transactions have very many locks */
	LockGrant grants[LOCK_GRANTS];

	slock_t visit_lock;
	pg_atomic_uint32 visit_end;		   /* raft worker: visits from here on have never been used */
	pg_atomic_uint32 visits_changed;   /* raft worker: counts its changes */
	pg_atomic_uint32 progress_changed; /* an applier sets it, the raft worker clears it */
	SharedVisit visits[LOCK_VISITS];
	pg_atomic_uint64 removals[LOCK_REMOVALS]; /* raft worker: see lock_shared_removal() */

	pg_atomic_uint32 check_wanted;	/* guard sets it, the raft worker clears it */
	pg_atomic_uint32 collect_asked; /* raft worker: counts its requests */
	pg_atomic_uint32 collect_done;	/* guard: `waits` and `edges` answer this request */
	uint32 wait_count;
	uint32 edge_count;
	LockWait waits[LOCKS_REPORT_ITEMS_MAX / 4];
	LockEdge edges[LOCKS_REPORT_ITEMS_MAX / 2];
	pg_atomic_uint32 verdict_end;	/* raft worker */
	pg_atomic_uint32 verdict_begin; /* guard */
	SharedVerdict verdicts[LOCK_VERDICTS];

	pg_atomic_uint32 show_asked; /* any backend: counts requests for nodedb.locks */
	pg_atomic_uint32 show_done;	 /* raft worker: `shown` is newer than this request */
	uint32 shown_count;			 /* raft worker, under status_lock, like the next */
	ShownWait shown[LOCK_SHOWN_WAITS];

	pg_atomic_uint32 pending[FLEXIBLE_ARRAY_MEMBER]; /* a bit for each slot that has new events */
} LockShared;

extern LockShared *lock_shared;
extern LockSlot *lock_slots; /* numbered like nodedb_slots */

extern Size lock_shared_size(void);
extern void lock_shared_init(void *at, bool found);

/* Whether this node runs, and all members take part in locks. */
extern bool lock_shared_enabled(void);
/* The first of the LOCK_GRANT_WAYS places that a grant can have. */
extern LockGrant *lock_shared_grants(uint64 table, uint8 mode);
/* When the announcements with this hash, or a similar one, ended (removals.c); or DT_NOEND. */
extern pg_atomic_uint64 *lock_shared_removal(uint64 hash);
/* Copies a visit. Returns false if the place is free. */
extern bool lock_shared_visit(uint32 i, SharedVisit *visit);
/* Whether this node's applier has no changes of a table left to make, up to the group's `index`. */
extern bool lock_shared_table_is_current(NdGroupId group, uint64 index);

static inline LOCKMODE lock_shared_table_mode(uint8 mode)
{
	return mode - KEY_REL_ACCESS_SHARE + AccessShareLock;
}

static inline uint8 lock_shared_key_mode(LOCKMODE mode)
{
	return (uint8) (KEY_REL_ACCESS_SHARE - AccessShareLock + mode);
}

/* The note as it travels, at most LOCKS_NOTE_BYTES_MAX long. It is empty if it has no name. */
extern void lock_shared_encode_note(const TableLockNote *note, NdBuf *out);
extern bool lock_shared_decode_note(const uint8 *data, size_t len, TableLockNote *note);

#endif
