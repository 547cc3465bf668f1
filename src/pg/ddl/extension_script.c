/*
 * extension_script.c: replicates what event triggers do during an extension's script
 * (extension_script.h).
 *
 * Every node runs the script, so nothing that it does is captured. Only the origin fires its event
 * triggers, so the origin leaves the script while one runs. The trigger's records follow that of the
 * extension's command, up to a SCRIPT_END record, and replicas apply them after the script.
 *
 * That is too late for a GRANT, because the script may later revoke the privilege or drop the
 * object. So a command that only changes attributes of existing objects is *interleaved*. Its record
 * has a *step*, which counts the starts and ends of the script's statements. A replica reads ahead to
 * SCRIPT_END, and runs each such command when its script reaches that step. The others are *late*.
 *
 * Invariants:
 * 1. An interleaved command creates nothing that later records refer to, and does not affect how
 *    rows are applied. It names no object that a late command has created.
 * 2. A replica runs every interleaved command once and in order, even if it skips the script.
 * 3. The origin refuses what replicas could not apply, without relying on their preparation: a late
 *    command on an object that the script drops, a command that must be both interleaved and late,
 *    and any change while a member runs 0.6.
 */
#include "extension_script.h"

#include "branches.h"
#include "ddl.h"
#include "extension_effects.h"
#include "restriction.h"
#include "results.h"

#include "capture/writeset.h"
#include "hooks.h"
#include "sequence/script_values.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "util/function_calls.h"
#include "util/process_mode.h"
#include "util/rights.h"
#include "util/setting_save.h"
#include "util/subtransaction.h"

#include "access/xact.h"
#include "catalog/binary_upgrade.h"
#include "catalog/dependency.h"
#include "catalog/pg_type.h"
#include "commands/event_trigger.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/regproc.h"
#include "utils/snapmgr.h"

/* A replica keeps these records in one buffer, which is limited to 1 GB. */
#define TRIGGER_BYTES_MAX (512 * 1024 * 1024)

/* A running CREATE EXTENSION or ALTER EXTENSION, with the scripts of required extensions. */
typedef struct Script
{
	bool has_result; /* RESULT_SCRIPT */
	uint64 step;
	ScriptValues *values; /* NULL in a branch */

	/* At the origin. */
	MemoryContext context;
	uint64 trigger_step;		   /* of the running event trigger; 0 if there is none */
	ObjectAddresses *late_created; /* NULL if there are none */
	ObjectAddresses *late_named;

	/* In a replay. */
	List *pending; /* DdlRecord *: the interleaved commands that have not run */
} Script;

static Script *current;

/* What ddl_look_ahead() has found for the next command. */
static struct
{
	int depth; /* a trigger of the extension's command itself can create another extension */
	List *interleaved;
	const DdlRecord *end;
} ahead;

static uint64 step_of(const List *results)
{
	const ListCell *cell;

	foreach (cell, results)
		if (((const DdlResult *) lfirst(cell))->kind == RESULT_SCRIPT_STEP)
			return strtou64(((const DdlResult *) lfirst(cell))->value, NULL, 10);
	return 0;
}

/* The privileges that an interleaved command grants are initial ones, which pg_dump omits. */
static void run_with(Script *script, bool is_interleaved, void (*run)(void *arg), void *arg)
{
	Script *outer = current;
	bool outer_records = binary_upgrade_record_init_privs;

	current = script;
	script_values = script->values;
	binary_upgrade_record_init_privs = is_interleaved;
	PG_TRY();
	{
		run(arg);
	}
	PG_FINALLY();
	{
		current = outer;
		script_values = outer != NULL ? outer->values : NULL;
		binary_upgrade_record_init_privs = outer_records;
	}
	PG_END_TRY();
}

/* ---- event triggers ---- */

bool script_wants_call(Oid function)
{
	return unlikely(creating_extension) &&
		   (apply_active ? current != NULL : databases_current_is_replicated()) &&
		   get_func_rettype(function) == EVENT_TRIGGEROID;
}

static Datum call_outside_script(WatchedCall *call, Script *script)
{
	const EventTriggerData *data = (const EventTriggerData *) call->fcinfo->context;
	Oid extension = CurrentExtensionObject;
	Datum result;

	script->trigger_step = script->step + (strcmp(data->event, "ddl_command_start") != 0);
	creating_extension = false;
	PG_TRY();
	{
		result = function_calls_continue(call);
	}
	PG_FINALLY();
	{
		creating_extension = true;
		CurrentExtensionObject = extension;
		script->trigger_step = 0;
	}
	PG_END_TRY();
	return result;
}

