/*
 * settings.c: sends a session's settings with a fragment (settings.h).
 *
 * A branch applies them for one request. It does so as a superuser, because the session was allowed
 * to set them, perhaps under another role than it has now.
 */
#include "settings.h"

#include "portable.h"

#include "state/member/cluster_version.h"
#include "scale/remote/protocol.h"
#include "util/rights.h"
#include "util/setting_lookup.h"
#include "util/user_code.h"

#include "catalog/pg_authid.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

/* What the functions that portable.c accepts depend on, and the memory that a plan may use. */
static const char *const built_in[] = {"TimeZone",
									   "timezone_abbreviations",
									   "DateStyle",
									   "IntervalStyle",
									   "lc_time",
									   "extra_float_digits",
									   "bytea_output",
									   "default_text_search_config",
									   "quote_all_identifiers",
									   "work_mem",
									   "hash_mem_multiplier"};

/* A superuser's setting from the configuration file belongs to its node. It can be a path. */
static bool belongs_to_session(const struct config_generic *setting)
{
	return setting->context == PGC_USERSET ||
		   (setting->context == PGC_SUSET && setting->source > PGC_S_ARGV && cluster_runs_0_7());
}

static bool is_of_other_extension(const struct config_generic *setting)
{
	return belongs_to_session(setting) && strchr(setting->name, '.') != NULL &&
		   !(setting->flags & GUC_CUSTOM_PLACEHOLDER) &&
		   strncmp(setting->name, "nodedb.", 7) != 0 && strncmp(setting->name, "plpgsql.", 8) != 0;
}

static void put_setting(StringInfo out, const char *name, const char *value)
{
	protocol_put_string(out, name);
	protocol_put_string(out, value != NULL ? value : "");
}

static void put_settings_of_extensions(StringInfo out)
{
	int count;
	struct config_generic **settings = pg_all_settings(&count);

	for (int i = 0; i < count; i++)
		if (is_of_other_extension(settings[i]))
			put_setting(out, settings[i]->name, setting_exact_value(settings[i]));
}

void fragment_settings_put(StringInfo out, bool of_extensions)
{
	for (size_t i = 0; i < lengthof(built_in); i++)
		put_setting(out, built_in[i], GetConfigOption(built_in[i], false, false));
	if (of_extensions)
		put_settings_of_extensions(out);
	protocol_put_string(out, "");
}

List *fragment_settings_get(StringInfo in)
{
	List *settings = NIL;
	const char *name;

	while ((name = pq_getmsgrawstring(in))[0] != '\0')
	{
		const char *value = pq_getmsgrawstring(in);
		const char *own = GetConfigOption(name, true, false);

		if (own == NULL || strcmp(own, value) != 0)
			settings = lappend(lappend(settings, pstrdup(name)), pstrdup(value));
	}
	return settings;
}

const char *fragment_settings_apply(const List *settings)
{
	Oid role = GetUserId();
	const char *rejected = NULL;

	if (settings == NIL)
		return NULL;
	(void) rights_of_role(BOOTSTRAP_SUPERUSERID, NULL);
	for (int i = 0; rejected == NULL && i < list_length(settings); i += 2)
		if (set_config_option(list_nth(settings, i), list_nth(settings, i + 1), PGC_SUSET,
							  PGC_S_SESSION, GUC_ACTION_SAVE, true, DEBUG1, false) == 0)
			rejected = list_nth(settings, i);
	/* rights_back() would undo the settings. The request's own call of it ends both switches. */
	(void) rights_of_role(role, NULL);
	return rejected;
}

typedef struct SettingUse
{
	bool may_read;
	bool asks_built_ins; /* this takes a second pass, which few queries need */
	Oid writer;			 /* a volatile function. Another one may be an inlined reader. */
} SettingUse;

static bool note_setting_use(Oid function, void *context)
{
	SettingUse *use = context;

	use->may_read |= function == F_CURRENT_SETTING_TEXT || function == F_CURRENT_SETTING_TEXT_BOOL;
	if (function >= FirstNormalObjectId && function_is_user_code(function))
	{
		use->may_read |= func_volatile(function) == PROVOLATILE_STABLE;
		if (func_volatile(function) == PROVOLATILE_VOLATILE)
		{
			use->may_read |= OidIsValid(use->writer) && use->writer != function;
			use->writer = function;
		}
	}
	return function == F_SET_CONFIG || (use->may_read && OidIsValid(use->writer));
}

static bool finds_setting_change(Node *node, SettingUse *use)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, finds_setting_change, use, 0);
	return check_functions_in_node(node, note_setting_use, use) ||
		   (use->asks_built_ins && portable_node_reads_settings(node)) ||
		   expression_tree_walker(node, finds_setting_change, use);
}

bool fragment_settings_may_change(Query *query)
{
	SettingUse use = {0};

	if (finds_setting_change((Node *) query, &use))
		return true;
	use.asks_built_ins = true;
	return OidIsValid(use.writer) && finds_setting_change((Node *) query, &use);
}
