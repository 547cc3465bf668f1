/*
 * event_triggers.h: keeps the changes of event triggers in the same order on all nodes.
 */
#ifndef NODEDB_DDL_EVENT_TRIGGERS_H
#define NODEDB_DDL_EVENT_TRIGGERS_H

#include "ddl_internal.h"

#include "hooks.h"

/* Call `run` for one command at its origin. The other functions concern the innermost such call. */
extern void event_triggers_run_command(void (*run)(void *call), UtilityCall *call);

/*
 * Run a command without its triggers. Unlike with ddl_run_unreported(), other libraries see a whole
 * command, which pgaudit needs if it validates a foreign key.
 */
extern void event_triggers_run_silently(const char *command);

/* Fire the triggers on ddl_command_start now, instead of when PostgreSQL runs the command. */
extern void event_triggers_fire_start(const UtilityCall *call);
/* Like the active snapshot, which STABLE functions use, the new one hides those triggers' rows. */
extern void event_triggers_push_new_snapshot(void);

/*
 * For a rewrite that every node computes. Until the triggers at the command's end fire, this refuses
 * changes of the tables' rows and of the schema, and also of the settings if it converts values.
 */
extern void event_triggers_protect_until_end(const List *tables, bool converts);
extern void event_triggers_end_protection(void);
/* Refuse a replicated command or a function in an expression if it could affect such a rewrite. */
extern void event_triggers_check_nested(const DdlCommand *c);
extern void event_triggers_check_function(Oid function);

/* Until the same point, refuse the queries that would not find the old rows (rewrite_reads.h). */
extern void event_triggers_watch_reads(const DdlCommand *c);
extern List *event_triggers_adapt_query(Query *query);
extern void event_triggers_check_query(const QueryDesc *query);

#endif
