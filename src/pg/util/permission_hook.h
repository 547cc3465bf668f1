/*
 * permission_hook.h: hides permission checks from the hooks of other libraries.
 *
 * nodedb starts plans that no client has sent. A library such as pgaudit would report them twice, or
 * crash because it knows no current statement. PostgreSQL's own check still runs.
 */
#ifndef NODEDB_PERMISSION_HOOK_H
#define NODEDB_PERMISSION_HOOK_H

#include "compat.h"

#include "executor/executor.h"

/* Replace the hooks of all libraries with `hook`, which may be NULL. Returns the replaced one. */
extern ExecutorCheckPerms_hook_type permission_hook_replace(ExecutorCheckPerms_hook_type hook);
/* A hook that passes one check, and then restores the one that it has replaced. */
extern bool permission_hook_skip_once(PG_CHECK_PERMISSIONS_PARAMETERS);

#define WITH_PERMISSION_HOOK(hook, statement)                                                      \
	do                                                                                             \
	{                                                                                              \
		ExecutorCheckPerms_hook_type outer_checker = permission_hook_replace(hook);                \
                                                                                                   \
		PG_TRY();                                                                                  \
		{                                                                                          \
			statement;                                                                             \
		}                                                                                          \
		PG_FINALLY();                                                                              \
		{                                                                                          \
			(void) permission_hook_replace(outer_checker);                                         \
		}                                                                                          \
		PG_END_TRY();                                                                              \
	} while (0)

#endif
