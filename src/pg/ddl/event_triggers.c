/*
 * event_triggers.c: keeps the changes of event triggers in the same order on all nodes
 * (event_triggers.h).
 *
 * A replica replays a command in one step, and then the changes that follow its record.
 *
 * Invariants:
 * 1. The triggers on ddl_command_start fire once, before the command is classified and recorded.
 * 2. Nothing changes the rows of a table between a command's record and its rewrite of that table.
 */
#include "event_triggers.h"

#include "ddl.h"

#include "session/read.h"

#include "access/xact.h"
#include "commands/event_trigger.h"
#include "commands/extension.h"
#include "tcop/utility.h"
#include "utils/evtcache.h"
#include "utils/lsyscache.h"

typedef struct Command
{
	bool has_fired_start;
	bool protects_tables;
	List *outer_rewriting; /* ddl_rewriting of the commands around this one */
} Command;

static Command *current;

void event_triggers_run_command(void (*run)(void *call), UtilityCall *call)
{
	Command command = {.outer_rewriting = ddl_rewriting};
	Command *outer = current;

	current = &command;
	PG_TRY();
	{
		run(call);
	}
	PG_FINALLY();
	{
		current = outer;
		ddl_rewriting = command.outer_rewriting;
	}
	PG_END_TRY();
}

/* Three tags do not tell whether the object belongs to a database. */
static bool fires_triggers(Node *stmt)
{
	if (IsA(stmt, GrantStmt))
		return EventTriggerSupportsObjectType(((GrantStmt *) stmt)->objtype);
	if (IsA(stmt, CommentStmt))
		return EventTriggerSupportsObjectType(((CommentStmt *) stmt)->objtype);
	if (IsA(stmt, SecLabelStmt))
		return EventTriggerSupportsObjectType(((SecLabelStmt *) stmt)->objtype);
	return command_tag_event_trigger_ok(CreateCommandTag(stmt));
}

void event_triggers_fire_start(const UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;
	bool needs_cleanup;

	/* PostgreSQL refuses a command of a read-only transaction before any trigger fires. */
	if (call->context == PROCESS_UTILITY_SUBCOMMAND || XactReadOnly || !fires_triggers(stmt) ||
		EventCacheLookup(EVT_DDLCommandStart) == NIL)
		return;
	read_before_utility(call->pstmt, call->context);
	needs_cleanup = EventTriggerBeginCompleteQuery();
	PG_TRY();
	{
		EventTriggerDDLCommandStart(stmt);
	}
	PG_FINALLY();
	{
		if (needs_cleanup)
			EventTriggerEndCompleteQuery();
	}
	PG_END_TRY();
	current->has_fired_start = true;
}

void event_triggers_protect_until_end(const List *tables)
{
	current->protects_tables = true;
	ddl_rewriting = list_concat_copy(ddl_rewriting, tables);
}

/* The statements of an extension's script are not the current command. */
bool event_triggers_want_call(Oid function)
{
	return unlikely(current != NULL && (current->has_fired_start || current->protects_tables)) &&
		   !creating_extension && get_func_rettype(function) == EVENT_TRIGGEROID;
}

Datum event_triggers_wrap_call(WatchedCall *call)
{
	const char *event;

	if (!event_triggers_want_call(call->function) || !CALLED_AS_EVENT_TRIGGER(call->fcinfo))
		return function_calls_continue(call);
	event = ((const EventTriggerData *) call->fcinfo->context)->event;
	if (current->has_fired_start && strcmp(event, "ddl_command_start") == 0)
		return (Datum) 0;
	if (current->protects_tables &&
		(strcmp(event, "sql_drop") == 0 || strcmp(event, "ddl_command_end") == 0))
		ddl_rewriting = current->outer_rewriting;
	return function_calls_continue(call);
}
