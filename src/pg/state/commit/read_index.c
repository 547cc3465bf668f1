/*
 * read_index.c: implements read_index.h in shared memory.
 *
 * Invariants, all under NodedbShared.read_lock:
 * 1. Requests up to `started` were made before their round began. A later request waits for a later
 *    round.
 * 2. `ends` is the futex word, and is incremented before the sessions of a finished round are
 *    woken. A session that read the old value therefore does not go to sleep on it.
 * 3. A lease is read as a whole, and the clock is read after it. Combining the commit index of an
 *    earlier lease with the expiry of a later one could miss the commits of a leader in between.
 * 4. The freshness that a round establishes counts from before its request was sent.
 * 5. Rounds may finish in a different order than they began. A group's answer in a later round
 *    also counts for the requests of earlier ones.
 * 6. A node leads a term without interruption. So if it leads the same term at a deferred read and at
 *    the end of a round that began later, a quorum was still in that term after the read.
 */
#include "read_index.h"

#include "util/lease_clock.h"
#include "node/freshness.h"
#include "request_batch.h"
#include "shmem.h"
#include "util/monotonic.h"
#include "wait.h"

#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "storage/pmsignal.h"
#include "utils/wait_event.h"

#define APART_US_MAX 20000
#define LOST_TERMS_MAX 8

/* A term that ended while some of its deferred reads were open. */
typedef struct LostTerm
{
	uint64 term;	  /* 0: unused */
	uint64 confirmed; /* reads up to this moment were confirmed in time */
} LostTerm;

/* The deferred reads of one group, by their moments. */
typedef struct Deferrals
{
	uint64 newest;				   /* in the term that this node leads; 0: none */
	uint64 confirmed;			   /* reads up to this moment, in that term */
	LostTerm lost[LOST_TERMS_MAX]; /* newest first */
	uint64 forgotten_term; /* the newest that has left `lost`; all reads up to it count as lost */
} Deferrals;

typedef struct Rounds
{
	uint64 requested; /* number of the newest request */
	uint64 started;	  /* requests up to here have their round */
	uint64 done;	  /* ... are answered, if they include no group */
	uint64 failed;	  /* ... have failed in all groups that have not answered them */
	uint64 began_us;  /* the newest round */
	uint32 newest;	  /* its number */
	uint64 apart_us;  /* least time between the beginnings of overlapping rounds */
	uint64 moment;	  /* of the newest round, including those that only confirm deferred reads */
	bool deferred;	  /* for read_index_take_deferred() */
	uint64 count;
	uint32 under_way; /* rounds that have not ended */
	uint32 ends;	  /* number of rounds that have ended */
	uint64 leased_us; /* when a session last wanted a lease, to 0.1 s */
	struct
	{
		uint64 wanted; /* the newest request that asks for this group */
		uint64 done;   /* the group has answered the requests up to here */
		uint64 failed; /* ... or else has failed to */
		uint64 index;
		NodeLease lease;
		Freshness freshness;
		Deferrals deferrals;
	} groups[FLEXIBLE_ARRAY_MEMBER];
} Rounds;

static Rounds *rounds = NULL;

Size read_index_shmem_size(void)
{
	return offsetof(Rounds, groups) + mul_size(nodedb_max_groups, sizeof(rounds->groups[0]));
}

void read_index_shmem_init(void *at, bool found)
{
	rounds = at;
	if (found)
		return;
	memset(rounds, 0, read_index_shmem_size());
	rounds->apart_us = READ_INDEX_APART_US;
}

static void lock(void)
{
	SpinLockAcquire(&nodedb_shared->read_lock);
}

static void unlock(void)
{
	SpinLockRelease(&nodedb_shared->read_lock);
}

static bool is_selected(NdGroupId group, bool all, const Bitmapset *some)
{
	return all ? group != ND_GROUP_META : bms_is_member((int) group, some);
}

