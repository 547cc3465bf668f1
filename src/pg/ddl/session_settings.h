/*
 * session_settings.h: gives a replayed command the settings that only this command needs.
 */
#ifndef NODEDB_DDL_SESSION_SETTINGS_H
#define NODEDB_DDL_SESSION_SETTINGS_H

#include "ddl_internal.h"

/* At the origin: add them as results, for SET ... FROM CURRENT and for indexes with user code. */
extern void session_settings_describe(DdlCommand *c);
/* Whether an expression that has not been analyzed may call user code. */
extern bool session_settings_may_call_user_code(Node *raw);
/* The custom settings of this session, as a name and a value for each. */
extern List *session_settings_custom(void);
/* Whether the new index may call user code, so that its build needs the custom settings. */
extern bool session_settings_creates_user_index(IndexStmt *stmt);
/* On a replica, as the command's role: set them until the current GUC nest level ends. */
extern void session_settings_apply(const List *results);

#endif
