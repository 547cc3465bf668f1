/*
 * stale_login.h: reports 57P03 instead of a login failure that outdated roles or databases may have
 * caused.
 */
#ifndef NODEDB_STALE_LOGIN_H
#define NODEDB_STALE_LOGIN_H

#include "compat.h"

/* For _PG_init(). */
extern void stale_login_init(void);

/* Call this in the authentication hook if the authentication has failed. */
extern void stale_login_note_failure(void);

/*
 * Call this in the authentication hook if the client is authenticated. If the role or the database
 * is missing, this waits briefly for the node to catch up. It raises FATAL with 57P03 if one of
 * them is still missing and may exist on other nodes.
 */
extern void stale_login_await_names(const char *role, const char *database);

/* The role's stored password if it is valid, and otherwise an empty string. */
extern const char *stale_login_password(const char *role);

/* After a wait: refresh the catalogs, and raise FATAL with 57P03 if the password has changed. */
extern void stale_login_recheck_password(const char *role, const char *checked);

#endif
