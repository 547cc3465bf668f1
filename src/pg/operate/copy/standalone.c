/*
 * standalone.c: runs programs and SQL scripts on a copy before it replaces this server's files.
 *
 * The copy runs in single-user mode, so it has no port, no workers and no authentication. Scripts
 * run as the superuser.
 *
 * Invariants:
 * 1. A script runs no code of a user. Its search_path contains only pg_catalog, and in single-user
 *    mode PostgreSQL fires no event triggers and ignores the settings of databases and roles.
 * 2. Text that a user has chosen enters a script only through standalone_literal() or
 *    standalone_identifier().
 * 3. The copy's settings are sufficient for whatever the sender had, independently of this server.
 */
#include "operate/copy/prepare.h"

#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/controldata_utils.h"
#include "libpq/pqsignal.h"
#include "miscadmin.h"
#include "util/latch_sleep.h"
#include "util/rights.h"
#include "storage/fd.h"
#include "utils/builtins.h"
#include "utils/guc.h"

#define SCRIPT COPY_INCOMING "/script"
#define LOG_FILE COPY_INCOMING "/log"
#define TAIL_BYTES 2000

/* ---- programs ---- */

/* Runs in the child, which must die with its parent because no other process would stop it. */
pg_noreturn static void exec_child(char *const *argv, const char *input);
static void exec_child(char *const *argv, const char *input)
{
	pid_t parent = getppid();

	(void) prctl(PR_SET_PDEATHSIG, SIGKILL);
	if (getppid() != parent || freopen(input, "r", stdin) == NULL ||
		freopen(LOG_FILE, "a", stdout) == NULL || dup2(STDOUT_FILENO, STDERR_FILENO) < 0)
		_exit(127);
	(void) sigprocmask(SIG_SETMASK, &UnBlockSig, NULL);
	execv(argv[0], argv);
	_exit(127);
}

/* The last error message in the program's output. */
static char *last_error(void)
{
	FILE *file = AllocateFile(LOG_FILE, "r");
	char line[1024];
	char *found = pstrdup("the process produced no output");

	while (file != NULL && fgets(line, sizeof(line), file) != NULL)
	{
		const char *at = NULL;
		static const char *const words[] = {"ERROR: ", "FATAL: ", "PANIC: ", "error: "};

		for (int i = 0; i < lengthof(words) && at == NULL; i++)
			at = strstr(line, words[i]);
		if (at == NULL)
			continue;
		line[strcspn(line, "\n")] = '\0';
		found = pstrdup(at);
	}
	if (file != NULL)
		FreeFile(file);
	return found;
}

/* For the server log, because a copy that has failed is removed together with its output. */
static char *output_tail(void)
{
	FILE *file = AllocateFile(LOG_FILE, "r");
	char *text = palloc0(TAIL_BYTES + 1);

	if (file == NULL)
		return text;
	if (fseek(file, -TAIL_BYTES, SEEK_END) != 0)
		(void) fseek(file, 0, SEEK_SET);
	text[fread(text, 1, TAIL_BYTES, file)] = '\0';
	FreeFile(file);
	return text;
}

void standalone_run(char *const *argv, const char *input, const char *what)
{
	int status = 0;
	pid_t pid;

	fflush(NULL);
	pid = fork();
	if (pid == 0)
		exec_child(argv, input);
	if (pid < 0)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("could not start a process: %m")));
	while (waitpid(pid, &status, WNOHANG) == 0)
	{
		if (ProcDiePending)
			(void) kill(pid, SIGKILL);
		latch_wait(20, PG_WAIT_EXTENSION);
	}
	CHECK_FOR_INTERRUPTS();
	if (!WIFEXITED(status) || WEXITSTATUS(status) != 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("%s: %s", what, last_error()),
						errdetail_log("Its output ended with:\n%s", output_tail())));
}

char *standalone_program(const char *name)
{
	char path[MAXPGPATH];

	strlcpy(path, my_exec_path, sizeof(path));
	get_parent_directory(path);
	return psprintf("%s/%s", path, name);
}

/* ---- the copy as a server ---- */

ControlFileData *standalone_control(void)
{
	bool good;
	ControlFileData *control = get_controlfile(COPY_INCOMING, &good);

	if (!good)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
						errmsg("incorrect checksum in the control file in \"%s\"", COPY_INCOMING)));
	return control;
}

