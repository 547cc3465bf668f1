/*
 * link_port.h: the shared memory through which a process and its raft worker exchange the records
 * of all its links.
 *
 * Each process has one *port* with two rings, however many links it has. The raft worker always
 * empties the outgoing ring. It keeps the records that do not fit into the incoming ring, and each
 * link's window limits their number.
 *
 * Invariants:
 * 1. A ring has one writer and one reader, and needs no lock.
 * 2. A port outlives its process. The next process ignores the records of links that it lacks.
 */
#ifndef NODEDB_REMOTE_LINK_PORT_H
#define NODEDB_REMOTE_LINK_PORT_H

#include "nodedb.h"

#include "port/atomics.h"
#include "storage/spin.h"

#define LINK_FORMAT 1
#define LINK_PIECE_BYTES 4000		   /* the largest payload of a record */
#define LINK_WINDOW_BYTES (256 * 1024) /* sent on one link, but not yet read by its other process */
#define LINKS_PER_PROCESS_MAX 128

/* The numbers are on the wire, like those of LinkLoss. */
typedef enum LinkRecordKind
{
	LINK_OPEN = 1,	 /* the payload is a LinkOpen; the transaction has `value` other branches */
	LINK_FIRST = 2,	 /* starts a message of `value` bytes, and discards an incomplete one */
	LINK_MORE = 3,	 /* continues the message */
	LINK_CREDIT = 4, /* the sender has read `value` more bytes */
	LINK_CANCEL = 5, /* cancels message number `value`, counted from 1 */
	LINK_CLOSE = 6,	 /* `value` is a LinkLoss */
	LINK_PING = 7,	 /* between raft workers: reveals a lost record or a forgotten link */
	/* To the branch's raft worker, since 0.7: node_excludes_conflicts() for group `value`. */
	LINK_CHECK = 8,
	LINK_CHECKED = 9, /* `value` is the answer */
	/*
	 * The link leaves its channel, on which the coordinator has received `value` records. The
	 * payload is the number of its next record. A branch sends an empty one to ask for this.
	 */
	LINK_MOVE = 10,
	LINK_INQUIRE = 11, /* to the coordinator's raft worker: close the link unless a lane has it */
	LINK_LAST = 12	   /* on a channel: a whole message, with which the branch has ended */
} LinkRecordKind;

typedef enum LinkLoss
{
	LINK_LOST = 1,
	LINK_NO_BRANCH = 2 /* no branch became free in time */
} LinkLoss;

/* The header of a record, both in a ring and on the wire. */
typedef struct LinkRecord
{
	uint64 id;		 /* unique among all links that the coordinator's node has ever opened */
	NdNodeId peer;	 /* the other node; the receiving raft worker sets it */
	uint32 sequence; /* counts the records sent, from 0; on a channel, those received */
	uint32 value;
	uint16 len; /* of the payload that follows */
	uint8 kind;
	uint8 from_branch;
} LinkRecord;

/* Why a link with a lane (lanes.h) is opened. */
typedef enum LinkPurpose
{
	LINK_OFFERS_CHANNEL = 1,
	LINK_RESUMES = 2,			/* it has left its channel, and needs the same branch */
	LINK_RESUMES_OR_STARTS = 3, /* likewise, but that branch may not have begun it */
	LINK_HAS_ONE_REQUEST = 4	/* on a channel: the branch may answer with LINK_LAST */
} LinkPurpose;

typedef struct LinkOpen
{
	Oid database;	   /* database ID */
	int32 pid;		   /* of the coordinator, or of its parallel query's leader */
	uint32 timeout_ms; /* how long to wait for a free branch */
	uint32 purpose;	   /* without a lane, the payload ends before this field, as in release 0.6 */
	uint64 lane;	   /* its ID, or 0 */
} LinkOpen;

StaticAssertDecl(sizeof(LinkRecord) == 24 && sizeof(LinkOpen) == 24, "these are wire formats");

