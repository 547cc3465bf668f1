/*
 * locks.h: row and table locks for the whole cluster. README.md explains the design.
 *
 * One Locks object runs on every node. For each data group it has a client, which knows the locks
 * of the node's own transactions, and on the group's leader a lock table. Nothing is stored: a new
 * leader rebuilds its table from the clients.
 *
 * Invariants:
 * 1. Locks only make transactions wait. The certifier keeps the data correct, so a lost lock can
 *    only make a transaction fail.
 * 2. While no node is dropped for silence, owners on different nodes never hold conflicting locks,
 *    unless a deadlock verdict has let one pass a coarse lock. Owners on one node may, because
 *    PostgreSQL's own locks order them, unless their locks have LOCKS_REMOTE.
 * 3. A lock comes with a log index that covers every commit made under a conflicting lock. The
 *    owner must not use the lock before its node has applied that index.
 * 4. A deadlock has a victim only if two collections in a row show the same waits.
 * 5. Callbacks never call back into this module.
 */
#ifndef ND_LOCKS_H
#define ND_LOCKS_H

#include "../wire/entry.h"

#define LOCKS_FORMAT 1		/* of the messages: WIRE_FORMAT_LOCKS */
#define LOCKS_TABLE_GROUP 1 /* its leader orders table locks and resolves deadlocks */
#define LOCKS_NODES_MAX 64
#define LOCKS_NOTE_BYTES_MAX 160
#define LOCKS_FILTER_WORDS 1024
#define LOCKS_BUSY_KEYS_MAX 128
#define LOCKS_REPORT_ITEMS_MAX 16384 /* waits, and edges, that one node reports */

typedef struct Locks Locks;

/* A transaction on one node: a number that is never reused, and the process id in the low half. */
typedef uint64_t LockOwnerId;

static inline uint32_t locks_owner_pid(LockOwnerId owner)
{
	return (uint32_t) owner;
}

/* Row modes are those of KeyMode. A table lock has a KeyMode of a relation. */
enum
{
	LOCKS_VALUE = 4, /* a unique value that is added or removed; conflicts only with itself */
	LOCKS_RANGE = 5, /* likewise under an exclusion constraint, if the intervals overlap */
};

#define LOCKS_ROW_MODES 6

enum
{
	LOCKS_NOWAIT = 1,	/* refuse instead of waiting */
	LOCKS_ALL_ROWS = 2, /* every key of the table that no other node holds now; coarse */
	LOCKS_COARSE = 4,	/* it may conflict where one server would not make anyone wait */
	LOCKS_BATCH = 8,	/* the statement has asked for many locks: give its node a table grant */
	LOCKS_SKIP = 16,	/* with LOCKS_NOWAIT: a refusal lists other busy keys of the table */
	LOCKS_REMOTE = 32,	/* the rows are on another node, so the owner's own node must wait too */
	LOCKS_FLAGS = 63
};

typedef struct LockSpec
{
	uint64_t table;
	uint64_t key; /* 0 for a table lock and for LOCKS_ALL_ROWS */
	int64_t low;  /* LOCKS_RANGE: a closed interval */
	int64_t high;
	uint8_t mode;
	uint8_t flags;
} LockSpec;

bool locks_modes_conflict(uint8_t a, uint8_t b);

static inline bool locks_is_table_mode(uint8_t mode)
{
	return mode >= LOCKS_ROW_MODES;
}

#define LOCKS_ANY_REMOTE_OWNER UINT64_MAX

/*
 * Whose table grant covers this lock: 0 stands for all locks of the node without LOCKS_REMOTE. With
 * that flag, owners can share a grant only if its mode does not conflict with itself.
 */
static inline LockOwnerId locks_grantee(const LockSpec *spec, LockOwnerId owner)
{
	if ((spec->flags & LOCKS_REMOTE) == 0)
		return 0;
	return locks_modes_conflict(spec->mode, spec->mode) ? owner : LOCKS_ANY_REMOTE_OWNER;
}

/* A Bloom filter of the keys that a table grant, or a lock on all rows, does not cover. */
typedef struct LockFilter
{
	uint64_t words[LOCKS_FILTER_WORDS];
} LockFilter;

bool locks_filter_has(const LockFilter *filter, uint64_t key);

