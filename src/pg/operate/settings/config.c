/*
 * config.c: reads and writes this node's configuration files, and decides what is node-local.
 *
 * Invariants:
 * 1. Decisions depend on the files and not on what the server has loaded, so a change of
 *    nodedb.local_settings needs no reload.
 * 2. postgresql.auto.conf is changed under the lock that ALTER SYSTEM takes, so neither loses the
 *    other's change.
 */
#include "settings_internal.h"

#include <fnmatch.h>
#include <unistd.h>

#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/builtins.h"

/* Names that describe the machine or the node. The groups in is_local_record() add to them. */
static const char local_names[] =
	"listen_addresses port unix_socket_* bonjour* cron.host *_file *_keyfile *_directory *_dir "
	"*_destdir dynamic_library_path extension_control_path *_buffers effective_cache_size "
	"huge_page* *shared_memory* max_stack_depth max_worker_processes io_* allow_alter_system "
	"nodedb.log_cache nodedb.keep_all_data nodedb.lease_clock nodedb.register_key "
	"nodedb.debug_* " SETTINGS_VERSION;

static const char result_names[] =
	"timezone timezone_abbreviations datestyle intervalstyle default_text_search_config "
	"lc_monetary lc_numeric lc_time extra_float_digits bytea_output xmlbinary xmloption "
	"array_nulls backslash_quote standard_conforming_strings transform_null_equals search_path "
	"row_security default_transaction_isolation default_transaction_read_only";

/* ---- settings ---- */

Setting *setting_make(const char *name, const char *value)
{
	Setting *setting = palloc0(sizeof(Setting));

	setting->name = pstrdup(name);
	for (char *c = setting->name; *c != '\0'; c++)
		*c = (char) pg_ascii_tolower((unsigned char) *c);
	setting->value = value != NULL ? pstrdup(value) : NULL;
	return setting;
}

Setting *setting_find(List *settings, const char *name)
{
	ListCell *cell;

	foreach (cell, settings)
		if (pg_strcasecmp(((Setting *) lfirst(cell))->name, name) == 0)
			return lfirst(cell);
	return NULL;
}

static char *find_value(List *settings, const char *name)
{
	const Setting *setting = setting_find(settings, name);

	return setting != NULL ? setting->value : NULL;
}

/* A later line replaces an earlier one, as in PostgreSQL. */
static List *put_setting(List *settings, const char *name, const char *value)
{
	settings = list_delete_ptr(settings, setting_find(settings, name));
	return value != NULL ? lappend(settings, setting_make(name, value)) : settings;
}

bool setting_same_text(const char *a, const char *b)
{
	return a == NULL || b == NULL ? a == b : strcmp(a, b) == 0;
}

struct config_generic *setting_record(const char *name)
{
	int count;
	struct config_generic **all = pg_all_settings(&count);

	for (int i = 0; i < count; i++)
		if (pg_strcasecmp(all[i]->name, name) == 0)
			return all[i];
	return NULL;
}

static bool is_listed(const char *patterns, const char *name)
{
	char *copy = pstrdup(patterns);
	char *rest = copy;
	bool found = false;

	while (rest != NULL && !found)
		found = fnmatch(strsep(&rest, ", \t"), name, FNM_CASEFOLD) == 0;
	pfree(copy);
	return found;
}

bool setting_changes_results(const char *name)
{
	return is_listed(result_names, name);
}

static bool is_local_record(const struct config_generic *record)
{
	switch (record->group)
	{
		case FILE_LOCATIONS:
		case CONN_AUTH_SSL:
		case WAL_ARCHIVING:
		case WAL_ARCHIVE_RECOVERY:
		case WAL_RECOVERY_TARGET:
		case REPLICATION_PRIMARY:
		case REPLICATION_STANDBY:
		case LOGGING_WHERE:
		case PROCESS_TITLE:
		case DEVELOPER_OPTIONS:
			return true;
		default:
			/* nodedb's texts are addresses, paths and names. */
			return record->vartype == PGC_STRING &&
				   strncmp(record->name, "nodedb.", strlen("nodedb.")) == 0;
	}
}

