/*
 * event_triggers.h: keeps the changes of event triggers in the same order on all nodes.
 */
#ifndef NODEDB_DDL_EVENT_TRIGGERS_H
#define NODEDB_DDL_EVENT_TRIGGERS_H

#include "hooks.h"

/* Call `run` for one command at its origin. The other functions concern the innermost such call. */
extern void event_triggers_run_command(void (*run)(void *call), UtilityCall *call);

/* Fire the triggers on ddl_command_start now, instead of when PostgreSQL runs the command. */
extern void event_triggers_fire_start(const UtilityCall *call);

/* Refuse changes of these tables' rows until the triggers at the command's end fire. */
extern void event_triggers_protect_until_end(const List *tables);

#endif
