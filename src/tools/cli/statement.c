/*
 * statement.c: runs statements, shows their progress and cancels them (server.h).
 *
 * Invariants:
 * 1. A statement is always sent with the extended protocol, so its text is a single command.
 * 2. No function waits without checking for interrupts, except for a bounded time.
 * 3. A statement that succeeds in spite of a cancel request counts as successful.
 */
#include "server.h"

#include "terminal.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define POLL_MS 100
#define QUERY_SECONDS 30
#define CANCEL_REQUEST_SECONDS 5
#define CANCEL_SECONDS 15

/* PQcancel() has no time limit, so it runs in a child process that an alarm ends. */
static void send_cancel(Server *server)
{
	PGcancel *cancel = PQgetCancel(server->conn);
	pid_t child = fork();
	char error[256];

	if (child == 0)
	{
		alarm(CANCEL_REQUEST_SECONDS);
		_exit(!PQcancel(cancel, error, sizeof(error)));
	}
	while (child > 0 && waitpid(child, NULL, 0) < 0 && errno == EINTR)
		continue;
	PQfreeCancel(cancel);
}

/* Wait briefly for input. Returns true if PQgetResult() will not block. */
static bool await_result(PGconn *conn)
{
	struct pollfd input = {.fd = PQsocket(conn), .events = POLLIN};

	if (!PQisBusy(conn))
		return true;
	poll(&input, 1, POLL_MS);
	return !PQconsumeInput(conn) || !PQisBusy(conn);
}

static char *first_value(const PGresult *result)
{
	if (PQntuples(result) == 0 || PQgetisnull(result, 0, 0))
		return NULL;
	return format("%s", PQgetvalue(result, 0, 0));
}

static bool has_succeeded(const PGresult *result)
{
	return PQresultStatus(result) == PGRES_TUPLES_OK || PQresultStatus(result) == PGRES_COMMAND_OK;
}

static void record_failure(Server *server, const PGresult *result)
{
	const char *message = PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY);
	const char *sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);

	server_fail(server, message != NULL ? message : PQerrorMessage(server->conn),
				PQresultErrorField(result, PG_DIAG_MESSAGE_DETAIL),
				PQresultErrorField(result, PG_DIAG_MESSAGE_HINT));
	if (sqlstate != NULL)
		snprintf(server->sqlstate, sizeof(server->sqlstate), "%s", sqlstate);
}

static void record_stop(Server *server, const char *waiting_for)
{
	char *detail = waiting_for != NULL ? format("Still waiting: %s", waiting_for) : NULL;

	server_fail(server, interrupt_pending() ? "interrupted" : "timed out", detail, NULL);
	free(detail);
}

/* Progress is optional, so a failure is ignored. The next call reconnects. */
static void show_progress(Server *observer, const Operation *operation, char **progress)
{
	char *text = NULL;

	if ((observer->conn == NULL && !server_reconnect(observer, observer->database)) ||
		!server_value(observer, operation->progress_sql, operation->progress_parameters, &text) ||
		text == NULL)
		return;
	report_progress(text);
	free(*progress);
	*progress = text;
}

PGresult *server_execute(Server *server, const Operation *operation)
{
	Server observer;
	PGresult *result = NULL;
	char *progress = NULL;
	double next_action = clock_now() + 1;
	double abandon_at = 0; /* set when the statement is canceled */
	bool complete = false;

	if (interrupt_pending())
	{
		record_stop(server, NULL);
		return NULL;
	}
	if (server->conn == NULL && !server_reconnect(server, server->database))
		return NULL;
	server_copy(server, &observer);
	complete = !PQsendQueryParams(server->conn, operation->sql, operation->parameters.count, NULL,
								  operation->parameters.values, NULL, NULL, 0);
	while (!complete && !deadline_passed(abandon_at))
	{
		if (await_result(server->conn))
		{
			PGresult *next = PQgetResult(server->conn);

			complete = next == NULL || PQstatus(server->conn) != CONNECTION_OK;
			if (result == NULL)
				result = next;
			else
				PQclear(next);
			continue;
		}
		if (abandon_at == 0 && (interrupt_pending() || deadline_passed(operation->deadline)))
		{
			abandon_at = deadline_after(CANCEL_SECONDS);
			next_action = clock_now();
		}
		if (!deadline_passed(next_action))
			continue;
		/* The request is repeated, because the server ignores one that precedes the statement. */
		if (abandon_at != 0)
			send_cancel(server);
		else if (operation->progress_sql != NULL)
			show_progress(&observer, operation, &progress);
		next_action = clock_now() + 1;
	}
	if (!has_succeeded(result))
	{
		if (abandon_at != 0)
			record_stop(server, progress);
		else
			record_failure(server, result);
		PQclear(result);
		result = NULL;
	}
	if (!complete || PQstatus(server->conn) != CONNECTION_OK)
		server_close(server);
	server_release_copy(&observer);
	free(progress);
	return result;
}

PGresult *server_query(Server *server, const char *sql, Parameters parameters)
{
	Operation query = {sql, parameters, .deadline = deadline_after(QUERY_SECONDS)};

	return server_execute(server, &query);
}

static bool take_value(PGresult *result, char **value)
{
	if (result == NULL)
		return false;
	if (value != NULL)
		*value = first_value(result);
	PQclear(result);
	return true;
}

bool server_value(Server *server, const char *sql, Parameters parameters, char **value)
{
	return take_value(server_query(server, sql, parameters), value);
}

bool server_test(Server *server, const char *sql, Parameters parameters, bool *answer)
{
	char *value = NULL;
	bool succeeded = server_value(server, sql, parameters, &value);

	*answer = value != NULL && value[0] == 't';
	free(value);
	return succeeded;
}

bool server_run(Server *server, Operation operation, char **value)
{
	return take_value(server_execute(server, &operation), value);
}

/* Whether a failed query of server_wait() would fail again: it lacks a privilege or an object. */
static bool is_permanent_failure(Server *server)
{
	if (server->conn != NULL)
		return strncmp(server->sqlstate, "42", 2) == 0;
	if (interrupt_pending() || !server_rejects_login(server))
		return false;
	strcpy(server->sqlstate, SQLSTATE_LOGIN_REJECTED);
	return true;
}

bool server_wait(Server *server, const char *sql, Parameters parameters, double deadline)
{
	for (;;)
	{
		PGresult *result = server_query(server, sql, parameters);
		bool pointless = false;
		bool stopped;
		char *missing;

		if (result != NULL)
		{
			missing = first_value(result);
			pointless = PQntuples(result) > 0 && PQnfields(result) > 1 &&
						PQgetvalue(result, 0, 1)[0] == 't';
			PQclear(result);
			if (missing == NULL)
				return true;
		}
		else if (is_permanent_failure(server))
			return false;
		else
			missing = format("%.*s", (int) strcspn(server->error, "\n"), server->error);
		stopped = interrupt_pending() || deadline_passed(deadline);
		if (pointless)
			server_fail(server, missing, NULL, NULL);
		else if (stopped)
			record_stop(server, interrupt_pending() ? NULL : missing);
		else
			report_progress(missing);
		free(missing);
		if (pointless || stopped)
			return false;
		sleep_ms(result != NULL ? POLL_MS : 5 * POLL_MS);
	}
}