typedef enum LockResult
{
	LOCKS_GRANTED = 0,
	LOCKS_REFUSED, /* LOCKS_NOWAIT; the request is forgotten */
	LOCKS_QUEUED,  /* not final: it waits for another owner */
	LOCKS_ASKING   /* not final: the leader that had queued it is gone */
} LockResult;

/* Pointers are valid during the callback. */
typedef struct LockAnswer
{
	LockOwnerId owner;
	uint32_t cookie;
	uint32_t number;
	LockResult result;
	uint64_t index;			   /* granted: see invariant 3; of a table lock, the highest reported */
	const LockFilter *filter;  /* granted with LOCKS_ALL_ROWS; otherwise NULL */
	const uint64_t *busy_keys; /* refused with LOCKS_SKIP */
	uint32_t busy_key_count;
	LockOwnerId blocker; /* queued with LOCKS_REMOTE: a holder on this node, or 0 */
} LockAnswer;

/* Names a table lock on every node. */
typedef struct LockVisitId
{
	LockOwnerId owner;
	NdNodeId node;
	uint32_t number;
} LockVisitId;

/*
 * A request for a table lock, as every node sees it, its origin included. Until a node has locked
 * the table, it reports an edge to each local holder of a conflicting lock, also while the visit is
 * inactive. Otherwise two holders that both want a stronger lock get LOCKS_RESTART forever.
 */
typedef struct LockVisit
{
	LockVisitId id;
	LockSpec spec;
	bool active; /* false: it waits for another table lock, and is shown for deadlock detection */
	uint32_t note_len;
	uint8_t note[LOCKS_NOTE_BYTES_MAX]; /* the origin's host wrote it; opaque here */
} LockVisit;

/* ---- waits ---- */

/*
 * A timeout_ms that no setting can have. Such a wait counts as older than all others, so another
 * member of its cycle is the victim, however long that one has already waited.
 */
#define LOCKS_PREFERRED UINT32_MAX
#define LOCKS_PREFERRED_TIMEOUT_MS 60000 /* in case no other member of the cycle fails */
/* The opposite: such a wait is the victim of its cycle at once, because its process can back off. */
#define LOCKS_YIELDING (UINT32_MAX - 1)

/* The only values of LockWait.kind that the deadlock detector knows. */
#define LOCKS_KIND_RESERVATION 4
#define LOCKS_KIND_OTHER 5 /* yields last, because its command fails instead of starting again */

/* A process that waits, reported by its own node. */
typedef struct LockWait
{
	NdNodeId node;
	uint32_t pid;
	uint64_t id;	/* differs from the ids of the process's other waits */
	uint64_t alias; /* see LockEdge; 0: none */
	uint32_t age_ms;
	uint32_t timeout_ms; /* its deadlock_timeout, LOCKS_PREFERRED or LOCKS_YIELDING */
	uint32_t number;	 /* of the lock that it has asked for; 0: it waits for something else */
	/* What it waits for: */
	uint8_t kind;
	uint8_t mode;
	uint64_t table;
	uint64_t key;
	/* Set by the collector if a branch waits on behalf of the process above; otherwise 0. */
	NdNodeId branch_node;
	uint32_t branch_pid;
} LockWait;

enum
{
	LOCKS_EDGE_LOCAL = 1,  /* PostgreSQL's own deadlock detector sees it */
	LOCKS_EDGE_COARSE = 2, /* LOCKS_COARSE, LOCKS_ALL_ROWS or a queue's order causes it */
	LOCKS_EDGE_ENDING = 4, /* it is in no cycle: the blocker commits, or is only queued */
	/*
	 * Not a wait: the "blocker" is a waiting branch, and its wait counts as that of the "waiter", its
	 * coordinator. All other edges must name coordinators instead of their branches.
	 */
	LOCKS_EDGE_BRANCH = 8,
	/* Not a wait: the "blocker" runs the transaction whose counter ends in blocker_number. */
	LOCKS_EDGE_NAME = 16
};

/* One process waits for another. Any node can report it. */
typedef struct LockEdge
{
	NdNodeId waiter_node; /* 0, with waiter_alias: any node */
	uint32_t waiter_pid;  /* 0: the waiter is the one whose wait has waiter_alias */
	uint64_t waiter_alias;
	NdNodeId blocker_node;
	uint32_t blocker_pid;	 /* 0: the process whose LOCKS_EDGE_NAME has this blocker_number */
	uint32_t blocker_number; /* of the blocker's table lock; 0: another kind of lock */
	uint8_t flags;
} LockEdge;