static bool is_requested(const ReadIndexRequest *r, NdGroupId group)
{
	return (r->groups[group / 64] >> (group % 64)) & 1;
}

/* Is it time for the next round? */
static bool round_is_due(uint64 now)
{
	return rounds->requested > rounds->started &&
		   (rounds->under_way == 0 || now >= rounds->began_us + rounds->apart_us);
}

/* ---- sessions ---- */

void read_index_ask(ReadIndexRequest *r, uint32 n, bool all, const Bitmapset *some)
{
	uint64 now = monotonic_us();
	bool first;
	bool call;

	check_raft_worker();
	r->worker = nodedb_shared->raft_pid;
	memset(r->groups, 0, sizeof(r->groups));
	for (NdGroupId g = 0; g < n; g++)
		if (is_selected(g, all, some))
			r->groups[g / 64] |= UINT64_C(1) << (g % 64);
	lock();
	r->number = ++rounds->requested;
	r->round = rounds->newest + 1;
	for (NdGroupId g = 0; g < n; g++)
		if (is_requested(r, g))
			rounds->groups[g].wanted = r->number;
	first = r->number == rounds->started + 1;
	call = first && round_is_due(now);
	r->call_us = first && !call ? rounds->began_us + rounds->apart_us : 0;
	unlock();
	if (request_batch_join())
		r->call_us = r->call_us == 0 ? 0 : Max(r->call_us, now + UINT64_C(1000) * REQUEST_BATCH_MS);
	else if (call)
		nodedb_wake(&nodedb_shared->raft_latch);
}

ReadIndexState read_index_poll(const ReadIndexRequest *r, uint32 n, uint64 *indexes, uint32 *ends)
{
	bool any = false;
	bool done = true;
	bool failed;

	lock();
	*ends = rounds->ends;
	failed = rounds->failed >= r->number || r->worker != nodedb_shared->raft_pid;
	for (NdGroupId g = 0; g < n; g++)
	{
		any |= is_requested(r, g);
		if (is_requested(r, g) && rounds->groups[g].done < r->number)
		{
			done = false;
			failed |= rounds->groups[g].failed >= r->number;
		}
	}
	/* A starting node has no groups yet, which must not make its reads succeed. */
	if (!any)
		done = rounds->done >= r->number;
	for (NdGroupId g = 0; done && g < n; g++)
		indexes[g] = rounds->groups[g].index;
	unlock();
	if (done)
		return READ_INDEX_DONE;
	return failed ? READ_INDEX_FAILED : READ_INDEX_RUNNING;
}

int read_index_unanswered(const ReadIndexRequest *r, uint32 n)
{
	int group = -1;

	lock();
	for (NdGroupId g = 0; g < n && group < 0; g++)
		if (is_requested(r, g) && rounds->groups[g].done < r->number)
			group = (int) g;
	unlock();
	return group;
}

static uint32 bit_of(uint32 round)
{
	return UINT32_C(1) << (round % 32);
}

bool read_index_sleep(ReadIndexRequest *r, uint32 ends, int ms)
{
	uint64 until = monotonic_us() + (uint64) ms * 1000;
	bool calls = r->call_us != 0 && r->call_us < until;
	struct timespec ts;
	long result;
	bool begun;

	if (calls)
		until = r->call_us;
	ts.tv_sec = (time_t) (until / 1000000);
	ts.tv_nsec = (long) (until % 1000000) * 1000;
	pgstat_report_wait_start(wait_events[WAIT_READ_ROUND]);
	/* A signal ends the wait. One that arrived just before it is noticed after the timeout. */
	result =
		syscall(SYS_futex, &rounds->ends, FUTEX_WAIT_BITSET, ends, &ts, NULL, bit_of(r->round));
	pgstat_report_wait_end();
	if (result == 0 || errno != ETIMEDOUT)
		return true;
	if (!PostmasterIsAlive())
		proc_exit(1);
	r->call_us = 0;
	lock();
	begun = rounds->started >= r->number;
	unlock();
	if (!begun)
		nodedb_wake(&nodedb_shared->raft_latch);
	return calls;
}

