/*
 * workers.h: starts nodedb's background workers. worker_list.h has a row for each kind.
 *
 * Every worker enters through one function, which installs the signal handlers, applies the
 * settings (worker_settings.h) and connects, as its row says. The main function then runs as the
 * bootstrap superuser, outside a transaction. The worker exits when that function returns.
 */
#ifndef NODEDB_WORKERS_H
#define NODEDB_WORKERS_H

#include "compat.h"

#include "postmaster/bgworker.h"
#include "storage/dsm.h"

typedef enum WorkerKind
{
	WORKER_NONE, /* not one of nodedb's workers */
#define WORKER(kind, ...) WORKER_##kind,
#include "worker_list.h"
	WORKER_KINDS
} WorkerKind;

/* `database` is the argument of worker_start(). `context` is empty and belongs to the function. */
typedef void WorkerMain(Oid database, MemoryContext context);

#define WORKER(kind, name, function, ...) extern PGDLLEXPORT WorkerMain function;
#include "worker_list.h"

typedef enum WorkerConnection
{
	CONNECT_NONE,	/* no transactions, and the settings of the configuration file */
	CONNECT_SHARED, /* shared catalogs only */
	CONNECT_HOME,
	CONNECT_GIVEN /* even without datallowconn; if the database is gone, the worker exits quietly */
} WorkerConnection;

/* How the postmaster treats a worker from worker_register(). It restarts no other worker. */
typedef enum WorkerRestart
{
	RESTART_NEVER,
	RESTART_ALWAYS,			/* it starts after recovery, and a second after it has failed */
	RESTART_BEFORE_RECOVERY /* the same, but it does not wait for recovery */
} WorkerRestart;

/* Which settings of ALTER DATABASE and ALTER ROLE a worker accepts. It ignores all others. */
typedef enum WorkerStored
{
	STORED_NODEDB,		 /* those of nodedb's settings that only a superuser can store */
	STORED_FOR_USER_CODE /* also those that expressions and replayed commands depend on */
} WorkerStored;

typedef struct WorkerRow
{
	const char *name;
	const char *function;
	const char *library; /* NULL: nodedb */
	const char *prepare; /* a function without arguments to call before connecting, or NULL */
	WorkerConnection connection;
	WorkerRestart restart;
	WorkerStored stored;
	const char *fixed;		/* "name=value, ...", in addition to those of all workers, or NULL */
	bool polls_shutdown;	/* SIGTERM only sets ShutdownRequestPending */
	bool exits_quietly;		/* it is terminated routinely, so that is not logged */
	bool awaits_membership; /* it connects only once the node is a running member */
	bool acts_for_session;	/* it takes a session's identity and settings (worker_session.h) */
} WorkerRow;

extern const WorkerRow worker_rows[WORKER_KINDS];

/* Register a worker that starts with the server, in the home database. For _PG_init(). */
extern void worker_register(WorkerKind kind);

/*
 * Start a worker. `database` is an OID or a database ID, and the worker finds the `size` bytes at
 * `extra` in MyBgworkerEntry->bgw_extra. If no slot is free, this asks idle workers to exit, sets
 * *handle to NULL and returns false. `handle` may be NULL. A handle is in TopMemoryContext, and a
 * caller that is connected to a database can wait for it.
 */
extern bool worker_start_with(WorkerKind kind, Oid database, const void *extra, Size size,
							  BackgroundWorkerHandle **handle);
#define worker_start(kind, database, handle) worker_start_with(kind, database, NULL, 0, handle)

/* Whether the worker is starting or running. Otherwise this frees *handle and sets it to NULL. */
extern bool worker_is_running(BackgroundWorkerHandle **handle);
/*
 * Whether such a worker is connected to the current database. A lease worker can exit before the
 * workers that it has started, and its successor has no handles for them.
 */
extern bool worker_is_connected(WorkerKind kind);
extern WorkerKind worker_kind_named(const char *name);
extern WorkerKind worker_kind_of(int pid);
extern WorkerKind worker_own_kind(void);

/* Like databases_run(), in a kind of worker whose row has the functions of a database task. */
extern void databases_run_as(WorkerKind kind, Oid database, void (*function)(void *arg), void *arg,
							 Size size);

/* ---- the worker itself ---- */

/* The entry point's work before the main function. Tests call this for each row. */
extern void worker_set_up(const WorkerRow *row, Oid database);
/* Keep this process's PID in the shared *pid until it exits. Exit now if another PID is there. */
extern void worker_claim_or_exit(int *pid);
/* Attach the segment whose handle is the `extra` of the start. Exit if its creator has given up. */
extern dsm_segment *worker_attach_segment(void);
extern void worker_await_membership(void);

#endif