Datum script_wrap_call(WatchedCall *call)
{
	uint64 body_len;
	Datum result;

	if (!script_wants_call(call->function) || !CALLED_AS_EVENT_TRIGGER(call->fcinfo))
		return function_calls_continue(call);
	if (apply_active)
		return (Datum) 0;
	body_len = writeset_body_len();
	result = call_outside_script(call, current != NULL ? current : &(Script){0});
	if (current != NULL && !current->has_result && writeset_body_len() != body_len)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("event triggers cannot make changes during an extension's script until all "
						"nodes run nodedb 0.7"),
				 errdetail("Function %s has made a change.", format_procedure(call->function)),
				 errhint("Finish the upgrade, or disable the event trigger for this command.")));
	return result;
}

/* ---- at the origin ---- */

static bool changes_only_attributes(const Node *stmt)
{
	const ListCell *cell;

	if (!IsA(stmt, AlterTableStmt))
		return IsA(stmt, GrantStmt) || IsA(stmt, AlterDefaultPrivilegesStmt) ||
			   IsA(stmt, AlterOwnerStmt) || IsA(stmt, AlterFunctionStmt) || IsA(stmt, CommentStmt);
	foreach (cell, ((const AlterTableStmt *) stmt)->cmds)
		if (lfirst_node(AlterTableCmd, cell)->subtype != AT_ChangeOwner)
			return false;
	return true;
}

/*
 * A change of attributes must be late if it concerns an object that a late command has created. It
 * would then meet all other objects in a later state than it has here, so it may not concern any. A
 * command that names no object, such as GRANT ON ALL TABLES, may concern both kinds.
 */
static bool must_be_late(const DdlCommand *c)
{
	const ListCell *cell;
	int late = 0;

	if (current->late_created == NULL)
		return false;
	foreach (cell, c->named)
		late += object_address_present(lfirst(cell), current->late_created);
	if (c->named == NIL || (late > 0 && late < list_length(c->named)))
		ereport(
			ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot replicate an event trigger's %s during an extension's script",
					GetCommandTagName(CreateCommandTag(c->stmt))),
			 errdetail("The command may concern both objects that an event trigger has created "
					   "during the script, and other objects."),
			 errhint("Create the trigger's objects beforehand, or disable the event trigger for "
					 "this command.")));
	return late > 0;
}

void script_describe(DdlCommand *c)
{
	bool is_in_script = current != NULL && current->trigger_step != 0;

	/* PostgreSQL checks this too, but it does not know that a script is running. */
	if (is_in_script && ddl_is_extension(c->stmt))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("nested %s is not supported",
							   GetCommandTagName(CreateCommandTag(c->stmt)))));
	if (ddl_is_extension(c->stmt) && cluster_runs_0_7())
		results_add(c, RESULT_SCRIPT, pstrdup(GetConfigOptionResetString("search_path")),
					pstrdup(GetConfigOption("session_replication_role", false, false)));
	if (is_in_script && current->has_result && changes_only_attributes(c->stmt) && !must_be_late(c))
		results_add(c, RESULT_SCRIPT_STEP, "", psprintf(UINT64_FORMAT, current->trigger_step));
}

static void add_objects(ObjectAddresses **set, const List *objects)
{
	MemoryContext caller = MemoryContextSwitchTo(current->context);
	const ListCell *cell;

	foreach (cell, objects)
	{
		if (*set == NULL)
			*set = new_object_addresses();
		add_exact_object_address(lfirst(cell), *set);
	}
	MemoryContextSwitchTo(caller);
}

static void finish_script(const Script *script, const DdlCommand *c, uint64 trigger_bytes)
{
	const ListCell *cell;
	List *keys;
	List *texts;

	foreach (cell, script->late_named != NULL ? c->dropped : NIL)
		if (((const ObjectAddress *) lfirst(cell))->objectSubId == 0 &&
			object_address_present(lfirst(cell), script->late_named))
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot replicate an event trigger's command on an object that the "
							"extension's script drops"),
					 errdetail("The other nodes run such a command after the script, unless it "
							   "changes only privileges, an owner, a comment or a function's "
							   "options."),
					 errhint("Disable the event trigger for this command, or make it skip the "
							 "objects whose in_extension is true.")));
	if (trigger_bytes > TRIGGER_BYTES_MAX)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("event triggers changed more than %d MB during an extension's script",
						TRIGGER_BYTES_MAX / (1024 * 1024)),
				 errhint("Disable the event triggers for this command.")));
	script_values_list(script->values, &keys, &texts);
	ddl_record_names(DDL_RECORD_SCRIPT_END, keys, texts);
}

