/*
 * upgrade.c: the command upgrade, which moves one node to a new PostgreSQL major version.
 *
 * The fact "phase" says what a repeated command must do:
 *
 *   (none)      Nothing has changed.
 *   converting  The old files are intact. Start the old server, and begin again.
 *   exchanging  The new files are complete and durable. Put them in place. There is no way back.
 *   moving      Register the server under its new version.
 *   starting    Start the server, and return the node to service.
 *
 * Invariants:
 * 1. A phase is durable before its first change, and all its steps can be repeated.
 * 2. The server stops only if the node is drained, is safe to stop, and has the upgrade's target
 *    (src/pg/state/member/major_upgrade.h).
 * 3. START_GUARD exists from that stop until the files of one version are complete.
 */
#include "upgrade.h"

#include "text.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define POLL_MS 200
#define UNDO_SECONDS 30
#define REPEAT_HINT "Correct the problem, and repeat the command."
#define SET_TARGET "SELECT nodedb.set_upgrade_target($1::int)"

static double step_deadline(const Upgrade *u)
{
	return deadline_after(u->options->timeout_seconds);
}

static int data_major(void)
{
	return text_number(text_trim(host_read("PG_VERSION")));
}

/* ---- preparation ---- */

/* A repeated command may name a directory that service_move() has renamed. */
static const char *find_data(const char *given)
{
	const char *parent = host_parent(given);
	int major = strrchr(parent, '/') != NULL ? text_number(strrchr(parent, '/') + 1) : -1;
	glob_t found;

	if (host_exists(given) || major < 0)
		return given;
	found = host_list(format("%s/[0-9][0-9]%s", host_parent(parent), given + strlen(parent)));
	return found.gl_pathc > 0 ? found.gl_pathv[found.gl_pathc - 1] : given;
}

static bool enter_data_directory(Upgrade *u)
{
	if ((u->new_bindir = realpath(u->options->new_bindir, NULL)) == NULL)
		return host_fail("find", u->options->new_bindir);
	if ((u->data = realpath(find_data(u->options->pgdata), NULL)) == NULL)
		return host_fail("find", u->options->pgdata);
	if (!host_become_owner(u->data))
		return false;
	if (chdir(u->data) != 0 || !host_exists("nodedb.member/identity"))
		return FAIL("SHOW data_directory prints a node's directory.",
					"\"%s\" is not the data directory of a node", u->data);
	if (flock(open(".", O_RDONLY | O_CLOEXEC), LOCK_EX | LOCK_NB) != 0)
		return FAIL("Wait until it ends.", "another command is upgrading this node");
	host_end_helpers();
	return true;
}

static bool make_work_directory(void)
{
	if (mkdir(WORK, S_IRWXU | S_IRGRP | S_IXGRP) != 0 && errno != EEXIST)
		return host_fail("create", WORK);
	return host_sync(".");
}

static bool remove_work_directory(void)
{
	host_end_helpers();
	return host_remove(WORK "/phase") && host_remove(WORK);
}

static bool read_new_version(Upgrade *u)
{
	const char *output;

	if (!make_work_directory() ||
		!host_run(RUN_HELPER, WORDS(format("%s/postgres", u->new_bindir), "--version"), NULL))
		return false;
	output = host_read(OUTPUT);
	u->new_major = (int) strtol(output + strcspn(output, "0123456789"), NULL, 10);
	if (!fact_is("phase", "") && u->new_major != text_number(fact_get("new_major")))
		return FAIL("Repeat the command with that version's programs.",
					"this node has an unfinished upgrade to PostgreSQL %s", fact_get("new_major"));
	return true;
}

/* Connect to a server that is starting. */
static bool await_connection(Upgrade *u)
{
	double deadline = step_deadline(u);

	while (!server_open_member(&u->server) || !member_find(&u->server, NULL, &u->self))
	{
		if (deadline_passed(deadline) || interrupt_pending())
			return report_failure(u);
		report_progress(u->server.error);
		sleep_ms(POLL_MS);
	}
	return fact_is("node", u->self.id) ||
		   FAIL("Connect directly to that node.", "the contacted server is not node %s",
				fact_get("node"));
}

