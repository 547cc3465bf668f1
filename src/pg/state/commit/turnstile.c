/*
 * turnstile.c: hands the turn from one holder to the next without waiting for a wakeup
 * (turnstile.h).
 *
 * Commits pass the turnstile one at a time, so the time between two of them limits a node's commit
 * rate. Waking a process takes several times as long as PostgreSQL's commit. While cores are idle,
 * the next few holders are therefore woken early. They insert their ledger rows concurrently and
 * spin until their turn comes. Without an idle core, a holder is woken once, in its turn.
 *
 * Invariants:
 * 1. Only `turn` and `tickets_end` decide who may commit. Everything else here is a hint, and a
 *    stale or torn hint costs at most a wakeup and a spin.
 * 2. No wakeup is lost. An applier registers and then reads `turn`, and the previous holder writes
 *    `turn` and then reads the registration, each with a full barrier in between. A backend is
 *    found through its ticket (shmem.h).
 * 3. A holder spins only after it was chosen for an early wakeup, at most once per choice, and
 *    stops when the turnstile has not moved for SPIN_NS.
 */
#include "turnstile.h"

#include "schema_version.h"
#include "state/worker/database_workers.h"
#include "state/replica/snapshot_history.h"
#include "state/worker/workers.h"
#include "shmem.h"
#include "stop_event.h"
#include "transaction_end.h"
#include "util/idle_cores.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "miscadmin.h"

#define EARLY_HOLDERS_MAX 8 /* enough to hide a wakeup behind their commits */
#define SPIN_NS 60000
#define SPINS_PER_CLOCK_READ 16
#define IDLE_SAMPLE_NS 500000	/* how long a count of idle cores is used */
#define BUSY_SAMPLE_NS 10000000 /* the same if processes were waiting for a core */

/* Hints about ticket t are in places[t % TICKETS], and name the ticket that they are about. */
typedef struct Place
{
	pg_atomic_uint64 registered; /* an applier's run begins here; written after the next two */
	uint32 count;
	int procno;
	pg_atomic_uint64 woken_early;
} Place;

typedef struct Turnstile
{
	/* Any holder may write these. */
	pg_atomic_uint64 sample_expires_ns;
	pg_atomic_uint32 spare_cores; /* idle, or used only for spinning */
	pg_atomic_uint32 spinners;

	/* Only the holder in its turn writes these. */
	pg_atomic_uint64 handed_over_ns; /* 0: no holder was ready when the last turn ended */
	pg_atomic_uint64 handovers[TURNSTILE_HANDOVERS];
	pg_atomic_uint64 handover_ns[TURNSTILE_HANDOVERS];

	Place places[TICKETS];
} Turnstile;

typedef struct Holder
{
	int procno;
	uint32 count;
	bool is_applier;
} Holder;

static Turnstile *turnstile;
static uint64 spun_for;	  /* the last ticket for which this process has spun */
static uint64 spun_until; /* the last ticket whose turn came while this process was spinning */

Size turnstile_shmem_size(void)
{
	return sizeof(Turnstile);
}

void turnstile_shmem_init(void *at, bool found)
{
	turnstile = at;
	if (found)
		return;
	pg_atomic_init_u64(&turnstile->sample_expires_ns, 0);
	pg_atomic_init_u32(&turnstile->spare_cores, 0);
	pg_atomic_init_u32(&turnstile->spinners, 0);
	pg_atomic_init_u64(&turnstile->handed_over_ns, 0);
	for (int i = 0; i < TURNSTILE_HANDOVERS; i++)
	{
		pg_atomic_init_u64(&turnstile->handovers[i], 0);
		pg_atomic_init_u64(&turnstile->handover_ns[i], 0);
	}
	for (int i = 0; i < TICKETS; i++)
	{
		pg_atomic_init_u64(&turnstile->places[i].registered, 0);
		pg_atomic_init_u64(&turnstile->places[i].woken_early, 0);
	}
	idle_cores_init();
}

static Place *place_of(uint64 ticket)
{
	return &turnstile->places[ticket % TICKETS];
}

