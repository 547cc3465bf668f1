/*
 * extension_replay.c: runs an extension's script on a replica as it has run at its origin
 * (extension_replay.h).
 *
 * A script can depend on its rules, foreign key actions and triggers, so it gets the origin's
 * session_replication_role. It also gets the origin's reset value of search_path, which PostGIS
 * extends and stores for the database.
 *
 * Invariants:
 * 1. A trigger function that belongs to no extension runs only at the origin. It may need the
 *    client's session, or have effects outside the database. The tables that it changes are shipped.
 * 2. Deferred triggers and notifications take effect only at the origin, where they are captured.
 */
#include "extension_replay.h"

#include "branches.h"
#include "ddl_internal.h"
#include "extension_effects.h"
#include "results.h"

#include "hooks.h"
#include "util/function_calls.h"
#include "util/process_mode.h"
#include "util/setting_lookup.h"
#include "util/setting_save.h"

#include "catalog/dependency.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/async.h"
#include "commands/extension.h"
#include "commands/trigger.h"
#include "utils/lsyscache.h"

/* Returns NULL unless the script must run with the origin's settings. */
static const DdlResult *find_settings(Node *stmt, const List *results)
{
	const ListCell *cell;

	/* To a branch, older tables look empty, so the foreign key checks of an update would fail. */
	if (!ddl_is_other_extension(stmt) || (ddl_in_branch && !IsA(stmt, CreateExtensionStmt)))
		return NULL;
	foreach (cell, results)
		if (((const DdlResult *) lfirst(cell))->kind == RESULT_SCRIPT)
			return lfirst(cell);
	return NULL;
}

/* This changes only the reset value, because the command has set the path from a higher source. */
static void set_reset_path(const char *path)
{
	SetConfigOption("search_path", path, PGC_SUSET, PGC_S_OVERRIDE);
}

void extension_replay_run(Node *stmt, const List *results, void (*run)(void *arg), void *arg)
{
	const DdlResult *origin = find_settings(stmt, results);
	struct config_enum *setting;
	const char *own_reset_path;
	int own_reset_value;

	if (origin == NULL)
	{
		run(arg);
		return;
	}
	extension_effects_reset();
	setting = (struct config_enum *) setting_lookup("session_replication_role");
	own_reset_value = setting->reset_val;
	own_reset_path = pstrdup(GetConfigOptionResetString("search_path"));
	setting_save(setting->gen.name, origin->value);
	PG_TRY();
	{
		setting->reset_val = SESSION_REPLICATION_ROLE_ORIGIN; /* for a RESET in the script */
		set_reset_path(origin->key);
		/* Invariant 2. These calls discard what was queued, and change nothing else. */
		AfterTriggerBeginSubXact();
		run(arg);
		AfterTriggerEndSubXact(false);
		AtSubAbort_Notify();
	}
	PG_FINALLY();
	{
		setting->reset_val = own_reset_value;
		set_reset_path(own_reset_path);
	}
	PG_END_TRY();
}

bool extension_replay_wants_call(Oid function)
{
	return unlikely(creating_extension) && function >= FirstNormalObjectId &&
		   get_func_rettype(function) == TRIGGEROID &&
		   !OidIsValid(getExtensionOfObject(ProcedureRelationId, function));
}

Datum extension_replay_wrap_call(WatchedCall *call)
{
	const TriggerData *trigger = (const TriggerData *) call->fcinfo->context;

	if (!CALLED_AS_TRIGGER(call->fcinfo) || !extension_replay_wants_call(call->function))
		return function_calls_continue(call);
	if (!apply_active)
	{
		extension_effects_note_volatile();
		return function_calls_continue(call);
	}
	if (!TRIGGER_FIRED_FOR_ROW(trigger->tg_event))
		return PointerGetDatum(NULL);
	return PointerGetDatum(TRIGGER_FIRED_BY_UPDATE(trigger->tg_event) ? trigger->tg_newtuple
																	  : trigger->tg_trigtuple);
}
