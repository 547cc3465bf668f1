/*
 * idle_cores.h: how many of this server's cores have nothing to run at this moment.
 */
#ifndef NODEDB_IDLE_CORES_H
#define NODEDB_IDLE_CORES_H

#include "postgres.h"

/* Finds out how many cores the server may use. The postmaster calls it before it forks. */
extern void idle_cores_init(void);
/* That number, or 0 if it is not known. */
extern int idle_cores_usable(void);

/*
 * The usable cores minus the runnable threads, of which the caller is one. The result is negative
 * if threads are waiting for a core, or if the system does not tell. Takes one system call, and
 * raises no error.
 */
extern int idle_cores_count(void);

#endif
