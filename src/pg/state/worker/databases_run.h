/*
 * databases_run.h: less common forms of databases_run().
 */
#ifndef NODEDB_DATABASES_RUN_H
#define NODEDB_DATABASES_RUN_H

#include "state/member/databases.h"

/* The call reserves `detail_size` bytes of shared memory for the detail. */
extern void databases_run_with_detail(Oid database, void (*function)(void *arg), void *arg,
									  Size size, Size detail_size);
/* Like databases_run(), and tells the caller the worker's process ID. */
extern void databases_run_watched(Oid database, void (*function)(void *arg), void *arg, Size size,
								  void (*started)(pid_t pid));

#endif