bool setting_is_always_local(const char *name)
{
	const struct config_generic *record = setting_record(name);

	/* An application's own setting is shared, even if its name looks like that of a path. */
	if ((record == NULL || (record->flags & GUC_CUSTOM_PLACEHOLDER) != 0) &&
		strchr(name, '.') != NULL && !is_listed("nodedb.* cron.*", name))
		return false;
	return is_listed(local_names, name) || (record != NULL && is_local_record(record));
}

static const char *default_value(const struct config_generic *record)
{
	struct config_enum *choice = (struct config_enum *) record;
	const char *text;

	switch (record->vartype)
	{
		case PGC_BOOL:
			return ((const struct config_bool *) record)->boot_val ? "on" : "off";
		case PGC_INT:
			return psprintf("%d", ((const struct config_int *) record)->boot_val);
		case PGC_REAL:
			return psprintf("%g", ((const struct config_real *) record)->boot_val);
		case PGC_ENUM:
			return config_enum_lookup_by_value(choice, choice->boot_val);
		case PGC_STRING:
			break;
	}
	/* PostgreSQL sets this default only after it has read the files. */
	if (strcmp(record->name, "timezone_abbreviations") == 0)
		return "Default";
	text = ((const struct config_string *) record)->boot_val;
	return text != NULL ? text : "";
}

/* ---- reading ---- */

static List *parse_file(const char *path, bool is_strict)
{
	ConfigVariable *head = NULL;
	ConfigVariable *tail = NULL;
	List *settings = NIL;

	(void) ParseConfigFile(path, false, NULL, 0, 0, is_strict ? ERROR : DEBUG1, &head, &tail);
	for (const ConfigVariable *line = head; line != NULL; line = line->next)
		if (!line->ignore)
			settings = put_setting(settings, line->name, line->value);
	return settings;
}

Config config_read(bool is_strict)
{
	Config config = {parse_file(ConfigFileName, is_strict),
					 parse_file(PG_AUTOCONF_FILENAME, is_strict)};
	const char *version = find_value(config.automatic, SETTINGS_VERSION);

	if (version == NULL || !parse_int(version, &config.version, 0, NULL))
		config.version = 0;
	return config;
}

int config_loaded_version(void)
{
	int own = pg_strtoint32(GetConfigOption(SETTINGS_VERSION, false, false));
	int postmaster = nodedb_shared->postmaster_settings;

	return Min(own, postmaster);
}

static bool is_from_command_line(const struct config_generic *record)
{
	return record != NULL && record->reset_source == PGC_S_ARGV;
}

/* NULL if neither the command line nor postgresql.conf has the setting. */
static char *configured_value(const Config *config, const char *name)
{
	if (is_from_command_line(setting_record(name)))
		return pstrdup(GetConfigOptionResetString(name));
	return find_value(config->main, name);
}

char *config_own_value(const Config *config, const char *name)
{
	const struct config_generic *record = setting_record(name);
	char *value = configured_value(config, name);

	return value != NULL || record == NULL ? value : pstrdup(default_value(record));
}

char *settings_value_after_restart(const char *name)
{
	Config config = config_read(false);
	const char *value = find_value(config.automatic, name);

	if (value == NULL || is_from_command_line(setting_record(name)))
		return config_own_value(&config, name);
	return pstrdup(value);
}

bool config_is_local(const Config *config, const char *name)
{
	const char *listed = find_value(config->automatic, "nodedb.local_settings");

	if (listed == NULL)
		listed = find_value(config->main, "nodedb.local_settings");
	if (setting_record("nodedb.local_settings")->source == PGC_S_ARGV)
		listed = GetConfigOption("nodedb.local_settings", false, false);
	return (listed != NULL && is_listed(listed, name)) || setting_is_always_local(name);
}

