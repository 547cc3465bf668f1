/*
 * parents.h: checks the foreign keys of new rows against remote parents that probes have found.
 *
 * PostgreSQL's check plans and runs a query that finds the parent row and locks it FOR KEY SHARE. If a
 * probe has found the row, only the lock remains to be taken.
 *
 * Invariants:
 * 1. A probe's answer is only a hint. A check passes if it has locked a version whose key has the same
 *    bytes as the child's, or if that is the transaction's own live version. In every other case
 *    PostgreSQL's check runs, so only that one reports a violation.
 * 2. The lock is taken when the trigger fires, through the table access method.
 * 3. All hints are forgotten when the transaction deletes a remote row or changes a unique value. KEY
 *    SHARE on an older version would not notice that this transaction has removed a newer one.
 * 4. In READ COMMITTED, a probe waits like any read, and its hint serves only that client message.
 *    The check is therefore not stale even if a cluster lock was lost.
 */
#ifndef NODEDB_REMOTE_PARENTS_H
#define NODEDB_REMOTE_PARENTS_H

#include "nodedb.h"

#include "fmgr.h"
#include "utils/rel.h"

/* Replaces RI_FKey_check_ins(). */
extern Datum parents_check_insert(PG_FUNCTION_ARGS);

/* The probes for the immediate foreign keys of a new row. Send them before any other call here. */
extern List *parents_probes_for(Relation rel, HeapTuple row);

/* For invariant 3. */
extern void parents_forget(void);

#endif