typedef struct LockGraph
{
	LockWait *waits;
	LockEdge *edges;
	uint32_t wait_count;
	uint32_t edge_count;
} LockGraph;

typedef enum LockVerdict
{
	LOCKS_VICTIM = 0, /* the wait ends with a deadlock error */
	LOCKS_PASS,		  /* call locks_pass(): the cycle exists only because a lock is coarse */
	LOCKS_RESTART,	  /* give up the table lock request and make it again */
	/* Precedes LOCKS_VICTIM if a member of the cycle waits for a reservation. 0.6 ignores it. */
	LOCKS_RESERVATION_IN_CYCLE
} LockVerdict;

/* ---- callbacks ---- */

typedef struct LockLogState
{
	uint64_t last;
	uint64_t commit;
	uint64_t delivered;
	uint64_t commit_bound; /* if above commit: a follower may have committed up to this index */
} LockLogState;

/* What the node driver provides. */
typedef struct LockNetwork
{
	void (*send)(void *ctx, NdNodeId to, const uint8_t *data, size_t len); /* may lose it */
	/* Writes the connected peers, at most LOCKS_NODES_MAX - 1, and returns their number. */
	uint32_t (*peers)(void *ctx, NdNodeId *out);
	LockLogState (*log_state)(void *ctx, NdGroupId group);
	/* On the leader: this peer is about to wait for the entry at `index`. */
	void (*expedite)(void *ctx, NdGroupId group, NdNodeId peer, uint64_t index);
	void *ctx;
	/* Whether some nodes may lack a group's log. NULL: all nodes have all logs. */
	bool (*is_partial)(void *ctx);
} LockNetwork;

/* What the database provides. */
typedef struct LockHost
{
	void (*answer)(void *ctx, const LockAnswer *answer);
	/* The leader knows of the release that had this token. */
	void (*released)(void *ctx, uint64_t token);
	/*
	 * A table grant: once `index` is applied, this node may take locks of the mode on keys outside
	 * the filter with locks_note(). For a grant that stands, the filter is a subset of the old one.
	 * Returns false if the host has no room for a new grant.
	 */
	bool (*grant)(void *ctx, NdGroupId group, uint64_t table, uint8_t mode, uint64_t index,
				  const LockFilter *filter);
	/* Stop using the grant, note all locks taken under it, and then call locks_revoked(). */
	void (*revoke)(void *ctx, NdGroupId group, uint64_t table, uint8_t mode);
	/*
	 * A new visit, or an inactive one that becomes active. For an active visit of another node,
	 * lock the table and call locks_visited().
	 */
	void (*visit)(void *ctx, const LockVisit *visit);
	/*
	 * Unlock the table once `index` of LOCKS_TABLE_GROUP is applied. Processes that wait for it
	 * must get it before the next visit does, or LOCKS_RESTART would not break their cycle.
	 */
	void (*leave)(void *ctx, LockVisitId id, uint64_t index);
	/* Look at this node's waits, later than this call, and pass them to locks_collected(). */
	void (*collect)(void *ctx);
	void (*verdict)(void *ctx, uint32_t pid, uint64_t wait_id, LockVerdict verdict);
	/* The answer to locks_show_waits(). Edges name their waiters by pid. */
	void (*show)(void *ctx, const LockGraph *graph);
	void *ctx;
	/* Like `grant`, but only for the locks whose locks_grantee() is `grantee`. May be NULL. */
	bool (*grant_remote)(void *ctx, NdGroupId group, uint64_t table, uint8_t mode, uint64_t index,
						 const LockFilter *filter, LockOwnerId grantee);
} LockHost;

typedef struct LocksConfig
{
	NdNodeId self;
	uint32_t incarnation;
	uint32_t ping_ticks;	 /* between two messages of a session that has locks */
	uint32_t silence_ticks;	 /* a node that is silent for this long loses its locks */
	uint32_t recovery_ticks; /* how long a new leader waits for the locks of connected nodes */
	uint32_t quiet_ticks;	 /* a grant needs this long without a conflicting request */
	uint32_t unused_ticks;	 /* a grant that is unused for this long is returned */
} LocksConfig;

