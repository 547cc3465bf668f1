/*
 * member.c: the steps that several commands take on a member of the cluster (member.h).
 */
#include "member.h"

#include "terminal.h"
#include "text.h"

#include <stdlib.h>
#include <string.h>

#define UNDO_SECONDS 30

static bool fail_to_find(Server *server, const char *name_or_id, int matches)
{
	char *error;

	if (name_or_id == NULL)
		return server_fail(server, "this server is no longer a node of its cluster", NULL,
						   "Connect to another node.");
	error = format(matches == 0 ? "there is no node with the name or ID \"%s\""
								: "\"%s\" is the name of one node and the ID of another",
				   name_or_id);
	server_fail(server, error, NULL,
				matches == 0 ? "\"nodedb status\" lists the nodes."
							 : "Use the ID of the first node, or the name of the second.");
	free(error);
	return false;
}

/* If both are NULL, find the server's own node. */
static bool find_by_id_or_name(Server *server, const char *id, const char *name, Member *member)
{
	PGresult *rows = server_query(server,
								  "SELECT node_id, name, address, is_self, connected, state LIKE "
								  "'drain%', witness, state = 'leaving' FROM" MEMBERS
								  "WHERE node_id::text = $1 OR name = $2 OR is_self AND $1 IS NULL",
								  PARAMETERS(id, name));
	int matches = PQntuples(rows);

	if (rows == NULL)
		return false;
	if (matches == 1)
	{
		member->id = format("%s", PQgetvalue(rows, 0, 0));
		member->name = format("%s", PQgetvalue(rows, 0, 1));
		member->host = format("%s", text_host(PQgetvalue(rows, 0, 2)));
		member->label = text_one_line(format("node %s \"%s\"", member->id, member->name));
		member->is_self = PQgetvalue(rows, 0, 3)[0] == 't';
		member->is_connected = PQgetvalue(rows, 0, 4)[0] == 't';
		member->is_drained = PQgetvalue(rows, 0, 5)[0] == 't';
		member->is_witness = PQgetvalue(rows, 0, 6)[0] == 't';
		member->is_leaving = PQgetvalue(rows, 0, 7)[0] == 't';
	}
	PQclear(rows);
	return matches == 1 || fail_to_find(server, id, matches);
}

bool member_find(Server *server, const char *name_or_id, Member *member)
{
	return find_by_id_or_name(server, name_or_id, name_or_id, member);
}

bool member_find_id(Server *server, const char *id, Member *member)
{
	return find_by_id_or_name(server, id, NULL, member);
}

bool member_await_may_stop(Server *server, const Member *member, double deadline)
{
	/* With one or two nodes, no node that comes back would change the answer. */
	return server_wait(server,
					   "SELECT 'the node is not safe to stop: ' || reason,"
					   " (SELECT count(*) < 3 FROM nodedb.nodes)"
					   " FROM nodedb.may_stop($1::int) WHERE NOT may_stop",
					   PARAMETERS(member->id), deadline);
}

bool member_drain(Server *server, const Member *member, bool until_restart, double deadline)
{
	report_step("draining %s", member->label);
	return server_run(
		server,
		(Operation){"SELECT nodedb.drain_node($1::int, $2::boolean)",
					PARAMETERS(member->id, until_restart ? "true" : "false"), deadline,
					"SELECT format('sessions still open: %s, groups still led: %s', clients, leads)"
					" FROM nodedb.health WHERE node_id = $1 AND clients IS NOT NULL",
					PARAMETERS(member->id)},
		NULL);
}

/* 55006: the raft worker is still busy with the command of the canceled statement. */
static bool resume_patiently(Server *server, const Member *member)
{
	double deadline = deadline_after(UNDO_SECONDS);

	while (
		!server_value(server, "SELECT nodedb.resume_node($1::int)", PARAMETERS(member->id), NULL))
	{
		if (strcmp(server->sqlstate, "55006") != 0 || deadline_passed(deadline))
			return false;
		sleep_ms(100);
	}
	return true;
}

void member_undo_drain(Server *server, const Member *member)
{
	/* Without a privilege, no statement of this session has drained the node. */
	if (member->is_drained || strcmp(server->sqlstate, "42501") == 0)
		return;
	interrupt_acknowledge();
	if (resume_patiently(server, member))
	{
		report_step("%s is not drained", member->label);
		return;
	}
	report_warning("%s may still be drained: %s", member->label, server->error);
	report_hint("Run \"nodedb resume %s\" on a node that has a majority.", member->id);
}

ExitStatus member_await_self(Server *server, double deadline)
{
	/* The restart clears nodedb.copies. A node that was drained before a rebuild stays drained. */
	static const char missing[] =
		"SELECT CASE WHEN stopped THEN 'the node could not use its copy: ' || nodedb.status()"
		" WHEN EXISTS (SELECT FROM nodedb.copies WHERE direction = 'in' AND step <> 'failed')"
		" THEN 'the server restarts with its copy as soon as the cluster can do without it'"
		" WHEN m.node_id IS NULL THEN 'the node is starting'"
		" WHEN " MEMBER_IN_ORDER " OR m.state = 'drained' THEN NULL"
		" WHEN m.ready OR m.witness THEN 'the node is ' || m.state"
		" ELSE coalesce((SELECT detail FROM nodedb.ready()), 'the node is not ready') END,"
		" stopped OR (SELECT reason = 'removed' FROM nodedb.ready())"
		" FROM (SELECT value > 0 AS stopped FROM nodedb.metrics"
		" WHERE name = 'nodedb_copy_stopped') c LEFT JOIN" MEMBERS "ON m.is_self";
	Member self = {0};

	if (server_wait(server, missing, NO_PARAMETERS, deadline) && member_find(server, NULL, &self))
	{
		report_step("%s is %s", self.label,
					self.is_drained	  ? "drained"
					: self.is_witness ? "a working witness"
									  : "ready");
		return EXIT_DONE;
	}
	if (strcmp(server->sqlstate, SQLSTATE_LOGIN_REJECTED) == 0)
	{
		report_warning("could not log in again to check that the node is ready: %s", server->error);
		report_hint("The server now has the cluster's roles and passwords. Use them to run "
					"\"nodedb ready --wait\".");
		return EXIT_DONE;
	}
	server_report(server);
	report_hint("Nothing was undone. \"nodedb status\" shows the state of the node.");
	return EXIT_FAILED;
}
