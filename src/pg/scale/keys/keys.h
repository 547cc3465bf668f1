/*
 * keys.h: the entry points of the module that enforces global keys (README.md).
 */
#ifndef NODEDB_KEYS_H
#define NODEDB_KEYS_H

#include "hooks.h"

#include "access/xact.h"

/* ---- claims.c ---- */

/* Call this after each captured change of a row. Either version may be NULL. */
extern void claims_note_change(Relation rel, HeapTuple old, TupleTableSlot *row);
/* For ExecutorRun() and ExecutorFinish(). */
extern ExecutorHook claims_executor_run;
extern UtilityHook claims_utility;
extern void claims_at_xact(XactEvent event);
extern void claims_at_subxact(SubXactEvent event, SubTransactionId mine);

/* ---- moved_rows.c ---- */

/* Call this when a row has left this partition, or has given up its value of a global key. */
extern void moved_rows_note_removal(Relation rel);

/* ---- arbiters.c ---- */

extern ExecutorHook arbiters_executor_run;
/* Call this before ON CONFLICT inserts a row. */
extern void arbiters_before_insert(Relation rel, CommandId command);

/* ---- lookup.c ---- */

extern void key_lookup_init(void);
extern ExecutorHook key_lookup_executor_start;

#endif
