/*
 * restore.c: the command restore, which creates a cluster from a scheduled backup.
 *
 * A node's WAL has the times at which that node applied the commits, which is much later if it was
 * down. So it is not enough that recovery reaches its target. The table nodedb.archive_mark says up
 * to which time the recovered server is complete (src/pg/operate/backup/README.md).
 *
 * Invariants:
 * 1. A cluster is created only from a server that holds all data groups, and that has reached the
 *    restore point, or the time within LAG_US_MAX, or the newest archived WAL file.
 * 2. Any other server's files are removed, so that the command can be repeated.
 */
#include "member.h"
#include "restored_server.h"
#include "terminal.h"
#include "text.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define LAG_US_MAX (2 * US_PER_SECOND)
#define READY_SECONDS 120

#define IN_US(time) "(extract(epoch FROM " time ") * 1000000)::int8"
#define ARCHIVE_DELAY_HINT                                                                         \
	"A running cluster archives its WAL every minute, or when you call pg_switch_wal() on the "    \
	"node that takes the backups."

typedef struct Restore
{
	Repository repository;
	RestoredServer restored;
	Recovery recovery;
	int64_t complete_us; /* the server has all commits from before this time */
} Restore;

/* Run a query that returns one number. No row means 0. */
static bool read_number(Restore *r, const char *sql, Parameters parameters, int64_t *number)
{
	char *value = NULL;

	if (!server_value(&r->restored.server, sql, parameters, &value))
	{
		server_report(&r->restored.server);
		return false;
	}
	*number = value != NULL ? strtoll(value, NULL, 10) : 0;
	free(value);
	return true;
}

/* `kind` is "time" or "name", or NULL for the end of the archive. */
static bool recover(Restore *r, const Backup *backup, const char *kind, const char *value)
{
	char *target = kind != NULL ? format("--recovery_target_%s=%s", kind, value) : NULL;

	r->recovery = restored_server_fetch(&r->restored, backup)
					  ? restored_server_recover(&r->restored, target)
					  : RECOVERY_FAILED;
	free(target);
	return r->recovery != RECOVERY_FAILED &&
		   read_number(r, "SELECT " IN_US("complete_until") " FROM nodedb.archive_mark",
					   NO_PARAMETERS, &r->complete_us);
}

/* Report that the backups lack this time, and name the nearest times that they have. */
static bool refuse_time(const Restore *r, int64_t time_us)
{
	const Backup *next = repository_find_after(&r->repository, time_us);

	report_error("the backups do not cover %s", repository_time(time_us).text);
	if (r->complete_us != 0 && r->complete_us < time_us)
		report_detail("The archive is complete only until %s.",
					  repository_time(r->complete_us).text);
	if (next != NULL)
		report_detail("The next backup ended at %s.", repository_time(next->end_us).text);
	report_hint("Choose another target.%s", next == NULL ? " " ARCHIVE_DELAY_HINT : "");
	return false;
}

static bool recover_to_time(Restore *r, int64_t time_us)
{
	const Backup *backup = repository_find_before(&r->repository, time_us);

	if (time_us / US_PER_SECOND > time(NULL))
	{
		report_error("%s is in the future", repository_time(time_us).text);
		return false;
	}
	if (backup == NULL)
		return refuse_time(r, time_us);
	if (!recover(r, backup, "time", repository_time(time_us).text))
		return false;
	return (r->recovery == RECOVERY_AT_TARGET && r->complete_us >= time_us - LAG_US_MAX) ||
		   refuse_time(r, time_us);
}

/* If the restore point is older than the newest backup, that backup has its time. */
static bool recover_to_point(Restore *r, const char *name)
{
	const Backup *backup = repository_find_before(&r->repository, INT64_MAX);
	int64_t time_us;

	if (!recover(r, backup, "name", name))
		return false;
	if (r->recovery == RECOVERY_AT_TARGET)
		return true;
	if (!read_number(r, "SELECT " IN_US("set_at") " FROM nodedb.restore_points WHERE name = $1",
					 PARAMETERS(name), &time_us))
		return false;
	if (time_us == 0)
	{
		report_error("the backups have no restore point \"%s\"", name);
		report_hint(ARCHIVE_DELAY_HINT);
		return false;
	}
	/* Because of the rounding, the first of these backups can have ended after the point. */
	for (int64_t slack_us = US_PER_SECOND; slack_us >= 0; slack_us -= US_PER_SECOND)
	{
		backup = repository_find_before(&r->repository, time_us + slack_us);
		if (backup != NULL && backup != r->restored.backup && !recover(r, backup, "name", name))
			return false;
		if (r->recovery == RECOVERY_AT_TARGET)
			return true;
	}
	return refuse_time(r, time_us);
}

