/*
 * event_triggers.c: keeps the changes of event triggers in the same order on all nodes
 * (event_triggers.h).
 *
 * A replica replays a command in one step, and then the changes that follow its record.
 *
 * Invariants:
 * 1. The triggers on ddl_command_start fire once, before the command is classified and recorded.
 * 2. No trigger or other function changes the inputs of a rewrite after the command's record.
 */
#include "event_triggers.h"

#include "confined.h"
#include "ddl.h"
#include "rewrite_reads.h"
#include "table_locks.h"

#include "session/read.h"
#include "util/user_code.h"

#include "access/xact.h"
#include "commands/event_trigger.h"
#include "commands/extension.h"
#include "tcop/utility.h"
#include "utils/evtcache.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

typedef struct Command
{
	struct Command *outer;
	int call_depth; /* function_call_depth outside the functions that it calls */
	bool is_silent;
	bool has_fired_start;
	bool protects_tables;
	bool protects_settings;
	bool in_rewrite_trigger;
	RewriteReads *reads;
	List *shipped;		   /* the tables whose rows it sends after its triggers have run */
	List *outer_rewriting; /* ddl_rewriting of the commands around this one */
} Command;

static Command *current;
static bool next_is_silent;

void event_triggers_run_command(void (*run)(void *call), UtilityCall *call)
{
	Command command = {
		.outer = current, .call_depth = function_call_depth, .outer_rewriting = ddl_rewriting};

	command.is_silent = next_is_silent;
	next_is_silent = false;
	current = &command;
	PG_TRY();
	{
		run(call);
	}
	PG_FINALLY();
	{
		current = command.outer;
		ddl_rewriting = command.outer_rewriting;
	}
	PG_END_TRY();
}

void event_triggers_run_silently(const char *command)
{
	next_is_silent = true;
	PG_TRY();
	{
		ddl_run(command);
	}
	PG_FINALLY();
	{
		next_is_silent = false;
	}
	PG_END_TRY();
}

/* GRANT, COMMENT and SECURITY LABEL fire no triggers for shared objects, such as roles. */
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

void event_triggers_push_new_snapshot(void)
{
	CommandId before_triggers = GetActiveSnapshot()->curcid;

	PushCopiedSnapshot(GetTransactionSnapshot());
	if (current->has_fired_start)
		GetActiveSnapshot()->curcid = before_triggers;
}

void event_triggers_protect_until_end(const List *tables, bool converts)
{
	current->protects_tables = tables != NIL;
	current->protects_settings = tables != NIL && converts;
	ddl_rewriting = list_concat_copy(ddl_rewriting, tables);
}

void event_triggers_end_protection(void)
{
	if (current->protects_tables)
		ddl_rewriting = current->outer_rewriting;
	current->protects_tables = current->protects_settings = false;
	current->reads = NULL;
}

void event_triggers_watch_reads(const DdlCommand *c)
{
	current->reads = rewrite_reads_begin(c);
	current->shipped = c->rewritten;
}

List *event_triggers_adapt_query(Query *query)
{
	List *tables = NIL;

	for (const Command *command = current; command != NULL; command = command->outer)
		if (command->reads != NULL)
			tables = list_concat(tables, rewrite_reads_adapt(command->reads, query));
	return tables;
}

void event_triggers_check_query(const QueryDesc *query)
{
	for (const Command *command = current; command != NULL; command = command->outer)
		if (command->reads != NULL && query->snapshot != NULL)
			rewrite_reads_check(command->reads, query, command->in_rewrite_trigger);
}

pg_noreturn static void refuse_during_rewrite(const char *what, const char *detail)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot change %s in the middle of ALTER TABLE", what),
					errdetail("%s The other nodes could compute different rows.", detail),
					errhint("Make the change before or after the command.")));
}

/* Commands on other tables, such as a trigger's log, cannot affect the rewrite. */
static bool may_affect_rewrite(const DdlCommand *c)
{
	const ListCell *cell;

	if (IsA(c->stmt, DropStmt) && c->named == NIL)
		return false; /* DROP ... IF EXISTS has found nothing */
	foreach (cell, c->relations)
		if (list_member_oid(ddl_rewriting, lfirst_oid(cell)) &&
			ddl_relation_lock_mode(c, lfirst_oid(cell)) == AccessExclusiveLock)
			return true;
	return confined_changes_other_objects(c);
}

void event_triggers_check_nested(const DdlCommand *c)
{
	const ListCell *cell;

	for (const Command *outer = current->outer; outer != NULL; outer = outer->outer)
	{
		if (outer->protects_tables && may_affect_rewrite(c))
			refuse_during_rewrite("the schema",
								  psprintf("A function has run %s.", CreateCommandName(c->stmt)));
		/* Sharding and placement would move rows that the other nodes do not have yet. */
		foreach (cell, ddl_places(c->stmt) ? outer->shipped : NIL)
			if (list_member_oid(c->relations, lfirst_oid(cell)))
				ddl_rewrite_check(lfirst_oid(cell));
	}
}

/* Calls of built-in functions cannot be watched. Only this one changes settings. */
void event_triggers_check_function(Oid function)
{
	if (function == F_SET_CONFIG && current != NULL && current->protects_settings &&
		function_call_depth == current->call_depth)
		refuse_during_rewrite("settings", "An expression calls set_config().");
}

/* The statements of an extension's script are not the current command. */
static bool is_watching(void)
{
	return current != NULL &&
		   (current->is_silent || current->has_fired_start || current->reads != NULL) &&
		   !creating_extension;
}

bool event_triggers_want_call(Oid function)
{
	return unlikely(is_watching()) &&
		   (get_func_rettype(function) == EVENT_TRIGGEROID ||
			(current->protects_settings && function_calls_is_next(function) &&
			 function_is_user_code(function)));
}

static bool is_event(const WatchedCall *call, const char *event)
{
	return CALLED_AS_EVENT_TRIGGER(call->fcinfo) &&
		   strcmp(((const EventTriggerData *) call->fcinfo->context)->event, event) == 0;
}

static Datum call_with_fixed_settings(WatchedCall *call)
{
	uint64 before = ddl_record_settings_checksum();
	Datum result = function_calls_continue(call);

	if (ddl_record_settings_checksum() != before)
		refuse_during_rewrite(
			"settings", psprintf("Function %s has changed a setting that affects conversions.",
								 get_func_name(call->function)));
	return result;
}

Datum event_triggers_wrap_call(WatchedCall *call)
{
	bool is_rewrite_trigger = is_event(call, "table_rewrite");
	Datum result;

	if (!is_watching())
		return function_calls_continue(call);
	if ((current->is_silent && CALLED_AS_EVENT_TRIGGER(call->fcinfo)) ||
		(current->has_fired_start && is_event(call, "ddl_command_start")))
		return (Datum) 0;
	if (is_event(call, "sql_drop") || is_event(call, "ddl_command_end"))
		event_triggers_end_protection();
	if (is_rewrite_trigger)
		current->in_rewrite_trigger = true;
	if (current->protects_settings && function_is_user_code(call->function))
		result = call_with_fixed_settings(call);
	else
		result = function_calls_continue(call);
	if (is_rewrite_trigger)
		current->in_rewrite_trigger = false;
	return result;
}
