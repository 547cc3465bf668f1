/*
 * moved_rows.h: checks the foreign keys of rows that change shards after the statement's cascades.
 */
#ifndef NODEDB_KEYS_MOVED_ROWS_H
#define NODEDB_KEYS_MOVED_ROWS_H

#include "hooks.h"

#include "fmgr.h"

extern void moved_rows_forget(void);
/* Calls executor_next(), and then runs the checks that were postponed meanwhile. */
extern ExecutorHook moved_rows_executor;

/* Replaces RI_FKey_check_ins(). */
extern Datum moved_rows_check_insert(PG_FUNCTION_ARGS);

#endif
