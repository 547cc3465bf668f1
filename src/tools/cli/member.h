/*
 * member.h: the steps that several commands take on a member of the cluster.
 */
#ifndef NODEDB_CLI_MEMBER_H
#define NODEDB_CLI_MEMBER_H

#include "server.h"

/* A FROM item with one row for each member. A witness never serves clients, but can be in order. */
#define MEMBERS                                                                                    \
	" (SELECT n.*, h.state, h.may_stop, h.reason AS may_stop_reason, h.leads, h.clients, h.lag,"   \
	" h.latency_ms FROM nodedb.nodes n JOIN nodedb.health h USING (node_id)) m "
#define MEMBER_IN_ORDER "(m.state IN ('working', 'flapping') AND (m.ready IS TRUE OR m.witness))"

/* Says how far this server's copy has come. The total is an estimate, which a copy can exceed. */
#define COPY_PROGRESS                                                                              \
	"SELECT 'receiving a copy: ' || step || coalesce(', ' || pg_size_pretty(nullif(bytes, 0))"     \
	" || CASE WHEN bytes < total_bytes THEN ' of about ' || pg_size_pretty(total_bytes)"           \
	" ELSE '' END, '')"                                                                            \
	" || coalesce(', ' || time_left || ' left', '') || coalesce('; last error: ' || error, '')"    \
	" FROM nodedb.copies WHERE direction = 'in'"

/*
 * The node name in parameter $1. The server's default is cluster_name, but Debian sets that to the
 * same value, such as 15/main, on every machine.
 */
#define NODE_NAME                                                                                  \
	"coalesce($1, CASE WHEN current_setting('cluster_name') ~ '^[0-9]+/' THEN coalesce("           \
	"nullif(current_setting('nodedb.advertise', true), ''), current_setting('nodedb.listen')) "    \
	"END)"

typedef struct Member
{
	char *id;
	char *name;
	char *host;
	char *label; /* for messages: node 2 "two" */
	bool is_self;
	bool is_connected;
	bool is_drained;
	bool is_witness;
	bool is_leaving;
} Member;

/* Look up a member by its name or ID. NULL means the server's own node. */
extern bool member_find(Server *server, const char *name_or_id, Member *member);
extern bool member_find_id(Server *server, const char *id, Member *member);

/* Wait until the cluster can do without the member. */
extern bool member_await_may_stop(Server *server, const Member *member, double deadline);

/* Drain the member. After a failure, the caller must call member_undo_drain(). */
extern bool member_drain(Server *server, const Member *member, bool until_restart, double deadline);

/* Resume the member, unless it was drained when it was looked up. Prints the outcome. */
extern void member_undo_drain(Server *server, const Member *member);

/*
 * Wait until the server's own node is in order, after it has restarted with a copy if it has
 * received one. Prints the outcome, and returns the command's exit status.
 */
extern ExitStatus member_await_self(Server *server, double deadline);

#endif