static bool open_node(Upgrade *u)
{
	if (!server_open_member(&u->server) || !member_find(&u->server, NULL, &u->self))
		return report_failure(u);
	if (strverscmp(u->server.extension, "0.7") < 0)
		return FAIL("Run ALTER EXTENSION nodedb UPDATE first.",
					"cannot upgrade a node with version %s of the extension", u->server.extension);
	return true;
}

static bool await_safe_to_stop(Upgrade *u)
{
	return (server_wait(&u->server,
						"SELECT 'the node is not ready: ' || nodedb.status() FROM" MEMBERS
						"WHERE is_self AND NOT " MEMBER_IN_ORDER " AND state NOT LIKE 'drain%'",
						NO_PARAMETERS, step_deadline(u)) &&
			member_await_may_stop(&u->server, &u->self, step_deadline(u))) ||
		   report_failure(u);
}

static bool check_target(Upgrade *u)
{
	char *other = NULL;

	if (!server_value(&u->server,
					  "SELECT target FROM nodedb.show_upgrade() WHERE target NOT IN (0, $1::int)",
					  PARAMETERS(fact_get("new_major")), &other))
		return report_failure(u);
	return other == NULL || u->self.is_witness ||
		   FAIL("Finish or cancel that upgrade first.", "the cluster is moving to PostgreSQL %s",
				other);
}

static bool check_all(Upgrade *u)
{
	if (u->new_major < data_major())
		return FAIL("Name the programs of a newer version.",
					"cannot upgrade from PostgreSQL %d to %d", data_major(), u->new_major);
	report_step("checking %s for PostgreSQL %d", u->self.label, u->new_major);
	return host_remove(NEW_DATA) && upgrade_gather_facts(u) && fact_set("node", u->self.id) &&
		   upgrade_check_node(u) && check_target(u) && service_examine(u) &&
		   await_safe_to_stop(u) && upgrade_create_new(u) && upgrade_check_new_version(u);
}

/* ---- the phases ---- */

static bool set_target(Upgrade *u, const char *major, double deadline)
{
	return u->self.is_witness ||
		   server_run(&u->server,
					  (Operation){SET_TARGET, PARAMETERS(major), deadline,
								  "SELECT 'a schema change is still running'", NO_PARAMETERS},
					  NULL);
}

static bool convert_node(Upgrade *u)
{
	if (!fact_set("phase", "converting"))
		return false;
	if (!member_drain(&u->server, &u->self, false, step_deadline(u)))
		return report_failure(u);
	if (!u->self.is_witness)
		report_step("suspending schema changes");
	if (!set_target(u, fact_get("new_major"), step_deadline(u)))
		return report_failure(u);
	/* Clients and schema changes have been running since the first check. */
	if (!upgrade_check_node(u) || !upgrade_check_collations(u) || !await_safe_to_stop(u))
		return false;
	server_close(&u->server);
	report_step("stopping PostgreSQL %s", fact_get("old_major"));
	return host_write(START_GUARD, "") && service_stop(u) && upgrade_convert(u) &&
		   fact_set("phase", "exchanging");
}

static bool restart_old_server(Upgrade *u)
{
	report_step("returning to PostgreSQL %s", fact_get("old_major"));
	host_end_helpers();
	/* A shutdown that has begun cannot be withdrawn. */
	if (strstr(host_read("postmaster.pid"), "\nstopping") != NULL && !service_stop(u))
		return false;
	if (!upgrade_undo_conversion() || !service_start(u, false) || !await_connection(u))
		return false;
	u->self.is_drained = fact_is("was_drained", "t");
	return true;
}

static bool try_to_resume(Upgrade *u)
{
	char *missing = NULL;

	if (!server_value(&u->server, "SELECT nodedb.resume_node($1::int)", PARAMETERS(u->self.id),
					  NULL) ||
		!server_value(&u->server,
					  "SELECT 'the node is not ready: ' || coalesce(reason, state) FROM" MEMBERS
					  "WHERE is_self AND NOT " MEMBER_IN_ORDER,
					  NO_PARAMETERS, &missing))
		return false;
	return missing == NULL || server_fail(&u->server, missing, NULL, NULL);
}