bool read_index_leased(uint32 n, bool all, const Bitmapset *some, uint64 *indexes)
{
	uint64 until = UINT64_MAX;
	uint64 now;

	lock();
	for (NdGroupId g = 0; g < n; g++)
	{
		bool reads = is_selected(g, all, some);

		indexes[g] = reads ? rounds->groups[g].lease.commit : 0;
		if (reads)
			until = Min(until, rounds->groups[g].lease.until_us);
	}
	unlock();
	now = lease_clock_us();
	/* Write this rarely, because all sessions read it. */
	if (now - *(volatile uint64 *) &rounds->leased_us > 100000)
		*(volatile uint64 *) &rounds->leased_us = now;
	return now < until;
}

/* Have all of these groups been asked for since the last round that ended? */
static bool is_asked_for(uint32 n, bool all, const Bitmapset *some)
{
	for (NdGroupId g = 0; g < n; g++)
		if (is_selected(g, all, some) &&
			rounds->groups[g].wanted <=
				Max(rounds->groups[g].done, Max(rounds->groups[g].failed, rounds->failed)))
			return false;
	return true;
}

bool read_index_fresh(uint32 n, bool all, const Bitmapset *some, uint64 max_age_us, uint64 *indexes)
{
	uint64 now = lease_clock_us();
	uint64 since = now;
	uint64 newest = now;
	bool asked;

	lock();
	for (NdGroupId g = 0; g < n; g++)
	{
		const Freshness *f = &rounds->groups[g].freshness;
		FreshMark mark;

		indexes[g] = 0;
		if (!is_selected(g, all, some))
			continue;
		mark = freshness_of(f, nodedb_watermark(g));
		indexes[g] = mark.index;
		since = Min(since, mark.since_us);
		newest = Min(newest, f->newest.since_us);
	}
	asked = is_asked_for(n, all, some);
	unlock();
	if (since == 0 || now - since > max_age_us)
		return false;
	if (now - newest > max_age_us / 2 && !asked)
	{
		ReadIndexRequest refresh;

		read_index_ask(&refresh, n, all, some);
	}
	return true;
}

uint64 read_index_leads(NdGroupId group, uint64 *commit)
{
	uint64 leads;

	lock();
	leads = rounds->groups[group].lease.leads;
	*commit = rounds->groups[group].lease.covers ? rounds->groups[group].lease.commit : UINT64_MAX;
	unlock();
	return leads;
}

bool read_index_defer(NdGroupId group, DeferredRead *read, uint64 *index)
{
	const NodeLease *lease = &rounds->groups[group].lease;
	bool possible;

	lock();
	possible = lease->leads != 0 && lease->covers;
	if (possible)
	{
		*read = (DeferredRead){.term = lease->leads, .moment = rounds->moment + 1};
		*index = lease->commit;
		rounds->groups[group].deferrals.newest = read->moment;
		rounds->deferred = true;
	}
	unlock();
	return possible;
}

static bool is_lost(const Deferrals *d, const DeferredRead *read)
{
	for (int i = 0; i < LOST_TERMS_MAX; i++)
		if (d->lost[i].term == read->term)
			return read->moment > d->lost[i].confirmed;
	return read->term <= d->forgotten_term;
}

DeferredState read_index_deferred_state(NdGroupId group, const DeferredRead *read)
{
	const Deferrals *d = &rounds->groups[group].deferrals;
	DeferredState state = DEFERRED_CONFIRMED;

	if (read->term == 0)
		return state;
	lock();
	if (read->term == rounds->groups[group].lease.leads && read->moment > d->confirmed)
		state = DEFERRED_OPEN;
	else if (is_lost(d, read))
		state = DEFERRED_LOST;
	unlock();
	return state;
}

uint64 read_index_count(void)
{
	uint64 n;

	lock();
	n = rounds->count;
	unlock();
	return n;
}