/* PostgreSQL takes a missing or unreadable WAL file for the end of the archive. */
static bool recover_to_end(Restore *r)
{
	const Backup *backup = repository_find_before(&r->repository, INT64_MAX);
	int64_t is_at_end;

	if (!recover(r, backup, NULL, NULL) ||
		!read_number(r,
					 "SELECT (substr(pg_walfile_name(pg_last_wal_replay_lsn() - 1), 9)"
					 " >= substr($1, 9) COLLATE \"C\")::int",
					 PARAMETERS(backup->last_segment), &is_at_end))
		return false;
	if (is_at_end)
		return true;
	report_error("recovery ended before the last archived WAL file, %s", backup->last_segment);
	report_detail("The archive is complete only until %s.", repository_time(r->complete_us).text);
	report_hint("Check the repository, or pass that time to --time.");
	return false;
}

static bool recover_all_data(Restore *r, const Options *options)
{
	int64_t is_whole;
	bool is_recovered;

	if (options->time != NULL)
		is_recovered = recover_to_time(r, text_time_us(options->time));
	else if (options->restore_point != NULL)
		is_recovered = recover_to_point(r, options->restore_point);
	else
		is_recovered = recover_to_end(r);
	if (!is_recovered ||
		!read_number(r, "SELECT nodedb.holds_all_groups()::int", NO_PARAMETERS, &is_whole))
		return false;
	if (!is_whole)
	{
		report_error("the archiving node no longer held all data groups at the target");
		report_detail("The archive is complete only until %s.",
					  repository_time(r->complete_us).text);
		report_hint("Pass that time to --time.");
	}
	else if (options->time != NULL)
	{
		report_warning("commits of the last %.3f seconds before the target may be missing",
					   (double) (text_time_us(options->time) - r->complete_us) / US_PER_SECOND);
		report_detail("The data is complete until %s. The archiving node may have applied later "
					  "commits of other nodes only after the target.",
					  repository_time(r->complete_us).text);
		report_hint("If you need such a commit, restore to a slightly later time.");
	}
	else if (options->restore_point == NULL && r->complete_us == 0)
	{
		report_warning("restored the whole archive, but some commits may be missing");
		report_detail("The archiving node could never confirm that it had all commits, for example "
					  "because a data group was unavailable.");
	}
	else if (options->restore_point == NULL)
		report_warning("restored all commits until %s; later ones may be missing",
					   repository_time(r->complete_us).text);
	return is_whole;
}

static bool create_cluster(RestoredServer *restored, int token_file)
{
	Server *server = &restored->server;
	char *token = NULL;

	report_step("creating the cluster");
	if (!server_wait(server,
					 "SELECT 'the raft worker is starting' WHERE NOT EXISTS"
					 " (SELECT FROM pg_stat_activity WHERE backend_type = 'nodedb raft worker')",
					 NO_PARAMETERS, deadline_after(READY_SECONDS)) ||
		!server_run(server,
					(Operation){.sql = "SELECT nodedb.adopt_cluster(" NODE_NAME ")",
								.parameters = PARAMETERS(restored->options->name)},
					&token))
	{
		server_report(server);
		report_hint("The data is restored. Correct the settings in \"%s\", start the server with "
					"pg_ctl, and call nodedb.adopt_cluster().",
					restored->data);
		return false;
	}
	if (dprintf(token_file, "%s\n", token) < 0)
		report_warning("could not write the join token, so call nodedb.rotate_token(): %m");
	free(token);
	(void) member_await_self(server, deadline_after(READY_SECONDS));
	return true;
}

ExitStatus command_restore(const Options *options)
{
	static Restore r;
	bool to_file = options->token_file != NULL && strcmp(options->token_file, "-") != 0;
	int output = STDOUT_FILENO;
	bool is_recovered;
	bool is_created;

	if (geteuid() == 0)
	{
		report_error("cannot restore as root");
		report_hint("Run the command with sudo -u postgres.");
		return EXIT_FAILED;
	}
	if (!repository_read(&r.repository, options->cluster))
		return EXIT_FAILED;
	interrupt_defer();
	if (!restored_server_init(&r.restored, options))
		return EXIT_FAILED;
	if (to_file)
		output = open(options->token_file, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (output < 0)
		report_error("could not create file \"%s\": %m", options->token_file);
	is_recovered = output >= 0 && recover_all_data(&r, options);
	is_created = is_recovered && create_cluster(&r.restored, output);
	restored_server_close(&r.restored, !is_recovered);
	if (to_file && output >= 0 && !is_created)
		unlink(options->token_file);
	if (!is_created || !restored_server_publish(&r.restored))
		return EXIT_FAILED;
	report_step(
		"created the cluster; add nodes with \"nodedb join\", and turn archive_mode on again");
	return EXIT_DONE;
}