static bool resume_node(Upgrade *u)
{
	double deadline = step_deadline(u);

	/* A node that has just started may know neither a leader nor its own drain yet. */
	while (fact_is("was_drained", "f") && !try_to_resume(u))
	{
		if (deadline_passed(deadline) || interrupt_pending() || u->server.conn == NULL)
			return report_failure(u);
		report_progress(u->server.error);
		sleep_ms(POLL_MS);
	}
	return member_await_self(&u->server, deadline) == EXIT_DONE;
}

static bool roll_back(Upgrade *u)
{
	interrupt_acknowledge();
	if (!restart_old_server(u) || !resume_node(u))
		return false;
	/* A node that has just started does not know the nodes' versions yet. */
	if (!u->self.is_witness)
		(void) server_wait(&u->server,
						   "SELECT 'a node may run another version' FROM nodedb.show_upgrade()"
						   " WHERE target <> 0 AND NOT is_uniform",
						   NO_PARAMETERS, deadline_after(UNDO_SECONDS));
	if (!set_target(u, "0", deadline_after(UNDO_SECONDS)))
		report_warning("schema changes may remain suspended: %s", u->server.error);
	return remove_work_directory();
}

/* One table can end a database's ANALYZE, as when its index function needs the search_path. */
static bool analyze_each_table(Server *server, Operation analyze)
{
	PGresult *tables = server_query(server,
									"SELECT oid::regclass FROM pg_class WHERE relpersistence <> 't'"
									" AND relkind IN ('r', 'm', 'p') AND NOT relispartition",
									NO_PARAMETERS);

	for (int i = 0; i < PQntuples(tables) && server->conn != NULL && !interrupt_pending(); i++)
	{
		analyze.sql = format("ANALYZE %s", PQgetvalue(tables, i, 0));
		if (!server_run(server, analyze, NULL))
			report_warning("could not analyze %s in database \"%s\": %s", PQgetvalue(tables, i, 0),
						   server->database, server->error);
	}
	return tables != NULL && server->conn != NULL;
}

/* Without statistics, the node's first clients would get bad plans. */
static bool analyze_databases(Upgrade *u)
{
	Server *server = &u->server;
	PGresult *names = server_query(
		server, "SELECT " SERVER_LOGIN_NAME " FROM pg_database WHERE datallowconn", NO_PARAMETERS);
	Operation analyze = {.sql = "ANALYZE",
						 .progress_sql = "SELECT 'analyzing ' || relid::regclass"
										 " FROM pg_stat_progress_analyze"
										 " WHERE datname = current_database()"};

	report_step("collecting statistics");
	for (int i = 0; i < PQntuples(names) && !interrupt_pending(); i++)
		if (!server_visit(server, PQgetvalue(names, i, 0)) ||
			!(server_run(server, analyze, NULL) || analyze_each_table(server, analyze)))
			report_warning("run ANALYZE in database \"%s\": %s", server->database, server->error);
	return (names != NULL && server_reconnect(server, server->home)) || report_failure(u);
}

static bool report_outcome(Upgrade *u)
{
	bool is_over = false;

	/* After the last node, the cluster needs a moment to record its new version. */
	if (!u->self.is_witness &&
		(!server_wait(&u->server,
					  "SELECT 'the cluster is ending the upgrade' FROM nodedb.show_upgrade()"
					  " WHERE is_uniform AND target <> 0",
					  NO_PARAMETERS, step_deadline(u)) ||
		 !server_test(&u->server, "SELECT target = 0 FROM nodedb.show_upgrade()", NO_PARAMETERS,
					  &is_over)))
		return report_failure(u);
	report_step("%s runs PostgreSQL %d", u->self.label, u->new_major);
	if (!u->self.is_witness)
		report_step(is_over ? "all data nodes are upgraded, and schema changes work again"
							: "schema changes are refused until all data nodes are upgraded");
	if (fact_is("debian_name", "") && u->options->start_command == NULL)
		report_hint("Change your start scripts to use \"%s\". The server's log is \"%s\".",
					u->new_bindir, fact_get("server_log"));
	if (!fact_is("archive_mode", "off"))
		report_warning(
			"take a new base backup; a pgBackRest stanza of your own needs stanza-upgrade");
	return true;
}