/* ---- early wakeups ---- */

static void set_spare_cores(int count, uint64 expires_ns)
{
	pg_atomic_write_u32(&turnstile->spare_cores, (uint32) Max(count, 0));
	pg_atomic_write_u64(&turnstile->sample_expires_ns, expires_ns);
}

static uint32 spare_cores(void)
{
	uint64 now = monotonic_ns();

	if (now >= pg_atomic_read_u64(&turnstile->sample_expires_ns))
	{
		int idle = idle_cores_count();

		if (idle < 0)
			set_spare_cores(0, now + BUSY_SAMPLE_NS);
		else
			set_spare_cores(idle + (int) pg_atomic_read_u32(&turnstile->spinners),
							now + IDLE_SAMPLE_NS);
	}
	return pg_atomic_read_u32(&turnstile->spare_cores);
}

/* Returns false if the ticket is not issued yet, or if no applier is ready to commit it. */
static bool find_holder(uint64 ticket, Holder *holder)
{
	NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];
	Place *place = place_of(ticket);

	if (ticket >= pg_atomic_read_u64(&nodedb_shared->tickets_end))
		return false;
	pg_read_barrier();
	if (pg_atomic_read_u32(&t->owner) == TICKET_LOCAL)
	{
		*holder = (Holder){.procno = nodedb_slots[t->slot].pgprocno, .count = 1};
		return true;
	}
	if (pg_atomic_read_u64(&place->registered) != ticket)
		return false;
	pg_read_barrier();
	*holder = (Holder){.procno = place->procno, .count = place->count, .is_applier = true};
	return true;
}

static void wake_holder(const Holder *holder)
{
	SetLatch(&ProcGlobal->allProcs[holder->procno].procLatch);
}

/* Wakes at most `limit` of the holders that follow the current one without a gap. */
static void wake_next_holders(int limit)
{
	uint64 ticket = pg_atomic_read_u64(&nodedb_shared->turn);
	Holder holder;

	if (!find_holder(ticket, &holder))
		return;
	for (uint32 position = 1; position <= EARLY_HOLDERS_MAX && limit > 0; position++)
	{
		ticket += holder.count;
		if (!find_holder(ticket, &holder))
			return;
		if (pg_atomic_read_u64(&place_of(ticket)->woken_early) == ticket)
			continue;
		if (position > spare_cores())
			return;
		pg_atomic_write_u64(&place_of(ticket)->woken_early, ticket);
		if (holder.procno == pg_procno(MyProc))
			continue;
		wake_holder(&holder);
		limit--;
	}
}

/* ---- waiting ---- */

/* commit_base() looks for visible commits only below tickets_end, so that must show the ticket. */
static bool is_turn_of(uint64 ticket)
{
	return pg_atomic_read_u64(&nodedb_shared->turn) == ticket &&
		   pg_atomic_read_u64(&nodedb_shared->tickets_end) > ticket;
}

static bool spin_for_turn(uint64 ticket)
{
	uint64 seen = pg_atomic_read_u64(&nodedb_shared->turn);
	uint64 deadline = monotonic_ns() + SPIN_NS;

	for (uint32 spins = 1; !is_turn_of(ticket); spins++)
	{
		uint64 turn;
		uint64 now;

		pg_spin_delay();
		if (spins % SPINS_PER_CLOCK_READ != 0)
			continue;
		now = monotonic_ns();
		turn = pg_atomic_read_u64(&nodedb_shared->turn);
		if (turn != seen)
			deadline = now + SPIN_NS;
		else if (now >= deadline)
		{
			/* The holder may be waiting for this very core, so stop all spinning for a while. */
			set_spare_cores(0, now + IDLE_SAMPLE_NS);
			return false;
		}
		seen = turn;
	}
	return true;
}

static bool spin_if_chosen(uint64 ticket)
{
	if (spun_for == ticket || pg_atomic_read_u64(&place_of(ticket)->woken_early) != ticket)
		return false;
	spun_for = ticket;
	pg_atomic_fetch_add_u32(&turnstile->spinners, 1);
	if (spin_for_turn(ticket))
		spun_until = ticket;
	pg_atomic_fetch_sub_u32(&turnstile->spinners, 1);
	return spun_until == ticket;
}

