/*
 * maintenance.c: the commands drain, resume, remove and rebuild.
 *
 * Invariant: a command that fails or is interrupted leaves no node drained that was not drained
 * before, or it warns that it could not resume the node.
 */
#include "member.h"
#include "terminal.h"
#include "text.h"

#include <stdlib.h>
#include <string.h>

static bool open_member(Server *server, const Options *options, Member *member)
{
	server_init(server, options);
	return server_open_member(server) && member_find(server, options->argument, member);
}

/* Recommend --force only if the server would accept it (src/node/change.c). */
static void report_unsafe_drain(Server *server, const Member *member)
{
	static const char hint_sql[] =
		"SELECT CASE WHEN count(*) = 1 THEN 'The only node of a cluster cannot be drained.'"
		" WHEN 2 * count(*) FILTER (WHERE role = 'voter' AND connected)"
		" <= count(*) FILTER (WHERE role = 'voter') THEN 'A drain needs a majority of the nodes.'"
		" WHEN bool_or(other AND state LIKE 'drain%') THEN format('Another node is drained, so"
		" --force does not help. First run \"nodedb resume %s\".',"
		" min(node_id) FILTER (WHERE other AND state LIKE 'drain%'))"
		" WHEN bool_or(other AND witness) THEN 'The cluster has a witness, so --force does not"
		" help. A data node can be drained only while it is safe to stop.'"
		" ELSE 'With --force, the node is drained even if stopping it would interrupt the"
		" cluster.' END FROM" MEMBERS ", LATERAL (SELECT node_id <> $1 AS other) o";
	char *hint = NULL;

	server_report(server);
	(void) server_value(server, hint_sql, PARAMETERS(member->id), &hint);
	report_hint("Nothing was changed.%s%s", hint != NULL ? " " : "", hint != NULL ? hint : "");
	free(hint);
}

ExitStatus command_drain(const Options *options)
{
	double deadline = deadline_after(options->timeout_seconds);
	bool checks_quorum = options->force == NULL;
	Server server;
	Member member;

	if (!open_member(&server, options, &member))
		return server_report(&server);
	if (checks_quorum && !member_await_may_stop(&server, &member, deadline))
	{
		report_unsafe_drain(&server, &member);
		return EXIT_FAILED;
	}
	interrupt_defer();
	/* Another node can fail during the drain. */
	if (!member_drain(&server, &member, options->until_restart != NULL, deadline) ||
		(checks_quorum && !member_await_may_stop(&server, &member, deadline)))
	{
		server_report(&server);
		member_undo_drain(&server, &member);
		return EXIT_FAILED;
	}
	report_step("%s is drained%s", member.label, checks_quorum ? " and safe to stop" : "");
	return EXIT_DONE;
}

ExitStatus command_resume(const Options *options)
{
	Server server;
	Member member;

	if (!open_member(&server, options, &member) ||
		!server_value(&server, "SELECT nodedb.resume_node($1::int)", PARAMETERS(member.id), NULL))
		return server_report(&server);
	report_step("resumed %s", member.label);
	return EXIT_DONE;
}

/* ---- remove ---- */

/* Whether the server has rejected the request, as opposed to leaving its outcome open. */
static bool is_refusal(const char *sqlstate)
{
	return strncmp(sqlstate, "22", 2) == 0 || strncmp(sqlstate, "42", 2) == 0 ||
		   strncmp(sqlstate, "55", 2) == 0;
}

/* Once the removal has begun, the cluster completes it, and the node must stay drained. */
static ExitStatus report_failed_removal(Server *server, const Member *member, bool drained,
										bool requested)
{
	bool is_pending = requested && !is_refusal(server->sqlstate);
	bool stays;

	server_report(server);
	if (strcmp(server->sqlstate, "42501") == 0)
		return EXIT_FAILED;
	interrupt_acknowledge();
	if (!server_test(server, "SELECT state <> 'leaving' FROM nodedb.health WHERE node_id = $1",
					 PARAMETERS(member->id), &stays))
		report_hint("Check the state of %s with \"nodedb status\".", member->label);
	else if (!stays)
	{
		report_hint("The removal has begun, and the cluster completes it in the background.");
		return EXIT_FAILED;
	}
	else if (drained)
		member_undo_drain(server, member);
	if (is_pending)
		report_hint("The request cannot be withdrawn, so the removal may still take effect, for "
					"example when the cluster has a majority again.");
	return EXIT_FAILED;
}