static bool finish_upgrade(Upgrade *u)
{
	if (fact_is("phase", "exchanging"))
	{
		report_step("replacing the old files");
		if (!upgrade_exchange() || !fact_set("phase", "moving"))
			return false;
	}
	if (fact_is("phase", "moving") && !(service_move(u) && fact_set("phase", "starting")))
		return false;
	return host_remove(format(OLD_DATA "/pg_tblspc/*/PG_%s_*", fact_get("old_major"))) &&
		   host_remove(OLD_DATA) && host_remove(NEW_DATA) && service_start(u, true) &&
		   await_connection(u) && (u->self.is_witness || analyze_databases(u)) && resume_node(u) &&
		   report_outcome(u) && remove_work_directory();
}

static bool cancel_upgrade(Upgrade *u)
{
	if (fact_is("phase", "converting"))
		return roll_back(u);
	if (!open_node(u))
		return false;
	if (!set_target(u, "0", step_deadline(u)))
		return report_failure(u);
	report_step("no upgrade is in progress");
	return true;
}

/* When a node that has just started learns of its drain, it ends the sessions that it has then. */
static bool reopen_node(Upgrade *u)
{
	if (!restart_old_server(u))
		return false;
	return (server_wait(&u->server,
						"SELECT 'the node is not ready: ' || coalesce(reason, state) FROM" MEMBERS
						"WHERE is_self AND NOT " MEMBER_IN_ORDER
						" AND reason IS DISTINCT FROM 'drained' AND state <> 'drained'",
						NO_PARAMETERS, step_deadline(u)) &&
			server_reconnect(&u->server, u->server.home)) ||
		   report_failure(u);
}

static bool begin_upgrade(Upgrade *u)
{
	if (fact_is("phase", "converting") ? !reopen_node(u) : !open_node(u))
		return false;
	if (u->options->check != NULL)
		return check_all(u) && puts("the node can be upgraded") >= 0;
	if (u->options->yes == NULL && fact_is("phase", "") &&
		!prompt_confirm("Upgrade %s to PostgreSQL %d?", u->self.label, u->new_major))
		return false;
	interrupt_defer();
	if (check_all(u) && convert_node(u))
		return finish_upgrade(u);
	if (fact_is("phase", "converting"))
		(void) roll_back(u);
	return false;
}

static bool run_upgrade(Upgrade *u)
{
	bool has_begun = !fact_is("phase", "");
	bool is_final = has_begun && !fact_is("phase", "converting");

	if ((!has_begun && !remove_work_directory()) || !read_new_version(u))
		return false;
	if ((has_begun && u->options->check != NULL) || (is_final && u->options->cancel != NULL))
		return FAIL("Omit the option.", "it is too late to %s this node's upgrade",
					u->options->check != NULL ? "check" : "cancel");
	if (is_final)
		return finish_upgrade(u);
	if (u->options->cancel != NULL)
		return cancel_upgrade(u);
	if (u->new_major != data_major())
		return begin_upgrade(u);
	report_step("\"%s\" has version %d already", u->data, u->new_major);
	return true;
}

ExitStatus command_upgrade(const Options *options)
{
	static Upgrade upgrade;
	bool done;

	upgrade.options = options;
	server_init(&upgrade.server, options);
	if (!enter_data_directory(&upgrade))
		return EXIT_FAILED;
	done = run_upgrade(&upgrade);
	if (fact_is("phase", ""))
		done &= remove_work_directory();
	else
		done = FAIL(REPEAT_HINT, "the upgrade of this node is unfinished");
	if (done)
		return EXIT_DONE;
	return upgrade.server.error != NULL && upgrade.server.host == NULL ? EXIT_NO_CONNECTION
																	   : EXIT_FAILED;
}
