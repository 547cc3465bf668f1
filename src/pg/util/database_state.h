/*
 * database_state.h: shared memory of which each database has its own instance.
 *
 * A process gets its database's instance at first use and keeps it until it exits. An instance that
 * no process uses may be given to another database, so it must hold nothing that is needed later.
 * There are as many instances as processes, so one is always available.
 */
#ifndef NODEDB_DATABASE_STATE_H
#define NODEDB_DATABASE_STATE_H

#include "compat.h"

/* Define one as a static variable, with the first two fields. */
typedef struct DatabaseStates
{
	Size size;
	void (*init)(void *state); /* gets zeroed memory; runs under a spinlock; may be NULL */
	struct DatabaseStatesShared *shared;
	void *mine;
} DatabaseStates;

extern Size database_states_size(const DatabaseStates *states);
extern void database_states_init(DatabaseStates *states, void *at, bool found);

/* The instance of this process's database. Needs no transaction. */
extern void *database_state(DatabaseStates *states);
/* The sum of a pg_atomic_uint32 field over the instances that are in use. */
extern uint32 database_states_sum(const DatabaseStates *states, Size offset);

#endif
