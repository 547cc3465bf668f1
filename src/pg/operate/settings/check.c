/*
 * check.c: tests whether this server could start and admit clients after a change of its settings.
 *
 * PostgreSQL checks some things only at startup, such as libraries and the relations between
 * settings. "postgres -C shared_memory_size" runs those checks and exits, so it is run on a scratch
 * data directory with the changed postgresql.auto.conf.
 *
 * Invariant: a check changes neither the server's files nor its settings. It can load a library, so
 * it runs only in workers.
 */
#include "settings_internal.h"

#include "util/subtransaction.h"

#include <unistd.h>

#include "access/xlog_internal.h"
#include "common/file_utils.h"
#include "common/string.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "storage/copydir.h"
#include "storage/fd.h"
#include "utils/builtins.h"
#include "utils/varlena.h"

#define OPEN_FILES_MIN 100 /* PostgreSQL needs 58 besides those that the postmaster has open */

typedef struct Attempt
{
	void (*run)(void *arg);
	void *arg;
	MemoryContext context;
	char *problem;
} Attempt;

typedef struct Check
{
	const Config *config;
	List *changes;
} Check;

#define REFUSE(...) ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg(__VA_ARGS__)))

static void run_attempt(void *arg)
{
	((Attempt *) arg)->run(((Attempt *) arg)->arg);
}

static bool note_problem(void *arg, const ErrorData *error)
{
	Attempt *attempt = arg;
	char *text = psprintf("%s.%s%s", error->message, error->detail != NULL ? " " : "",
						  error->detail != NULL ? error->detail : "");

	text[0] = (char) pg_ascii_toupper((unsigned char) text[0]);
	attempt->problem = MemoryContextStrdup(attempt->context, text);
	return error->sqlerrcode != ERRCODE_QUERY_CANCELED;
}

char *check_catch(void (*run)(void *arg), void *arg)
{
	Attempt attempt = {run, arg, CurrentMemoryContext};

	(void) subtransaction_try(run_attempt, note_problem, &attempt);
	return attempt.problem;
}

/* ---- single values ---- */

static List *split_libraries(const char *value)
{
	List *libraries;

	if (!SplitDirectoriesString(pstrdup(value), ',', &libraries))
		REFUSE("invalid list of libraries: \"%s\"", value);
	return libraries;
}

static void require_nodedb(const char *value)
{
	List *libraries = split_libraries(value);
	ListCell *cell;

	foreach (cell, libraries)
	{
		const char *slash = last_dir_separator(lfirst(cell));
		const char *name = slash != NULL ? slash + 1 : lfirst(cell);

		if (strcmp(name, "nodedb") == 0 || strcmp(name, "nodedb.so") == 0)
			return;
	}
	REFUSE("\"shared_preload_libraries\" would not include nodedb");
}

/* Every login fails if one of these libraries does. */
static void load_libraries(const char *value, bool is_restricted)
{
	List *libraries = split_libraries(value);
	ListCell *cell;

	foreach (cell, libraries)
	{
		const char *name = lfirst(cell);

		if (is_restricted && first_dir_separator(name) == NULL)
			name = psprintf("$libdir/plugins/%s", name);
		load_file(name, is_restricted);
	}
}

static int count_slots(bool only_logical)
{
	int count = 0;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots; i++)
	{
		const ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		count += slot->in_use && slot->data.persistency == RS_PERSISTENT &&
				 (!only_logical || SlotIsLogical(slot));
	}
	LWLockRelease(ReplicationSlotControlLock);
	return count;
}

static void require_at_least(const char *name, const char *value, int minimum)
{
	int number;

	if (parse_int(value, &number, 0, NULL) && number < minimum)
		REFUSE("\"%s\" must be at least %d, because that many are needed", name, minimum);
}

/* These would fail only after "postgres -C" has exited. */
static void check_later_use(const char *name, const char *value)
{
	if (strcmp(name, "shared_preload_libraries") == 0)
		require_nodedb(value);
	else if (strcmp(name, "session_preload_libraries") == 0)
		load_libraries(value, false);
	else if (strcmp(name, "local_preload_libraries") == 0)
		load_libraries(value, true);
	else if (strcmp(name, "nodedb.max_groups") == 0)
		require_at_least(name, value, (int) pg_atomic_read_u32(&nodedb_shared->n_groups));
	else if (strcmp(name, "max_files_per_process") == 0)
		require_at_least(name, value, OPEN_FILES_MIN);
	else if (strcmp(name, "max_replication_slots") == 0)
		require_at_least(name, value, Max(count_slots(false), 1)); /* a node copy needs one */
	else if (strcmp(name, "wal_level") == 0 && pg_strcasecmp(value, "logical") != 0 &&
			 count_slots(true) > 0)
		REFUSE("\"wal_level\" must be \"logical\" while logical replication slots exist");
}

pg_noreturn static void refuse_pending_setting(const char *setting)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("cannot create a replication slot that would prevent a restart"),
					errdetail("The configuration files lower %s to %s.", setting,
							  settings_value_after_restart(setting)),
					errhint("Raise the setting again, and repeat the command.")));
}

