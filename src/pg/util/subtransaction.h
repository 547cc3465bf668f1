/*
 * subtransaction.h: runs a function in an internal subtransaction.
 */
#ifndef NODEDB_SUBTRANSACTION_H
#define NODEDB_SUBTRANSACTION_H

#include "compat.h"

/*
 * Returns true if `run` has returned; its locks and changes then belong to the caller. If it raises
 * an error, `expected` is asked and the subtransaction is rolled back. An expected error gives
 * false, and any other is raised again.
 */
extern bool subtransaction_try(void (*run)(void *arg),
							   bool (*expected)(void *arg, const ErrorData *error), void *arg);
/* For `expected`: whether a wait for a lock has ended with a timeout or a deadlock. */
extern bool subtransaction_is_lock_failure(void *arg, const ErrorData *error);
/* Keeps what `run` did if it returns true, and rolls it back otherwise. Errors are raised again. */
extern bool subtransaction_keep_if(bool (*run)(void *arg), void *arg);

#endif