static bool warn_of_unready_members(Server *server, const Member *removed)
{
	char *names = NULL;

	if (!server_value(server,
					  "SELECT coalesce(string_agg(format('\"%s\" (%s)', name, state), ', '"
					  " ORDER BY node_id), '') FROM" MEMBERS
					  "WHERE node_id <> $1 AND NOT " MEMBER_IN_ORDER,
					  PARAMETERS(removed->id), &names))
		return false;
	if (names[0] != '\0')
	{
		report_warning("%s will stop serving, and these nodes are not ready: %s", removed->label,
					   text_one_line(names));
		report_hint("Repair or remove them first.");
	}
	free(names);
	return true;
}

ExitStatus command_remove(const Options *options)
{
	static const char remaining[] =
		"SELECT CASE state WHEN 'leaving' THEN 'the remaining nodes are taking over'"
		" ELSE 'the removal is not confirmed' END || coalesce((SELECT '; not ready: ' ||"
		" string_agg(format('\"%s\" (%s)', name, state), ', ' ORDER BY node_id) FROM" MEMBERS
		"WHERE node_id <> $1 AND NOT " MEMBER_IN_ORDER "), '')"
		" FROM nodedb.health WHERE node_id = $1";
	double deadline;
	Server server;
	Member member;
	bool is_in_service;
	bool drains;
	bool serves_alone = false;

	if (!open_member(&server, options, &member))
		return server_report(&server);
	if (member.is_self)
	{
		report_error("cannot remove %s while connected to it", member.label);
		report_hint("Connect to a node that stays in the cluster.");
		return EXIT_FAILED;
	}
	is_in_service = member.is_connected && !member.is_leaving;
	if (is_in_service && !warn_of_unready_members(&server, &member))
		return server_report(&server);
	if (options->yes == NULL &&
		!prompt_confirm("Remove %s from the cluster? It can return only as a new node.",
						member.label))
		return EXIT_FAILED;
	interrupt_defer();
	deadline = deadline_after(options->timeout_seconds);
	drains = is_in_service && options->no_drain == NULL;
	if (drains && !server_test(&server,
							   "SELECT NOT EXISTS (SELECT FROM" MEMBERS
							   "WHERE node_id <> $1 AND NOT witness AND " MEMBER_IN_ORDER ")",
							   PARAMETERS(member.id), &serves_alone))
		return server_report(&server);
	/* decommission_node() shows less progress, but refuses before it has disconnected any client. */
	if (drains && !serves_alone && !member_drain(&server, &member, false, deadline))
		return report_failed_removal(&server, &member, drains, false);
	report_step("removing %s", member.label);
	if (!server_run(&server,
					(Operation){serves_alone ? "SELECT nodedb.decommission_node($1::int)"
											 : "SELECT nodedb.remove_node($1::int)",
								PARAMETERS(member.id), deadline, remaining, PARAMETERS(member.id)},
					NULL) ||
		!server_wait(&server, remaining, PARAMETERS(member.id), deadline))
		return report_failed_removal(&server, &member, drains, true);
	report_step("removed %s", member.label);
	return EXIT_DONE;
}

/* ---- rebuild ---- */

ExitStatus command_rebuild(const Options *options)
{
	Operation rebuild = {"SELECT nodedb.rebuild($1)",
						 PARAMETERS(options->discard_own != NULL ? "true" : "false"),
						 .progress_sql = COPY_PROGRESS};
	Server server;
	Member member = {.label = "this node", .is_self = true};

	/* A node that has failed to start does not know its members, but may need a rebuild most. */
	server_init(&server, options);
	if (!server_open_node(&server) ||
		(!member_find(&server, options->argument, &member) && options->argument != NULL))
		return server_report(&server);
	if (!member.is_self)
	{
		report_error("cannot rebuild %s while connected to another node", member.label);
		report_hint("Connect to the node that you want to rebuild, at %s.", member.host);
		return EXIT_FAILED;
	}
	if (options->yes == NULL &&
		!prompt_confirm("Replace all data of %s with a copy of another node, and restart it?",
						member.label))
		return EXIT_FAILED;
	interrupt_defer();
	report_step("rebuilding %s", member.label);
	rebuild.deadline = deadline_after(options->timeout_seconds);
	if (server_run(&server, rebuild, NULL))
	{
		report_step("the copy has arrived, and the server restarts with it");
		return member_await_self(&server, rebuild.deadline);
	}
	server_report(&server);
	if (server.sqlstate[0] == '\0')
		report_hint("A rebuild that has begun continues in the background.");
	return EXIT_FAILED;
}
