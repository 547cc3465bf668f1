/*
 * changes.h: maintenance changes (changes.c), draining of clients (drain.c), and member health
 * (health.c).
 */
#ifndef NODEDB_CHANGES_H
#define NODEDB_CHANGES_H

#include "shmem.h"

/* Advance the requested change, if there is one. */
extern void changes_turn(void);

/* Return the number of clients. While this node is drained, also terminate their sessions. */
extern uint32 drain_turn(void);

/* Publish the members' health for the views. The caller holds status_lock. */
extern void health_members(void);

#endif
