/*
 * read_index.h: read rounds that sessions share: who asks, when the next one
 * begins, who is woken by its end.
 *
 * A request is a number. The next round to begin takes all requests that were
 * made before; none joins one that is under way, whose read index may be older
 * than the request. The end of a round answers all requests up to its last.
 *
 * A round costs as much for one session as for twenty: three wake-ups of raft
 * workers. So there is one at a time, and whoever comes meanwhile shares the next,
 * which begins with its end. Only when it takes longer than ROUNDS_APART_US (distant
 * nodes) another one begins beside it.
 *
 * Who wakes the raft worker: the first of a round, at once when none is under way,
 * else when that time is over. Any session that has slept for its poll time looks
 * after it, so the first one may be cancelled.
 */
#ifndef NODEDB_READ_INDEX_H
#define NODEDB_READ_INDEX_H

#include "nodedb.h"

#include "node/node.h"
#include "nodes/bitmapset.h"

#define ROUNDS_MAX 4 /* at the same time */
#define ROUNDS_APART_US 400

extern Size read_index_shmem_size(void);
extern void read_index_shmem_init(void *at, bool found);

/* ---- sessions ---- */

typedef struct ReadIndexRequest
{
	uint64 number;
	uint32 round;	/* that takes it */
	uint64 call_us; /* when to wake the raft worker if the round has not begun; 0: others do */
	int worker;		/* its process */
} ReadIndexRequest;

/* Ask for the read indexes of `some` groups, or of all data groups, below n.
 * ereports when there is no raft worker. */
extern void read_index_ask(ReadIndexRequest *r, uint32 n, bool all, const Bitmapset *some);

typedef enum ReadIndexState
{
	ROUNDS_UNDER_WAY,
	ROUNDS_DONE,
	ROUNDS_FAILED /* ask again, after a while */
} ReadIndexState;

/* Done: `indexes` has what is known of all n groups, new where it was asked for.
 * *ends is for read_index_sleep(). */
extern ReadIndexState read_index_poll(const ReadIndexRequest *r, uint32 n, uint64 *indexes,
									  uint32 *ends);

/* Until the round has ended or a signal comes; false: nothing did for so long. */
extern bool read_index_sleep(ReadIndexRequest *r, uint32 ends, int ms);

/*
 * Leased reads ask nobody. Has this node a lease for all of these groups? Then
 * `indexes` has their read indexes, and 0 for others. It counts for reads that began
 * before the call. Where it says no, somebody who goes on calling is told yes soon, if
 * this node leads the groups.
 */
extern bool read_index_leased(uint32 n, bool all, const Bitmapset *some, uint64 *indexes);

/*
 * Does this node show, of all these groups, what was acknowledged anywhere max_age_us before the call?
 * Then `indexes` says up to where a snapshot has to show them for that, 0 for others. When half of that
 * time is over since the last round, it asks for one that nobody waits for: as long as there are such
 * readers, hardly any of them is told no.
 */
extern bool read_index_fresh(uint32 n, bool all, const Bitmapset *some, uint64 max_age_us,
							 uint64 *indexes);

/*
 * The term in which this node leads the group, as far as it knows; 0: it does not. *commit covers
 * what is acknowledged anywhere, unless there is a new leader of which it has not heard.
 */
extern uint64 read_index_leads(NdGroupId group, uint64 *commit);

/* Rounds since this server's start. */
extern uint64 read_index_count(void);

/* ---- raft worker ---- */

typedef struct Round
{
	uint64 last; /* it takes all requests up to this one that had no round; 0: none */
	uint32 number;
	uint64 since_us; /* when it began, by lease_clock_us() */
} Round;

/* Is it time for a round? Then it has begun. Requests up to *done have their
 * answer. */
extern bool read_index_begin(Round *r, uint64 *done);
/* Does anybody ask for this group whose request is above `done`? */
extern bool read_index_wants(NdGroupId group, uint64 done);
extern void read_index_result(const Round *r, NdGroupId group, uint64 index);
extern void read_index_end(const Round *r, bool failed);
/* Has anybody called read_index_leased() in the last second? */
extern bool read_index_leases_wanted(void);
/* Before anybody else hears of lease.commit. */
extern void read_index_set_lease(NdGroupId group, NodeLease lease);

#endif
