/*
 * shard_errors.h: makes the violation of a shard's constraint name the application's objects.
 */
#ifndef NODEDB_DDL_SHARD_ERRORS_H
#define NODEDB_DDL_SHARD_ERRORS_H

#include "hooks.h"

extern UtilityHook shard_errors_utility;
extern ExecutorHook shard_errors_executor;
extern LogHook shard_errors_emit_log;

/* Change a name in one of the error's fields, and in its message. */
extern void shard_errors_rename(ErrorData *error, char **field, const char *name);

#endif
