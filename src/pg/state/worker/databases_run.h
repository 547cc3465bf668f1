/*
 * databases_run.h: less common forms of databases_run().
 */
#ifndef NODEDB_DATABASES_RUN_H
#define NODEDB_DATABASES_RUN_H

#include "state/member/databases.h"
#include "state/worker/workers.h"

/* The call reserves `detail_size` bytes of shared memory for the detail. */
extern void databases_run_with_detail(Oid database, void (*function)(void *arg), void *arg,
									  Size size, Size detail_size);
/* Like databases_run(), and tells the caller the worker's process ID. */
extern void databases_run_watched(Oid database, void (*function)(void *arg), void *arg, Size size,
								  void (*started)(pid_t pid));
/*
 * Like databases_run_as(), but returns false if the database has been dropped, even during the call.
 * The caller must be connected to a database.
 */
extern bool databases_run_unless_dropped(WorkerKind kind, Oid database, void (*function)(void *arg),
										 void *arg, Size size);

#endif
