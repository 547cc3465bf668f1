/*
 * call.h: in the middle of a statement a branch asks its origin for what only that can give.
 */
#ifndef NODEDB_BRANCH_CALL_H
#define NODEDB_BRANCH_CALL_H

#include "branch/link.h"
#include "branch/stream.h"

#include <signal.h>

/* ---- branch ---- */

/* What comes now is an answer, not the origin's end. For signal handlers. */
extern volatile sig_atomic_t call_waits;

/* A transaction begins. born: its crossing_born(); 0: its origin is too old to answer. */
extern void call_begin(Stream *origin, uint64 born);
extern bool call_is_possible(void);
extern uint64 call_born(void);
/* The answer lives until the next call. Raises the error that the origin had instead of one. */
extern void call_origin(char type, StringInfo request, StringInfo answer);

/* ---- origin ---- */

typedef void (*CallAnswer)(StringInfo request, StringInfo answer);

extern void call_answer(Link *branch, CallAnswer make, StringInfo request);

#endif
