/*
 * worker_settings.c: keeps stored settings out of workers (worker_settings.h).
 *
 * A database's owner can store almost any setting, including session_authorization. PostgreSQL
 * applies stored settings while it connects, unless the current value's source has a higher
 * priority. So each setting that the worker does not accept pretends to come from a client during
 * that time. Afterward it gets its true source back, and follows the configuration file again.
 */
#include "worker_settings.h"

#include "util/rights.h"

#include "mb/pg_wchar.h"
#include "nodes/value.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"

/* These override the configuration file too. Only a session can replace lock_timeout. */
static const char fixed_for_all[] =
	"role=none, application_name=, exit_on_error=off, statement_timeout=0, lock_timeout=0, "
	"transaction_timeout=0, idle_in_transaction_session_timeout=0, synchronous_commit=off, "
	"default_transaction_isolation=read committed, default_transaction_read_only=off, "
	"session_replication_role=origin, row_security=off, max_parallel_workers_per_gather=0, "
	"nodedb.read_consistency=local";

/*
 * An index function may depend on these although it is declared immutable, and a replayed command
 * does not carry those that can differ between nodes. STORED_FOR_USER_CODE also accepts all custom
 * settings other than nodedb's.
 */
static const char for_user_code[] =
	" search_path TimeZone timezone_abbreviations DateStyle IntervalStyle lc_monetary lc_numeric"
	" lc_time default_text_search_config extra_float_digits bytea_output xmlbinary xmloption"
	" array_nulls backslash_quote standard_conforming_strings transform_null_equals"
	" default_table_access_method default_tablespace temp_tablespaces default_toast_compression"
	" default_statistics_target maintenance_work_mem max_stack_depth dynamic_library_path"
	" extension_control_path ";

typedef struct HiddenSource
{
	struct config_generic *setting;
	GucSource source;
	GucSource reset_source;
} HiddenSource;

static List *hidden_sources = NIL;
static List *fixed_names = NIL; /* in TopMemoryContext */

/* A setting that this server lacks is skipped. */
void worker_settings_fix(const char *fixed)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	char *rest = pstrdup(fixed);

	while (rest != NULL)
	{
		char *name = strsep(&rest, "=");
		const char *value = strsep(&rest, ",");

		name += strspn(name, " ");
		if (GetConfigOption(name, true, false) != NULL)
			SetConfigOption(name, value, PGC_SUSET, PGC_S_OVERRIDE);
		if (strcmp(name, "lock_timeout") != 0)
			fixed_names = lappend(fixed_names, makeString(name));
	}
	MemoryContextSwitchTo(caller);
}

bool worker_settings_is_fixed(char *name)
{
	return list_member(fixed_names, makeString(name));
}

static bool is_accepted(const WorkerRow *row, const struct config_generic *setting)
{
	if (strncmp(setting->name, "nodedb.", strlen("nodedb.")) == 0)
		return setting->context == PGC_SUSET;
	return row->stored == STORED_FOR_USER_CODE &&
		   (strchr(setting->name, '.') != NULL ||
			strstr(for_user_code, psprintf(" %s ", setting->name)) != NULL);
}

void worker_settings_before_connection(const WorkerRow *row)
{
	int count;
	struct config_generic **settings;

	worker_settings_fix(fixed_for_all);
	if (row->fixed != NULL)
		worker_settings_fix(row->fixed);
	settings = pg_all_settings(&count);
	for (int i = 0; i < count; i++)
	{
		struct config_generic *setting = settings[i];
		HiddenSource *hidden;

		if (setting->context < PGC_SUSET || setting->source >= PGC_S_CLIENT ||
			is_accepted(row, setting))
			continue;
		hidden = palloc(sizeof(HiddenSource));
		*hidden = (HiddenSource){setting, setting->source, setting->reset_source};
		hidden_sources = lappend(hidden_sources, hidden);
		setting->source = setting->reset_source = PGC_S_CLIENT;
	}
}

/* These could not be protected, because connecting has created them. */
static void reset_new_placeholders(const WorkerRow *row)
{
	int count;
	struct config_generic **settings = pg_all_settings(&count);

	for (int i = 0; i < count; i++)
		if ((settings[i]->flags & GUC_CUSTOM_PLACEHOLDER) != 0 &&
			settings[i]->source >= PGC_S_GLOBAL && settings[i]->source <= PGC_S_DATABASE_USER &&
			!is_accepted(row, settings[i]))
		{
			((struct config_string *) settings[i])->reset_val = NULL;
			settings[i]->reset_source = PGC_S_DEFAULT;
			SetConfigOption(settings[i]->name, NULL, PGC_SUSET, PGC_S_SESSION);
		}
}

void worker_settings_after_connection(const WorkerRow *row)
{
	ListCell *cell;

	foreach (cell, hidden_sources)
	{
		const HiddenSource *hidden = lfirst(cell);

		hidden->setting->source = hidden->source;
		hidden->setting->reset_source = hidden->reset_source;
	}
	reset_new_placeholders(row);
	worker_settings_fix(psprintf("client_encoding=%s", GetDatabaseEncodingName()));
	/* The stored path stays the reset value, which extension scripts such as PostGIS's read. */
	SetConfigOption("search_path", RIGHTS_OWN_PATH, PGC_SUSET, PGC_S_SESSION);
}
