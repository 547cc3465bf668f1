/*
 * lock_sessions.h: which backends of this server have advisory locks of the cluster, in shared
 * memory: what the raft worker has to know of them, and what it knows of all locks, for the view.
 *
 * A lock session is what the log knows a backend's locks by: an id like that of a transaction
 * (core/wire/entry.h). A backend has one from its first lock on, until it has none any more.
 *
 * Invariant: a backend says that it holds nothing before it ends the session itself. So whoever still
 * holds something when the log says that its session is over has lost its locks, and is ended.
 */
#ifndef NODEDB_LOCK_SESSIONS_H
#define NODEDB_LOCK_SESSIONS_H

#include "nodedb.h"

#include "core/certifier/certifier.h"
#include "port/atomics.h"

#define SHOWN_LOCKS 1024

typedef struct LockSessions
{
	uint32 n_shown; /* raft worker, under status_lock, as the next two */
	uint32 n_all;
	CertifierAdvisory shown[SHOWN_LOCKS];
	struct
	{
		pg_atomic_uint64 counter;	   /* backend; 0: none */
		pg_atomic_uint32 holds;		   /* backend: something was granted */
		pg_atomic_uint32 lost;		   /* raft worker: the process is told to end */
	} sessions[FLEXIBLE_ARRAY_MEMBER]; /* by slot */
} LockSessions;

extern LockSessions *lock_sessions;

extern Size lock_sessions_shmem_size(void);
extern void lock_sessions_shmem_init(void *at, bool found);

/* This backend. counter 0: it has none any more. */
extern void lock_sessions_set(uint64 counter, bool holds);
extern bool lock_sessions_holds(void);
extern bool lock_sessions_lost(void);

/* Any process: the session of the backend with this slot; 0: none. */
static inline uint64 lock_sessions_of(uint32 slot)
{
	return pg_atomic_read_u64(&lock_sessions->sessions[slot].counter);
}

#endif