void settings_check_new_slot(const char *name)
{
	int count = count_slots(false) + (SearchNamedReplicationSlot(name, true) == NULL);
	int limit;

	if (pg_strcasecmp(settings_value_after_restart("wal_level"), "logical") != 0)
		refuse_pending_setting("wal_level");
	if (parse_int(settings_value_after_restart("max_replication_slots"), &limit, 0, NULL) &&
		limit < max_replication_slots && limit < count)
		refuse_pending_setting("max_replication_slots");
}

/* ---- a trial start ---- */

static void append_word(StringInfo command, const char *word)
{
	appendStringInfoString(command, " '");
	for (const char *c = word; *c != '\0'; c++)
		if (*c == '\'')
			appendStringInfoString(command, "'\\''");
		else
			appendStringInfoChar(command, *c);
	appendStringInfoChar(command, '\'');
}

/* The TLS settings are node-local, and may name files relative to the real data directory. */
static char *trial_command(const char *directory)
{
	StringInfoData command;
	int count;
	struct config_generic **all = pg_all_settings(&count);

	initStringInfo(&command);
	append_word(&command, my_exec_path);
	appendStringInfoString(&command, " -C shared_memory_size -D");
	append_word(&command, directory);
	for (int i = 0; i < count; i++)
		if (all[i]->source == PGC_S_ARGV)
			append_word(&command, psprintf("--%s=%s", all[i]->name,
										   GetConfigOption(all[i]->name, false, false)));
	append_word(&command, psprintf("--config_file=%s", ConfigFileName));
	append_word(&command, psprintf("--data_directory=%s", directory));
	appendStringInfoString(&command, " --ssl=off --log_line_prefix= --lc_messages=C"
									 " --log_error_verbosity=terse 2>&1");
	return command.data;
}

static void make_directory(const char *path)
{
	if (MakePGDirectory(path) != 0 && errno != EEXIST)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not create directory \"%s\": %m", path)));
}

static void fill_directory(const char *directory, const char *automatic)
{
	make_directory("base/" PG_TEMP_FILES_DIR);
	make_directory(directory);
	make_directory(psprintf("%s/global", directory));
	copy_file("PG_VERSION", psprintf("%s/PG_VERSION", directory));
	/* Without the lock, a checkpoint could tear the copy. */
	LWLockAcquire(ControlFileLock, LW_SHARED);
	copy_file(XLOG_CONTROL_FILE, psprintf("%s/" XLOG_CONTROL_FILE, directory));
	LWLockRelease(ControlFileLock);
	config_write_file(psprintf("%s/" PG_AUTOCONF_FILENAME, directory), automatic,
					  strlen(automatic));
}

/* Returns the size of shared memory in megabytes. */
static long run_trial(const char *directory)
{
	FILE *output = OpenPipeStream(trial_command(directory), "r");
	const char *last = "it printed no message";
	StringInfoData messages;
	char line[1024];

	if (output == NULL)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not run \"%s\": %m", my_exec_path)));
	initStringInfo(&messages);
	while (fgets(line, sizeof(line), output) != NULL)
	{
		(void) pg_strip_crlf(line);
		last = pstrdup(line);
		appendStringInfo(&messages, "%s%s", messages.len > 0 ? "; " : "",
						 strncmp(line, "FATAL:  ", 8) == 0 ? line + 8 : line);
	}
	if (ClosePipeStream(output) != 0)
		REFUSE("the server would not start: %s", messages.len > 0 ? messages.data : last);
	return strtol(last, NULL, 10);
}

static void try_start(const Check *check)
{
	/* PostgreSQL removes a directory of this name at startup, and base backups skip it. */
	char *directory = psprintf("%s/base/" PG_TEMP_FILES_DIR "/" PG_TEMP_FILE_PREFIX "_nodedb_%d",
							   DataDir, MyProcPid);
	long machine_mb = sysconf(_SC_PHYS_PAGES) / 1024 * sysconf(_SC_PAGESIZE) / 1024;
	long current_mb = pg_strtoint32(GetConfigOption("shared_memory_size", false, false));

	PG_TRY();
	{
		long wanted_mb;

		fill_directory(directory, config_print(check->config, check->changes));
		wanted_mb = run_trial(directory);
		if (wanted_mb > Max(machine_mb, current_mb))
			REFUSE("the server would need %ld MB of shared memory, but its machine has %ld MB",
				   wanted_mb, machine_mb);
	}
	PG_FINALLY();
	{
		if (access(directory, F_OK) == 0)
			(void) rmtree(directory, true);
	}
	PG_END_TRY();
}

static void run_check(void *arg)
{
	const Check *check = arg;
	ListCell *cell;

	foreach (cell, check->changes)
	{
		const Setting *change = lfirst(cell);
		const char *value = change->value;

		if (value != NULL)
			(void) set_config_option(change->name, value, PGC_POSTMASTER, PGC_S_FILE,
									 GUC_ACTION_SET, false, ERROR, false);
		else
			value = config_own_value(check->config, change->name);
		if (value != NULL)
			check_later_use(change->name, value);
	}
	try_start(check);
}

char *check_changes(const Config *config, List *changes)
{
	return check_catch(run_check, &(Check){config, changes});
}
