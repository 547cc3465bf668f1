/*
 * database_workers.h: the workers that serve one database each (databases.h), and their wakeups.
 *
 * Any process can request work from a database's worker. If that worker is not running, the raft
 * worker starts it (raft_worker/launcher.c). It exits when it has been idle for a while, or when
 * another database needs its slot. The home database's workers are started elsewhere and never
 * exit. Its lease worker receives requests through this table too.
 *
 * Invariants:
 * 1. A database has at most one process of each kind. Only the launcher frees an entry or starts a
 *    successor, and only after the postmaster has reported the process as stopped.
 * 2. A request stays in the entry until a process takes it. A process that exits while it is busy
 *    puts its requests back. Requests are dropped only if a process cannot connect.
 */
#ifndef NODEDB_DATABASE_WORKERS_H
#define NODEDB_DATABASE_WORKERS_H

#include "shmem.h"
#include "workers.h"

/* Requests. All but the first are for lease workers. */
#define DATABASE_WORK_ANY 1
#define DATABASE_WORK_BUILDS 2	 /* start the workers that the database's tables ask for */
#define DATABASE_WORK_PERIODIC 4 /* run the periodic tasks now */
#define DATABASE_WORK_ANALYZE 8	 /* home database: analyze_requests.h has a new request */

#define DATABASE_WORKER_IDLE_MS 10000

typedef struct DatabaseWorker
{
	WorkerKind kind; /* applier, leases or notifier; WORKER_NONE: the entry is free */
	Oid database;	 /* database ID */
	uint32 requests;
	bool launched;	 /* launcher: a process is starting or running */
	bool must_yield; /* launcher: the process should exit as soon as it can */
	bool is_spare;	 /* launcher: the process should stay even if it is idle */
	bool failed;	 /* launcher: the last process could not connect */
	bool connected;	 /* worker, like the following fields; cleared at the next launch */
	bool holds_locks;
	TimestampTz idle_since; /* 0 while it is busy */
	int pid;
	Latch *latch;
} DatabaseWorker;

typedef struct DatabaseWorkers
{
	slock_t lock;					/* protects `end` and all entries; a leaf */
	uint32 end;						/* entries from here on are free */
	pg_atomic_uint32 launch_wanted; /* an entry without a process has a new request */
	pg_atomic_uint32 slot_wanted;	/* some other worker found no free slot */
	volatile bool starved; /* launcher: the next applier has no slot, so start no optional worker */
	DatabaseWorker entries[FLEXIBLE_ARRAY_MEMBER];
} DatabaseWorkers;

extern DatabaseWorkers *database_workers;

extern uint32 database_workers_capacity(void);
extern Size database_workers_shmem_size(void);
extern void database_workers_shmem_init(void *at, bool found);

/* ---- any process; these never wait or raise an error ---- */

/* Wake or start a worker. `database` is a database ID. */
extern void database_workers_wake(WorkerKind kind, Oid database, uint32 requests);
/* Wake or start one database's applier. */
extern void database_workers_wake_applier(Oid database);
/* Returns 0 if it is not running. */
extern int database_workers_applier_pid(Oid database);
/* Wake the applier that is replaying, and the one whose ticket is next. */
extern void database_workers_wake_next_applier(void);
/* Find the appliers' first open ticket. Returns false if they have none. */
extern bool database_workers_next_ticket(uint64 *ticket, Oid *database);
/* Whether the last attempt to start this database's applier has failed. */
extern bool database_workers_applier_failed(Oid database);
extern bool database_workers_is_applier(int pid);
/* Ask idle workers to exit, because the caller has found no free worker slot. */
extern void database_workers_free_slots(void);

/* ---- the worker itself ---- */

/* Call this once connected. It exits the process if the database is not replicated. */
extern void database_worker_attach(WorkerKind kind, Oid database);
/* Take the requests. Call it before looking for work, so that no request is missed. */
extern uint32 database_worker_take_requests(void);
/*
 * Call this after each step of work, outside a transaction. It exits the process if another
 * database needs the slot, or if the worker has been idle long enough. Otherwise it returns the
 * milliseconds after which it wants to be called again.
 */
extern long database_worker_pause(bool idle, bool holds_locks);

#endif
