/*
 * change.c: ALTER SYSTEM, pg_reload_conf(), nodedb.share_settings() and nodedb.share_hba().
 *
 * Invariants:
 * 1. ALTER SYSTEM reaches the cluster only if PostgreSQL would accept it on this node. Any other
 *    command is passed on, so that PostgreSQL reports the error.
 * 2. Like ALTER SYSTEM, the functions commit by themselves, and a rollback does not undo them.
 */
#include "settings_internal.h"

#include "hooks.h"
#include "state/applier/stuck.h"
#include "state/member/serving.h"

#include <unistd.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#define RELOAD_SPREAD_MS 10000

PG_FUNCTION_INFO_V1(nodedb_share_settings);
PG_FUNCTION_INFO_V1(nodedb_share_hba);
PG_FUNCTION_INFO_V1(settings_reload_conf);

static MemberState member_state(void)
{
	return (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
}

static int commit_change(ChangeKind kind, List *settings)
{
	if (member_state() != MEMBER_RUNNING || stuck_now() || RecoveryInProgress())
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("could not change the cluster's configuration from this server"),
						errdetail("The server is not a working data node; see nodedb.status()."),
						errhint(SETTINGS_LOCAL_HINT)));
	/* A mistyped timeout must not prevent its own correction. Each step has a limit of its own. */
	disable_timeout(STATEMENT_TIMEOUT, false);
	return table_change(kind, settings);
}

/* ---- ALTER SYSTEM ---- */

static bool is_accepted_by_postgresql(const VariableSetStmt *set, const char *value)
{
	const struct config_generic *record;

	if (setting_same_text(GetConfigOption("allow_alter_system", true, false), "off"))
		return false;
	if (set->kind == VAR_RESET_ALL)
		return superuser();
	if (pg_parameter_aclcheck(set->name, GetUserId(), ACL_ALTER_SYSTEM) != ACLCHECK_OK ||
		(value != NULL && strchr(value, '\n') != NULL))
		return false;
	record = setting_record(set->name);
	if (record == NULL)
		return strchr(set->name, '.') != NULL && (value == NULL || PG_STORES_UNKNOWN_SETTINGS);
	return record->context != PGC_INTERNAL &&
		   (record->flags & (GUC_DISALLOW_IN_FILE | GUC_DISALLOW_IN_AUTO_FILE)) == 0;
}

/* A standby, a restored backup and a removed node have the version too. */
static bool is_in_cluster(void)
{
	return member_state() != MEMBER_NONE && !RecoveryInProgress() &&
		   serving_check().reason != SERVING_REMOVED;
}

static bool is_shared(const VariableSetStmt *set)
{
	Config config;

	if (!is_in_cluster())
		return false;
	config = config_read(false);
	if (set->kind == VAR_RESET_ALL)
		return config.version != 0 && !config_is_local(&config, "*");
	return config.version != 0 && !config_is_local(&config, set->name) &&
		   access_path(setting_make(set->name, NULL)->name) == NULL;
}

static void explain_change(void *arg)
{
	if (geterrcode() != ERRCODE_INVALID_PARAMETER_VALUE)
		errcontext("changing a setting on all nodes; nodedb.local_settings lists the settings that "
				   "ALTER SYSTEM changes on this node only");
}

static int commit_command(VariableSetStmt *set, const char *value)
{
	ErrorContextCallback context = {error_context_stack, explain_change};
	int version;

	if (value != NULL)
		(void) set_config_option(set->name, value, PGC_POSTMASTER, PGC_S_FILE, GUC_ACTION_SET,
								 false, ERROR, false);
	error_context_stack = &context;
	version = set->kind == VAR_RESET_ALL
				  ? commit_change(CHANGE_RESET_ALL, NIL)
				  : commit_change(CHANGE_VALUES, list_make1(setting_make(set->name, value)));
	error_context_stack = context.previous;
	return version;
}

void settings_utility(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;
	VariableSetStmt *set = IsA(stmt, AlterSystemStmt) ? ((AlterSystemStmt *) stmt)->setstmt : NULL;
	const char *value;
	int version;

	if (set == NULL || !is_shared(set))
	{
		utility_next(call);
		return;
	}
	PreventInTransactionBlock(call->context == PROCESS_UTILITY_TOPLEVEL, "ALTER SYSTEM");
	value = set->kind == VAR_SET_VALUE ? ExtractSetVariableArgs(set) : NULL;
	if (!is_accepted_by_postgresql(set, value))
	{
		utility_next(call);
		return;
	}
	version = commit_command(set, value);
	HOLD_CANCEL_INTERRUPTS(); /* the change is committed, and the wait has a time limit */
	/*
	 * Auditing libraries must see the command. But RESET would remove the line with the cluster's
	 * base, and RESET ALL also this node's addresses.
	 */
	if (value != NULL)
		utility_next(call);
	else if (set->kind == VAR_RESET_ALL)
		ereport(NOTICE, (errmsg("node-local settings were not reset"),
						 errhint("Reset them by name on each node.")));
	sync_request();
	calls_await_version(version, false);
	QueryCancelPending = false;
	RESUME_CANCEL_INTERRUPTS();
}

/* ---- functions ---- */

/* As on one server, a session that starts after this call has the new values. */
Datum settings_reload_conf(PG_FUNCTION_ARGS)
{
	int version = config_read(false).version;
	Datum result = pg_reload_conf(fcinfo);

	if (!DatumGetBool(result) || version == 0 || !is_in_cluster() ||
		serving_check().reason == SERVING_NO_MAJORITY || IsInParallelMode())
		return result;
	if (version > config_loaded_version())
		calls_await_version(version, true);
	/* Another session's reload may still be on its way to the other nodes. */
	else if (serving_check().reason == SERVING_READY &&
			 !TimestampDifferenceExceeds(PgReloadTime, GetCurrentTimestamp(), RELOAD_SPREAD_MS))
		calls_await_earlier_reload(version);
	return result;
}

static void share_settings(void *arg)
{
	calls_await_version(commit_change(CHANGE_BASES, NIL), true);
}

static bool keeps_all_settings(void)
{
	Config config = config_read(false);

	return config_is_local(&config, "*");
}

Datum nodedb_share_settings(PG_FUNCTION_ARGS)
{
	if (keeps_all_settings())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this node has no settings to share"),
						errdetail("nodedb.local_settings makes all of them node-local.")));
	share_settings(NULL);
	PG_RETURN_VOID();
}

void settings_share_at_adoption(void)
{
	const char *problem;

	/* Scripts before 0.7 lack the tables. */
	if (keeps_all_settings() ||
		!OidIsValid(get_relname_relid("shared_settings", nodedb_schema_oid())))
		return;
	problem = check_catch(share_settings, NULL);
	if (problem != NULL)
		ereport(WARNING, (errmsg("could not make this server's settings the cluster's"),
						  errdetail("%s", problem),
						  errhint("Correct the problem, and call nodedb.share_settings().")));
}

Datum nodedb_share_hba(PG_FUNCTION_ARGS)
{
	const char *rules =
		PG_ARGISNULL(0) ? config_read_file(HbaFileName) : text_to_cstring(PG_GETARG_TEXT_PP(0));
	List *files = list_make1(setting_make(SETTINGS_HBA, rules));

	if (access(IdentFileName, F_OK) == 0)
		files = lappend(files, setting_make(SETTINGS_IDENT, config_read_file(IdentFileName)));
	access_require_own_login(rules);
	calls_await_version(commit_change(CHANGE_FILES, files), true);
	PG_RETURN_VOID();
}
