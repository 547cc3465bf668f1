/*
 * pgbackrest.c: builds and starts pgBackRest's commands (pgbackrest.h).
 *
 * Invariant: no shell parses a path or a name. The archive command has only numbers in it.
 */
#include "pgbackrest.h"

#include "core/base/backup_names.h"
#include "internal.h"
#include "shmem.h"
#include "state/member/backup_interval.h"

#include <signal.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "access/xlog.h"
#include "miscadmin.h"
#include "parser/parser.h"
#include "postmaster/postmaster.h"
#include "storage/copydir.h"
#include "storage/fd.h"
#include "utils/guc.h"
#include "utils/varlena.h"

#define IDLE_COMMAND "true" BACKUP_COMMAND_MARK
#define SESSION_OPTIONS                                                                            \
	"-c nodedb.read_consistency=local -c statement_timeout=0 -c idle_session_timeout=0"

/* The lines of postgresql.conf and its included files, and then the command line's settings. */
#define CONFIG_LINES                                                                               \
	"SELECT name, setting FROM (SELECT seqno, name, setting FROM pg_catalog.pg_file_settings"      \
	" WHERE sourcefile NOT LIKE '%/postgresql.auto.conf' AND (error IS NULL OR name IN"            \
	" (SELECT name FROM pg_catalog.pg_settings WHERE pending_restart))"                            \
	" UNION ALL SELECT NULL, name, setting FROM pg_catalog.pg_settings"                            \
	" WHERE source = 'command line') s"                                                            \
	" WHERE setting IS NOT NULL AND lower(name) NOT IN"                                            \
	" ('data_directory', 'config_file', 'hba_file', 'ident_file', 'external_pid_file')"            \
	" AND name !~* '^(recovery_(target|min_apply|end)|archive_cleanup)' ORDER BY seqno"

char *pgbackrest_cluster_prefix(void)
{
	return psprintf(BACKUP_STANZA_PREFIX "%016llx-",
					(unsigned long long) nodedb_shared->cluster_id);
}

char *pgbackrest_stanza(void)
{
	return psprintf("%snode%u-pg%d-%u", pgbackrest_cluster_prefix(), nodedb_shared->self,
					pg_strtoint32(GetConfigOption("server_version_num", false, false)) / 10000,
					GetWALInsertionTimeLine());
}

static char *active_command(void)
{
	return psprintf(
		"pgbackrest --stanza=%s --pg1-path=\"$PWD\" archive-push %%p" BACKUP_COMMAND_MARK,
		pgbackrest_stanza());
}

Archiving pgbackrest_archiving(void)
{
	if (GetConfigOption("archive_library", false, false)[0] != '\0')
		return ARCHIVING_FOREIGN;
	if (XLogArchiveCommand[0] == '\0')
		return ARCHIVING_UNSET;
	if (strstr(XLogArchiveCommand, BACKUP_COMMAND_MARK) == NULL)
		return ARCHIVING_FOREIGN;
	if (strcmp(XLogArchiveCommand, IDLE_COMMAND) == 0)
		return ARCHIVING_IDLE;
	return strcmp(XLogArchiveCommand, active_command()) == 0 ? ARCHIVING_ACTIVE : ARCHIVING_STALE;
}

void pgbackrest_set_archiving(bool is_active)
{
	char *sql = psprintf("ALTER SYSTEM SET archive_command = %s",
						 quote_literal_cstr(is_active ? active_command() : IDLE_COMMAND));
	RawStmt *raw = linitial_node(RawStmt, raw_parser(sql, RAW_PARSE_DEFAULT));

	AlterSystemSetConfigFile(castNode(AlterSystemStmt, raw->stmt));
	(void) kill(PostmasterPid, SIGHUP);
}

/* ---- the configuration files, which can be outside the data directory ---- */

static void save_file(char *path, char *copy)
{
	(void) unlink(copy);
	if (access(path, F_OK) == 0)
		copy_file(path, copy);
}

static void save_configuration(void)
{
	const char *path = "postgresql.conf" BACKUP_CONFIG_SUFFIX;
	uint64 count = internal_run(CONFIG_LINES, NULL);
	FILE *file = AllocateFile(path, "w");

	for (uint64 i = 0; file != NULL && i < count; i++)
	{
		fprintf(file, "%s = '", internal_text(i, 1));
		for (const char *c = internal_text(i, 2); *c != '\0'; c++)
			fprintf(file, strchr("\\'\n", *c) != NULL ? "\\%c" : "%c", *c == '\n' ? 'n' : *c);
		fprintf(file, "'\n");
	}
	if (file == NULL || ferror(file) || FreeFile(file) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write file \"%s\": %m", path)));
	save_file(HbaFileName, "pg_hba.conf" BACKUP_CONFIG_SUFFIX);
	save_file(IdentFileName, "pg_ident.conf" BACKUP_CONFIG_SUFFIX);
}

/* ---- child processes ---- */

static List *connection_arguments(void)
{
	List *sockets = NIL;
	List *arguments =
		list_make4(psprintf("--pg1-path=%s", DataDir), psprintf("--pg1-port=%d", PostPortNumber),
				   psprintf("--pg1-user=%s", GetUserNameFromId(GetUserId(), false)),
				   psprintf("--pg1-database=%s", nodedb_database));

	if (SplitDirectoriesString(pstrdup(Unix_socket_directories), ',', &sockets) && sockets != NIL)
		return lappend(arguments, psprintf("--pg1-socket-path=%s", (char *) linitial(sockets)));
	return arguments;
}

static pid_t start_child(List *command)
{
	List *arguments = list_make4("pgbackrest", psprintf("--stanza=%s", pgbackrest_stanza()),
								 "--log-level-console=off", "--log-level-stderr=warn");
	char **argv;
	pid_t child;

	arguments = list_concat(list_concat(arguments, connection_arguments()), command);
	argv = palloc0((list_length(arguments) + 1) * sizeof(char *));
	for (int i = 0; i < list_length(arguments); i++)
		argv[i] = list_nth(arguments, i);
	(void) fflush(NULL);
	child = fork();
	if (child < 0)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("could not start pgbackrest: %m")));
	if (child > 0)
		return child;
	(void) signal(SIGTERM, SIG_DFL);
	(void) signal(SIGQUIT, SIG_DFL);
	if (prctl(PR_SET_PDEATHSIG, SIGTERM) == 0 && getppid() == MyProcPid &&
		setenv("PGOPTIONS", SESSION_OPTIONS, true) == 0)
		execvp(argv[0], argv);
	_exit(127);
}

pid_t pgbackrest_start_stanza(void)
{
	return start_child(list_make1("stanza-create"));
}

pid_t pgbackrest_start_backup(bool is_full)
{
	save_configuration();
	return start_child(
		list_concat(list_make4("--exclude=nodedb/", "--exclude=nodedb_incoming/",
							   "--exclude=nodedb_replaced/", "--exclude=nodedb_upgrade/"),
					list_make3("--start-fast", is_full ? "--type=full" : "--type=incr", "backup")));
}
