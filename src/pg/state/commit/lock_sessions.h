/*
 * lock_sessions.h: shared memory about cluster-wide advisory locks. Backends publish whether they
 * hold any, and the raft worker publishes all locks for the view.
 *
 * A lock session identifies a backend's locks in the log, with an ID like a transaction's
 * (core/wire/entry.h). A backend has a lock session from its first lock until it holds none.
 *
 * Invariant: a backend clears `holds` before it ends its lock session. So if `holds` is still set
 * when the log ends the session, the backend has lost its locks and is terminated.
 */
#ifndef NODEDB_LOCK_SESSIONS_H
#define NODEDB_LOCK_SESSIONS_H

#include "nodedb.h"

#include "core/certifier/certifier.h"
#include "port/atomics.h"

#define SHOWN_LOCKS 1024

typedef enum LockAcquisition
{
	ACQUISITION_NONE = 0,
	ACQUISITION_RUNNING,	/* the application does not know yet whether it has the lock */
	ACQUISITION_INTERRUPTED /* the raft worker has sent a cancel signal */
} LockAcquisition;

typedef struct LockSessions
{
	uint32 n_shown; /* this and the next two: raft worker, under status_lock */
	uint32 n_all;
	CertifierAdvisory shown[SHOWN_LOCKS];
	pg_atomic_uint32 node_is_sick; /* raft worker: no lock may be requested */
	struct
	{
		pg_atomic_uint64 counter; /* backend; 0: none */
		pg_atomic_uint32 holds;	  /* backend: it holds at least one lock */
		pg_atomic_uint32 lost;	  /* raft worker: the process is being terminated */
		uint64 wanted_key;		  /* under the slot's kick_lock, like the next */
		LockAcquisition acquisition;
	} sessions[FLEXIBLE_ARRAY_MEMBER]; /* by slot */
} LockSessions;

extern LockSessions *lock_sessions;

extern Size lock_sessions_shmem_size(void);
extern void lock_sessions_shmem_init(void *at, bool found);

/* Set or read this backend's state. A counter of 0 means that it has no lock session. */
extern void lock_sessions_set(uint64 counter, bool holds);
extern bool lock_sessions_holds(void);
extern bool lock_sessions_lost(void);

/* Bracket the acquisition of a lock. The end returns whether it was interrupted. */
extern void lock_sessions_begin_acquisition(uint64 key);
extern bool lock_sessions_end_acquisition(void);
/* Cancel the statement of the backend in this slot if it is acquiring that lock, and return true. */
extern bool lock_sessions_interrupt(uint32 slot, uint64 key);

/* Identifies a lock on all nodes, in either mode. A collision only interrupts a session needlessly. */
static inline uint64 lock_sessions_key(uint32 database, EntryKey lock)
{
	uint64 space = (uint64) database << 1 | ((lock.mode & LOCK_PAIR) != 0);

	return lock.hash ^ (space * UINT64CONST(0x9e3779b97f4a7c15));
}

/* Return the lock session of the backend in this slot, or 0. Any process can call this. */
static inline uint64 lock_sessions_of(uint32 slot)
{
	return pg_atomic_read_u64(&lock_sessions->sessions[slot].counter);
}

#endif
