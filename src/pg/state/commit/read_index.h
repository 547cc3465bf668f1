/*
 * read_index.h: ReadIndex rounds that sessions share.
 *
 * Each request gets a number. A new round serves all requests that were made before it began. A
 * request never joins a running round, whose read index may be older than the request. Each group
 * answers for itself, so a group without a majority delays only the requests that include it.
 *
 * A round costs three raft worker wakeups, whether it serves one session or twenty. So normally one
 * round runs at a time, and sessions that arrive meanwhile share the next, which begins when it
 * ends. Rounds overlap only if one takes longer than READ_INDEX_APART_US, as with distant nodes.
 * Slow rounds are spaced further apart, so that about READ_INDEX_OVERLAP of them run at a time.
 *
 * The first requester of a round wakes the raft worker: immediately if no round is running, and
 * otherwise after READ_INDEX_APART_US. Any session whose sleep times out also wakes it, so the first
 * requester can safely be canceled.
 */
#ifndef NODEDB_READ_INDEX_H
#define NODEDB_READ_INDEX_H

#include "nodedb.h"

#include "node/node.h"
#include "nodes/bitmapset.h"

#define READ_INDEX_OVERLAP 12
#define READ_INDEX_APART_US 400

extern Size read_index_shmem_size(void);
extern void read_index_shmem_init(void *at, bool found);

/* ---- sessions ---- */

typedef struct ReadIndexRequest
{
	uint64 number;
	uint32 round;	/* the round that will serve it */
	uint64 call_us; /* when to wake the raft worker if the round has not begun; 0: others do */
	int worker;		/* the raft worker's PID */
	uint64 groups[ENTRY_GROUPS_MAX / 64 + 1]; /* one bit for each requested group */
} ReadIndexRequest;

/*
 * Request the read indexes of the groups in `some`, or of all data groups if `all` is set. Only
 * groups below n count. Raises an error if the raft worker is not running.
 */
extern void read_index_ask(ReadIndexRequest *r, uint32 n, bool all, const Bitmapset *some);

typedef enum ReadIndexState
{
	READ_INDEX_RUNNING,
	READ_INDEX_DONE,
	READ_INDEX_FAILED /* retry after a delay */
} ReadIndexState;

/*
 * Check a request. On READ_INDEX_DONE, `indexes` has the known read indexes of all n groups, which are
 * current for the requested groups. Pass *ends to read_index_sleep().
 */
extern ReadIndexState read_index_poll(const ReadIndexRequest *r, uint32 n, uint64 *indexes,
									  uint32 *ends);

/* The first requested group that has not answered, or -1. */
extern int read_index_unanswered(const ReadIndexRequest *r, uint32 n);

/* Sleep until the round ends or a signal arrives. Returns false on timeout. */
extern bool read_index_sleep(ReadIndexRequest *r, uint32 ends, int ms);

/*
 * Whether this node holds a leader lease for all of these groups, so that a read needs no round. If
 * so, `indexes` has their read indexes, and 0 for other groups. The result is valid for reads that
 * began before the call. If this node leads the groups, repeated calls soon return true.
 */
extern bool read_index_leased(uint32 n, bool all, const Bitmapset *some, uint64 *indexes);

/*
 * Whether this node has applied everything in these groups that was acknowledged anywhere up to
 * max_age_us before the call. If so, `indexes` has the entries that a snapshot must cover, and 0
 * for other groups. Once half of max_age_us has passed since the last round, this requests a round
 * in the background, so that regular readers rarely get false.
 */
extern bool read_index_fresh(uint32 n, bool all, const Bitmapset *some, uint64 max_age_us,
							 uint64 *indexes);

/*
 * Return the term in which this node believes that it leads the group, or 0. *commit covers
 * everything acknowledged anywhere, unless there is a new leader that this node does not know of.
 * It is UINT64_MAX if this node cannot name such an index without a round.
 */
extern uint64 read_index_leads(NdGroupId group, uint64 *commit);

/*
 * A read that used the leader's own commit index instead of a round. It was up to date if no later
 * leader had committed anything by then, which remains to be confirmed.
 */
typedef struct DeferredRead
{
	uint64 term;   /* 0: none */
	uint64 moment; /* rounds with this moment or a later one began after the read */
} DeferredRead;

typedef enum DeferredState
{
	DEFERRED_CONFIRMED,
	DEFERRED_OPEN, /* any round that begins from now on decides it */
	DEFERRED_LOST  /* the term ended first, so the read may have been stale */
} DeferredState;

/* Begin such a read, and set *index to its read index. Returns false if it needs a round. */
extern bool read_index_defer(NdGroupId group, DeferredRead *read, uint64 *index);
extern DeferredState read_index_deferred_state(NdGroupId group, const DeferredRead *read);

/* Rounds since this server's start. */
extern uint64 read_index_count(void);

/* ---- raft worker ---- */

typedef struct Round
{
	uint64 last; /* the last request that the round serves; 0: no round */
	uint32 number;
	uint64 moment;	 /* see DeferredRead */
	uint64 since_us; /* when it began, by lease_clock_us() */
} Round;

/* Begin a round if one is due, and return true. Requests up to *earlier belong to other rounds. */
extern bool read_index_begin(Round *r, uint64 *earlier);
/* Whether a request after `earlier` includes this group. */
extern bool read_index_wants(NdGroupId group, uint64 earlier);
extern void read_index_result(const Round *r, NdGroupId group, uint64 index);
extern void read_index_group_failed(const Round *r, NdGroupId group);
/* Every group has answered or failed. `failed`: this node cannot confirm any read. */
extern void read_index_end(const Round *r, bool failed);
/* Whether any group may have had a deferred read since the previous call. */
extern bool read_index_take_deferred(void);
/* The moment for a round that is about to confirm the group's deferred reads, or 0 if none is open. */
extern uint64 read_index_confirm_begin(NdGroupId group);
/* That round has succeeded. */
extern void read_index_confirm_end(NdGroupId group, uint64 moment);
/* Whether any session has called read_index_leased() in the last second. */
extern bool read_index_leases_wanted(void);
/* Publish a lease. Call this before any other process or node learns of lease.commit. */
extern void read_index_set_lease(NdGroupId group, NodeLease lease);

#endif
