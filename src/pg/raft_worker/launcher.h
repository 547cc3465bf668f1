/*
 * launcher.h: starts the workers of databases other than the home database.
 */
#ifndef NODEDB_RAFT_WORKER_LAUNCHER_H
#define NODEDB_RAFT_WORKER_LAUNCHER_H

#include "nodedb.h"

/* A ticket of this database is about to be published. */
extern void launcher_note_ticket(Oid database);
/* Call this in each loop iteration. Returns when it must be called again, or 0. */
extern uint64 launcher_turn(uint64 now_ms);
/* Whether the next entry has waited for a worker slot for a second or more. */
extern bool launcher_is_starved(void);

#endif
