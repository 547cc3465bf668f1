/*
 * extension_script.h: replicates what event triggers do during an extension's script.
 */
#ifndef NODEDB_DDL_EXTENSION_SCRIPT_H
#define NODEDB_DDL_EXTENSION_SCRIPT_H

#include "ddl_internal.h"

/* On any node: call `run` for a complete statement of a script. */
extern void script_run_statement(void (*run)(void *arg), void *arg);

/* ---- at the origin, for every replicated command ---- */

/* Add the command's results. Call this before its record is written. */
extern void script_describe(DdlCommand *c);
extern void script_run_command(DdlCommand *c, void (*run)(void *arg), void *arg);

/* ---- in a replay, for every command ---- */

/* Call `run`, unless the command has already run as part of a script. */
extern void script_replay_command(const List *results, void (*run)(void *arg), void *arg);

#endif