void script_run_command(DdlCommand *c, void (*run)(void *arg), void *arg)
{
	if (ddl_is_extension(c->stmt))
	{
		Script script = {.has_result = results_contain(c->results, RESULT_SCRIPT),
						 .values = script_values_create(),
						 .context = CurrentMemoryContext};
		uint64 body_len = writeset_body_len();

		extension_effects_reset();
		run_with(&script, false, run, arg);
		if (script.has_result)
			finish_script(&script, c, writeset_body_len() - body_len);
	}
	else if (current != NULL)
		run_with(current, step_of(c->results) != 0, run, arg);
	else
		run(arg);
	if (current == NULL || step_of(c->results) != 0)
		return;
	add_objects(&current->late_created, c->created);
	if (current->trigger_step != 0)
		add_objects(&current->late_named, c->named);
}

/* ---- in a replay ---- */

bool ddl_look_ahead(const char *data, Size len, bool is_first)
{
	DdlRecord *r;

	if (is_first)
		memset(&ahead, 0, sizeof(ahead));
	if (!ddl_record_has_results_format(data, len))
		return ahead.depth > 0;
	r = palloc(sizeof(DdlRecord));
	ddl_record_decode(data, len, r);
	if (ahead.depth == 1 && step_of(r->results) != 0)
		ahead.interleaved = lappend(ahead.interleaved, r);
	if (ahead.depth == 1 && r->kind == DDL_RECORD_SCRIPT_END)
		ahead.end = r;
	ahead.depth += results_contain(r->results, RESULT_SCRIPT) - (r->kind == DDL_RECORD_SCRIPT_END);
	return ahead.depth > 0;
}

static void run_parsed(void *arg)
{
	PlannedStmt *pstmt = makeNode(PlannedStmt);
	const List *command = arg;

	pstmt->commandType = CMD_UTILITY;
	pstmt->utilityStmt = linitial(command);
	PushActiveSnapshot(GetTransactionSnapshot());
	ProcessUtility(pstmt, lsecond(command), false, PROCESS_UTILITY_SUBCOMMAND, NULL, NULL,
				   None_Receiver, NULL);
	PopActiveSnapshot();
}

/* The script continues afterward, so all its settings must be restored. */
static void run_record(void *arg)
{
	const DdlRecord *r = arg;
	int level = NewGUCNestLevel();
	Node *stmt;

	CommandCounterIncrement();
	for (int i = 0; i < r->n_pairs; i++)
		setting_save(r->keys[i], r->values[i]);
	stmt = ddl_record_parse(r)->stmt;
	rights_in_session(ddl_record_role(r->session_role), ddl_record_role(r->role),
					  ddl_restriction(stmt), run_parsed, list_make2(stmt, r->text));
	AtEOXact_GUC(false, level);
	CommandCounterIncrement();
}

static void run_pending(uint64 step)
{
	while (current->pending != NIL &&
		   step_of(((DdlRecord *) linitial(current->pending))->results) <= step)
	{
		DdlRecord *r = linitial(current->pending);

		current->pending = list_delete_first(current->pending);
		run_with(current, true, run_record, r);
	}
}

static void advance_step(void)
{
	if (current != NULL)
		run_pending(++current->step);
}

void script_run_statement(void (*run)(void *arg), void *arg)
{
	advance_step();
	run(arg);
	advance_step();
}

static void run_all_pending(void *unused)
{
	run_pending(PG_UINT64_MAX);
}

static bool is_missing_object(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_UNDEFINED_FUNCTION ||
		   error->sqlerrcode == ERRCODE_UNDEFINED_OBJECT ||
		   error->sqlerrcode == ERRCODE_UNDEFINED_TABLE ||
		   error->sqlerrcode == ERRCODE_UNDEFINED_SCHEMA;
}

void script_replay_command(const List *results, void (*run)(void *arg), void *arg)
{
	if (results_contain(results, RESULT_SCRIPT))
	{
		Script script = {0};

		if (!ddl_in_branch && ahead.end != NULL)
		{
			script.pending = ahead.interleaved;
			script.values =
				script_values_parse(ahead.end->n_pairs, ahead.end->keys, ahead.end->values);
		}
		run_with(&script, false, run, arg);
		run_with(&script, false, run_all_pending, NULL);
	}
	else if (step_of(results) == 0)
		run(arg);
	/* A branch gets the commands one by one, after the script. It never commits. */
	else if (ddl_in_branch)
		(void) subtransaction_try(run, is_missing_object, arg);
}
