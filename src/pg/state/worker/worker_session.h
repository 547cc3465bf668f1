/*
 * worker_session.h: gives a worker the identity, settings and limits of the session it acts for.
 *
 * The session describes itself as a string, which can travel in a message or a table row. The
 * description names the session user and the current role, and has each setting that the client,
 * its role or its database has set. Other values come from the worker's own configuration file,
 * except for lock_timeout.
 *
 * Invariants:
 * 1. A role gets no privilege or setting that it lacks in its session. A role that the worker's
 *    node does not know has no privileges there, unless it is a superuser.
 * 2. A session changes neither the worker's fixed settings (worker_list.h) nor its search_path.
 *    Code that evaluates a user's expression is given the path with that expression.
 */
#ifndef NODEDB_WORKER_SESSION_H
#define NODEDB_WORKER_SESSION_H

#include "compat.h"

/*
 * Describe this session, in a transaction. The result lasts until the next call. Custom settings
 * often hold secrets, so a description that enters the log has them only if user code needs them.
 */
extern const char *worker_session_describe(bool with_custom_settings);

/* Call a function with the session's roles and settings, inside the current transaction. */
extern void worker_session_call(const char *session, void (*run)(void *arg), void *arg);

/*
 * Take the session user and the settings, for work that spans transactions. The settings last once
 * the current transaction commits. As in a SECURITY DEFINER function, the current role stays the
 * superuser for nodedb's own steps, so user code still needs rights_of_role(). NULL stands for
 * a session that has sent no description. Its session user has no privileges.
 */
extern void worker_session_adopt(const char *session);
/* Return to the worker's own identity and settings. */
extern void worker_session_forget(void);

/* Has the work exceeded one of the session's limits? Then it must not be retried. */
#define WORKER_SESSION_HIT_LIMIT(code)                                                             \
	((code) == ERRCODE_LOCK_NOT_AVAILABLE || (code) == ERRCODE_CONFIGURATION_LIMIT_EXCEEDED)
/* Describe an error for the session, with its SQLSTATE. */
extern char *worker_session_failure(const ErrorData *error);
/* Remove the SQLSTATE from "node: description", and return it. The default is 55000. */
extern int worker_session_take_sqlstate(char *failure);

#endif
