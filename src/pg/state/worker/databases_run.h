/*
 * databases_run.h: the form of databases_run() for errors with a long detail.
 */
#ifndef NODEDB_DATABASES_RUN_H
#define NODEDB_DATABASES_RUN_H

#include "state/member/databases.h"

/* The call reserves `detail_size` bytes of shared memory for the detail. */
extern void databases_run_with_detail(Oid database, void (*function)(void *arg), void *arg,
									  Size size, Size detail_size);

#endif