/* ---- raft worker ---- */

bool read_index_leases_wanted(void)
{
	uint64 last = *(volatile uint64 *) &rounds->leased_us;

	return last != 0 && lease_clock_us() < last + 1000000 && lease_clock_trouble() == NULL;
}

void read_index_set_lease(NdGroupId group, NodeLease lease)
{
	uint64 led = rounds->groups[group].lease.leads;
	Deferrals *d = &rounds->groups[group].deferrals;

	lock();
	if (lease.leads != led)
	{
		/* A leadership transfer confirms all reads of the term that it ends. */
		if (d->newest > d->confirmed && lease.handed_over != led)
		{
			d->forgotten_term = d->lost[LOST_TERMS_MAX - 1].term;
			memmove(&d->lost[1], &d->lost[0], sizeof(d->lost) - sizeof(d->lost[0]));
			d->lost[0] = (LostTerm){.term = led, .confirmed = d->confirmed};
		}
		d->newest = 0;
	}
	rounds->groups[group].lease = lease;
	unlock();
}

bool read_index_take_deferred(void)
{
	bool deferred;

	lock();
	deferred = rounds->deferred;
	rounds->deferred = false;
	unlock();
	return deferred;
}

uint64 read_index_confirm_begin(NdGroupId group)
{
	const Deferrals *d = &rounds->groups[group].deferrals;
	uint64 moment = 0;

	lock();
	if (d->newest > d->confirmed)
		moment = ++rounds->moment;
	unlock();
	return moment;
}

/* A round from before the current term has a moment below those of all reads in that term. */
void read_index_confirm_end(NdGroupId group, uint64 moment)
{
	Deferrals *d = &rounds->groups[group].deferrals;

	lock();
	d->confirmed = Max(d->confirmed, moment);
	unlock();
}

bool read_index_begin(Round *r, uint64 *earlier)
{
	uint64 now = monotonic_us();
	bool begins;

	lock();
	*earlier = rounds->started;
	begins = round_is_due(now);
	if (begins)
	{
		r->last = rounds->requested;
		r->number = ++rounds->newest;
		r->moment = ++rounds->moment;
		r->since_us = lease_clock_us();
		rounds->count++;
		rounds->started = rounds->requested;
		rounds->began_us = now;
		rounds->under_way++;
	}
	unlock();
	return begins;
}

bool read_index_wants(NdGroupId group, uint64 earlier)
{
	bool wants;

	lock();
	wants = rounds->groups[group].wanted > earlier;
	unlock();
	return wants;
}

void read_index_result(const Round *r, NdGroupId group, uint64 index)
{
	lock();
	rounds->groups[group].index = Max(rounds->groups[group].index, index);
	rounds->groups[group].done = Max(rounds->groups[group].done, r->last);
	freshness_round(&rounds->groups[group].freshness, index, r->since_us, nodedb_watermark(group));
	unlock();
	read_index_confirm_end(group, r->moment);
}

void read_index_group_failed(const Round *r, NdGroupId group)
{
	lock();
	rounds->groups[group].failed = Max(rounds->groups[group].failed, r->last);
	unlock();
}

void read_index_end(const Round *r, bool failed)
{
	uint64 apart_us = (lease_clock_us() - r->since_us) / READ_INDEX_OVERLAP;

	lock();
	if (failed)
		rounds->failed = Max(rounds->failed, r->last);
	else
	{
		rounds->done = Max(rounds->done, r->last);
		rounds->apart_us = Min(Max(apart_us, READ_INDEX_APART_US), APART_US_MAX);
	}
	rounds->under_way--;
	rounds->ends++;
	unlock();
	/* A session that shares its round with a slow group finds its answers after its timeout. */
	if (!failed)
		(void) syscall(SYS_futex, &rounds->ends, FUTEX_WAKE_BITSET, INT_MAX, NULL, NULL,
					   bit_of(r->number));
}