/* A default is included if it changes results, because another node's file may not have it. */
List *config_bases(const Config *config)
{
	List *bases = list_copy(config->main);
	int count;
	struct config_generic **all = pg_all_settings(&count);

	for (int i = 0; i < count; i++)
		if (!config_is_local(config, all[i]->name) &&
			(is_from_command_line(all[i]) || setting_changes_results(all[i]->name)))
			bases = put_setting(bases, all[i]->name, config_own_value(config, all[i]->name));
	return bases;
}

/*
 * A line in postgresql.auto.conf hides postgresql.conf. So a base gets no line if that file agrees
 * with it, or if an administrator has edited that file since the row arrived.
 */
static const char *wanted_line(const Config *config, const Setting *row, bool is_new)
{
	if (row->value != NULL)
		return row->value;
	if (setting_same_text(row->base, config_own_value(config, row->name)) ||
		(!is_new && setting_find(config->automatic, row->name) == NULL))
		return NULL;
	return row->base;
}

List *config_plan(const Config *config, List *rows, int version)
{
	List *changes = NIL;
	ListCell *cell;

	foreach (cell, rows)
	{
		const Setting *row = lfirst(cell);
		const char *wanted;

		if (access_path(row->name) != NULL || config_is_local(config, row->name))
			continue;
		wanted = wanted_line(config, row, row->version > version);
		if (!setting_same_text(wanted, find_value(config->automatic, row->name)))
			changes = lappend(changes, setting_make(row->name, wanted));
	}
	return changes;
}

char *config_read_file(const char *path)
{
	FILE *file = AllocateFile(path, "r");
	StringInfoData text;
	char block[1024];
	size_t length;

	initStringInfo(&text);
	while (file != NULL && (length = fread(block, 1, sizeof(block), file)) > 0)
		appendBinaryStringInfo(&text, block, (int) length);
	if (file == NULL || ferror(file))
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not read file \"%s\": %m", path)));
	FreeFile(file);
	return text.data;
}

/* ---- writing ---- */

void config_write_file(const char *path, const char *data, Size size)
{
	FILE *file = AllocateFile(path, "w");

	if (file == NULL || fwrite(data, 1, size, file) != size || FreeFile(file) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write file \"%s\": %m", path)));
}

char *config_print(const Config *config, List *changes)
{
	List *lines = list_copy(config->automatic);
	StringInfoData text;
	ListCell *cell;

	foreach (cell, changes)
	{
		const Setting *change = lfirst(cell);

		lines = put_setting(lines, change->name, change->value);
	}
	initStringInfo(&text);
	appendStringInfoString(&text, "# Do not edit this file manually!\n"
								  "# It will be overwritten by ALTER SYSTEM and by nodedb.\n");
	foreach (cell, lines)
	{
		const Setting *line = lfirst(cell);

		appendStringInfo(&text, "%s = '", line->name);
		for (const char *c = line->value; *c != '\0'; c++)
		{
			if (*c == '\'' || *c == '\\' || *c == '\n')
				appendStringInfoChar(&text, *c == '\'' ? '\'' : '\\');
			appendStringInfoChar(&text, (char) (*c == '\n' ? 'n' : *c));
		}
		appendStringInfoString(&text, "'\n");
	}
	return text.data;
}

void config_change(List *changes)
{
	Config config = {0};
	const char *text;

	LWLockAcquire(AutoFileLock, LW_EXCLUSIVE);
	config.automatic = parse_file(PG_AUTOCONF_FILENAME, true);
	text = config_print(&config, changes);
	/* Base backups skip a file of this name. */
	config_write_file(PG_AUTOCONF_FILENAME ".tmp", text, strlen(text));
	(void) durable_rename(PG_AUTOCONF_FILENAME ".tmp", PG_AUTOCONF_FILENAME, ERROR);
	LWLockRelease(AutoFileLock);
}

void settings_forget_cluster(void)
{
	if (config_read(false).version != 0)
		config_change(list_make1(setting_make(SETTINGS_VERSION, NULL)));
}
