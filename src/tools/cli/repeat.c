/*
 * repeat.c: recognizes a repeated init or join (repeat.h), as a start script runs it at every boot.
 *
 * Invariant: a repeated command changes nothing. In particular, it keeps the join token and its file.
 */
#include "repeat.h"

#include "member.h"
#include "terminal.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define START_SECONDS 60
#define TOKEN_PREFIX "ndb1."

/* Only the status of a member whose adoption has finished begins with its node and cluster. */
static bool find_cluster(Server *server, const Options *options, char **cluster)
{
	return server_wait(server,
					   "SELECT 'the node is starting' FROM nodedb.metrics"
					   " WHERE name = 'nodedb_member_state' AND value = 1",
					   NO_PARAMETERS, deadline_after(START_SECONDS)) &&
		   server_value(server,
						"SELECT substring(nodedb.status()"
						" FROM E'^node [0-9]+ \"[^\\n]*\" of cluster ([0-9a-f]{16}):')"
						" WHERE coalesce($1::text = current_setting('nodedb.listen'), true)"
						" AND NOT EXISTS (SELECT FROM nodedb.nodes WHERE is_self AND name <> $2)"
						" AND NOT EXISTS (SELECT FROM nodedb.ready()"
						" WHERE reason IN ('removed', 'failed', 'quarantined'))",
						PARAMETERS(options->listen, options->name), cluster);
}

static bool is_token_of(const char *token, const char *cluster)
{
	return strncmp(token, TOKEN_PREFIX, strlen(TOKEN_PREFIX)) == 0 &&
		   strtoull(token + strlen(TOKEN_PREFIX), NULL, 16) == strtoull(cluster, NULL, 16);
}

static bool has_token_file(const Options *options)
{
	struct stat file;

	return options->token_file != NULL && stat(options->token_file, &file) == 0 && file.st_size > 0;
}

bool repeat_is_finished(Server *server, const Options *options, const char *token,
						ExitStatus *status)
{
	char *cluster = NULL;

	if (!find_cluster(server, options, &cluster))
		*status = server_report(server);
	else if (cluster == NULL)
		return false;
	else if (token != NULL && !is_token_of(token, cluster))
	{
		report_error("this server is already a node of cluster %s, but the join token belongs to "
					 "another cluster",
					 cluster);
		*status = EXIT_FAILED;
	}
	else
	{
		report_step("this server is already a node of cluster %s; nothing was changed", cluster);
		if (token == NULL && !has_token_file(options))
		{
			report_warning("the join token cannot be shown again");
			report_hint("If you do not have it, run SELECT nodedb.rotate_token().");
		}
		*status = member_await_self(server, deadline_after(options->timeout_seconds));
	}
	free(cluster);
	return true;
}