static void register_applier(uint64 first, uint32 count)
{
	Place *place = place_of(first);

	place->count = count;
	place->procno = pg_procno(MyProc);
	pg_write_barrier();
	pg_atomic_write_u64(&place->registered, first);
	pg_memory_barrier();
}

bool turnstile_wait(uint64 first, uint32 count, long timeout_ms, uint32 wait_event)
{
	Assert(count > 0);
	if (pg_atomic_read_u32(&nodedb_tickets[first % TICKETS].owner) != TICKET_LOCAL)
		register_applier(first, count);
	/* A system call in the turn delays everyone, so the holder starts only its successor. */
	wake_next_holders(is_turn_of(first) ? 1 : EARLY_HOLDERS_MAX);
	if (is_turn_of(first) || spin_if_chosen(first))
	{
		pg_read_barrier();
		snapshot_history_note_commit(first);
		return true;
	}
	latch_wait(timeout_ms, wait_event);
	return false;
}

/* ---- handing over ---- */

static void add_to_counter(pg_atomic_uint64 *counter, uint64 amount)
{
	pg_atomic_write_u64(counter, pg_atomic_read_u64(counter) + amount);
}

static uint64 left_ticket; /* the first ticket of the commit that this process is finishing, or 0 */

/*
 * PostgreSQL has sent the commit's invalidations before it releases the locks, and deletes the files
 * of dropped and rewritten relations only afterward. That takes as long as the files are large and
 * many, so readers (wait.c) and the applier do not wait for it.
 */
void turnstile_at_resource_release(ResourceReleasePhase phase, bool is_commit, bool is_top_level,
								   void *arg)
{
	uint64 ticket = left_ticket;

	if (ticket == 0 || phase != RESOURCE_RELEASE_LOCKS || !is_top_level)
		return;
	left_ticket = 0;
	STOP_EVENT("locks-released");
	schema_version_settled();
	if (pg_atomic_read_u64(&nodedb_shared->applier_committing) != ticket)
		return;
	(void) pg_atomic_compare_exchange_u64(&nodedb_shared->applier_committing, &ticket, 0);
	if (worker_own_kind() == WORKER_BULK_APPLIER)
	{
		PGPROC *applier = nodedb_replaying_applier();

		if (applier != NULL)
			SetLatch(&applier->procLatch);
		nodedb_wake(&nodedb_shared->raft_latch);
	}
	STOP_EVENT("before-unlink");
}

void turnstile_leave(uint64 first, uint64 next)
{
	TurnstileHandover kind = spun_until == first ? TURNSTILE_SPUN : TURNSTILE_SLEPT;
	uint64 began = pg_atomic_read_u64(&turnstile->handed_over_ns);
	uint64 now = monotonic_ns();
	Holder holder;

	schema_version_committed();
	left_ticket = first;
	if (began != 0)
	{
		add_to_counter(&turnstile->handovers[kind], 1);
		add_to_counter(&turnstile->handover_ns[kind], now - began);
	}
	pg_atomic_write_u64(&turnstile->handed_over_ns, find_holder(next, &holder) ? now : 0);
}

void turnstile_hand_over(uint64 next)
{
	Holder holder;
	bool found;

	pg_memory_barrier();
	if (next >= pg_atomic_read_u64(&nodedb_shared->tickets_end))
		return;
	found = find_holder(next, &holder);
	if (found)
		wake_holder(&holder); /* this is no system call if the holder is spinning */
	/* The applier that has registered may have given up since. */
	if (!found || holder.is_applier)
		database_workers_wake_next_applier();
	wake_next_holders(EARLY_HOLDERS_MAX);
}

uint64 turnstile_handover_count(TurnstileHandover kind)
{
	return pg_atomic_read_u64(&turnstile->handovers[kind]);
}

uint64 turnstile_handover_us(TurnstileHandover kind)
{
	return pg_atomic_read_u64(&turnstile->handover_ns[kind]) / 1000;
}
