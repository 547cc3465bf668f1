/*
 * read_function.h: read consistency for functions that may run outside the executor.
 */
#ifndef NODEDB_READ_FUNCTION_H
#define NODEDB_READ_FUNCTION_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* Call this in a function that a client can call by the fast path, before it writes anything. */
extern void read_function_begin(void);
/* The same, and wait for data group 1, because the function uses its latest rows. */
extern void read_function_await_latest(void);
/* For one that reads group 1 under the active snapshot instead. The caller pops this snapshot. */
extern void read_function_push_snapshot(void);
/* Call this before a query is planned, because the planner calls some functions. */
extern void read_function_before_planning(Query *query);

/* ---- read.c ---- */

/* Whether this process can have to wait before it reads. */
extern bool read_is_concerned(void);
/* Whether a utility statement is running. */
extern bool read_is_in_command(void);
/* Whether a procedure is running. Its first query settles a snapshot, even if it has no table. */
extern bool read_settles_early(void);
/* Whether the transaction has one snapshot for all statements, and that is not final yet. */
extern bool read_is_unsettled(void);
/* Wait, and make that snapshot final. */
extern void read_settle(void);

#endif
