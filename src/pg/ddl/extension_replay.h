/*
 * extension_replay.h: runs an extension's script on a replica as it has run at its origin.
 */
#ifndef NODEDB_DDL_EXTENSION_REPLAY_H
#define NODEDB_DDL_EXTENSION_REPLAY_H

#include "nodedb.h"

#include "nodes/pg_list.h"

/* Call `run`, which replays this command. It need not be one on an extension. */
extern void extension_replay_run(Node *stmt, const List *results, void (*run)(void *arg),
								 void *arg);

#endif