typedef struct LinkRing
{
	pg_atomic_uint32 written; /* byte counts, which wrap around */
	pg_atomic_uint32 read;
	pg_atomic_uint32 writer_waits;
} LinkRing;

typedef enum LinkDirection
{
	LINK_OUT = 0, /* to the raft worker */
	LINK_IN = 1
} LinkDirection;

/*
 * One process of the pool of branches. It serves its links one after another, and the three
 * counters number them: finished <= ended <= assigned <= finished + 1, unless the process exits.
 */
typedef struct BranchSlot
{
	/* These three are written before `assigned` is incremented. */
	NdNodeId node;
	int coordinator_pid;
	uint64 link;

	pg_atomic_uint32 assigned; /* raft worker or lanes.c, like the next three */
	pg_atomic_uint32 ended;
	pg_atomic_uint32 canceled; /* the number of a message of the current link, or 0 */
	pg_atomic_uint32 must_exit;

	pg_atomic_uint32 finished; /* the branch, like all that follow */
	pg_atomic_uint32 serving;  /* the number of the message that it is serving, or 0 */
	pg_atomic_uint32 pid;	   /* 0 until `port` is set, and after the process has exited */
	pg_atomic_uint32 exited;
	pg_atomic_uint64 coordinator_applied; /* its watermark of group 1 at the latest request */
	int port;

	slock_t lock;		/* for the following, and for incrementing `assigned` (lanes.c) */
	bool is_direct;		/* the relay does not know the current link */
	bool takes_links;	/* from its channel; only an assignment sets it */
	uint64 lane;		/* the ID of a lane of `node`, or 0; only the raft worker writes it */
	uint64 newest_link; /* that the lane is known to have had */
	uint64 opened_ms;	/* of the last link from a channel */
} BranchSlot;

typedef struct LinkShared
{
	pg_atomic_uint64 links_opened;	   /* by this node's coordinators */
	pg_atomic_uint64 requests;		   /* messages that they have sent */
	pg_atomic_uint64 relayed_requests; /* raft worker: those that it has carried */
	pg_atomic_uint32 open_branches;	   /* branches on this node that have a link */
	pg_atomic_uint32 links_wait;	   /* raft worker: a branch that becomes free must wake it */
	pg_atomic_uint32 pool_changed;	   /* a branch has started or exited, or was waited for */
	pg_atomic_uint32 any_written;	   /* some port is marked as written */
	BranchSlot branches[FLEXIBLE_ARRAY_MEMBER]; /* worker_slots_branches_max() */
} LinkShared;

extern LinkShared *link_shared;

extern uint64 link_new_id(void);
/* Whether this node serves links now. */
extern bool link_can_serve(void);
/*
 * Count a link in open_branches, if a transaction that has so many branches on other nodes may take
 * one of the free ones. raft_worker/branch_pool.c explains the reserve.
 */
extern bool link_admit(uint32 other_branches);
extern int link_reserved_branches(void);

extern bool link_is_branch(int pid);
/* Whether this process is a branch that has a link, and if so for which coordinator. */
extern bool link_find_coordinator(int branch_pid, NdNodeId *node, int *coordinator_pid);

extern Size link_shmem_size(void);
extern Size link_rings_size(void);
extern void link_shmem_init(void *at, bool found);

/*
 * Append a record, if `reserve` more bytes stay free. Otherwise this returns false, and the reader
 * wakes the caller once it has made room. The reader is not woken.
 */
extern bool link_port_write(int port, LinkDirection direction, const LinkRecord *record,
							const void *payload, Size reserve);
/* Get the next record's header without consuming it. Returns false if the ring is empty. */
extern bool link_port_peek(int port, LinkDirection direction, LinkRecord *record);
/* Consume that record, and copy its payload unless `payload` is NULL. */
extern void link_port_read(int port, LinkDirection direction, const LinkRecord *record,
						   void *payload);
extern void link_port_wake_reader(int port, LinkDirection direction);
/* For the raft worker: visit each port for which it has been woken since the last call. */
extern void link_port_visit_written(void (*visit)(int port));

#endif