/* ---- for the node driver ---- */

NdStatus locks_create(const LocksConfig *config, const LockNetwork *network, const LockHost *host,
					  Locks **out);
void locks_destroy(Locks *locks);
/*
 * leader 0: none is known. `silent` is a peer that a new leader need not wait for, or 0. A node
 * without the group's log needs no call, because the leader invites it.
 */
void locks_set_leader(Locks *locks, NdGroupId group, NdNodeId leader, uint64_t term,
					  NdNodeId silent);
/* Malformed bytes are treated like a lost message. */
void locks_receive(Locks *locks, NdNodeId from, const uint8_t *data, size_t len);
/* Call it for every delivered entry. `committed` is the transaction that commits there, or NULL. */
void locks_delivered(Locks *locks, NdGroupId group, uint64_t index, const TxnId *committed);
void locks_tick(Locks *locks);
/* Sends what is due. Call it after any other call. Returns true if it should be called again. */
bool locks_flush(Locks *locks);

/* ---- for the host ---- */

/*
 * The locks of an owner have numbers that ascend from 1, over all groups. A number is not used
 * again after its release, because a late answer would be taken for that of the new request.
 */
typedef struct LockRequest
{
	NdGroupId group;
	LockOwnerId owner;
	uint32_t cookie; /* comes back in the answer */
	uint32_t number;
	LockSpec spec;
	const uint8_t *note; /* of a table lock */
	uint32_t note_len;
} LockRequest;

/* Asks the leader. After ND_NOMEM or ND_INVALID no answer comes. */
NdStatus locks_ask(Locks *locks, const LockRequest *request);
/* Records a lock that was taken under a table grant. After an error the lock is lost. */
NdStatus locks_note(Locks *locks, const LockRequest *request);
void locks_revoked(Locks *locks, NdGroupId group, uint64_t table, uint8_t mode);
/*
 * Releases the locks and requests numbered from `first` to `last`, under which nothing commits.
 * Unless the token is 0, LockHost.released() follows, but not if a message or the leader is lost.
 * An owner that does not commit must end with the range from 1 to UINT32_MAX in each of its groups.
 */
void locks_release(Locks *locks, NdGroupId group, LockOwnerId owner, uint32_t first, uint32_t last,
				   uint64_t token);
/*
 * The owner is about to propose the transaction with this counter (TxnId): its commit releases the
 * owner's locks. Counter 0 takes that back after an abort. Note its locks before this call.
 */
void locks_committing(Locks *locks, NdGroupId group, LockOwnerId owner, uint64_t counter);
/*
 * The owner has committed, but this node may never deliver the entry. If the transaction has a part
 * in the group, the leader must have committed its TXN or OUTCOME. If not `urgent`, the leader has
 * probably released the locks already, and the message waits for the next tick.
 */
void locks_committed(Locks *locks, NdGroupId group, LockOwnerId owner, bool urgent);
/* The owner is gone, but its proposal may still commit. Its locks stay until then, or for a while. */
void locks_abandon(Locks *locks, NdGroupId group, LockOwnerId owner);
/*
 * This node is sick: end the owners of a process in all groups, without waiting for the process.
 * An owner that has not proposed ends only if it is `aborted`, which means that it never will. One
 * that has proposed ends after recovery_ticks, by when the leader has normally committed its entry.
 * Returns whether an owner has ended.
 */
bool locks_surrender(Locks *locks, uint32_t pid, bool aborted);
/* From now on this owner waits neither for coarse locks nor for its own node's locks on values. */
void locks_pass(Locks *locks, NdGroupId group, LockOwnerId owner);
/* The table is locked here, or was busy for a LOCKS_NOWAIT request. `index` goes to the origin. */
void locks_visited(Locks *locks, LockVisitId id, bool locked, uint64_t index);

/* Some process has waited for long: have the cluster look for deadlocks. The request can be lost. */
void locks_check_deadlocks(Locks *locks);
/* Collects the waits of all nodes that answer, for LockHost.show(). */
void locks_show_waits(Locks *locks);
/* The host must have passed on all releases that the waiting processes made before they waited. */
void locks_collected(Locks *locks, const LockGraph *local);

/* The locks and requests of this node's owners. */
uint64_t locks_count(const Locks *locks);

#endif