/* Newlines are escaped because a semicolon and an empty line end a command even inside quotes. */
char *standalone_literal(const char *text)
{
	StringInfoData literal;

	initStringInfo(&literal);
	appendStringInfoString(&literal, "E'");
	for (const unsigned char *c = (const unsigned char *) text; *c != '\0'; c++)
		if (*c < ' ' || *c == '\'' || *c == '\\' || *c == '$')
			appendStringInfo(&literal, "\\x%02x", *c);
		else
			appendStringInfoChar(&literal, (char) *c);
	appendStringInfoChar(&literal, '\'');
	return literal.data;
}

char *standalone_identifier(const char *name)
{
	StringInfoData identifier;

	initStringInfo(&identifier);
	appendStringInfoString(&identifier, "U&\"");
	for (const unsigned char *c = (const unsigned char *) name; *c != '\0'; c++)
		if (*c < ' ' || *c == '"' || *c == '\\')
			appendStringInfo(&identifier, "\\%04x", *c);
		else
			appendStringInfoChar(&identifier, (char) *c);
	appendStringInfoChar(&identifier, '"');
	return identifier.data;
}

char *standalone_export(const char *query, const char *file)
{
	return psprintf("COPY (%s) TO %s" END_COMMAND, query,
					standalone_literal(psprintf("%s/%s", DataDir, file)));
}

List *standalone_import(const char *file)
{
	FILE *in = AllocateFile(file, "r");
	char line[1024];
	List *lines = NIL;

	if (in == NULL)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not open file \"%s\": %m", file)));
	while (fgets(line, sizeof(line), in) != NULL)
		lines = lappend(lines, pnstrdup(line, strcspn(line, "\n")));
	FreeFile(in);
	return lines;
}

static char *inherit_setting(const char *name)
{
	const char *value = GetConfigOption(name, false, false);

	return psprintf("--%s=%s", name, value != NULL ? value : "");
}

void standalone_sql(const char *database, const char *script)
{
	static const char *const unsent[] = {"pg_notify",	"pg_serial",   "pg_snapshots",
										 "pg_dynshmem", "pg_stat_tmp", "pg_subtrans",
										 "pg_replslot", "pg_stat",	   "pg_wal/archive_status"};
	const ControlFileData *control = standalone_control();
	int segment_mb = (int) (control->xlog_seg_size >> 20);
	char *argv[] = {
		standalone_program("postgres"), "--single", "-j", "-D",
		psprintf("%s/%s", DataDir, COPY_INCOMING), "--exit_on_error=on", "--fsync=off",
		"--lc_messages=C", "--log_min_messages=log", "--lock_timeout=60s", "--jit=off",
		psprintf("--search_path=%s", RIGHTS_OWN_PATH), "--allow_system_table_mods=on",
		/* The sender's tablespaces arrive as directories. */
		"--allow_in_place_tablespaces=on", "--nodedb.replicate_ddl=off",
		"--quote_all_identifiers=off", inherit_setting("shared_preload_libraries"),
		inherit_setting("dynamic_library_path"), inherit_setting("nodedb.database"),
		psprintf("--max_prepared_transactions=%d", control->max_prepared_xacts),
		psprintf("--max_connections=%d", Max(control->MaxConnections, MaxConnections)),
		psprintf("--max_locks_per_transaction=%d", Max(control->max_locks_per_xact, 64)),
		/* pg_control does not say how many replication origins the sender has. */
		GetConfigOption("max_active_replication_origins", true, false) != NULL
			? "--max_active_replication_origins=1000"
			: "--max_replication_slots=1000",
		"--wal_level=replica", "--max_wal_senders=0", "--shared_buffers=128MB",
		psprintf("--min_wal_size=%dMB", 2 * segment_mb),
		psprintf("--max_wal_size=%dMB", Max(4096, 4 * segment_mb)), "--", pstrdup(database), NULL};

	for (int i = 0; i < lengthof(unsent); i++)
		copy_make_directory(psprintf("%s/%s", COPY_INCOMING, unsent[i]));
	copy_write_text(COPY_INCOMING "/postgresql.conf", "");
	copy_write_text(SCRIPT, script);
	standalone_run(argv, SCRIPT, "could not prepare the copy");
}
