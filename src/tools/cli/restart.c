/*
 * restart.c: the command rolling-restart.
 *
 * Invariants:
 * 1. The user's command runs for a node only if the node is drained and safe to stop, and all
 *    earlier nodes are in order again.
 * 2. A node is drained until its next start. The end of the drain therefore proves that the node has
 *    restarted, and a node that restarts returns to service even if this program has died.
 * 3. Names and addresses reach the user's command only in environment variables, so the shell never
 *    parses them as code.
 */
#include "member.h"
#include "terminal.h"

#include <signal.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#define POLL_MS 50

static bool await_all_in_order(Server *server, double deadline)
{
	return server_wait(server,
					   "SELECT CASE WHEN count(*) = 0 THEN 'this node is starting' ELSE"
					   " string_agg(format('node %s \"%s\" is not ready: %s', node_id, name,"
					   " CASE WHEN ready OR witness THEN state ELSE coalesce(reason, state) END),"
					   " '; ' ORDER BY node_id) FILTER (WHERE NOT " MEMBER_IN_ORDER ") END"
					   " FROM" MEMBERS,
					   NO_PARAMETERS, deadline);
}

static bool await_restart(Server *server, const Member *member, double deadline)
{
	return server_wait(server,
					   "SELECT CASE WHEN connected THEN 'the node has not restarted'"
					   " ELSE 'the node is down' END FROM" MEMBERS
					   "WHERE node_id = $1 AND state LIKE 'drain%'",
					   PARAMETERS(member->id), deadline);
}

static pid_t start_command(const char *command, const Member *member)
{
	pid_t child = fork();

	if (child != 0)
		return child;
	if (setenv("NODEDB_NODE_ID", member->id, true) == 0 &&
		setenv("NODEDB_NODE_NAME", member->name, true) == 0 &&
		setenv("NODEDB_NODE_HOST", member->host, true) == 0)
		execl("/bin/sh", "sh", "-c", command, (char *) NULL);
	_exit(127);
}

static bool run_command(Server *server, const char *command, const Member *member, double deadline)
{
	pid_t child;
	pid_t ended;
	int status = 0;
	char error[80];

	if (interrupt_pending())
		return server_fail(server, "interrupted", NULL, NULL);
	report_step("restarting %s", member->label);
	child = start_command(command, member);
	if (child < 0)
		return server_fail(server, "could not start the restart command", NULL, NULL);
	while ((ended = waitpid(child, &status, WNOHANG)) == 0)
	{
		if (interrupt_pending() || deadline_passed(deadline))
		{
			kill(child, SIGTERM);
			return server_fail(server, interrupt_pending() ? "interrupted" : "timed out",
							   "The restart command was still running.", NULL);
		}
		report_progress("the restart command is running");
		sleep_ms(POLL_MS);
	}
	if (ended < 0)
		return server_fail(server, "could not wait for the restart command", NULL, NULL);
	if (WIFEXITED(status) && WEXITSTATUS(status) == 0)
		return true;
	if (WIFEXITED(status))
		snprintf(error, sizeof(error), "the restart command failed with exit status %d",
				 WEXITSTATUS(status));
	else
		snprintf(error, sizeof(error), "the restart command was terminated by signal %d",
				 WTERMSIG(status));
	return server_fail(server, error, NULL, NULL);
}

/* Prints the cause of a failure. */
static bool restart_member(Server *server, const Options *options, const Member *member)
{
	double deadline = deadline_after(options->timeout_seconds);

	if (!await_all_in_order(server, deadline) || !member_await_may_stop(server, member, deadline))
	{
		server_report(server);
		return false;
	}
	if (member_drain(server, member, true, deadline) &&
		member_await_may_stop(server, member, deadline) &&
		run_command(server, options->command, member, deadline) &&
		await_restart(server, member, deadline) && await_all_in_order(server, deadline))
	{
		report_step("%s is ready", member->label);
		return true;
	}
	server_report(server);
	member_undo_drain(server, member);
	return false;
}

/* Look up all members. The contacted node comes last, so that it can watch the others. */
static Member *list_members(Server *server, int *count)
{
	PGresult *rows = server_query(
		server, "SELECT node_id FROM nodedb.nodes ORDER BY is_self, node_id", NO_PARAMETERS);
	Member *members = rows != NULL ? calloc((size_t) PQntuples(rows) + 1, sizeof(Member)) : NULL;

	if (rows != NULL && members == NULL)
		server_fail(server, "out of memory", NULL, NULL);
	*count = PQntuples(rows);
	for (int i = 0; members != NULL && i < *count; i++)
		if (!member_find_id(server, PQgetvalue(rows, i, 0), &members[i]))
		{
			free(members);
			members = NULL;
		}
	PQclear(rows);
	return members;
}

ExitStatus command_rolling_restart(const Options *options)
{
	Server server;
	Member *members;
	int count;
	int done = 0;

	server_init(&server, options);
	server.follows_name = true;
	if (!server_open_member(&server) ||
		!await_all_in_order(&server, deadline_after(options->timeout_seconds)) ||
		(members = list_members(&server, &count)) == NULL)
		return server_report(&server);
	if (options->yes != NULL || prompt_confirm("Restart all %d nodes, one at a time?", count))
	{
		interrupt_defer();
		while (done < count && restart_member(&server, options, &members[done]))
			done++;
		if (done == count)
			report_step("restarted all %d nodes", count);
		else
			report_error("stopped at %s, after restarting %d of %d nodes", members[done].label,
						 done, count);
	}
	free(members);
	return done == count ? EXIT_DONE : EXIT_FAILED;
}
