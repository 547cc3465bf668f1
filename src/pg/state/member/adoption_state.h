/*
 * adoption_state.h: whether this server is being adopted or is leaving its cluster, and what that
 * means for other modules (../../operate/adoption/README.md).
 */
#ifndef NODEDB_ADOPTION_STATE_H
#define NODEDB_ADOPTION_STATE_H

#include "shmem.h"

/* In the data directory. adoption/state.c writes them. */
#define ADOPTING_FILE "nodedb.adopting"
#define LEAVING_FILE "nodedb.leaving"

/* The conversion that has begun and not finished. It survives a restart. */
typedef enum AdoptionPhase
{
	ADOPTION_NONE = 0,
	ADOPTION_ADOPTING,
	ADOPTION_LEAVING
} AdoptionPhase;

#define ABANDONED_HINT "Restart the server, and call nodedb.adopt_cluster()."

/* What leave_cluster() and abandon_cluster() ask the raft worker for. */
typedef enum AdoptionRequest
{
	ADOPTION_REQUEST_NONE = 0,
	ADOPTION_REQUEST_ABANDON, /* begin to deliver the whole log, and report the progress */
	ADOPTION_REQUEST_STOP,	  /* stop participating until the server restarts */
	ADOPTION_REQUEST_FORGET	  /* the same, and remove the log */
} AdoptionRequest;

typedef struct AdoptionShared
{
	pg_atomic_uint32 phase;			   /* AdoptionPhase; written under the lock of state_lock() */
	pg_atomic_uint32 commits_locally;  /* likewise; see adoption_commits_locally() */
	pg_atomic_uint32 settings_changes; /* counts the changes of the stored settings */
	pg_atomic_uint32 has_left;		   /* see adoption_has_left() */
	pg_atomic_uint32 request;		   /* AdoptionRequest; the raft worker resets it */
	pg_atomic_uint32 is_abandoned;	   /* raft worker; see adoption_is_abandoned() */
	NodeAbandonment abandonment;	   /* raft worker, before it resets the request */
	NdStatus answer;				   /* raft worker, before it resets the request */
	/* By process number: the PID of a session that ran LISTEN before its database was replicated. */
	int local_listeners[FLEXIBLE_ARRAY_MEMBER];
} AdoptionShared;

extern AdoptionShared *adoption_shared;

static inline MemberState adoption_member_state(void)
{
	return (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
}

/* For init.c. */
extern Size adoption_shmem_size(void);
extern void adoption_shmem_init(void *at, bool found);

extern AdoptionPhase adoption_phase(void);
/* A paragraph for status() about the unfinished conversion, or NULL if there is none. */
extern const char *adoption_status(void);
/* Raise an error if a conversion is unfinished. */
extern void adoption_refuse_unfinished(void);
/* Has this server left a cluster since it started? New plans must not call the extension then. */
extern bool adoption_has_left(void);
/* Has this node cut itself off from its cluster for good? That survives a restart. */
extern bool adoption_is_abandoned(void);

/*
 * Must the current transaction commit without a log entry? If so, this also makes it flush WAL.
 * While some tables are heap tables and others are not, the log could replay only a part of a
 * transaction after a crash. No other node needs the entry, because there is none.
 */
extern bool adoption_commits_locally(void);

/* For the raft worker. The answer is ND_OK, or the reason why the log could not be removed. */
extern AdoptionRequest adoption_request(void);
extern void adoption_answer(NdStatus status);

#endif
